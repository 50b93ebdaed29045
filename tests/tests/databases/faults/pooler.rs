//! No setting, lock or transaction of a fence reaches another client of PgBouncer, whether the
//! fence bypasses it or goes through it.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use fence_runtime::{Error, ErrorKind, Fence, FenceBuilder, FenceCtx, TxOptions};
use fence_tests::{
    app::{RUNS, count, insert, on},
    conformance,
    cut::cut,
    jobs::{job, token_of},
    owner::Named,
    servers::{PostgresDb, TestDb},
    stepper::LIMIT,
};
use futures_util::{StreamExt, future::join_all};
use sqlx::{ConnectOptions, PgConnection, Postgres, postgres::PgPoolOptions};

conformance! { on pgbouncer:
    in_the_way_of_the_fence_it_is_refused,
    a_transaction_pooler_is_rejected_before_migrating,
    a_session_pooler_works_after_opting_in,
    no_setting_reaches_another_client,
    eight_builders_migrate_at_once,
    an_unrelated_writer_is_never_refused,
}

const IGNORES_OPTIONS: &str = "ignore_startup_parameters = extra_float_digits,options";
const LEASE: &str = "admin:reconciliation";

/// A fence that bypasses PgBouncer, and one that goes through it. Their pool goes through it.
fn both_modes(db: &PostgresDb) -> [FenceBuilder<Postgres>; 2] {
    let bypassing = Fence::builder(db.pool_as("fence", 2)).direct(db.direct("direct"));
    [bypassing.migrate(), db.builder(db.pool_as("fence", 2))]
}

async fn in_the_way_of_the_fence_it_is_refused(db: PostgresDb) {
    db.fence().await;
    let ignoring = PgPoolOptions::new().connect_lazy_with(db.through_pgbouncer(IGNORES_OPTIONS));
    for pool in [db.pool_as("a", 1), ignoring] {
        let error = Fence::builder(pool).build().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        for fix in [".direct(options)", ".transaction_pooler()"] {
            assert!(error.to_string().contains(fix), "{error}");
        }
    }
    // The keeper may connect through PgBouncer, because each of its statements is a transaction of
    // its own.
    let fence = Fence::builder(db.pool_as("a", 1))
        .direct(db.direct("a"))
        .keeper_options(db.options("keeper"))
        .build()
        .await
        .unwrap();
    fence.run(token_of(LEASE)).await.unwrap();
}

async fn a_transaction_pooler_is_rejected_before_migrating(db: PostgresDb) {
    for settings in ["", "server_round_robin = 0", "default_pool_size = 1"] {
        let pool = PgPoolOptions::new().connect_lazy_with(db.through_pgbouncer(settings));
        let builder = || Fence::builder(pool.clone()).table_prefix("new_").migrate();
        for builder in [builder(), builder().session_pooler()] {
            let error = builder.build().await.unwrap_err();
            assert_eq!(db.int("SELECT count(*) FROM pg_class WHERE relname ~ '^new_'").await, 0);
            assert!(error.to_string().contains("transaction mode"), "{settings}: {error}");
        }
        let setting = on::<PostgresDb>(&pool, "SHOW default_transaction_read_only").await;
        assert_eq!(setting.unwrap().text().unwrap(), "off");
    }
}

async fn a_session_pooler_works_after_opting_in(db: PostgresDb) {
    db.sql(RUNS).await;
    let pool = PgPoolOptions::new()
        .after_release(|conn, _| {
            Box::pin(async { Ok(on::<PostgresDb>(conn, "DISCARD ALL").await.is_ok()) })
        })
        .connect_lazy_with(db.through_pgbouncer("pool_mode = session"));
    let builder = || Fence::builder(pool.clone()).table_prefix("new_").migrate();
    let error = builder().build().await.unwrap_err();
    assert!(error.to_string().contains("`.session_pooler()`"), "{error}");
    let fence = builder().session_pooler().build().await.unwrap();
    for run in [2, 3] {
        let escapes = job(LEASE, move |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                on::<PostgresDb>(tx.executor(), "ROLLBACK").await.unwrap();
                assert_eq!(insert::<PostgresDb>(&mut tx, -run).await.unwrap_err().code, "25006");
                tx.rollback().await;
                let mut tx = ctx.begin().await?;
                insert::<PostgresDb>(&mut tx, run).await.unwrap();
                tx.commit().await
            })
        });
        fence.run(escapes).await.unwrap();
        assert_eq!(count(&db, run).await, 1);
    }
}

/// Clients that together hold every connection that PgBouncer has to the server.
async fn clients(db: &PostgresDb) -> Vec<PgConnection> {
    let mut clients = Vec::new();
    for n in 0..4 {
        let mut client = db.options(&format!("client {n}")).connect().await.unwrap();
        on::<PostgresDb>(&mut client, "BEGIN").await.unwrap();
        clients.push(client);
    }
    clients
}

async fn no_setting_reaches_another_client(db: PostgresDb) {
    db.sql(RUNS).await;
    for builder in both_modes(&db) {
        let invoices = fence_runtime::Protect::table("runs").lease("other").columns(["status"]);
        nothing_stays(&db, builder.protect(invoices).build().await.unwrap()).await;
    }
}

async fn nothing_stays(db: &PostgresDb, fence: Fence<Postgres>) {
    let endings = [
        "commit",
        "rollback",
        "drop",
        "failed",
        "cut begin",
        "cut commit",
        "read",
        "dropped read",
        "refused",
    ];
    for ending in endings {
        let mut expirer = db.connect("expirer").await;
        let limit = std::time::Duration::from_secs(77);
        let options = TxOptions::new().idle_limit(limit).lock_limit(limit).statement_limit(limit);
        let lease = format!("{LEASE}:{ending}:{}", fastrand::u64(..));
        let name = lease.clone();
        let run = fence.run(job(lease, move |ctx| {
            Box::pin(async move {
                match ending {
                    "cut begin" => _ = cut(1, ctx.begin_with(options)).await,
                    "read" => ctx.read().await?.close().await?,
                    "dropped read" => drop(ctx.read().await?),
                    "refused" => {
                        let expire = format!(
                            "UPDATE fenced_job_leases SET leased_until = 'epoch' \
                             WHERE lease_name = '{name}'"
                        );
                        PostgresDb::run(&mut expirer, &expire).await.unwrap();
                        assert!(ctx.begin_with(options).await.map(drop).unwrap_err().is_lost());
                    }
                    _ => {
                        let mut tx = ctx.begin_with(options).await?;
                        insert::<PostgresDb>(&mut tx, 2).await.unwrap();
                        match ending {
                            "commit" => tx.commit().await?,
                            "rollback" => tx.rollback().await,
                            "failed" => {
                                on::<PostgresDb>(tx.executor(), "SELECT nothing FROM nowhere")
                                    .await
                                    .unwrap_err();
                                tx.commit().await?;
                            }
                            "cut commit" => _ = cut(1, tx.commit()).await,
                            _ => drop(tx),
                        }
                    }
                }
                Ok::<_, Error>(())
            })
        }));
        _ = run.await;
        let mut clients = clients(db).await;
        for client in &mut clients {
            let said = "SELECT concat_ws(' ',
                               current_setting('transaction_read_only'),
                               current_setting('default_transaction_read_only'),
                               current_setting('idle_in_transaction_session_timeout'),
                               current_setting('lock_timeout'),
                               current_setting('statement_timeout'),
                               NULLIF(current_setting('fence.committed', true), ''),
                               (SELECT string_agg(name, ' ') FROM pg_settings
                                 WHERE source = 'session' AND name NOT IN (
                                    'application_name', 'DateStyle', 'TimeZone')),
                               (SELECT min(name) FROM pg_prepared_statements WHERE from_sql),
                               (SELECT min(name) FROM pg_cursors),
                               (SELECT min(mode) FROM pg_locks
                                 WHERE pid = pg_backend_pid() AND locktype = 'advisory'),
                               txid_current_if_assigned())";
            let said = on::<PostgresDb>(&mut *client, said).await.unwrap().text();
            assert_eq!(said.as_deref(), Some("off off 0 0 0"), "after {ending}");
        }
        for client in &mut clients {
            on::<PostgresDb>(&mut *client, "COMMIT").await.unwrap();
            // The connection is not inside a transaction of another client, and it can write.
            on::<PostgresDb>(&mut *client, "INSERT INTO runs VALUES (99, '', 0)").await.unwrap();
            assert_eq!(count(db, 99).await, 1, "after {ending}");
            on::<PostgresDb>(&mut *client, "DELETE FROM runs WHERE run_id > 1").await.unwrap();
        }
    }
}

async fn eight_builders_migrate_at_once(db: PostgresDb) {
    let builders = (0..4).flat_map(|_| both_modes(&db)).map(|it| tokio::spawn(it.build()));
    for built in join_all(builders).await {
        built.unwrap().unwrap().run(token_of(LEASE).wait(LIMIT)).await.unwrap();
    }
}

/// Runs many jobs, most of which do not end well, while another client of PgBouncer writes
/// all the time.
async fn an_unrelated_writer_is_never_refused(db: PostgresDb) {
    db.sql(RUNS).await;
    for builder in both_modes(&db) {
        write_beside(&db, builder.build().await.unwrap()).await;
        db.sql("DELETE FROM runs WHERE run_id <> 1").await;
    }
}

async fn write_beside(db: &PostgresDb, fence: Fence<Postgres>) {
    const JOBS: i64 = 140;
    let ended = AtomicBool::new(false);
    let writer = async {
        let pool = db.pool_as("writer", 4);
        let mut written = 0;
        while !ended.load(SeqCst) {
            let write = on::<PostgresDb>(
                &pool,
                "INSERT INTO runs SELECT 10000 + count(*), '', 0 FROM runs WHERE run_id > 9999",
            );
            write.await.unwrap_or_else(|refused| panic!("after {written} writes: {refused}"));
            written += 1;
        }
        written
    };
    let jobs = async {
        futures_util::stream::iter(1..=JOBS)
            .for_each_concurrent(8, |n| {
                let fence = fence.clone();
                async move {
                    let run = fence.run(
                        job(format!("{LEASE}:{}", n % 8), move |ctx| Box::pin(ends(ctx, n)))
                            .wait(LIMIT),
                    );
                    match n % 7 {
                        // The run is dropped half-way, as by a shutdown.
                        0 => _ = cut(n as usize % 20, run).await,
                        _ => _ = run.await,
                    }
                    if n % 100 == 0 {
                        // Ends the connections that bypass PgBouncer, whatever they are doing.
                        db.sql(
                            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                              WHERE application_name = 'direct' AND datname = current_database()",
                        )
                        .await;
                    }
                }
            })
            .await;
        ended.store(true, SeqCst);
    };
    let (written, ()) = tokio::join!(writer, jobs);
    assert!(written > 10, "{written}");
    assert_eq!(db.int("SELECT count(*) FROM runs WHERE run_id > 9999").await, written);
}

/// Ends a fenced transaction in one of six ways.
async fn ends(ctx: &FenceCtx<Postgres, Named>, n: i64) -> Result<(), Error> {
    let mut tx = ctx.begin().await?;
    insert::<PostgresDb>(&mut tx, n + 1).await.map_err(|_| sqlx::Error::RowNotFound)?;
    match n % 6 {
        0 => tx.commit().await,
        1 => {
            tx.rollback().await;
            Ok(())
        }
        2 => {
            _ = on::<PostgresDb>(tx.executor(), "SELECT nothing FROM nowhere").await;
            tx.commit().await
        }
        3 => {
            _ = on::<PostgresDb>(tx.executor(), "COMMIT").await;
            _ = insert::<PostgresDb>(&mut tx, -n).await;
            tx.commit().await
        }
        4 => Err(sqlx::Error::RowNotFound.into()),
        _ => tx.terminal(sqlx::query("DELETE FROM runs WHERE run_id = 0")).await.map(drop),
    }
}
