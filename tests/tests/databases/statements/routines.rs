//! The stored procedures of MySQL and MariaDB.

use std::time::Duration;

use fence_runtime::{Error, Fence, FenceBuilder, TxOptions, Work, migrate};
use fence_tests::{
    app::{RUNS, count, eventually, insert},
    conformance,
    jobs::job,
    owner::{Act, FOR_GOOD, Owner},
    parked::HOUR,
    proxy::{Mode, Proxy},
    servers::{InnoDb, TestDb},
};
use sqlx::{MySql, MySqlPool};

use crate::faults::{drop_user, login, new_user};

conformance! { on mysql, mariadb:
    transactions_call_their_routines,
    a_role_without_the_privileges_works,
    a_routine_may_vanish_during_a_transaction,
    a_dump_restores_under_another_user_and_name,
}

/// On MariaDB, a batch calls no routine.
mod batches {
    use super::*;

    conformance! { on mysql: a_batch_calls_its_routine_until_it_is_dropped }
}

const COUNT: &str =
    "SELECT count(*) FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE()";

/// Commits one row in a transaction, and the next one with the completion of its work.
async fn write(fence: &Fence<MySql>, run: i64) {
    let writes = job("job", move |ctx| {
        Box::pin(async move {
            let mut tx = ctx.begin().await?;
            insert::<InnoDb>(&mut tx, run).await.unwrap();
            tx.commit().await?;
            let last = ctx.complete(async |tx| {
                insert::<InnoDb>(tx, run + 1).await.unwrap();
                Ok::<_, Error>(())
            });
            last.await
        })
    });
    fence.run(writes.work(Work::once(run.to_string()).max_attempts(3))).await.unwrap();
}

fn as_user(db: &InnoDb, user: &str) -> FenceBuilder<MySql> {
    fence_tests::builder(MySqlPool::connect_lazy_with(login(db, user, "first")))
}

async fn transactions_call_their_routines(db: InnoDb) {
    db.use_routines(true).await;
    db.sql(RUNS).await;
    let (proxy, through) = Proxy::before(&db, "a").await;
    // Above this level, a transaction begins and completes without them.
    let level = fence_runtime::Isolation::ReadCommitted;
    let builder = || {
        db.builder(MySqlPool::connect_lazy_with(through.clone()))
            .table_prefix("x_")
            .isolation(level)
    };
    let plain = builder().fenced_connections(1).build().await.unwrap();
    let logged = builder().history(HOUR).build().await.unwrap();
    let calls =
        [(&plain, "begin"), (&plain, "resume"), (&plain, "commit"), (&plain, "commit_done")];
    for (n, (fence, name)) in (1..).zip(calls.into_iter().chain([(&logged, "commit_logged")])) {
        proxy.set_at(format!(".x_fence_{name}_v1("), Mode::Pass);
        write(fence, 10 * n).await;
        assert!(!proxy.is_armed(), "{name}");
    }
    assert_eq!(db.int("SELECT count(*) FROM runs WHERE run_id >= 10").await, 10);
    let outcome = db.text("SELECT outcome FROM x_fenced_job_history").await;
    assert_eq!(outcome.as_deref(), Some("succeeded"));

    // A statement timeout must not cover the COMMIT, as it would in a CALL on MariaDB.
    proxy.set_at("CALL ", Mode::Pass);
    let limited = job("limited", |ctx| {
        Box::pin(async {
            ctx.begin_with(TxOptions::new().statement_limit(HOUR)).await?.commit().await
        })
    });
    plain.run(limited).await.unwrap();
    assert!(proxy.is_armed());
}

async fn a_batch_calls_its_routine_until_it_is_dropped(db: InnoDb) {
    db.use_routines(true).await;
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let plain = builder.table_prefix("x_").build().await.unwrap();

    // A job's first occurrence changes more of its row, so a later one makes this call.
    proxy.set_at(".x_fence_start_v1(", Mode::Pass);
    let every_second =
        || fence_tests::jobs::token_of("often").work(Work::cron("* * * * * *", "UTC"));
    let _running = plain.scheduler().job(every_second).spawn();
    eventually("a batch calls its routine", async || !proxy.is_armed()).await;
    let done = "SELECT count(*) FROM x_fenced_job_done WHERE lease_name = 'often'";
    let before = db.int(done).await;
    eventually("that run succeeds", async || db.int(done).await > before).await;

    // The batch continues at the failed CALL. If it misread its results, the run would not start.
    db.sql("DROP PROCEDURE x_fence_start_v1").await;
    proxy.set_at("/* fence_take */", Mode::Pass);
    eventually("a batch sends its statements", async || !proxy.is_armed()).await;
    let before = db.int(done).await;
    eventually("its run succeeds", async || db.int(done).await > before).await;
    let outcomes = "SELECT count(*) FROM x_fenced_job_work WHERE outcome IS NOT NULL";
    assert_eq!(db.int(outcomes).await, 0);
    plain.shutdown(Duration::ZERO).await;
}

async fn a_role_without_the_privileges_works(db: InnoDb) {
    db.use_routines(true).await;
    db.sql(RUNS).await;
    let user = new_user(&db, 20).await;
    let hints = async || {
        let found = as_user(&db, &user).doctor().await.unwrap();
        assert!(found.errors.is_empty() && !found.warnings.concat().contains("procedure"));
        found.hints.concat()
    };
    db.sql(format!("REVOKE CREATE ROUTINE, ALTER ROUTINE, EXECUTE ON * FROM {user}")).await;
    write(&as_user(&db, &user).migrate().build().await.unwrap(), 10).await;
    assert_eq!(db.int(COUNT).await, 0);
    assert!(hints().await.contains("fence_start_v1"));

    for sql in migrate::routines::<MySql>(None, "").unwrap() {
        db.sql(sql).await;
    }
    write(&as_user(&db, &user).migrate().build().await.unwrap(), 20).await;
    assert!(hints().await.contains("denied"));

    db.sql(format!("GRANT EXECUTE ON * TO {user}")).await;
    assert_eq!(hints().await, "");
    assert_eq!(db.int("SELECT count(*) FROM runs WHERE run_id >= 10").await, 4);
    drop_user(&db, &user).await;
}

async fn a_routine_may_vanish_during_a_transaction(db: InnoDb) {
    db.use_routines(true).await;
    db.sql(RUNS).await;
    // Each `.migrate()` creates the missing routine again.
    for (run, name) in [(2, "fence_commit_v1"), (3, "fence_begin_v1")] {
        let fence = db.fence_as("a").await;
        assert_eq!(db.int(COUNT).await, 6);
        let mut a =
            Owner::start_on::<InnoDb>(&fence, "a", name, FOR_GOOD, db.view()).await.unwrap();
        let drop = format!("DROP PROCEDURE {name}");
        if run == 3 {
            db.sql(&drop).await;
        }
        a.ok(Act::Begin(Default::default())).await;
        a.ok(Act::Sql(format!("INSERT INTO runs VALUES ({run}, 'new', 0)"))).await;
        if run == 2 {
            db.sql(&drop).await;
        }
        a.ok(Act::Commit).await;
        assert_eq!(count(&db, run).await, 1);
        db.expire(name).await;
        a.run(Act::Begin(Default::default())).await.unwrap_err();
    }
}

/// A dump has the result of SHOW CREATE. The original tables stay on the server, so a routine that
/// named their database would write to them.
async fn a_dump_restores_under_another_user_and_name(db: InnoDb) {
    let copy = db.another().await;
    for db in [&db, &copy] {
        db.use_routines(true).await;
        db.sql(RUNS).await;
    }
    let (creator, user) = (new_user(&db, 20).await, new_user(&copy, 20).await);
    write(&as_user(&db, &creator).migrate().build().await.unwrap(), 10).await;
    let list = "SELECT 'TABLE', TABLE_NAME FROM information_schema.TABLES \
        WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'BASE TABLE' AND TABLE_NAME <> 'runs' \
        UNION ALL SELECT ROUTINE_TYPE, ROUTINE_NAME FROM information_schema.ROUTINES \
        WHERE ROUTINE_SCHEMA = DATABASE()";
    for object in db.sql(list).await.values {
        let [kind, name] = [0, 1].map(|at| object[at].clone().unwrap());
        let shown = db.sql(format!("SHOW CREATE {kind} {name}")).await.values.remove(0);
        copy.sql(shown.into_iter().flatten().find(|it| it.starts_with("CREATE")).unwrap()).await;
        if kind == "TABLE" {
            copy.sql(format!("INSERT INTO {name} SELECT * FROM {}.{name}", db.name())).await;
        }
    }
    drop_user(&db, &creator).await;

    assert_eq!(as_user(&copy, &user).doctor().await.unwrap().hints, [""; 0]);
    write(&as_user(&copy, &user).build().await.unwrap(), 20).await;
    let done = "SELECT count(*) FROM fenced_job_done";
    assert_eq!((db.int(done).await, copy.int(done).await), (1, 2));
    drop_user(&copy, &user).await;
}
