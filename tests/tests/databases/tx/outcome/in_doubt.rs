//! An error claims a rollback only when the rollback is certain.

use fence_runtime::TxOptions;
use fence_tests::{
    app::{RUNS, count, eventually},
    conformance,
    jobs::free_soon,
    owner::{
        Act::{Begin, Check, Commit, Drop, Raw, Sql},
        FOR_GOOD, Owner,
    },
    proxy::{Mode, Proxy},
    servers::{PostgresDb, TestDb},
};
use sqlx::MySql;

use super::LEASE;

conformance! { on postgres, mysql, mariadb: batches_that_the_job_committed_are_not_denied }

mod innodb {
    fence_tests::conformance! { on mysql, mariadb:
        a_replication_error_at_commit_is_unknown,
        a_missing_receipt_counts_only_on_a_server_that_commits,
    }
    use super::*;
}

mod codes {
    fence_tests::conformance! { on postgres: an_error_that_means_unknown_is_unknown }
    use super::*;
}

fn insert(run: i64) -> String {
    format!("INSERT INTO runs VALUES ({run}, 'new', 0)")
}

fn signal(number: u16) -> String {
    format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {number}")
}

async fn with_receipts<D: TestDb<Db = MySql>>(db: &D) -> (Proxy, Owner) {
    db.sql(RUNS).await;
    let (proxy, builder) = Proxy::before_pool(db, 2).await;
    let fence = builder.receipts().build().await.unwrap();
    (proxy, Owner::start_on::<D>(&fence, "a", LEASE, FOR_GOOD, db.view()).await.unwrap())
}

/// A member that has lost its group rolls back locally, while the group may commit.
async fn a_replication_error_at_commit_is_unknown<D: TestDb<Db = MySql>>(db: D) {
    db.use_routines(false).await;
    let (proxy, mut a) = with_receipts(&db).await;
    for (numbers, outcome) in [([1213, 1205, 1290], "RolledBack"), ([3100, 3101, 1180], "Unknown")]
    {
        for number in numbers {
            a.ok(Begin(TxOptions::new())).await;
            a.ok(Sql(insert(2))).await;
            proxy.rewrite("COMMIT;", &format!("ROLLBACK; {};", signal(number)));
            let error = a.run(Commit).await.unwrap_err();
            assert!(
                error.code == outcome && error.message.contains(&number.to_string()),
                "{error}"
            );
            proxy.rewrite_nothing();
        }
    }
    assert!(a.end().await.unwrap_err().is_unknown());
}

/// The same member, when its error does not reach the client.
async fn a_missing_receipt_counts_only_on_a_server_that_commits<D: TestDb<Db = MySql>>(db: D) {
    let (proxy, mut a) = with_receipts(&db).await;
    a.ok(Begin(TxOptions::new())).await;
    a.ok(Sql(insert(2))).await;
    proxy.set_at(D::COMMIT, Mode::Cut);
    let mut commit = a.start_act(Commit);
    let on_insert = "BEFORE INSERT ON fenced_job_receipts FOR EACH ROW";
    // Waits for the end of the transaction, and so for the cut.
    db.sql(format!("CREATE TRIGGER expelled {on_insert} {}", signal(3100))).await;
    proxy.set(Mode::Pass);
    let before = proxy.connections();
    eventually("a result or three retries", || {
        std::future::ready(commit.is_finished() || proxy.connections() > before + 3)
    })
    .await;
    assert!(!commit.is_finished(), "{:?}", commit.answer().await);
    db.sql("DROP TRIGGER expelled").await;
    assert_eq!(commit.answer().await.unwrap_err().code, "RolledBack");
}

/// A foreign table reports these when the COMMIT on its remote server has no known result.
async fn an_error_that_means_unknown_is_unknown(db: PostgresDb) {
    db.sql(RUNS).await;
    db.sql(
        "CREATE FUNCTION fails() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN RAISE USING ERRCODE = NEW.status; END';
         CREATE CONSTRAINT TRIGGER fails AFTER INSERT ON runs DEFERRABLE INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION fails()",
    )
    .await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    for code in ["08006", "08007", "40003"] {
        a.ok(Begin(TxOptions::new())).await;
        a.ok(Sql(format!("INSERT INTO runs VALUES (2, '{code}', 0)"))).await;
        assert_eq!(a.run(Commit).await.unwrap_err().code, "Unknown", "{code}");
    }
}

async fn batches_that_the_job_committed_are_not_denied<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let b = db.fence_as("b").await;
    for (run, end, warning) in [(2, Commit, "without fencing"), (3, Drop, "its own COMMIT")] {
        let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
        a.ok(Begin(TxOptions::new())).await;
        a.ok(Raw("COMMIT AND CHAIN".into())).await;
        assert!(db.expire(LEASE).await);
        free_soon(&b, LEASE).await;
        a.ok(Raw(format!("{}; COMMIT AND CHAIN", insert(run)))).await;
        a.run(Check).await.unwrap_err();
        _ = a.run(end).await;
        let error = a.end().await.unwrap_err().to_string();
        assert_eq!(count(&db, run).await, 1);
        assert!(error.contains(warning) && !error.contains("was refused"), "{error}");
    }
}
