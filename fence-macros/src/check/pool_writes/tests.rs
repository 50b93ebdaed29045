//! Which calls get a type check. `tests/ui` has the compiler's findings.

use proc_macro2::{Delimiter, Group, Span};

use super::*;

fn ask(body: TokenStream, is_all_allowed: bool) -> (TokenStream, bool) {
    let lent = Some(Ident::new("ctx", Span::call_site()));
    let mut checks = Checks { lent, is_all_allowed, found: false };
    (checks.insert(body, Scope::default(), None), checks.found)
}

#[test]
fn indirect_writes_are_errors_unless_they_are_allowed() {
    for body in [
        r#"pool.execute("UPDATE t SET a = 1").await"#,
        r#"state.pool().fetch_one(query("DELETE FROM t").bind(1),).await"#,
        "(&state.pool).execute(sql::CLOSE).await",
        "let pool = &self.pool; async { pool.execute(sql).await }",
        "assert!(self.pool().begin().await.is_ok())",
        r#"let q = sqlx::query!("DELETE FROM t"); if a { q.fetch_all(&state.pool) }"#,
        "let mut q: Query<_, _> = query(sql); q = q.bind(1); let q = q.execute(pool);",
        r#"let sql = format!("DELETE FROM {t}"); query(AssertSqlSafe(sql)).fetch_one(pool)"#,
        r#"let mut b = QueryBuilder::<Pg>::new("INSERT "); b.build().execute(pool())"#,
        r#"let q = query_as!(Row, "DELETE FROM t"); pool.fetch_all(q).await"#,
        r#"query_as::<_, (i64,)>("DELETE FROM t").fetch_one(&pool)"#,
    ] {
        for is_allowed in [false, true] {
            let checked = ask(body.parse().unwrap(), is_allowed).0.to_string();
            let found = (checked.contains("refuse"), checked.contains("allow"));
            assert_eq!(found, (!is_allowed, is_allowed), "{checked}");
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
        assert!(!ask(body.parse().unwrap(), false).1, "{rest}");
    }
}

#[test]
fn only_the_fenced_pool_and_the_value_of_unfenced_may_write() {
    let writes = [
        r#"query("DELETE FROM t").execute(&pool).await?;"#,
        r#"pool.execute("DELETE FROM t").await?;"#,
        "for id in ids { let mut tx = pool.begin().await?; }",
    ];
    for (binding, may_write) in [
        ("let pool = ctx.fenced_pool().await?;", true),
        ("let pool: PgPool = ctx.fenced_pool().await?;", true),
        ("let mut pool = ctx.fenced_pool().await?; if a { pool = other; }", false),
        ("let pool = ctx.fenced_pool().await?; let pool = app.pool.clone();", false),
        ("let pool = app.pool.clone(); { let pool = ctx.fenced_pool().await?; }", false),
        ("let pool = ctx.fenced_pool().await.context(a)?; let pool = pool.clone();", true),
        ("let own = ctx.fenced_pool().await?; let pool = Arc::new(own);", true),
        ("let own = ctx.fenced_pool().await?; let pool = tenant_pool(&own).await?;", false),
        ("let pool = fence.unfenced(a);", true),
        ("let pool = Fence::unfenced(&fence, a);", true),
        ("let pool = &self.unfenced;", true),
        ("let a = fence.unfenced(a); let pool = wrap(a.clone(), 1);", true),
        ("let Some(pool) = fence.map(|it| it.unfenced(a)) else { return };", true),
        ("let (pool, b) = (fence.unfenced(a), app.pool);", true),
        ("let pool = fence.unfenced(a); for pool in pools {} if let Some(pool) = b {}", true),
        ("let pool = fence.unfenced(a); let f = |pool| 1;", true),
        ("let (b, pool) = (fence.unfenced(a), app.pool);", false),
        ("let audit = fence.unfenced(a);", false),
        ("let pool = fence.unfenced(a); let pool = app.pool.clone();", false),
        ("{ let pool = fence.unfenced(a); }", false),
        ("if let Some(pool) = self.unfenced {}", false),
        ("let id = q.fetch_one(&fence.unfenced(a)).await?; let pool = shard(id);", false),
        ("let pool = app.fenced_pool().await?;", false),
        ("let pool = ctx.other_pool().await?;", false),
        ("let pool = app.choose(ctx.fenced_pool().await?);", false),
    ] {
        for write in writes {
            let body = format!("{binding} {write}");
            assert_eq!(ask(body.parse().unwrap(), false).1, !may_write, "{body}");
        }
    }
    for rest in ["app.pool.begin().await?;", "for pool in pools { pool.begin().await?; }"] {
        let body = format!("let pool = ctx.fenced_pool().await?; {rest}");
        assert!(ask(body.parse().unwrap(), false).1, "{body}");
    }
}

#[test]
fn the_fenced_pool_is_an_error_in_the_closure_of_a_transaction() {
    for (call, is_refused) in [
        ("ctx.complete(async |tx| { WRITE })", true),
        ("ctx.transaction_with(options, async |tx| { if a { WRITE } })", true),
        (r#"ctx.step("a", async |tx| { WRITE })"#, true),
        (r#"ctx.batches("a", 0, async |tx, after| { WRITE })"#, true),
        ("ctx.on(&db).complete(async |tx| { WRITE })", true),
        ("ctx.complete(async |tx| Ok(())).await?; WRITE", false),
        (r#"ctx.batches("a", WRITE, async |tx, after| Ok(None))"#, false),
        ("ctx.complete_guarded(async |guard| { WRITE })", false),
        (r#"ctx.effect("a", async |key| { WRITE })"#, false),
        ("wizard.step(async || { WRITE })", false),
        ("ctx.complete(async |tx| own_macro!(WRITE))", false),
    ] {
        for write in [r#"query("DELETE FROM t").execute(&pool).await?"#, "pool.begin().await?"] {
            let body = "let pool = ctx.fenced_pool().await?;".to_owned() + call;
            let checked = ask(body.replace("WRITE", write).parse().unwrap(), false).0.to_string();
            assert_eq!(checked.contains("refuse_fenced_pool"), is_refused, "{checked}");
            assert!(!checked.contains("refuse_pool"), "{checked}");
        }
    }
}

#[test]
fn what_is_asked_about() {
    for (body, is_asked) in [
        ("sqlx::query(\"UPDATE x\").execute(&state.pool).await?;", true),
        ("async { query!(\"UPDATE x\", 1).execute(pool()).await? }", true),
        ("query(x).execute(&*POOL,)", true),
        ("query_scalar(\"INSERT INTO x VALUES (1) returning id\").fetch_one(&state.pool)", true),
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
        (r#"query("WITH a AS (SELECT $x$'$x$) DELETE FROM t RETURNING 1").fetch(pool)"#, true),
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
        ("tx.connection().begin().await?", true),
        ("db::POOL.begin().await?", true),
        ("Batch::EMPTY.begin().await?", false),
        ("return ::db::POOL.begin().await", false),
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
