//! Lease names and their templates, by the rules of the runtime's `LeaseName`.

use syn::{Ident, Member, ext::IdentExt, parse::Parser};

/// The longest lease name, in bytes of UTF-8.
const LONGEST: usize = 190;

/// A piece of a lease name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Text(String),
    /// `{tenant_id}`
    Placeholder(String),
}

/// What the placeholders of a template refer to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlaceholderKind {
    /// `{tenant_id}`, `{tenant.id}`
    Parameters,
    /// The same, and `{self.config.region}`.
    Method,
    /// `{tenant_id}`, and `{0}` of a tuple struct.
    Fields,
}

impl PlaceholderKind {
    pub(crate) fn of_job(is_method: bool) -> Self {
        if is_method { Self::Method } else { Self::Parameters }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Parameters | Self::Method => "parameter",
            Self::Fields => "field",
        }
    }

    fn read(self, placeholder: &str) -> Option<String> {
        match self {
            Self::Method | Self::Parameters if placeholder.contains('.') => {
                let (root, _) = path(placeholder)?;
                (root != "self" || matches!(self, Self::Method)).then(|| placeholder.to_owned())
            }
            Self::Fields
                if placeholder
                    .parse::<u8>()
                    .is_ok_and(|index| index.to_string() == placeholder) =>
            {
                Some(placeholder.to_owned())
            }
            _ => Ident::parse_any.parse_str(placeholder).ok().map(|name| plain(&name)),
        }
    }
}

/// The parameter or `self` that a placeholder starts with, and the fields after it.
pub(crate) fn path(placeholder: &str) -> Option<(String, Vec<Member>)> {
    let mut words = placeholder.split('.');
    let root = plain(&Ident::parse_any.parse_str(words.next()?).ok()?);
    Some((root, words.map(|field| syn::parse_str(field).ok()).collect::<Option<_>>()?))
}

/// Parses a name or a template. Callers put "lease name" in front of the error message.
///
/// `{{` and `}}` stand for braces.
pub(crate) fn parse(name: &str, of: PlaceholderKind) -> Result<Vec<Part>, String> {
    if name.is_empty() {
        return Err("is empty: a lease needs a name such as \"group:job\"".into());
    }
    let parts = split(name, of)?;
    let texts = || {
        parts.iter().filter_map(|part| if let Part::Text(text) = part { Some(text) } else { None })
    };
    // The value of a placeholder has at least one byte.
    let bytes = texts().map(String::len).sum::<usize>() + (parts.len() - texts().count());
    if bytes > LONGEST {
        return Err(format!("has {bytes} bytes: at most {LONGEST} are allowed"));
    }
    if let Some(c) = texts().flat_map(|text| text.chars()).find(|c| c.is_control()) {
        return Err(format!("contains the control character {c:?}: remove it"));
    }
    if name.trim() != name {
        return Err("begins or ends with white space: remove it".into());
    }
    if parts.windows(2).any(|pair| matches!(pair, [Part::Placeholder(_), Part::Placeholder(_)])) {
        return Err(
            "has adjacent placeholders, so different values could give the same name: add \
             a separator, as in `{a}:{b}`"
                .into(),
        );
    }
    Ok(parts)
}

fn split(name: &str, of: PlaceholderKind) -> Result<Vec<Part>, String> {
    let noun = of.noun();
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut rest = name;
    while let Some(at) = rest.find(['{', '}']) {
        text.push_str(&rest[..at]);
        let (brace, behind) = rest[at..].split_at(1);
        if behind.starts_with(brace) {
            text.push_str(brace);
            rest = &behind[1..];
            continue;
        }
        let end = behind.find('}').filter(|_| brace == "{");
        let end = end.ok_or_else(|| {
            format!(
                "has an unmatched `{brace}`: write `{{{noun}}}`, or `{brace}{brace}` for a brace"
            )
        })?;
        let placeholder = behind[..end].trim();
        let Some(placeholder) = of.read(placeholder) else {
            return Err(format!(
                "has the invalid placeholder `{{{}}}`: use the name of a {noun}, such as \
                 `{{tenant_id}}`",
                &behind[..end]
            ));
        };
        if !text.is_empty() {
            parts.push(Part::Text(std::mem::take(&mut text)));
        }
        parts.push(Part::Placeholder(placeholder));
        rest = &behind[end + 1..];
    }
    text.push_str(rest);
    if !text.is_empty() {
        parts.push(Part::Text(text));
    }
    Ok(parts)
}

/// The name of a parameter or field in a placeholder: without `r#`.
pub(crate) fn plain(name: &Ident) -> String {
    name.unraw().to_string()
}

/// Makes a type's name from a function's: `ReconcileBooks` from `reconcile_books`.
pub(crate) fn camel(name: &Ident) -> String {
    let words = plain(name);
    let capitalized = words.split('_').map(|word| {
        let mut letters = word.chars();
        letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect::<String>()
    });
    capitalized.collect()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn names_that_are_fine() {
        for name in ["a", "admin:reconciliation", "größe", "a b", &"x".repeat(190), "日本"] {
            assert_eq!(
                parse(name, PlaceholderKind::Parameters).unwrap(),
                [Part::Text(name.to_owned())],
                "{name}"
            );
        }
        assert_eq!(
            parse("{{a}}", PlaceholderKind::Parameters).unwrap(),
            [Part::Text("{a}".into())]
        );
    }

    #[test]
    fn templates() {
        let text = |text: &str| Part::Text(text.into());
        let placeholder = |name: &str| Part::Placeholder(name.into());
        for (name, parts) in [
            (
                "tenant:{tenant_id}:billing",
                vec![text("tenant:"), placeholder("tenant_id"), text(":billing")],
            ),
            ("{a}", vec![placeholder("a")]),
            ("{a.b.0}", vec![placeholder("a.b.0")]),
            ("{ a }:{b}", vec![placeholder("a"), text(":"), placeholder("b")]),
            ("{type}:{r#fn}", vec![placeholder("type"), text(":"), placeholder("fn")]),
            ("{{{a}}}", vec![text("{"), placeholder("a"), text("}")]),
            ("a:{größe}", vec![text("a:"), placeholder("größe")]),
        ] {
            assert_eq!(parse(name, PlaceholderKind::Parameters).unwrap(), parts, "{name}");
        }
        assert!(parse(&format!("{}{{a}}", "x".repeat(189)), PlaceholderKind::Parameters).is_ok());
    }

    #[test]
    fn every_rule_has_its_own_words() {
        for (name, rule) in [
            ("", "is empty: a lease needs a name such as \"group:job\""),
            (&*"ö".repeat(96), "has 192 bytes: at most 190 are allowed"),
            (&*format!("{}{{a}}", "x".repeat(190)), "has 191 bytes: at most 190 are allowed"),
            ("a\nb", "contains the control character '\\n': remove it"),
            ("a\u{85}b", "contains the control character '\\u{85}': remove it"),
            (" a", "begins or ends with white space: remove it"),
            ("a\u{3000}", "begins or ends with white space: remove it"),
            ("{a", "has an unmatched `{`: write `{parameter}`, or `{{` for a brace"),
            ("a}", "has an unmatched `}`: write `{parameter}`, or `}}` for a brace"),
            (
                "a:{}",
                "has the invalid placeholder `{}`: use the name of a parameter, such as \
                 `{tenant_id}`",
            ),
            (
                "a:{0}",
                "has the invalid placeholder `{0}`: use the name of a parameter, such as \
                 `{tenant_id}`",
            ),
            (
                "a:{b:?}",
                "has the invalid placeholder `{b:?}`: use the name of a parameter, such as \
                 `{tenant_id}`",
            ),
            (
                "a:{b.c()}",
                "has the invalid placeholder `{b.c()}`: use the name of a parameter, such as \
                 `{tenant_id}`",
            ),
            (
                "{a}{b}",
                "has adjacent placeholders, so different values could give the same name: add a \
                 separator, as in `{a}:{b}`",
            ),
        ] {
            assert_eq!(parse(name, PlaceholderKind::Parameters).unwrap_err(), rule, "{name:?}");
        }
    }

    #[test]
    fn fields_may_have_numbers() {
        let parts = [Part::Text("tenant:".into()), Part::Placeholder("0".into())];
        assert_eq!(parse("tenant:{0}", PlaceholderKind::Fields).unwrap(), parts);
        for number in ["00", "-1", "+1", "256"] {
            let rule = format!(
                "has the invalid placeholder `{{{number}}}`: use the name of a field, such \
                 as `{{tenant_id}}`"
            );
            assert_eq!(
                parse(&format!("tenant:{{{number}}}"), PlaceholderKind::Fields).unwrap_err(),
                rule
            );
        }
    }

    fn to_template(parts: &[Part]) -> String {
        let part = |part: &Part| match part {
            Part::Text(text) => text.replace('{', "{{").replace('}', "}}"),
            Part::Placeholder(name) => format!("{{{name}}}"),
        };
        parts.iter().map(part).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::with_cases(500)
        })]

        #[test]
        fn templates_parse_into_their_parts(
            pairs in vec(("[a:{}ö日'%]{1,4}", "[a-zß][a-z0-9_]{0,4}"), 1..5),
            skip in 0..2_usize,
            take in 1..9_usize,
        ) {
            let pair = |(text, name)| [Part::Text(text), Part::Placeholder(name)];
            let parts: Vec<Part> = pairs.into_iter().flat_map(pair).skip(skip).take(take).collect();
            prop_assert_eq!(parse(&to_template(&parts), PlaceholderKind::Parameters), Ok(parts));
        }

        /// The runtime relies on the alternation to keep names unique.
        #[test]
        fn any_input_is_rejected_or_alternates_text_and_placeholders(
            name in r#"([{} :a]|.|\{a\}|\{(r#|self|[_a0 '"/*(]|.){0,3}\}){0,6}"#,
            kind in prop::sample::select(&[PlaceholderKind::Parameters, PlaceholderKind::Fields]),
        ) {
            if let Ok(parts) = parse(&name, kind) {
                let is_text = |part: &Part| matches!(part, Part::Text(_));
                prop_assert!(parts.windows(2).all(|pair| is_text(&pair[0]) != is_text(&pair[1])));
                prop_assert_eq!(parse(&to_template(&parts), kind), Ok(parts));
            }
        }
    }
}
