//! Compares every setting of the session before and after a fenced transaction.

use std::time::Duration;

use fence_runtime::{Error, Isolation, TxOptions};
use fence_tests::{
    app::{RUNS, complete, insert, on},
    conformance,
    jobs::job,
    servers::{InnoDb, TestDb},
};

use super::LEASE;

conformance! { no_setting_reaches_the_next_user_of_the_connection }

mod on_innodb {
    fence_tests::conformance! { on mysql, mariadb: a_level_that_a_job_has_set_ends_with_it }
    use super::a_level_that_a_job_has_set_ends_with_it;
}

/// At SERIALIZABLE a guard would lock what renewals write, and the lease would be lost in a long
/// transaction.
async fn a_level_that_a_job_has_set_ends_with_it(db: InnoDb) {
    let builder = db.builder(db.pool_as("a", 1)).keeper_options(db.options("keeper"));
    let fence = builder.fenced_connections(1).build().await.unwrap();
    let level = if db.is_mariadb() {
        "SELECT @@SESSION.tx_isolation"
    } else {
        "SELECT @@transaction_isolation"
    };
    // In the same run, and in the next one.
    for _ in 0..2 {
        let run = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                for _ in 0..2 {
                    let mut tx = ctx.begin().await?;
                    let found = on::<InnoDb>(tx.executor(), level).await.unwrap().text();
                    assert_eq!(found.as_deref(), Some("READ-COMMITTED"));
                    let set = "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE";
                    on::<InnoDb>(tx.executor(), set).await.unwrap();
                    tx.commit().await?;
                }
                Ok::<_, Error>(())
            })
        }));
        run.await.unwrap();
    }
}

/// Every setting that a session can have, as one text.
fn settings(db: &impl TestDb) -> &'static str {
    match db.product() {
        "postgres" => {
            "SELECT string_agg(name || '=' || coalesce(setting, ''), ' ' ORDER BY name)
                    || ' ' || pg_backend_pid()
                    || '/' || (SELECT count(*) FROM pg_cursors WHERE name <> '')::text
               FROM pg_settings
              WHERE name NOT IN (
                    'transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
                AND name NOT LIKE 'plpgsql.%'"
        }
        "mysql" => {
            "SET SESSION group_concat_max_len = 1000000;
             SELECT CONCAT(GROUP_CONCAT(VARIABLE_NAME, '=', VARIABLE_VALUE
                                        ORDER BY VARIABLE_NAME SEPARATOR ' '),
                           ' ', connection_id())
               FROM performance_schema.session_variables
              WHERE VARIABLE_NAME NOT IN (
                    'timestamp', 'rand_seed1', 'rand_seed2', 'last_insert_id', 'identity',
                    'pseudo_thread_id', 'statement_id', 'error_count', 'warning_count')
                AND VARIABLE_NAME NOT LIKE 'gtid%'"
        }
        "mariadb" => {
            "SET SESSION group_concat_max_len = 1000000;
             SELECT CONCAT(GROUP_CONCAT(VARIABLE_NAME, '=', VARIABLE_VALUE
                                        ORDER BY VARIABLE_NAME SEPARATOR ' '),
                           ' ', connection_id())
               FROM information_schema.SESSION_VARIABLES
              WHERE VARIABLE_NAME NOT IN (
                    'TIMESTAMP', 'RAND_SEED1', 'RAND_SEED2', 'LAST_INSERT_ID', 'IDENTITY',
                    'PSEUDO_THREAD_ID', 'ERROR_COUNT', 'WARNING_COUNT')
                AND VARIABLE_NAME NOT LIKE 'GTID%'"
        }
        _ => {
            "SELECT group_concat(name || '=' || value, ' ') FROM (
               SELECT 'query_only' AS name, query_only AS value FROM pragma_query_only
               UNION ALL SELECT 'busy_timeout', timeout FROM pragma_busy_timeout
               UNION ALL SELECT 'foreign_keys', foreign_keys FROM pragma_foreign_keys
               UNION ALL SELECT 'synchronous', synchronous FROM pragma_synchronous
               UNION ALL SELECT 'read_uncommitted', read_uncommitted FROM pragma_read_uncommitted
               UNION ALL SELECT 'defer_foreign_keys', defer_foreign_keys
                 FROM pragma_defer_foreign_keys
               UNION ALL SELECT 'recursive_triggers', recursive_triggers
                 FROM pragma_recursive_triggers)"
        }
    }
}

/// The next transaction on the fence's only connection sees the same settings as the one before.
async fn no_setting_reaches_the_next_user_of_the_connection<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let builder =
        fence_tests::builder(db.pool_as("a", 1)).keeper_options(db.options("keeper")).receipts();
    let fence = builder.fenced_connections(1).migrate().build().await.unwrap();
    let settings = settings(&db);
    let read = async || {
        let read = fence.run(job(LEASE, |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                let read = on::<D>(tx.executor(), settings).await.unwrap().text().unwrap();
                tx.commit().await?;
                Ok::<_, Error>(read)
            })
        }));
        read.await.unwrap()
    };
    let mut before = read().await;
    assert!(before.len() > 50, "{before}");
    for way in
        ["commit", "rollback", "unwritten", "failed", "read", "execute", "nested", "serializable"]
    {
        let run = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                let isolation = if way == "serializable" {
                    Isolation::Serializable
                } else {
                    Isolation::ReadCommitted
                };
                let limits = TxOptions::new()
                    .isolation(isolation)
                    .idle_limit(Duration::from_secs(7))
                    .lock_limit(Duration::from_secs(8))
                    .statement_limit(Duration::from_secs(9));
                if way == "read" {
                    let mut read = ctx.read().await?;
                    on::<D>(read.executor(), "SELECT count(*) FROM runs").await.unwrap();
                    return read.close().await;
                }
                let mut tx = ctx.begin_with(limits).await?;
                match way {
                    "rollback" => {
                        insert::<D>(&mut tx, 2).await.unwrap();
                        tx.rollback().await;
                    }
                    "unwritten" => {
                        let sql = sqlx::query("DELETE FROM runs WHERE run_id = 77");
                        tx.terminal(sql).await.unwrap_err();
                        tx.commit().await.unwrap_err();
                    }
                    "failed" => {
                        on::<D>(tx.executor(), "SELECT nothing FROM nowhere").await.unwrap_err();
                        _ = tx.commit().await;
                    }
                    "nested" => {
                        tx.savepoint(async |tx| {
                            insert::<D>(tx, 3).await.unwrap();
                            Err::<(), _>(Error::from(sqlx::Error::RowNotFound))
                        })
                        .await
                        .unwrap_err();
                        tx.commit().await?;
                    }
                    "execute" => {
                        tx.rollback().await;
                        on::<D>(ctx.begin().await?.executor(), "SELECT 1").await.unwrap();
                        _ = ctx.execute(sqlx::query(complete::<D>()).bind(ctx.fence_token())).await;
                    }
                    _ => tx.commit().await?,
                }
                Ok::<_, Error>(())
            })
        }));
        match (way, run.await) {
            // Something was not committed, and the run reports that.
            ("unwritten" | "failed" | "execute", _) => {}
            (_, result) => result.unwrap_or_else(|error| panic!("{way}: {error}")),
        }
        let after = read().await;
        // A dropped transaction closes its connection, so the connection id at the end is another
        // one.
        let same = way != "execute";
        let compared = |settings: &str| match same {
            true => settings.to_owned(),
            false => settings.rsplit_once(' ').unwrap().0.to_owned(),
        };
        let (was, is) = (compared(&before), compared(&after));
        before = after;
        let different: Vec<_> =
            was.split(' ').zip(is.split(' ')).filter(|(was, is)| was != is).collect();
        assert!(different.is_empty() && was.len() == is.len(), "after {way}: {different:?}");
    }
}
