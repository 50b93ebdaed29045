//! Misuse of `Fenced` does not compile with any driver, and its error names the fix.
//!
//! Each case is a correct program with one replacement. The test looks for a part of the message,
//! so that it passes on every compiler.

use std::{env, fs, path::PathBuf, process::Command};

const CORRECT: &str = r#"
#![allow(unused)]
use fence_runtime::{DriverTx, FenceCtx, Fenced, Lease, Written, fenced_job, terminal_write};
use fence_runtime::sqlx::Postgres;

#[derive(Lease)]
#[lease(name = "payouts")]
struct Payouts;

#[derive(Lease)]
#[lease(name = "billing")]
struct Billing;

type Shared = std::sync::Arc<Pool>;

#[terminal_write]
async fn mark_paid(tx: &mut DriverTx<'_, Pool, Payouts>, id: i64) -> anyhow::Result<Written> {
    let rows = update!(tx.connection()).await?;
    Ok(tx.written(rows)?)
}

#[fenced_job(lease = Payouts)]
#[allow(deprecated, reason = "a pool beside `db` is also an unsealed pool")]
async fn pay(ctx: &FenceCtx<Postgres, Payouts>, mut db: Fenced<Pool>) -> anyhow::Result<()> {
    // before
    ctx.on(&db).complete(async |tx| mark_paid(tx, 7).await).await?;
    Ok(())
}

#[fenced_job(lease = "guards")]
async fn guarded(ctx: &FenceCtx<Postgres>, pool: Pool, name: String) -> anyhow::Result<()> {
    ctx.guarded(async |guard| Ok(())).await
}

struct Service;

impl Service {
    #[allow(deprecated, reason = "reads")]
    #[fenced_job(lease = "method")]
    async fn report(&self, ctx: &FenceCtx<Postgres>, pool: &Shared) -> anyhow::Result<()> {
        Ok(())
    }
}

#[fenced_job(lease = "two-drivers")]
#[allow(deprecated)]
async fn copy(ctx: &FenceCtx<Postgres>, to: Fenced<Pool>, from: Other) -> anyhow::Result<()> {
    Ok(())
}

// handler
fn main() {}
"#;

const DIESEL: &str = r#"
use diesel_async::RunQueryDsl;
type Pool = diesel_async::pooled_connection::deadpool::Pool<Conn>;
type Conn = diesel_async::AsyncPgConnection;
type Plain<'t> = &'t mut Conn;
type Other = sqlx::PgPool;
macro_rules! update { ($on:expr) => { diesel::sql_query("UPDATE").execute($on) } }
macro_rules! query { ($db:ident) => { update!(&mut $db) } }
macro_rules! lend { ($db:ident) => { $db.get() } }
"#;

const DEADPOOL: &str = r#"
use deadpool_postgres::{Client as Conn, Pool, Transaction as Plain};
type Other = sqlx::PgPool;
macro_rules! update { ($on:expr) => { $on.execute("UPDATE", &[]) } }
macro_rules! query { ($db:ident) => { update!($db.get().await?) } }
macro_rules! lend { ($db:ident) => { $db.get() } }
"#;

const SQLX: &str = r#"
use sqlx::{PgConnection as Conn, PgPool as Pool, PgTransaction as Plain};
type Other = deadpool_postgres::Pool;
macro_rules! update { ($on:expr) => { sqlx::query_scalar::<_, i64>("UPDATE").fetch_one($on) } }
macro_rules! query { ($db:ident) => { update!(&$db) } }
macro_rules! lend { ($db:ident) => { $db.begin() } }
"#;

const NO_QUERY: &str = "use `tx.connection()` inside `ctx.on(&db).transaction";
const PLAIN_POOL: &str = "take a `Fenced` pool";
const NO_POOL: &str = "remove this parameter";

/// The name of a case, the correct text, its replacement, and a part of the error.
const CASES: &[[&str; 4]] = &[
    ["query", "// before", "query!(db).await?;", NO_QUERY],
    ["lend", "// before", "lend!(db).await?;", NO_QUERY],
    ["pool", "mut db", "pool: Pool, db", NO_POOL],
    ["alias", "mut db", "pool: Option<Shared>, db", NO_POOL],
    ["connection", "mut db", "conn: &mut Conn, db", NO_POOL],
    ["transaction", "mut db", "plain: &mut Plain<'_>, db", NO_POOL],
    [
        "terminal_pool",
        "// handler",
        "#[terminal_write]
         async fn f(tx: &mut DriverTx<'_, Pool>, pool: &Pool) -> anyhow::Result<Written> {
             Ok(tx.written(1)?)
         }",
        NO_POOL,
    ],
    ["returned", "mark_paid(tx, 7).await", "anyhow::Ok(tx.connection())", "inside the closure"],
    [
        "kept",
        "// before",
        "let mut kept = None;
         ctx.on(&db).read(async |tx| anyhow::Ok(kept = Some(tx.connection()))).await?;",
        "lifetime may not live long enough",
    ],
    [
        "plain",
        "// handler",
        "async fn handler(tx: &mut Plain<'_>) { mark_paid(tx, 7).await; }",
        "expected mutable reference `&mut DriverTx<",
    ],
    ["first_draft", "ctx.guarded(async |guard| Ok(())).await", "Ok(())", PLAIN_POOL],
    ["method_draft", r#"#[allow(deprecated, reason = "reads")]"#, "", PLAIN_POOL],
    [
        "foreign_error",
        "// before",
        r#"ctx.effect("call", async |key| key.parse::<i64>()).await?;"#,
        "`anyhow::Ok(call().await?)`",
    ],
    ["other_lease", "Pool, Payouts>", "Pool, Billing>", "Billing>`"],
];

/// A job on the fenced pool of sqlx 0.8.
const CORRECT_POOL: &str = r#"
#![allow(unused)]
use fence_runtime::{FenceCtx, Fenced, fenced_job};

type Shared = std::sync::Arc<Pool>;

#[fenced_job(lease = "sync", fenced_pool = true)]
async fn sync(ctx: &FenceCtx<Db>, db: Fenced<Pool>) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool_from(&db).await?;
    sqlx::query("UPDATE a SET n = 1").execute(&pool).await?;
    pool.begin().await?.commit().await?;
    ctx.complete(async |tx| {
        // inside
        anyhow::Ok(())
    })
    .await
}

// handler
fn main() {}
"#;

const POSTGRES: &str = "
use fence_runtime::sqlx::Postgres as Db;
use sqlx::{MySqlPool as Other, PgPool as Pool};
";

const MYSQL: &str = "
use fence_runtime::sqlx::MySql as Db;
use sqlx::{MySqlPool as Pool, PgPool as Other};
";

const NOT_ATOMIC: &str = "it is not part of the closure's transaction";

const POOL_CASES: &[[&str; 4]] = &[
    [
        "first_draft",
        "// handler",
        r#"#[fenced_job(lease = "a", fenced_pool = true)]
           async fn a(ctx: &FenceCtx<Db>, pool: Shared) -> anyhow::Result<()> { Ok(()) }"#,
        "use `ctx.fenced_pool_from(&db)`",
    ],
    ["pool", "db: Fenced", "raw: Pool, db: Fenced", "ctx.fenced_pool_from(&db)"],
    ["write", "// inside", r#"sqlx::query("DELETE FROM a").execute(&pool).await?;"#, NOT_ATOMIC],
    ["begin", "// inside", "pool.begin().await?;", NOT_ATOMIC],
    [
        "other_database",
        "Fenced<Pool>",
        "Fenced<Other>",
        "a pool of sqlx 0.8 for this job's database",
    ],
    [
        "new_sqlx",
        "// handler",
        "fn seal(pool: fence_runtime::sqlx::Pool<Db>) { Fenced::new(pool); }",
        "with sqlx 0.9, call `ctx.fenced_pool()`",
    ],
];

const MYSQL_CASES: &[[&str; 4]] = &[[
    "on",
    "pool.begin().await?.commit()",
    "ctx.on(&db).transaction(async |tx| anyhow::Ok(()))",
    "`ctx.on` works only on PostgreSQL",
]];

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("sealed-misuse")
}

#[test]
#[ignore = "a child process of the next test"]
fn compile_the_cases() {
    trybuild::TestCases::new().compile_fail(folder().join("*.rs"));
}

#[test]
fn misuse_of_a_sealed_pool_does_not_compile() {
    _ = fs::remove_dir_all(folder());
    fs::create_dir_all(folder()).unwrap();
    let mut expected = Vec::new();
    for (driver, program, prelude, cases) in [
        ("diesel", CORRECT, DIESEL, CASES),
        ("deadpool", CORRECT, DEADPOOL, CASES),
        ("sqlx", CORRECT, SQLX, CASES),
        ("postgres_pool", CORRECT_POOL, POSTGRES, POOL_CASES),
        ("mysql_pool", CORRECT_POOL, MYSQL, POOL_CASES),
        ("mysql_pool", CORRECT_POOL, MYSQL, MYSQL_CASES),
    ] {
        let program = program.replace("type Shared", &format!("{prelude}type Shared"));
        for [name, correct, wrong, message] in cases {
            let file = folder().join(format!("{driver}_{name}.rs"));
            fs::write(&file, program.replace(correct, wrong)).unwrap();
            expected.push((file.with_extension("stderr"), message));
        }
    }
    // In this mode, trybuild fails if a case compiles, and otherwise saves its errors.
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--ignored", "compile_the_cases"]).env("TRYBUILD", "overwrite");
    let output = child.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    for (file, message) in expected {
        let errors = fs::read_to_string(&file).unwrap();
        // Any other error would mean that the program is wrong without its replacement too.
        let is_expected = errors.split("\nerror").all(|error| error.contains(message));
        assert!(is_expected, "{}:\n{errors}", file.display());
    }
}
