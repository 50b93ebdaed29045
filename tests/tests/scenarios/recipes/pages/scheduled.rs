//! The scheduled jobs, through two periods, a retry, a trigger and a rerun.

use fence_runtime::{FencedJob, Lease};
use fence_tests::{
    parked::HOUR,
    servers::{TestDb, postgres, sqlite},
};

use crate::recipes::{
    clock::Settable,
    service::{START, Service, integers},
};

pub const FIRST_DAY: i64 = START - 24 * 3600;
pub const SECOND_DAY: i64 = START;

/// The first day fails once, because `table` is missing. Then the service makes `change`, the
/// second day runs, and an operator triggers the job and reruns the first day.
pub async fn run_two_days<D: Settable, J: FencedJob<Db = D::Db>>(
    service: &Service<D>,
    table: &str,
    change: &str,
    job: impl Fn() -> J + Send + Sync,
) {
    service.register(&job).await;
    service.advance(4 * HOUR).await;
    service.db.sql(format!("ALTER TABLE {table} RENAME TO missing")).await;
    assert_eq!(service.try_due(&job).await.failed, 1);
    service.db.sql(format!("ALTER TABLE missing RENAME TO {table}")).await;
    service.advance(HOUR).await;
    assert_eq!(service.try_due(&job).await.succeeded, 1);

    service.db.sql(change).await;
    service.advance(24 * HOUR).await;
    assert_eq!(service.try_due(&job).await.succeeded, 1);

    let admin = service.fence.admin();
    let lease = job().lease().lease_name().unwrap();
    match admin.trigger(&lease, None, "impatience").await {
        Ok(_) => assert_eq!(service.try_due(&job).await.succeeded, 1),
        Err(error) => assert!(error.to_string().contains("required"), "{error}"),
    }
    admin.rerun(&lease, None, "2027-03-20", "an audit").await.unwrap();
    assert_eq!(service.try_due(&job).await.succeeded, 1);
}

mod crate_root {
    use super::*;

    fence_tests_pages::include_example!("lib");

    #[tokio::test]
    async fn a_rerun_corrects_its_closing() {
        let service = Service::new(sqlite().await).await;
        let db = &service.db;
        db.sql("CREATE TABLE closings (since PRIMARY KEY, until, entries)").await;
        db.sql(format!("CREATE TABLE entries AS SELECT {FIRST_DAY} AS booked_at")).await;
        let book = format!("INSERT INTO entries VALUES ({SECOND_DAY} - 1), ({SECOND_DAY})");
        run_two_days(&service, "closings", &book, close_books).await;
        let closings = "SELECT since, entries FROM closings ORDER BY 1";
        assert_eq!(integers(db, closings).await, [[FIRST_DAY, 2], [SECOND_DAY, 1]]);

        serve(db.pool().clone()).await.unwrap();
        let unfenced = sqlx::query("DELETE FROM closings").execute(db.pool()).await;
        assert!(unfenced.unwrap_err().to_string().contains("needs a fenced transaction"));
    }
}

#[cfg(feature = "servers")]
mod run_due {
    use std::time::Duration;

    use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
    use sqlx::Postgres;

    use super::*;

    fence_tests_pages::include_example!("api/Scheduler.run_due");

    #[fenced_job(lease = "billing", every = "1d", required = true, catch_up = 3)]
    async fn bill(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
        let sql = "INSERT INTO invoices (day) VALUES ($1) ON CONFLICT (day) DO NOTHING";
        let invoice = sqlx::query(sql).bind(ctx.period()?.unix_seconds().start);
        ctx.complete(async |tx| invoice.execute(tx.executor()).await).await?;
        Ok(())
    }

    #[tokio::test]
    async fn postgres_each_day_is_billed_once() {
        let service = Service::new(postgres().await).await;
        let db = &service.db;
        db.sql("CREATE TABLE invoices (day bigint UNIQUE)").await;
        run_two_days(&service, "invoices", "SELECT 'no change'", bill).await;
        let days = "SELECT day FROM invoices ORDER BY 1";
        assert_eq!(integers(db, days).await, [[FIRST_DAY], [SECOND_DAY]]);

        // The next process starts two days later, and catches up.
        service.advance(48 * HOUR).await;
        invoke(service.new_replica().await).await.unwrap();
        assert_eq!(db.int("SELECT count(*) FROM invoices").await, 4);
    }
}

#[cfg(feature = "servers")]
mod archive {
    use fence_tests::servers::MySqlDb;

    use super::*;

    include!("../../differential/early_commits/recipe.rs");

    #[tokio::test]
    async fn mysql_each_event_is_moved_once() {
        let db = MySqlDb::open().await;
        db.use_routines(true).await;
        let service = Service::new(db).await;
        let db = &service.db;
        db.sql("CREATE TABLE events (id int PRIMARY KEY); INSERT INTO events VALUES (1)").await;
        let archive = Archive { pool: db.pool().clone() };
        let add_event = "INSERT INTO events VALUES (2)";
        run_two_days(&service, "events", add_event, || archive_events(&archive)).await;
        assert_eq!(integers(db, "SELECT id FROM archive ORDER BY 1").await, [[1], [2]]);
        assert_eq!(db.int("SELECT count(*) FROM events").await, 0);
    }
}

/// `simulation::documented` triggers and reruns this monthly job.
#[cfg(feature = "servers")]
mod monthly {
    use super::*;

    fence_tests_pages::include_example!("schedules#a-job-for-each-tenant");

    #[tokio::test]
    async fn postgres_a_failed_month_is_billed_with_the_next() {
        let service = Service::new(postgres().await).await;
        let db = &service.db;
        db.sql("CREATE TABLE tenants AS SELECT 7::bigint AS id, 'UTC' AS zone").await;
        let (tenant, zone) = tenants(db.pool().clone()).await.unwrap().remove(0);
        let job = || bill(tenant, zone.clone());
        service.run_due(job).await;
        service.advance(30 * 24 * HOUR).await;
        assert_eq!(service.try_due(job).await.failed, 1, "`invoices` is missing");

        let columns = "tenant bigint, since timestamptz, until timestamptz, UNIQUE (tenant, since)";
        db.sql(format!("CREATE TABLE invoices ({columns})")).await;
        service.advance(30 * 24 * HOUR).await;
        service.run_due(job).await;
        let months = "SELECT to_char(since, 'MM'), to_char(until, 'MM') FROM invoices ORDER BY 1";
        assert_eq!(integers(db, months).await, [[3, 4], [4, 5]]);

        service.advance(31 * 24 * HOUR).await;
        start(&service.fence, db.pool().clone());
        let is_billed = async || db.int("SELECT count(*) FROM invoices").await == 3;
        fence_tests::app::eventually("the scheduler bills May", is_billed).await;
        service.fence.shutdown(HOUR).await;
    }
}

#[cfg(feature = "servers")]
mod switch {
    use fence_runtime::admin::Selector;

    use super::*;

    fence_tests_pages::include_example!("production#replace-an-unfenced-job");

    #[tokio::test]
    async fn postgres_no_tenant_is_billed_before_the_switch_or_its_sign_up() {
        let service = Service::new(postgres().await).await;
        let db = &service.db;
        db.sql("CREATE TABLE invoices (tenant bigint, day bigint, UNIQUE (tenant, day))").await;
        let signed_up = UNIX_EPOCH + Duration::from_secs(FIRST_DAY.unsigned_abs()) + HOUR;
        run_two_days(&service, "invoices", "SELECT 'no change'", || bill(1, signed_up)).await;
        service.run_due(|| bill(2, UNIX_EPOCH)).await;
        service.fence.admin().retry(&Selector::all(), "the backlog", |_| ()).await.unwrap();
        for (id, signed_up) in [(1, signed_up), (2, UNIX_EPOCH)] {
            service.run_due(|| bill(id, signed_up)).await;
        }
        let first_of_march = FIRST_DAY - 18 * 24 * 3600;
        let billed = "SELECT min(day), count(*) FROM invoices GROUP BY tenant ORDER BY tenant";
        assert_eq!(integers(db, billed).await, [[FIRST_DAY, 2], [first_of_march, 20]]);
    }
}
