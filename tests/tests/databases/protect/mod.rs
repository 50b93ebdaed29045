//! Protected tables: the database rejects writes outside a fenced transaction of the row's lease.

mod backfill;
mod changes;
mod file;
#[cfg(feature = "servers")]
mod innodb;
mod install;
#[cfg(feature = "servers")]
mod obsolete;
mod one_kind;
#[cfg(feature = "servers")]
mod pg;
mod routes;
mod rows;

use fence_runtime::{Backend, Error, ErrorKind, Fence, FenceBuilder, Protect, TxOptions};
use fence_tests::{
    app::on,
    jobs::job,
    owner::{Act, FOR_GOOD, Owner},
    servers::TestDb,
    stepper::Answer,
};

use crate::schema::upgrade::{
    Log, assert_rejected as assert_build_fails, load_migrated, pool_with,
    roles::{GRANTS, create_user, drop_user},
};

const INVOICES: &str = "
    CREATE TABLE invoices (id int PRIMARY KEY, tenant int, status text, note text);
    INSERT INTO invoices VALUES (1, 1, 'new', ''), (2, 2, 'new', '')";
const TEMPLATE: &str = "tenant:{tenant}:billing";
const ONE: &str = "tenant:1:billing";
const PAY: &str = "UPDATE invoices SET status = 'paid' WHERE id = 1";

fn invoices() -> Protect {
    Protect::table("invoices").lease(TEMPLATE)
}

fn verifying<D: TestDb>(db: &D, protection: Protect) -> FenceBuilder<D::Db> {
    db.verifier(db.pool().clone()).protect(protection)
}

async fn protect<D: TestDb>(db: &D, protection: Protect) -> Fence<D::Db> {
    verifying(db, protection).migrate().build().await.unwrap()
}

/// Runs SQL in `ctx.complete`, and commits whatever a failed statement has left.
async fn fenced<D: TestDb>(fence: &Fence<D::Db>, lease: &str, sql: &str) -> Answer {
    let (sender, answer) = tokio::sync::oneshot::channel();
    let sql = sql.to_owned();
    let run = job::<D::Db, _, Error>(lease, |ctx| {
        Box::pin(ctx.complete(async move |tx| {
            sender.send(on::<D>(tx.executor(), sql).await).unwrap();
            Ok(())
        }))
    });
    let result = fence.run(run.ttl(fence_tests::parked::HOUR)).await;
    let answer = answer.await.unwrap_or_else(|_| panic!("{result:?}"));
    answer.inspect(|_| result.unwrap())
}

async fn open_transaction<D: TestDb>(db: &D, fence: &Fence<D::Db>) -> Owner {
    let mut owner = Owner::start_on::<D>(fence, "pool", ONE, FOR_GOOD, db.view()).await.unwrap();
    owner.ok(Act::Begin(TxOptions::new())).await;
    owner
}

#[track_caller]
fn assert_rejected(answer: Answer) {
    let error = answer.expect_err("the write was accepted");
    assert!(matches!(&*error.code, "45F01" | "1644" | "1811"), "{error}");
    assert!(error.message.contains("needs a fenced transaction of lease"), "{error}");
}

async fn warns<DB: Backend>(builder: FenceBuilder<DB>, fragment: &str) -> bool {
    let log = Log::default();
    log.of(builder.build()).await.unwrap();
    log.contains(fragment)
}

/// Runs the SQL that the error of `build` recommends.
async fn follow_advice<D: TestDb>(db: &D, builder: FenceBuilder<D::Db>, fragment: &str) {
    let error = builder.build().await.expect_err(fragment);
    let message = error.to_string();
    assert!(error.kind() == ErrorKind::Schema && message.contains(fragment), "{error}");
    let advice = message.trim_end_matches(" and build with `.migrate()`");
    db.sql(advice.split_once("un `").unwrap().1.strip_suffix('`').unwrap()).await;
}

/// PostgreSQL: `build` logs the DROP of each trigger of the table. Runs them.
async fn drop_reported_triggers<D: TestDb>(db: &D, builder: FenceBuilder<D::Db>, table: &str) {
    let log = Log::default();
    log.of(builder.build()).await.unwrap();
    let names = format!("SELECT tgname::text FROM pg_trigger WHERE tgrelid = '{table}'::regclass");
    for name in db.sql(names).await.values.into_iter().flatten().flatten() {
        let drop = format!(r#"DROP TRIGGER "{name}" ON "public"."{table}""#);
        assert!(log.contains(&drop), "{drop}");
        db.sql(drop).await;
    }
}
