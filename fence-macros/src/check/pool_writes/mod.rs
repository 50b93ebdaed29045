//! Refuses writes through a pool in a function's body, wherever the pool comes from: a field, a
//! static, a function. The syntax shows which expressions may be a pool. They are wrapped in a call
//! that does not compile if their type is a pool.

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned};
use syn::{LitStr, Path};

use crate::{
    check::{
        body::{FINISHERS, finished_query, first_name, is_punct, is_shadowed, mentions, regroup},
        orm_calls,
        queries::{Effect, Scope, WRITES},
    },
    function::{item::Item, params::ends},
};

/// Adds the checks to the body. A body that contains the name `unfenced` is not checked, because it
/// says openly that it writes without the fence.
pub(crate) fn refuse(item: &mut Item, krate: &Path) {
    let body = item.body.statements.clone();
    if mentions(body.clone(), "unfenced") {
        return;
    }
    let lent = first_name(item).filter(|name| !is_shadowed(&body, name));
    let mut checks = Checks { lent, is_method: item.sig.receiver().is_some(), found: false };
    let checked = checks.insert(body, Scope::default());
    if checks.found {
        item.body.statements =
            quote!(use #krate::__private::{Ask as _, Pass as _, ask as fence_ask}; #checked);
    }
}

struct Checks {
    /// The name of the context or transaction, which is never a pool.
    lent: Option<Ident>,
    is_method: bool,
    /// Whether any check was inserted.
    found: bool,
}

impl Checks {
    /// The body with a type check around every expression that may be a pool.
    fn insert(&mut self, body: TokenStream, mut scope: Scope) -> TokenStream {
        let (tokens, mut out) = (Vec::from_iter(body), Vec::new());
        for (at, token) in tokens.iter().enumerate() {
            match (token, &out[..]) {
                // The imports of the body, `fence_ask` among them, do not reach into a `mod`.
                (_, [.., TokenTree::Ident(word), TokenTree::Ident(_)]) if word == "mod" => {
                    out.push(token.clone());
                }
                (TokenTree::Group(group), _) => {
                    self.found |= self.push_group(&mut out, group, &tokens[at + 1..], &scope);
                }
                _ => out.push(token.clone()),
            }
            scope.advance(&tokens, at);
        }
        out.into_iter().collect()
    }

    /// Appends a group. Returns whether it holds the arguments of a call that got a check.
    fn push_group(
        &mut self,
        out: &mut Vec<TokenTree>,
        group: &Group,
        next: &[TokenTree],
        scope: &Scope,
    ) -> bool {
        if may_be_a_pool(group) && writes(out) || is_reference_to_place(group) && executes(out) {
            out.push(regroup(group, executor(group.stream(), group.span(), "pass")));
            return true;
        }
        // Free functions with the forms that need `scope` must keep compiling: they get a warning.
        let check = if self.is_method { "pass" } else { "warn" };
        let method = called(out).filter(|_| group.delimiter() == Delimiter::Parenthesis);
        let method = method.unwrap_or_default();
        let runs = FINISHERS.contains(&&*method);
        let query = runs.then(|| scope.trailing_query(&out[..out.len() - 2])).flatten();
        let is_write = |effect| {
            effect == Effect::Write || effect == Effect::Unknown && method.starts_with("execute")
        };

        let inner = self.insert(group.stream(), scope.nested());
        if orm_calls::writes_through_argument(&method, group, next) {
            out.push(regroup(group, executor_in_place(group, inner, "pass")));
            return true;
        }
        if query.is_some_and(is_write) && may_be_a_pool(group) {
            out.push(regroup(group, executor_in_place(group, inner, check)));
            return true;
        }
        out.push(regroup(group, inner));
        let begins = ["begin", "begin_with", "try_begin"].contains(&&*method)
            || orm_calls::writes_through_receiver(&method, next);
        let sends_write =
            runs && query.is_none() && self.argument(group, scope).is_some_and(is_write);
        if !begins && !sends_write {
            return false;
        }
        let dot = out.len() - 3;
        if let Some(at) = place(&out[..dot]) {
            if is_name(&out[at..dot], self.lent.as_ref())
                || is_never_awaited(&out[..at], next.first())
            {
                return false;
            }
            let call = out.split_off(at);
            out.extend(receiver(&call, if begins { "pass" } else { check }));
        } else if is_temporary(&out[..dot]) && (sends_write || self.is_method) {
            let check = Ident::new(check, out[dot + 1].span());
            out.splice(dot..dot, quote_spanned!(check.span()=> .fence_ask().#check()));
        } else {
            return false;
        }
        true
    }

    /// The effect of the argument in `receiver.execute(argument)`, if it may be SQL. A free
    /// function is only changed where the argument looks like SQL.
    fn argument(&self, arguments: &Group, scope: &Scope) -> Option<Effect> {
        let tokens = Vec::from_iter(arguments.stream());
        let is_constant = matches!(tokens.last(), Some(TokenTree::Ident(name))
            if !name.to_string().contains(char::is_lowercase));
        let unknown = (self.is_method || is_constant).then_some(Effect::Unknown);
        scope.value(&tokens).map(|sql| sql.effect).or(unknown)
    }
}

/// The name of the method, if the tokens end in `.method`.
fn called(before: &[TokenTree]) -> Option<String> {
    let [.., dot, TokenTree::Ident(method)] = before else { return None };
    is_punct(Some(dot), '.').then(|| method.to_string())
}

/// Whether the tokens end in a value that a check may move: `self.pool()` or `(&self.pool)`.
fn is_temporary(receiver: &[TokenTree]) -> bool {
    let [before @ .., TokenTree::Group(group)] = receiver else { return false };
    let first = group.stream().into_iter().next();
    let is_call = first.is_none() || called(before).is_some();
    group.delimiter() == Delimiter::Parenthesis && (is_call || is_punct(first.as_ref(), '&'))
}

/// As [`executor`], but a variable or field is not moved, so that it can still be reborrowed.
fn executor_in_place(arguments: &Group, inner: TokenStream, check: &str) -> TokenStream {
    if place(&Vec::from_iter(inner.clone())) != Some(0) {
        return executor(inner, arguments.span(), check);
    }
    let check = format_ident!("{check}_by", span = arguments.span());
    quote_spanned!(arguments.span()=> { fence_ask(&#inner).#check(); #inner })
}

/// `fence_ask(executor).pass()`, which returns the executor if it is no pool. The spans are the
/// user's, so that other compiler errors about the executor point at it too.
fn executor(argument: TokenStream, span: Span, check: &str) -> TokenStream {
    let mut executor = Vec::from_iter(argument);
    executor.pop_if(|last| is_punct(Some(last), ','));
    let executor: TokenStream = executor.into_iter().collect();
    let (first, last) = ends(&executor);
    let (ask, pass) = (Ident::new("fence_ask", first), Ident::new(check, span));
    let call = quote_spanned!(last=> ());
    quote_spanned!(first=> #ask(#executor).#pass #call)
}

/// The same for `state.pool.begin()`. In a tuple, unlike in a block, temporaries in the arguments
/// live as long as without the check.
fn receiver(call: &[TokenTree], check: &str) -> TokenStream {
    let (pool, begin) = call.split_at(call.len() - 3);
    let (first, last) = (pool[0].span(), pool[pool.len() - 1].span());
    let (pool, begin) = (pool.iter().cloned().collect::<TokenStream>(), begin.iter());
    let check = format_ident!("{check}_by", span = last);
    let mut tuple = Group::new(
        Delimiter::Parenthesis,
        quote_spanned!(last=> fence_ask(&#pool).#check(), #pool #(#begin)*),
    );
    tuple.set_span(first);
    quote_spanned!(last=> #tuple.1)
}

/// The index of `state`, if the tokens end in `state.pool`.
pub(super) fn place(place: &[TokenTree]) -> Option<usize> {
    let length = place.iter().rev().enumerate().take_while(|(at, token)| match token {
        TokenTree::Ident(name) => at % 2 == 0 && name != "await",
        // A tuple's field.
        TokenTree::Literal(_) => at % 2 == 0,
        token => at % 2 == 1 && is_punct(Some(token), '.'),
    });
    let length = length.count();
    let at = place.len() - length;
    // Not the end of a path, `db::POOL`, nor of a macro's `$pool`.
    let before = place[..at].last();
    let is_whole = !is_punct(before, ':') && !is_punct(before, '$');
    (length % 2 == 1 && is_whole && matches!(place[at], TokenTree::Ident(_))).then_some(at)
}

/// Whether a call cannot reach a database: the result of `phase.begin();` is not used, and a
/// constant cannot await it.
fn is_never_awaited(before: &[TokenTree], next: Option<&TokenTree>) -> bool {
    let begins = match before.last() {
        None => true,
        Some(TokenTree::Group(block)) => block.delimiter() == Delimiter::Brace,
        last => is_punct(last, ';'),
    };
    let is_constant =
        matches!(statement(before).first(), Some(TokenTree::Ident(word)) if word == "const");
    begins && is_punct(next, ';') || is_constant
}

/// The tokens behind the last semicolon.
fn statement(tokens: &[TokenTree]) -> &[TokenTree] {
    tokens.rsplit(|token| is_punct(Some(token), ';')).next().unwrap_or_default()
}

/// Whether the tokens are just `name`.
fn is_name(tokens: &[TokenTree], name: Option<&Ident>) -> bool {
    matches!(tokens, [TokenTree::Ident(place)] if Some(place) == name)
}

/// `(&state.pool)`, `(pool())`, and not `(&mut *conn)`, `(tx.executor())`.
fn may_be_a_pool(arguments: &Group) -> bool {
    let tokens: Vec<TokenTree> = arguments.stream().into_iter().collect();
    let begins = match &tokens[..] {
        [_, TokenTree::Ident(word), ..] if word == "mut" => false,
        [TokenTree::Punct(prefix), ..] => matches!(prefix.as_char(), '&' | '*'),
        [TokenTree::Ident(_), ..] => true,
        // A macro's `$pool`.
        [TokenTree::Group(whole)] => whole.delimiter() == Delimiter::None,
        _ => false,
    };
    let is_lent = matches!(&tokens[..], [.., TokenTree::Ident(method), TokenTree::Group(_)]
        if method == "executor" || method == "connection");
    arguments.delimiter() == Delimiter::Parenthesis && begins && !is_lent
}

/// `(&state.pool)`, `(&*pool)`: arguments that can be wrapped in a type check, whatever method
/// takes them. Not `(&command)`, whose type may have to be inferred from the method.
fn is_reference_to_place(arguments: &Group) -> bool {
    let mut tokens = arguments.stream().into_iter();
    arguments.delimiter() == Delimiter::Parenthesis
        && is_punct(tokens.next().as_ref(), '&')
        && tokens.clone().nth(1).is_some()
        && tokens.all(|token| match token {
            TokenTree::Ident(word) => word != "mut" && word != "await",
            token => is_punct(Some(&token), '*') || is_punct(Some(&token), '.'),
        })
}

/// Whether the tokens end in `.execute`.
fn executes(before: &[TokenTree]) -> bool {
    called(before).is_some_and(|method| method == "execute")
}

/// Whether the tokens end in a query and `.execute`, or in a query whose SQL writes and a method
/// such as `.fetch_one`.
fn writes(before: &[TokenTree]) -> bool {
    let Some(query) = finished_query(before) else { return false };
    let Some(TokenTree::Ident(method)) = before.last() else { return false };
    method.to_string().starts_with("execute")
        || sql(&before[query..]).is_some_and(|sql| is_a_write(&sql))
}

/// The SQL of a query, if it is a string literal.
fn sql(query: &[TokenTree]) -> Option<String> {
    let arguments = query.iter().find_map(|token| match token {
        TokenTree::Group(arguments) => Some(arguments.stream()),
        _ => None,
    })?;
    arguments.into_iter().find_map(|token| match token {
        TokenTree::Literal(_) => syn::parse2::<LitStr>(token.into()).ok().map(|text| text.value()),
        _ => None,
    })
}

fn is_a_write(sql: &str) -> bool {
    let mut words =
        sql.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let first = words.next().unwrap_or_default();
    WRITES.iter().any(|write| first.eq_ignore_ascii_case(write))
        || first.eq_ignore_ascii_case("WITH")
            && words.any(|word| word.eq_ignore_ascii_case("RETURNING"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(body: TokenStream, is_method: bool) -> (TokenStream, bool) {
        let lent = Some(Ident::new("ctx", Span::call_site()));
        let mut checks = Checks { lent, is_method, found: false };
        (checks.insert(body, Scope::default()), checks.found)
    }

    #[test]
    fn indirect_writes_are_errors_in_methods_and_warnings_in_functions() {
        for body in [
            r#"pool.execute("UPDATE t SET a = 1").await"#,
            r#"state.pool().fetch_one(query("DELETE FROM t").bind(1),).await"#,
            "(&state.pool).execute(sql::CLOSE).await",
            r#"let q = sqlx::query!("DELETE FROM t"); if a { q.fetch_all(&state.pool) }"#,
            "let mut q: Query<_, _> = query(sql); q = q.bind(1); let q = q.execute(pool);",
            r#"let sql = format!("DELETE FROM {t}"); query(AssertSqlSafe(sql)).fetch_one(pool)"#,
            r#"let mut b = QueryBuilder::<Pg>::new("INSERT "); b.build().execute(pool())"#,
            r#"let q = query_as!(Row, "DELETE FROM t"); pool.fetch_all(q).await"#,
            r#"query_as::<_, (i64,)>("DELETE FROM t").fetch_one(&pool)"#,
        ] {
            for is_method in [false, true] {
                let checked = ask(body.parse().unwrap(), is_method).0.to_string();
                let found = (checked.contains("pass"), checked.contains("warn"));
                assert_eq!(found, (is_method, !is_method), "{checked}");
            }
        }
    }

    #[test]
    fn reads_and_shadowed_writes_are_not_checked() {
        for rest in [
            r#"pool.execute("SELECT 1").await"#,
            "pool.fetch_all(unknown).await",
            "ctx.execute(q).await",
            "q.execute(tx.executor()).await",
            "other.q.fetch_one(pool)",
            "read(q).fetch_one(pool)",
            "let q = read(); q.fetch_one(pool)",
            "let (q, a) = reads; q.fetch_one(pool)",
            "for q in reads { q.fetch_one(pool) }",
            "reads.map(|q| q.fetch_one(pool))",
            "match read { Some(q) => q.fetch_one(pool) }",
            "{ let r = q; } r.fetch_one(pool)",
            "let row = q.fetch_one(tx.executor()).await?; row.fetch_all(pool)",
            r#"query_as::<_, (i64,)>("SELECT ?").bind("DELETE FROM t").fetch_one(pool)"#,
        ] {
            let body = format!(r#"let q = query("DELETE FROM t"); {rest}"#);
            assert!(!ask(body.parse().unwrap(), true).1, "{rest}");
        }
    }

    #[test]
    fn what_is_asked_about() {
        for (body, is_asked) in [
            ("sqlx::query(\"UPDATE x\").execute(&state.pool).await?;", true),
            ("async { query!(\"UPDATE x\", 1).execute(pool()).await? }", true),
            ("query(x).execute(&*POOL,)", true),
            (
                "query_scalar(\"INSERT INTO x VALUES (1) returning id\").fetch_one(&state.pool)",
                true,
            ),
            ("query(\"UPDATE x SET a = 1\").fetch_optional(&state.pool)", true),
            (
                "query_as!(Row, \"WITH d AS (DELETE FROM x RETURNING a) SELECT a \
                 FROM d\").fetch_all(&state.pool)",
                true,
            ),
            ("query_scalar(\"SELECT 1\").fetch_one(&state.pool)", false),
            (
                "query_scalar(\"SELECT count(*) FROM x \
                 WHERE is_returning\").fetch_one(&state.pool)",
                false,
            ),
            (
                "let returning = query_scalar(\"SELECT 1\").bind(\"update \
                 x\").fetch_one(&state.pool)",
                false,
            ),
            (
                "query(\"UPDATE x \
                 RETURNING a\"); query_scalar(\"SELECT 1\").fetch_one(&state.pool)",
                false,
            ),
            ("query(x).execute(&mut *conn)", false),
            ("query(x).execute(tx.executor())", false),
            ("builder.build().execute(&state.pool)", true),
            ("update.execute(&*pool)", true),
            ("query(x).execute(*pool)", true),
            ("handler.execute(&command)", false),
            ("step.execute(conn)", false),
            ("step.execute(&|row| row)", false),
            ("step.execute(&state, 1)", false),
            ("let mut tx = state.pool.begin().await?;", true),
            ("return pool.begin().await", true),
            ("let tx = state.0.pool.try_begin().await?;", true),
            ("phase.begin();", false),
            ("if x { y } phase.begin();", false),
            ("const FIRST: i64 = NIGHT.begin();", false),
            ("let mut tx = ctx.begin().await?;", false),
            ("tx.connection().begin().await?", false),
            ("db::POOL.begin().await?", false),
            ("connected.await.begin()", false),
            ("mod more { fn f() { query(x).execute(pool()) } }", false),
            ("macro_rules! begin { ($pool:expr) => { $pool.begin() } }", false),
        ] {
            let (asking, found) = ask(body.parse().unwrap(), false);
            assert_eq!(
                (found, asking.to_string().contains("fence_ask")),
                (is_asked, is_asked),
                "{asking}"
            );
        }
    }

    #[test]
    fn what_a_macro_was_given_is_asked_about() {
        let pool = Group::new(Delimiter::None, quote!(&state.pool));
        assert!(ask(quote!(sqlx::query(sql).execute(#pool)), false).1);
    }
}
