//! Finds out whether a job's body reads its period.

use proc_macro2::{Ident, TokenStream, TokenTree};

use crate::{
    check::body::{first_name, is_punct, is_word},
    function::item::Item,
};

/// Whether the body calls `period` on its context. The runtime notices any other call when it runs.
pub(crate) fn reads_period(item: &Item) -> bool {
    first_name(item).is_some_and(|context| has_call(item.body.statements.clone(), &context))
}

fn has_call(body: TokenStream, context: &Ident) -> bool {
    let tokens = Vec::from_iter(body);
    tokens.iter().enumerate().any(|(at, token)| match (token, &tokens[at + 1..]) {
        (TokenTree::Group(group), _) => has_call(group.stream(), context),
        (TokenTree::Ident(name), [dot, method, TokenTree::Group(_), ..]) => {
            let is_field = is_punct(tokens[..at].last(), '.');
            name == context
                && !is_field
                && is_punct(Some(dot), '.')
                && is_word(Some(method), "period")
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_on_the_context_counts() {
        let context = syn::parse_quote!(ctx);
        for (body, expected) in [
            ("let period = ctx.period()?;", true),
            (r#"info!("{:?}", { ctx.period() });"#, true),
            ("interval.period()", false),
            ("app.ctx.period()", false),
            ("ctx.period", false),
            ("period(ctx)", false),
        ] {
            assert_eq!(has_call(body.parse().unwrap(), &context), expected, "{body}");
        }
    }
}
