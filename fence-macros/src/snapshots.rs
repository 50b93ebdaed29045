//! Snapshot tests: the expansions as text, so that a review shows how they change.
//! `INSTA_UPDATE=always cargo test -p fence-macros` rewrites the snapshots.

use proc_macro2::TokenStream;

type Attribute = fn(TokenStream, TokenStream) -> TokenStream;

const FENCED_JOB: Attribute = crate::expand::fenced_job;
const TERMINAL_WRITE: Attribute = crate::expand::terminal_write;

fn check(name: &str, attribute: Attribute, args: &str, item: &str) {
    compare(name, attribute(args.parse().unwrap(), item.parse().unwrap()));
}

fn compare(name: &str, expansion: TokenStream) {
    let file =
        syn::parse2(expansion.clone()).unwrap_or_else(|error| panic!("{error} in {expansion}"));
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path("../snapshots");
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(name, prettyplease::unparse(&file)));
}

#[test]
fn two_arguments() {
    check(
        "two_arguments",
        FENCED_JOB,
        r#"lease = "admin:reconciliation", ttl = "30s""#,
        "/// Compares.
        pub async fn reconcile(
            ctx: &FenceCtx<Postgres>, deps: &Deps, run: i64,
        ) -> anyhow::Result<Report> {
            let report = deps.compare(run).await?;
            Ok(report)
        }",
    );
}

#[test]
fn every_option() {
    check(
        "every_option",
        FENCED_JOB,
        r#"lease = "a", ttl = "30s", renew = "5s", wait = "1m", max_runtime = "2h",
           on_lost = "signal", every = "1d", offset = "3h", generation = 7,
           fenced_pool = true, crate = "crate::fence""#,
        "async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> { Ok(()) }",
    );
}

#[test]
fn former_names() {
    check(
        "former_names",
        FENCED_JOB,
        r#"lease = "a", every = "1d", renamed_from = ["bill", "invoice"]"#,
        "async fn charge(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> { Ok(()) }",
    );
}

#[test]
fn each_piece_of_work_once() {
    check(
        "each_piece_of_work_once",
        FENCED_JOB,
        r#"lease = "billing:{tenant}", once = "{month}""#,
        "async fn bill(ctx: &FenceCtx<Sqlite>, tenant: i64, month: &str) -> Result<(), Error> {
             Ok(())
         }",
    );
}

#[test]
fn generic_over_everything() {
    check(
        "generic_over_everything",
        FENCED_JOB,
        r#"lease = "a""#,
        "#[must_use]
        #[expect(clippy::too_many_arguments)]
        #[inline]
        pub(crate) async fn job<'a, DB: Backend + AppSql, const N: usize>(
            ctx: &FenceCtx<DB>,
            names: &'a [String; N],
            (from, to): (i64, i64),
            mut rows: Vec<Row<'_>>,
            each: impl Fn(&str) -> bool + Send,
            sources: Vec<impl Iterator<Item = &str> + Send>,
        ) -> Result<&'a str, DB::Error>
        where
            i64: sqlx::Type<DB>,
        {
            #![allow(unused)]
            todo!()
        }",
    );
}

#[test]
fn terminal_write() {
    check(
        "terminal_write",
        TERMINAL_WRITE,
        "",
        "/// Ends the run.
        pub async fn finish<DB: Backend>(
            tx: &mut FencedTx<'_, DB>,
            run: &Run,
            note: impl Display,
        ) -> Result<Written, Error> {
            let token = tx.fence_token();
            tx.terminal(query(run, token)).await
        }",
    );
}

#[test]
fn mistakes_in_options_leave_a_job() {
    check(
        "mistakes_in_options_leave_a_job",
        FENCED_JOB,
        r#"leese = "a", ttl = "1""#,
        "async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> { Ok(()) }",
    );
}

#[test]
fn mistakes_in_the_signature_leave_the_function() {
    check(
        "mistakes_in_the_signature_leave_the_function",
        FENCED_JOB,
        r#"lease = "a""#,
        "fn job(&self, #[allow(unused)] pool: &PgPool) -> Result<&str, Error> { Ok(\"\") }",
    );
}

#[test]
fn a_context_as_executor_is_replaced() {
    check(
        "a_context_as_executor_is_replaced",
        FENCED_JOB,
        r#"lease = "a""#,
        "async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<()> {
            sqlx::query(\"UPDATE x\").execute(ctx).await?;
            Ok(())
        }",
    );
}

#[test]
fn anything_but_a_function_is_left_alone() {
    check(
        "anything_but_a_function_is_left_alone",
        FENCED_JOB,
        r#"lease = "a""#,
        "struct Job { x: u8 }",
    );
}

#[test]
fn a_template() {
    check(
        "a_template",
        FENCED_JOB,
        r#"lease = "tenant:{tenant_id}:{r#type}""#,
        "async fn r#match(ctx: &FenceCtx<Sqlite>, tenant_id: i64, r#type: &str)
         -> Result<(), Error> { Ok(()) }",
    );
}

#[test]
fn a_conditional_parameter() {
    check(
        "a_conditional_parameter",
        TERMINAL_WRITE,
        r#"crate = "fence""#,
        "async fn finish(tx: &mut FencedTx<'_, Sqlite>, #[cfg(test)] #[allow(unused)] run: i64)
         -> Result<Written, Error> {
            todo!()
        }",
    );
}

#[test]
fn a_typed_lease() {
    check(
        "a_typed_lease",
        FENCED_JOB,
        r#"lease = Tenant(*tenant_id)"#,
        "async fn bill(ctx: &FenceCtx<Sqlite, Tenant>, tenant_id: i64, amount: i64)
         -> Result<(), Error> { Ok(()) }",
    );
}

#[test]
fn a_method() {
    check(
        "a_method",
        FENCED_JOB,
        r#"lease = "{self.region}:{tenant}", generation = self.version"#,
        "#[instrument(skip_all)]
        pub async fn bill(&self, ctx: &FenceCtx<DB>, tenant: &Id) -> Result<(), Error> { Ok(()) }",
    );
}

#[test]
fn a_lease_type() {
    let lease = r#"#[lease(name = "tenant:{0}:billing", ttl = "30s", renew = "5s")]
                   pub struct Tenant<T: Id>(T);"#;
    compare("a_lease_type", crate::expand::derive_lease(lease.parse().unwrap()));
}

#[test]
fn mistakes_in_its_options_leave_a_lease() {
    let lease = r#"#[lease(nme = "a", ttl = "1")] struct Lease { a: u8 }"#;
    compare(
        "mistakes_in_its_options_leave_a_lease",
        crate::expand::derive_lease(lease.parse().unwrap()),
    );
}
