//! Finds out from a scheduled job's body whether its periods count.

use proc_macro2::{Ident, TokenStream, TokenTree};

use crate::{
    check::body::{first_name, is_punct, is_word},
    diag::Errors,
    function::item::Item,
};

/// The context's methods that neither read the period nor complete the work. An unknown method is
/// of the user's own trait, and so gets the context.
const PLAIN_METHODS: &[&str] = &[
    "attach_sql",
    "attempt",
    "cancellation_token",
    "batches",
    "batches_with_delay",
    "begin",
    "begin_with",
    "check",
    "effect",
    "execute",
    "fence_token",
    "fenced_pool",
    "fenced_pool_from",
    "give_up",
    "guarded",
    "guarded_with",
    "idempotency_key",
    "is_lost",
    "is_stopping",
    "lease",
    "lease_name",
    "lost",
    "owner_token",
    "postpone",
    "progress",
    "read",
    "remaining",
    "rerun_id",
    "step",
    "stopping",
    "transaction",
    "transaction_with",
    "work_idempotency_key",
    "work_key",
];
const COMPLETING_METHODS: &[&str] =
    &["complete", "complete_with", "complete_guarded", "complete_guarded_with"];

/// What a body does with its context. Of several uses, the last in this list counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ContextUse {
    #[default]
    Plain,
    Completes,
    /// Other code gets the context, and may read the period or complete the work.
    HandsOn,
    ReadsPeriod,
}

/// Call it before other checks rewrite the body. It reports a job that must state `required`,
/// unless its options already say whether periods count.
pub(crate) fn context_use(item: &Item, is_stated: bool, errors: &mut Errors) -> ContextUse {
    let mut search = Search::new(first_name(item));
    search.scan(item.body.statements.clone());
    let cause = match search.found {
        ContextUse::Completes => "completes its work without reading its period",
        ContextUse::HandsOn => "passes its context to other code",
        ContextUse::Plain | ContextUse::ReadsPeriod => return search.found,
    };
    // An option with a mistake is missing from the options.
    if !is_stated && errors.is_empty() {
        let message = format!(
            "does a missed period matter? This job {cause}, so its attribute must say that. Add \
             `required = true` if each period must be done, or `required = false` if the next run \
             makes up for a missed one"
        );
        errors.push(&search.place, message);
    }
    search.found
}

struct Search {
    /// The context, and the variables that have the result of `ctx.on(…)`.
    names: Vec<Ident>,
    /// Such a variable that the current statement declares. Until its end, the name is another's.
    declared: Option<Ident>,
    found: ContextUse,
    /// Where the body first has that use.
    place: Option<Ident>,
}

impl Search {
    fn new(context: Option<Ident>) -> Self {
        let names = Vec::from_iter(context);
        Self { names, declared: None, found: ContextUse::Plain, place: None }
    }

    fn scan(&mut self, body: TokenStream) {
        let tokens = Vec::from_iter(body);
        for (at, token) in tokens.iter().enumerate() {
            let before = &tokens[..at];
            let after = &tokens[at + 1..];
            match token {
                TokenTree::Group(group) => self.scan(group.stream()),
                _ if is_punct(Some(token), ';') => self.names.extend(self.declared.take()),
                TokenTree::Ident(name) if self.names.contains(name) && is_value(before, after) => {
                    let found = self.classify(before, after);
                    if found > self.found {
                        self.found = found;
                        self.place = Some(name.clone());
                    }
                }
                _ => {}
            }
        }
    }

    /// For a context that stands between these tokens.
    fn classify(&mut self, before: &[TokenTree], after: &[TokenTree]) -> ContextUse {
        let method = match after {
            [dot, TokenTree::Ident(method), ..] if is_punct(Some(dot), '.') => method.to_string(),
            _ => return ContextUse::HandsOn,
        };
        match method.as_str() {
            "period" => ContextUse::ReadsPeriod,
            "on" => {
                let after_call = after.get(3..).unwrap_or_default();
                let Some(variable) = bound_variable(before, after_call) else {
                    return self.classify(before, after_call);
                };
                self.declared = Some(variable.clone());
                ContextUse::Plain
            }
            method if COMPLETING_METHODS.contains(&method) => ContextUse::Completes,
            method if PLAIN_METHODS.contains(&method) => ContextUse::Plain,
            _ => ContextUse::HandsOn,
        }
    }
}

/// Whether a name between these tokens is a variable's value, and not a field, a part of a path or
/// a new variable.
fn is_value(before: &[TokenTree], after: &[TokenTree]) -> bool {
    let mut preceding = before.iter().rev();
    let is_field = is_punct(preceding.next(), '.') && !is_punct(preceding.next(), '.');
    !is_field && !is_punct(after.first(), ':') && !is_word(before.last(), "let")
}

/// The variable of `let variable = …;`, for the expression between these tokens.
fn bound_variable<'a>(before: &'a [TokenTree], after: &[TokenTree]) -> Option<&'a Ident> {
    let [.., keyword, TokenTree::Ident(variable), equals] = before else { return None };
    let is_binding = is_word(Some(keyword), "let")
        && is_punct(Some(equals), '=')
        && is_punct(after.first(), ';');
    is_binding.then_some(variable)
}

#[cfg(test)]
mod tests {
    use super::{ContextUse::*, *};

    #[test]
    fn the_body_shows_what_the_job_does_with_its_context() {
        for (body, expected) in [
            ("let period = ctx.period()?;", ReadsPeriod),
            (r#"info!("{:?}", { ctx.period() });"#, ReadsPeriod),
            ("bill(ctx).await?; ctx.period()?; ctx.complete(write).await", ReadsPeriod),
            ("let days = first..ctx.period()?.end();", ReadsPeriod),
            ("ctx.complete(write).await", Completes),
            ("ctx.complete::<_, Error>(write).await", Completes),
            ("ctx.complete_guarded(write).await", Completes),
            ("ctx.on(&db).complete(write).await", Completes),
            ("let db = ctx.on(&db); db.complete(write).await", Completes),
            ("period(ctx)", HandsOn),
            ("Billing { ctx }.run().await", HandsOn),
            ("Billing { context: ctx, ..rest }.run().await", HandsOn),
            ("Billing { context:&ctx }.run().await", HandsOn),
            ("let context = ctx; context.period()", HandsOn),
            ("ctx.bill_tenant(7).await", HandsOn),
            ("FenceCtx::period(ctx)", HandsOn),
            ("bill(ctx.on(&db)).await", HandsOn),
            ("let db = ctx.on(&db); bill(&db).await", HandsOn),
            ("ctx.transaction(async |tx| sweep(tx).await).await", Plain),
            ("sweep(&ctx.fenced_pool().await?, ctx.is_stopping()).await", Plain),
            ("ctx.on(&db).transaction(write).await", Plain),
            ("let db = ctx.on(&db); db.transaction(write).await", Plain),
            ("interval.period(); tracker.complete()", Plain),
            ("app.ctx.period(); app()?.ctx.period(); Other { ctx: 1 }; ctx::new()", Plain),
        ] {
            let mut search = Search::new(Some(syn::parse_quote!(ctx)));
            search.scan(body.parse().unwrap());
            assert_eq!(search.found, expected, "{body}");
        }
    }
}
