//! How an attribute gives a lease: as a name, as a template with parameters or fields, or as an
//! expression.

use syn::{Expr, ExprLit, Lit, LitStr};

use crate::{
    diag::{self, Errors},
    function::params::{Param, Params},
    names::{self, Part, PlaceholderKind},
    options::expression,
};

/// The macros of the standard library that expand to a string.
const STRING_MACROS: &[&str] =
    &["concat", "env", "file", "format", "include_str", "module_path", "stringify"];

pub(crate) enum Lease {
    /// `lease = "group:name"`, `lease = "tenant:{tenant_id}:billing"`
    Untyped(Name),
    /// `lease = Reconciliation`, `lease = Tenant(*tenant_id)`
    Typed(Expr),
}

/// A lease name or a template, from a string literal.
pub(crate) struct Name {
    pub(crate) parts: Vec<Part>,
    pub(crate) literal: LitStr,
}

impl Lease {
    pub(crate) fn parse(value: &Expr, is_method: bool, errors: &mut Errors) -> Option<Self> {
        if let Some(literal) = string(value) {
            return Name::parse("lease name", &literal, PlaceholderKind::of_job(is_method), errors)
                .map(Self::Untyped);
        }
        if let Expr::Lit(_) = value {
            errors.push(
                value,
                "`lease` must be a name such as \"group:name\", or a value of the lease's type",
            );
            return None;
        }
        let mut mistakes = Errors::default();
        if let Expr::Macro(call) = value
            && STRING_MACROS.iter().any(|name| call.mac.path.is_ident(name))
        {
            mistakes.push(
                value,
                "`lease` must be a string literal, such as \"group:name\" or \
                 \"tenant:{tenant_id}\"",
            );
        }
        expression::check("lease", value, is_method, &mut mistakes);
        let good = mistakes.is_empty();
        errors.append(mistakes);
        good.then(|| Self::Typed(value.clone()))
    }

    /// Whether the lease's name or expression uses the parameter.
    pub(crate) fn uses(&self, param: &Param) -> bool {
        let Some(ident) = &param.ident else { return false };
        let name = names::plain(ident);
        match self {
            Self::Untyped(lease) => lease.uses(&name),
            Self::Typed(value) => expression::uses(value, param),
        }
    }

    /// Whether the job's arguments or its receiver choose the lease.
    pub(crate) fn varies(&self, params: &Params) -> bool {
        match self {
            Self::Untyped(name) => name.roots().next().is_some(),
            Self::Typed(value) => {
                params.list.iter().any(|param| self.uses(param)) || expression::uses_self(value)
            }
        }
    }

    /// Checks that every placeholder is a parameter behind the context.
    ///
    /// ```text
    /// #[fenced_job(lease = "tenant:{tenant}:billing")]
    ///                      ^^^^^^^^^^^^^^^^^^^^^^^^^ `{tenant}` is not a parameter of this job
    /// async fn bill(ctx: &FenceCtx<Postgres>, tenant_id: i64) -> …
    /// ```
    pub(crate) fn check(&self, params: &Params, errors: &mut Errors) {
        if let Self::Untyped(name) = self {
            name.check_parameters(params, errors);
        }
    }
}

impl Name {
    /// Refuses the name of a parameter without its braces, which would be the same for every run.
    ///
    /// ```text
    /// #[fenced_job(lease = "billing", once = "month")]
    ///                                        ^^^^^^^ "month" is the same key for every run: …
    /// ```
    pub(crate) fn check_braces(&self, params: &Params, errors: &mut Errors) {
        if let [Part::Text(text)] = &self.parts[..]
            && params.list.iter().any(|param| param.is_named(text))
        {
            let message = format!(
                "\"{text}\" is the same key for every run: write \"{{{text}}}\" to use the \
                 parameter's value"
            );
            errors.push(&self.literal, message);
        }
    }

    /// Whether the name of a parameter is one of its placeholders.
    pub(crate) fn uses(&self, parameter: &str) -> bool {
        self.roots().any(|root| root == parameter)
    }

    /// Checks that every placeholder is a parameter behind the context.
    pub(crate) fn check_parameters(&self, params: &Params, errors: &mut Errors) {
        let mut known: Vec<String> = params
            .list
            .iter()
            .filter_map(|param| Some(names::plain(param.ident.as_ref()?)))
            .collect();
        for placeholder in self.roots().filter(|root| params.binds_inside(root)) {
            let message = format!(
                "`{{{placeholder}}}` is bound inside a pattern: make it a separate parameter"
            );
            errors.push(&self.literal, message);
            known.push(placeholder);
        }
        self.check(&known, "parameter of this job", "add it after the context", errors);
    }
}

impl Name {
    /// What the placeholders start with, except for `self`. The compiler checks their fields.
    fn roots(&self) -> impl Iterator<Item = String> {
        self.parts.iter().filter_map(|part| {
            let Part::Placeholder(name) = part else { return None };
            match names::path(name) {
                Some((root, fields)) => (root != "self" || fields.is_empty()).then_some(root),
                None => Some(name.clone()),
            }
        })
    }

    /// The template with `{}` for each placeholder, whatever its parameter is called.
    pub(crate) fn with_braces(&self) -> String {
        let part = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            Part::Placeholder(_) => "{}".to_owned(),
        };
        self.parts.iter().map(part).collect()
    }

    /// `what` it names is for the error.
    pub(crate) fn parse(
        what: &str,
        literal: &LitStr,
        of: PlaceholderKind,
        errors: &mut Errors,
    ) -> Option<Self> {
        match names::parse(&literal.value(), of) {
            Ok(parts) => Some(Self { parts, literal: literal.clone() }),
            Err(rule) => {
                errors.push(literal, format!("{what} {rule}"));
                None
            }
        }
    }

    /// Checks that every placeholder is one of `known`. `what` and `add` are parts of the error
    /// message: what the known names are, and how to add one.
    pub(crate) fn check(&self, known: &[String], what: &str, add: &str, errors: &mut Errors) {
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        for name in self.roots().filter(|name| !known.contains(&name.as_str())) {
            let meant = if known.is_empty() {
                format!("; {add}")
            } else {
                diag::did_you_mean(&name, &known)
            };
            errors.push(&self.literal, format!("`{{{name}}}` is not a {what}{meant}"));
        }
    }
}

/// The string literal, if the expression is one, also if it comes from a `$value:expr` of a
/// `macro_rules!` macro.
pub(crate) fn string(value: &Expr) -> Option<LitStr> {
    match value {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Some(text.clone()),
        Expr::Group(group) => string(&group.expr),
        Expr::Paren(paren) => string(&paren.expr),
        _ => None,
    }
}
