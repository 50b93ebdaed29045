//! Mistakes in bodies for which the compiler's own error is no help: for
//! `sqlx::query(…).execute(ctx)` it advises to take a pool, and for
//! `ctx.transaction(|tx| async move { … })` it has no advice.

use proc_macro2::{Delimiter, Group, Ident, TokenStream, TokenTree};
use quote::quote_spanned;
use syn::Pat;

use crate::function::{item::Item, signature::parameters};

pub(crate) const FINISHERS: &[&str] =
    &["execute", "execute_many", "fetch", "fetch_many", "fetch_all", "fetch_one", "fetch_optional"];

const CONTEXT: &str = "a job's context is not an executor: use `tx.executor()` inside \
    `ctx.transaction(async |tx| …)`, `ctx.execute(query)` for a single write, or `ctx.read()` for \
    reads";

const TRANSACTION: &str = "a fenced transaction is not an executor: use \
    `tx.terminal(query).await` for a terminal write, or pass `tx.executor()`";

const CLOSURE: &str =
    "a future returned by a plain closure cannot borrow the transaction: write `async |tx| …`";

const ESCAPE: &str = "the connection cannot leave its closure, where its transaction ends: run the \
    queries inside the closure, and return their results";

/// Refuses the context and its transactions as the executor of a query in a job.
pub(crate) fn refuse_in_job(item: &mut Item) {
    if let Some(context) = first_name(item) {
        let statements = std::mem::take(&mut item.body.statements);
        item.body.statements = refuse_context(statements, &context);
    }
}

/// Refuses the transaction as the executor of a query in a terminal write.
pub(crate) fn refuse_in_terminal(item: &mut Item) {
    if let Some(transaction) = first_name(item) {
        let statements = std::mem::take(&mut item.body.statements);
        item.body.statements = refuse(statements, &transaction, TRANSACTION);
    }
}

/// The name of the first parameter: the context or the transaction.
pub(crate) fn first_name(item: &Item) -> Option<Ident> {
    match &*parameters(&item.sig).next()?.pat {
        Pat::Ident(name) => Some(name.ident.clone()),
        _ => None,
    }
}

fn refuse_context(body: TokenStream, context: &Ident) -> TokenStream {
    if is_shadowed(&body, context) {
        body
    } else {
        replace(refuse_transactions(body, context), context, CONTEXT)
    }
}

/// Refuses `tx` as an executor in `ctx.transaction(async |tx| …)`, in `ctx.complete(…)`, and behind
/// `let mut tx = ctx.begin()`.
fn refuse_transactions(body: TokenStream, context: &Ident) -> TokenStream {
    let mut out: Vec<TokenTree> = Vec::new();
    for token in body {
        out.push(match token {
            TokenTree::Group(group) => {
                let inner = refuse_transactions(group.stream(), context);
                let is_closure = calls(&out, context, &["transaction", "complete"])
                    || cfg!(feature = "steps")
                        && calls(&out, context, &["step", "batches", "batches_with_delay"]);
                let inner =
                    if calls_on_driver(&out, context) { refuse_escape(inner) } else { inner };
                regroup(&group, if is_closure { refuse_in_closure(inner) } else { inner })
            }
            token => token,
        });
    }
    for at in 0..out.len() {
        if calls(&out[..at], context, &["begin", "begin_with"])
            && let [.., TokenTree::Ident(transaction), equals, _, _, _] = &out[..at]
            && is_punct(Some(equals), '=')
        {
            let transaction = transaction.clone();
            let behind = out.split_off(at).into_iter().collect();
            out.extend(refuse(behind, &transaction, TRANSACTION));
        }
    }
    out.into_iter().collect()
}

/// Whether the tokens end in `context.method`, and not in `state.context.method`.
fn calls(before: &[TokenTree], context: &Ident, methods: &[&str]) -> bool {
    let [before @ .., TokenTree::Ident(of), dot, TokenTree::Ident(called)] = before else {
        return false;
    };
    let is_context = of == context && !is_punct(before.last(), '.');
    is_context && is_punct(Some(dot), '.') && methods.iter().any(|method| called == method)
}

/// Whether the tokens end in `context.on(…).method`.
fn calls_on_driver(before: &[TokenTree], context: &Ident) -> bool {
    let [on @ .., TokenTree::Group(_), dot, TokenTree::Ident(_)] = before else { return false };
    is_punct(Some(dot), '.') && calls(on, context, &["on"])
}

/// Refuses a closure that ends in `Ok(tx.connection())`. The borrow checker rejects every other way
/// to keep the connection, but cannot name the fix.
fn refuse_escape(closure: TokenStream) -> TokenStream {
    let tokens = Vec::from_iter(closure.clone());
    let mut parameters = tokens.iter().skip_while(|token| !is_punct(Some(token), '|'));
    let Some(TokenTree::Ident(transaction)) = parameters.nth(1) else { return closure };
    let body = match tokens.last() {
        Some(TokenTree::Group(block)) if block.delimiter() == Delimiter::Brace => {
            Vec::from_iter(block.stream())
        }
        _ => tokens.clone(),
    };
    if let [.., ok, TokenTree::Group(value)] = &body[..]
        && is_word(Some(ok), "Ok")
        && let [call @ .., TokenTree::Group(_)] = &Vec::from_iter(value.stream())[..]
        && call.len() == 3
        && calls(call, transaction, &["connection"])
    {
        return quote_spanned!(value.span()=> ::core::compile_error!(#ESCAPE));
    }
    closure
}

/// Refuses `|tx| async …` and `|tx| Box::pin(async …)`, and in `async |tx| …` the transaction as an
/// executor.
fn refuse_in_closure(closure: TokenStream) -> TokenStream {
    let mut tokens: Vec<TokenTree> = closure.into_iter().collect();
    let mut bars = (0..tokens.len()).filter(|at| is_punct(tokens.get(*at), '|'));
    if let (Some(open), Some(close)) = (bars.next(), bars.next())
        && let Some(TokenTree::Ident(transaction)) = tokens.get(open + 1).cloned()
    {
        let body: TokenStream = tokens[close + 1..].iter().cloned().collect();
        if !tokens[..open].iter().any(|token| is_word(Some(token), "async"))
            && is_future(&tokens[close + 1..])
            && mentions(body.clone(), &transaction)
        {
            return quote_spanned!(tokens[close + 1].span()=> ::core::compile_error!(#CLOSURE));
        }
        tokens.truncate(close + 1);
        tokens.extend(refuse(body, &transaction, TRANSACTION));
    }
    tokens.into_iter().collect()
}

/// `async …`, `Box::pin(async …)`, `{ Box::pin(async …) }`
fn is_future(body: &[TokenTree]) -> bool {
    match body {
        [TokenTree::Ident(word), ..] if word == "async" => true,
        [TokenTree::Ident(word), _, _, TokenTree::Ident(pin), TokenTree::Group(future), ..] => {
            word == "Box"
                && pin == "pin"
                && is_future(&future.stream().into_iter().collect::<Vec<_>>())
        }
        [TokenTree::Group(block)] => is_future(&block.stream().into_iter().collect::<Vec<_>>()),
        _ => false,
    }
}

fn refuse(body: TokenStream, handle: &Ident, message: &str) -> TokenStream {
    if is_shadowed(&body, handle) { body } else { replace(body, handle, message) }
}

/// Whether the body may bind the name to another value. In doubt the answer is yes: the body is
/// left as it is, and the compiler reports its own error.
pub(crate) fn is_shadowed(body: &TokenStream, handle: &Ident) -> bool {
    let tokens: Vec<TokenTree> = body.clone().into_iter().collect();
    tokens.iter().enumerate().any(|(at, token)| {
        binds(&tokens, at, handle)
            || matches!(token, TokenTree::Group(group) if is_shadowed(&group.stream(), handle))
    })
}

/// Whether the token at `at` may be, or open, a pattern that binds the name.
pub(crate) fn binds(tokens: &[TokenTree], at: usize, handle: &Ident) -> bool {
    match &tokens[at] {
        TokenTree::Group(group) => is_pattern(tokens, at) && mentions(group.stream(), handle),
        TokenTree::Ident(ident) => ident == handle && is_pattern(tokens, at),
        TokenTree::Punct(bar) if bar.as_char() == '|' && begins_closure(&tokens[..at]) => {
            let parameters =
                tokens[at + 1..].iter().take_while(|token| !is_punct(Some(token), '|')).cloned();
            mentions(parameters.collect(), handle)
        }
        _ => false,
    }
}

/// Whether the token at `at` is in a pattern, by the tokens around it: `let mut ctx`, `for ctx in`,
/// `Some(ctx) =>`, `ctx: &Pool`.
fn is_pattern(tokens: &[TokenTree], at: usize) -> bool {
    let mut before = tokens[..at].iter().rev().skip_while(|token| match token {
        TokenTree::Ident(word) => word != "let" && word != "for" && word != "in",
        token => is_punct(Some(token), ':'),
    });
    if matches!(before.next(), Some(TokenTree::Ident(word)) if word != "in") {
        return true;
    }
    match (tokens.get(at + 1), tokens.get(at + 2)) {
        (Some(TokenTree::Ident(word)), _) if word == "if" => is_guard(&tokens[at + 1..]),
        (Some(TokenTree::Ident(word)), _) => word == "in",
        (next, after) if is_punct(next, '=') => !is_punct(after, '='),
        (next, after) if is_punct(next, ':') => !is_punct(after, ':'),
        (next, _) => is_punct(next, '@'),
    }
}

/// Whether the `if` that the tokens start with is the guard of a match arm, and not a statement.
fn is_guard(tokens: &[TokenTree]) -> bool {
    tokens.windows(2).any(|pair| is_punct(pair.first(), '=') && is_punct(pair.last(), '>'))
}

/// Whether a `|` behind these tokens opens the parameters of a closure. Behind an operand it is an
/// operator, and behind the parameters it closes them.
fn begins_closure(before: &[TokenTree]) -> bool {
    match before {
        [] => true,
        [.., TokenTree::Ident(word)] => {
            ["move", "async", "static", "return"].iter().any(|keyword| word == keyword)
        }
        [.., equals, TokenTree::Punct(punct)] if punct.as_char() == '>' => {
            is_punct(Some(equals), '=')
        }
        [.., TokenTree::Punct(punct)] => punct.as_char() != '|',
        [.., TokenTree::Group(_) | TokenTree::Literal(_)] => false,
    }
}

pub(crate) fn is_word(token: Option<&TokenTree>, word: &str) -> bool {
    matches!(token, Some(TokenTree::Ident(ident)) if ident == word)
}

pub(crate) fn is_punct(token: Option<&TokenTree>, char: char) -> bool {
    matches!(token, Some(TokenTree::Punct(punct)) if punct.as_char() == char)
}

pub(crate) fn mentions<T: ?Sized>(tokens: TokenStream, name: &T) -> bool
where
    Ident: PartialEq<T>,
{
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => ident == *name,
        TokenTree::Group(group) => mentions(group.stream(), name),
        _ => false,
    })
}

/// Replaces `handle` by a `compile_error!` with `message` wherever it is the executor of a query.
///
/// Only method chains that begin with a query function of sqlx count: `steps.execute(ctx)` may be a
/// method of the user's own.
fn replace(body: TokenStream, handle: &Ident, message: &str) -> TokenStream {
    let mut out: Vec<TokenTree> = Vec::new();
    for token in body {
        let token = match token {
            TokenTree::Group(group) => {
                let inner = match given(&group, handle) {
                    Some(given) if finishes_query(&out) => {
                        quote_spanned!(given.span()=> ::core::compile_error!(#message))
                    }
                    _ => replace(group.stream(), handle, message),
                };
                regroup(&group, inner)
            }
            token => token,
        };
        out.push(token);
    }
    out.into_iter().collect()
}

/// The same delimiters around other tokens.
pub(crate) fn regroup(group: &Group, inner: TokenStream) -> TokenTree {
    let mut regrouped = Group::new(group.delimiter(), inner);
    regrouped.set_span(group.span());
    TokenTree::Group(regrouped)
}

/// The handle, if it is the only argument: `(ctx)`, `(&ctx)`, `(&mut *tx)`.
fn given(arguments: &Group, handle: &Ident) -> Option<Ident> {
    if arguments.delimiter() != Delimiter::Parenthesis {
        return None;
    }
    let is_prefix = |token: &TokenTree| match token {
        TokenTree::Punct(punct) => matches!(punct.as_char(), '&' | '*'),
        TokenTree::Ident(ident) => ident == "mut",
        _ => false,
    };
    let mut rest = arguments.stream().into_iter().skip_while(is_prefix);
    match (rest.next(), rest.next()) {
        (Some(TokenTree::Ident(ident)), None) if ident == *handle => Some(ident),
        _ => None,
    }
}

fn finishes_query(before: &[TokenTree]) -> bool {
    finished_query(before).is_some()
}

/// The index of the query function, if the tokens end in a query and one of `FINISHERS`.
pub(crate) fn finished_query(before: &[TokenTree]) -> Option<usize> {
    let [chain @ .., TokenTree::Punct(dot), TokenTree::Ident(method)] = before else { return None };
    if dot.as_char() != '.' || !FINISHERS.iter().any(|finisher| method == finisher) {
        return None;
    }
    // Goes back to the beginning of the method chain, which is behind an operator or another word.
    let (mut after_word, mut angle_depth) = (false, 0_i32);
    for (at, token) in chain.iter().enumerate().rev() {
        match token {
            TokenTree::Ident(_) if after_word && angle_depth == 0 => return None,
            TokenTree::Ident(ident) => {
                let is_method = at > 0 && is_punct(chain.get(at - 1), '.');
                if angle_depth == 0
                    && makes_query(ident)
                    && !is_method
                    && is_called(chain.get(at + 1))
                {
                    return Some(at);
                }
                after_word = true;
            }
            TokenTree::Group(_) => after_word = false,
            TokenTree::Punct(punct) => {
                after_word = false;
                match punct.as_char() {
                    '>' => angle_depth += 1,
                    '<' => angle_depth -= 1,
                    '.' | ':' | '!' | '?' => {}
                    _ if angle_depth > 0 => {}
                    _ => return None,
                }
            }
            TokenTree::Literal(_) if angle_depth > 0 => {}
            TokenTree::Literal(_) => return None,
        }
    }
    None
}

/// `query`, `query_as_with`, `query_file_scalar_unchecked`, and so on, and not `query_runs`.
pub(crate) fn makes_query(function: &Ident) -> bool {
    const WORDS: &[&str] = &["query", "as", "scalar", "file", "with", "unchecked"];
    let name = function.to_string();
    name == "raw_sql"
        || name.starts_with("query") && name.split('_').all(|word| WORDS.contains(&word))
}

/// `query(…)`, `query!(…)`, `query::<Postgres>(…)`, and not `query_store.fetch_all(…)`.
fn is_called(next: Option<&TokenTree>) -> bool {
    matches!(next, Some(TokenTree::Group(_))) || is_punct(next, '!') || is_punct(next, ':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(body: &str) -> bool {
        let handle = Ident::new("ctx", proc_macro2::Span::call_site());
        let body: TokenStream = body.parse().unwrap();
        let before = body.to_string();
        let after = refuse_context(body, &handle).to_string();
        assert_eq!(after != before, after.contains("compile_error"));
        after != before
    }

    #[test]
    fn queries_given_the_context_are_refused() {
        for body in [
            "sqlx::query(\"x\").execute(ctx).await?;",
            "let x = query_as::<_, (i64, Vec<u8>)>(\"x\").bind(1).fetch_all(&ctx).await?;",
            "tokio::join!(sqlx::query!(\"x\", 1).fetch_one(ctx), y)",
            "if true { raw_sql(\"x\").execute(&*ctx).await? }",
            "if a == ctx.token() { b || c } else { query(x).execute(ctx) }",
            "let a = ctx.read().await?; sqlx::query(x).execute(ctx)",
            "match a { 1 => { query(x).execute(ctx) } _ => x }",
            "for id in ids { query(x).bind(id).execute(ctx) }",
            "ids.map(|id| query(x).bind(id).execute(ctx))",
            "ids.map(move |id: Vec<u8>| query(x).bind(id).execute(ctx)).map(|| a | b)",
        ] {
            assert!(refused(body), "{body}");
        }
    }

    #[test]
    fn so_are_those_given_a_transaction() {
        for body in [
            "ctx.transaction(async |tx| query(x).execute(tx).await).await?;",
            "ctx.transaction(async move |tx: &mut FencedTx<'_, Sqlite>| { query(x).execute(&mut \
             *tx).await? }).await?;",
            "ctx.transaction(|tx| async move { finish(tx).await }).await?;",
            "ctx.complete(|tx| async move { finish(tx).await }).await?;",
            "ctx.transaction(move |tx: &mut FencedTx<'_, Sqlite>| async { tx.terminal(q).await \
             }).await?;",
            "ctx.transaction(|tx| Box::pin(async move { finish(tx, 1).await })).await?;",
            "ctx.transaction(|tx| { Box::pin(async move { finish(tx, 1).await }) }).await?;",
            "if x { let mut tx = ctx.begin().await?; query(x).execute(&mut tx).await?; }",
            "let tx = ctx.begin_with(options).await?; for id in ids { query!(x, \
             id).fetch_one(tx).await? }",
        ] {
            assert!(refused(body), "{body}");
        }
    }

    #[test]
    fn everything_else_stays() {
        for body in [
            "ctx.transaction(async |tx| query(x).execute(tx.executor()).await).await?;",
            "ctx.transaction(async |tx| { let tx = tx.connection(); query(x).execute(tx).await \
             }).await?;",
            "ctx.transaction(async |tx| other.transaction(async |tx| \
             query(x).execute(tx).await).await).await?;",
            "pool.transaction(async |tx| query(x).execute(tx).await).await?;",
            "let mut tx = pool.begin().await?; query(x).execute(&mut *tx).await?;",
            "state.ctx.transaction(|tx| async move { tx.0 }).await?;",
            "let State { ctx, .. } = state; let mut tx = ctx.begin().await?; \
             query(x).execute(&mut *tx).await?;",
            "ctx.execute(sqlx::query(\"x\")).await?;",
            "ctx.transaction(|_| async { Ok(()) }).await?;",
            "ctx.transaction(|tx| { let token = tx.fence_token(); async move { Ok(token) } \
             }).await?;",
            "steps.execute(ctx).await?;",
            "step.query(1).execute(ctx).await?;",
            "p.bind(1).fetch_one(ctx).await?;",
            "query_runs(1).fetch_one(ctx).await?;",
            "let q = query(\"x\"); step.execute(ctx)",
            "sqlx::query(\"x\").execute(tx.executor()).await?",
            "sqlx::query(\"x\").bind(ctx).execute(other)",
            "query(x), run.execute(ctx)",
            "execute(ctx)",
            "let ctx = pool; query(x).execute(ctx)",
            "let mut ctx = pool; query(x).execute(ctx)",
            "if let Some(ctx) = pools.next() { query(x).execute(ctx) }",
            "let (a, ctx) = pools; query(x).execute(ctx)",
            "each(|ctx| query(x).execute(ctx))",
            "each(|a, ctx, b| query(x).execute(ctx))",
            "each(|(ctx, n)| query(x).execute(ctx))",
            "each(|&ctx| query(x).execute(ctx))",
            "for ctx in pools { query(x).execute(ctx) }",
            "for (i, ctx) in pools { query(x).execute(ctx) }",
            "match pool { Some(ctx) => query(x).execute(ctx), None => y }",
            "match pool { Some(ctx) if z => query(x).execute(ctx), None => y }",
            "match pool { ctx => query(x).execute(ctx) }",
            "match pool { ctx @ Some(_) => query(x).execute(ctx) }",
            "let Some::<P>(ctx) = pool else { return }; query(x).execute(ctx)",
            "let core::option::Option::Some(ctx) = pool; query(x).execute(ctx)",
            "select! { ctx = pools.next() => query(x).execute(ctx) }",
            "query_store.fetch_all(ctx).await",
            "self.query.fetch_all(ctx).await",
            "each(|a, ctx: &Pool| query(x).execute(ctx))",
            "fn write(ctx: &Pool) { query(x).execute(ctx) }",
        ] {
            assert!(!refused(body), "{body}");
        }
    }
}
