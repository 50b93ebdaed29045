//! Jobs that run SQL in each kind of transaction, and the faults that they meet.

use std::sync::Arc;

use anyhow::Result;
use fence_runtime::{
    FenceCtx, Fenced, Work,
    sqlx::{AssertSqlSafe, Executor, Postgres, postgres::PgConnectOptions},
};
use fence_tests::{
    app::eventually,
    citus::Citus,
    jobs::{Job, job},
    log,
    owner::Named,
    proxy::Mode,
};
use fence_tests_drivers::{Driver, Step, pools::diesel_async};

pub(crate) const ROLE: &str = "fence_citus_service";
pub(crate) const ROWS: &str = "SELECT count(*) FROM ledger";
/// Fails unless both rows of a [`transfer`] are visible.
pub(crate) const REQUIRE_TRANSFER: &str = "SELECT 1 / (count(*) = 2)::int FROM ledger";

pub(crate) type TestJob = Job<'static, Postgres, (), anyhow::Error>;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Step,
    Complete,
    StepOnDriver,
    Guard,
    Read,
    ReadOnDriver,
}

pub(crate) const WRITES: [Route; 4] =
    [Route::Step, Route::Complete, Route::StepOnDriver, Route::Guard];

impl Route {
    /// Calls `before_end` between the SQL and the end of its transaction.
    pub(crate) async fn run(
        self,
        ctx: &FenceCtx<Postgres, Named>,
        citus: &Citus,
        sql: &str,
        before_end: impl FnOnce() + Send,
    ) -> Result<()> {
        let db = Fenced::new(diesel_async::pool(&citus.url, 1));
        let db = ctx.on(&db);
        let query = AssertSqlSafe(sql.to_owned());
        let end = || {
            before_end();
            anyhow::Ok(())
        };
        match self {
            Self::Step => {
                ctx.step("write", async |tx| {
                    tx.executor().execute(query).await?;
                    end()
                })
                .await
            }
            Self::Complete => {
                ctx.complete(async |tx| {
                    tx.executor().execute(query).await?;
                    end()
                })
                .await
            }
            Self::StepOnDriver => {
                db.step("write", async |tx| {
                    diesel_async::send(tx.connection(), sql).await?;
                    end()
                })
                .await
            }
            Self::Guard => {
                let mut client = Driver::Tokio.connect(&citus.url).await?;
                ctx.complete_guarded(async |guard| {
                    let end = Step::Await(Box::pin(async { end().unwrap() }));
                    client.transaction(vec![Step::Sql(guard.sql()), Step::Sql(sql), end]).await
                })
                .await
            }
            Self::Read => {
                ctx.read().await?.executor().execute(query).await?;
                end()
            }
            Self::ReadOnDriver => {
                db.read(async |tx| {
                    diesel_async::send(tx.connection(), sql).await?;
                    end()
                })
                .await
            }
        }
    }

    /// `once` work that runs the SQL. With `sever_at`, the first link breaks at that command.
    pub(crate) fn job(
        self,
        citus: &Arc<Citus>,
        lease: &str,
        sql: &str,
        sever_at: Option<&'static str>,
    ) -> TestJob {
        let citus = citus.clone();
        let sql = sql.to_owned();
        let work = job(lease, move |ctx| {
            Box::pin(async move {
                let arm = || {
                    if let Some(command) = sever_at {
                        citus.links[0].sever_at(command, Mode::Pass);
                    }
                };
                self.run(ctx, &citus, &sql, arm).await
            })
        });
        work.work(Work::once("pay"))
    }
}

pub(crate) async fn open() -> Arc<Citus> {
    log::capture();
    Arc::new(Citus::open().await)
}

/// Migrates, and returns the options of a role that may use all tables but owns none.
pub(crate) async fn service_role(citus: &Citus) -> PgConnectOptions {
    static CREATING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    citus.fence().await;
    let _turn = CREATING.lock().await;
    if citus.int(format!("SELECT count(to_regrole('{ROLE}'))")).await == 0 {
        citus.sql(format!("CREATE ROLE {ROLE} LOGIN")).await;
    }
    citus.sql(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {ROLE}")).await;
    (*citus.pool.connect_options()).clone().username(ROLE)
}

/// Writes a row behind one link.
pub(crate) async fn debit(citus: &Citus, link: usize) -> String {
    format!("INSERT INTO ledger VALUES ({}, -100)", citus.account_on(link).await)
}

/// Writes a row behind each link.
pub(crate) async fn transfer(citus: &Citus) -> String {
    format!("{}, ({}, 100)", debit(citus, 0).await, citus.account_on(1).await)
}

/// Commits a transfer without fence. The first worker does not get the commit.
pub(crate) async fn commit_half_a_transfer(citus: &Citus) {
    citus.links[0].sever_at("COMMIT PREPARED", Mode::Pass);
    citus.sql(transfer(citus).await).await;
    assert_eq!(citus.int(ROWS).await, 1);
}

pub(crate) fn waits(lease: &str) -> usize {
    log::about(lease).iter().filter(|line| line.message.starts_with("waiting, because")).count()
}

/// Awaits the run, and lets Citus repeat its commits only if the run waits for them.
pub(crate) async fn recovering<T>(citus: &Citus, lease: &str, run: impl Future<Output = T>) -> T {
    let before = waits(lease);
    let mut run = Box::pin(run);
    tokio::select! {
        result = &mut run => return result,
        () = eventually("the run waits", async || waits(lease) > before) => {}
    }
    tokio::join!(run, citus.recover()).0
}
