//! Finds the `#[allow(deprecated)]` or `#[expect(deprecated)]` that exempts a call from a check.
//!
//! A macro cannot see the lint's level, and to deny the lint would also reject other crates'
//! deprecated items. So a check looks for the attribute, and otherwise generates an error. For an
//! exempt call it names a deprecated function, which fulfills an `#[expect]`.

use proc_macro2::{TokenStream, TokenTree};
use syn::{
    Arm, Expr, FieldValue, Meta, Stmt, Token,
    parse::{Parse, ParseStream, Parser},
    punctuated::Punctuated,
};

use crate::{check::body::is_punct, function::item::Item};

/// Whether the function has the attribute.
pub(crate) fn is_on_function(item: &Item) -> bool {
    item.attrs.iter().chain(&item.body.inner_attrs).any(|attr| allows(&attr.meta))
}

/// Whether an attribute among the tokens applies to the token at `at`.
pub(crate) fn covers(tokens: &[TokenTree], at: usize) -> bool {
    (0..at).any(|start| match &tokens[start..] {
        [hash, ..] if !is_punct(Some(hash), '#') => false,
        [_, bang, attribute, ..] if is_punct(Some(bang), '!') => is_allow(attribute),
        [_, attribute, ..] => is_allow(attribute) && at < start + target_length(&tokens[start..]),
        _ => false,
    })
}

fn is_allow(brackets: &TokenTree) -> bool {
    let TokenTree::Group(brackets) = brackets else { return false };
    syn::parse2(brackets.stream()).is_ok_and(|meta| allows(&meta))
}

fn allows(meta: &Meta) -> bool {
    let Meta::List(list) = meta else { return false };
    let arguments = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
    let Ok(arguments) = arguments else { return false };
    if list.path.is_ident("cfg_attr") {
        // A macro cannot evaluate the condition. Where it is false, the compiler warns.
        return arguments.iter().skip(1).any(allows);
    }
    (list.path.is_ident("allow") || list.path.is_ident("expect"))
        && arguments.iter().any(|lint| lint.path().is_ident("deprecated"))
}

/// The number of tokens in the match arm, statement, field or argument that the tokens start with.
fn target_length(tokens: &[TokenTree]) -> usize {
    let semicolon = tokens.iter().position(|token| is_punct(Some(token), ';'));
    length_of::<Arm>(tokens)
        .or_else(|| length_of::<Stmt>(tokens))
        .or_else(|| length_of::<FieldValue>(tokens).max(length_of::<Expr>(tokens)))
        // Syntax that syn does not know, such as the `$pool` in a macro's definition.
        .or(semicolon)
        .unwrap_or(tokens.len())
}

fn length_of<T: Parse>(tokens: &[TokenTree]) -> Option<usize> {
    let rest = |input: ParseStream<'_>| {
        input.parse::<T>()?;
        input.parse::<TokenStream>()
    };
    let rest = rest.parse2(tokens.iter().cloned().collect()).ok()?;
    tokens.len().checked_sub(rest.into_iter().count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::body::is_word;

    #[test]
    fn an_attribute_covers_only_its_target() {
        for code in [
            "no; ALLOW let a = yes::<A, B>(1) + yes; no",
            "ALLOW #[cfg(a)] if yes {} else if yes {} *no = 1;",
            "ALLOW match yes {}.yes().await?; no",
            "ALLOW for a in yes {} no.b();",
            "no; ALLOW yes.await",
            "A => no, ALLOW B { .. } if yes => yes.await?, C => no",
            "no, ALLOW yes.b(), no",
            "a: no, ALLOW b: yes.b(), c: no",
            "ALLOW fn yes() {} no;",
            "ALLOW $yes.yes(); no",
            "#![allow(deprecated)] yes; yes",
            r#"#[expect(unused, deprecated, reason = "a")] yes; no"#,
            "#[cfg_attr(a, allow(deprecated))] yes; no",
            "#[deny(deprecated)] no; #[deprecated] no; #[allow(warnings)] no; allow(deprecated) no",
        ] {
            let tokens: TokenStream =
                code.replace("ALLOW", "#[allow(deprecated)]").parse().unwrap();
            let tokens = Vec::from_iter(tokens);
            for (at, token) in tokens.iter().enumerate() {
                if is_word(Some(token), "yes") || is_word(Some(token), "no") {
                    assert_eq!(covers(&tokens, at), is_word(Some(token), "yes"), "{code}: {at}");
                }
            }
        }
    }
}
