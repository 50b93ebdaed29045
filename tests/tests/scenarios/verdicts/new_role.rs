//! The service switches to a new role, while fence still has connections of the old one.

use fence_tests::{
    jobs::token_of,
    servers::ConnectOptionsOf,
    stepper::{Gate, within},
};
use sqlx::Pool;

use super::*;

conformance! { on postgres, mysql, mariadb:
    work_stays_given_up_after_a_change_of_role,
    work_stays_postponed_after_a_change_of_role,
    a_decision_is_stored_if_the_new_role_comes_late,
    lease_queries_continue_after_a_change_of_role,
    a_denied_scheduler_recovers_with_a_new_role,
}

struct Role(String);

impl Role {
    /// It gets privileges on each table, because MySQL's sessions keep those on a whole database.
    async fn create<D: TestDb>(db: &D) -> Self {
        let name = format!("fence_user_{:x}", fastrand::u64(..));
        let (password, tables) = match D::NAME {
            "postgres" => (
                "PASSWORD",
                "SELECT string_agg(tablename, ',') FROM pg_tables WHERE schemaname = 'public'",
            ),
            _ => (
                "IDENTIFIED BY",
                "SELECT CAST(GROUP_CONCAT(table_name) AS CHAR) FROM information_schema.tables \
                 WHERE table_schema = DATABASE()",
            ),
        };
        db.sql(format!("CREATE USER {name} {password} 'secret'")).await;
        for table in db.text(tables).await.unwrap().split(',') {
            db.sql(format!("GRANT ALL ON {table} TO {name}")).await;
        }
        Self(name)
    }

    fn options<D: TestDb>(&self, db: &D) -> ConnectOptionsOf<D::Db> {
        let (scheme, rest) = db.url().split_once("://").unwrap();
        let server = rest.rsplit('@').next().unwrap();
        format!("{scheme}://{}:secret@{server}", self.0).parse().unwrap()
    }

    async fn revoke<D: TestDb>(&self, db: &D, table: &str) {
        db.sql(format!("REVOKE ALL ON {table} FROM {}", self.0)).await;
    }

    async fn remove<D: TestDb>(&self, db: &D) {
        if D::NAME == "postgres" {
            db.sql(format!("DROP OWNED BY {}", self.0)).await;
        }
        db.sql(format!("DROP USER {}", self.0)).await;
    }
}

struct Service<D: TestDb> {
    app: App<D>,
    pool: Pool<D::Db>,
    old_role: Role,
}

impl<D: TestDb> Service<D> {
    async fn new(db: D) -> Self {
        let mut app = App::new(db).await;
        let old_role = Role::create(&app.db).await;
        let pool = Pool::connect_lazy_with(old_role.options(&app.db));
        app.fence = app.db.verifier(pool.clone()).default_ttl(HOUR).build().await.unwrap();
        // This opens a connection for lease queries, and shows `log` the lease's renewal thread.
        app.fence.run(token_of(&app.lease)).await.unwrap();
        app.fence.released().await;
        Self { app, pool, old_role }
    }

    async fn change_role(&self) {
        self.pool.set_connect_options(self.app.db.options("new role"));
        self.old_role.remove(&self.app.db).await;
    }

    /// The job returns the error of `decide` when the gate opens.
    async fn start(&self, decide: fn(&Ctx<D>) -> Error) -> Gate {
        let gate = Gate::new("before the decision");
        let in_job = gate.clone();
        let payout = self.app.payout(move |ctx| {
            Box::pin(async move {
                in_job.stop().await;
                Err(decide(ctx))
            })
        });
        tokio::spawn(self.app.fence.run(payout));
        gate.reached().await;
        gate
    }

    async fn assert_not_retried(&self, state: &str) {
        let app = &self.app;
        within("the lease is released", app.fence.released()).await;
        assert_eq!(app.db.text("SELECT state FROM fenced_job_work").await.unwrap(), state);
        let retry = || app.payout(|_| Box::pin(async { Ok(()) }));
        let replica = app.db.fence().await;
        assert_eq!(replica.scheduler().job(retry).run_due().await.unwrap().succeeded, 0);
    }
}

fn give_up<D: TestDb>(ctx: &Ctx<D>) -> Error {
    ctx.give_up(sqlx::Error::RowNotFound.into())
}

async fn work_stays_given_up_after_a_change_of_role<D: TestDb>(db: D) {
    let service = Service::new(db).await;
    let gate = service.start(give_up::<D>).await;
    service.change_role().await;
    gate.open();
    service.assert_not_retried("unfinished").await;
}

/// Here the old role is denied only the work table.
async fn work_stays_postponed_after_a_change_of_role<D: TestDb>(db: D) {
    let service = Service::new(db).await;
    let db = &service.app.db;
    let gate = service.start(|ctx| ctx.postpone(HOUR)).await;
    service.pool.set_connect_options(db.options("new role"));
    service.old_role.revoke(db, "fenced_job_work").await;
    gate.open();
    service.assert_not_retried("waiting").await;
    service.old_role.remove(db).await;
}

async fn a_decision_is_stored_if_the_new_role_comes_late<D: TestDb>(db: D) {
    let service = Service::new(db).await;
    let gate = service.start(give_up::<D>).await;
    service.old_role.revoke(&service.app.db, "fenced_job_leases").await;
    gate.open();
    eventually("a new connection is denied too", async || {
        log::of_keeper(&service.app.lease).iter().any(|line| line.field("tries") == Some("2"))
    })
    .await;
    service.change_role().await;
    service.assert_not_retried("unfinished").await;
}

async fn lease_queries_continue_after_a_change_of_role<D: TestDb>(db: D) {
    let service = Service::new(db).await;
    let fence = &service.app.fence;
    // Several idle connections, so that a retry alone is not enough.
    tokio::try_join!(fence.run(token_of("a")), fence.run(token_of("b"))).unwrap();
    service.change_role().await;
    fence.run(token_of("c")).await.unwrap();
}

async fn a_denied_scheduler_recovers_with_a_new_role<D: TestDb>(db: D) {
    let service = Service::new(db).await;
    let app = &service.app;
    service.old_role.revoke(&app.db, "fenced_job_work").await;
    let payout = || app.payout(|_| Box::pin(async { Ok(()) }));
    let scheduler = app.fence.scheduler().poll_interval(Duration::from_millis(20)).job(payout);
    tokio::join!(scheduler.run(), async {
        let is_denied = async || log::here().iter().any(|line| line.message.contains("denied"));
        eventually("the scheduler is denied", is_denied).await;
        service.change_role().await;
        eventually("the job runs", async || !app.logged("has succeeded").is_empty()).await;
        app.fence.shutdown(HOUR).await;
    });
}
