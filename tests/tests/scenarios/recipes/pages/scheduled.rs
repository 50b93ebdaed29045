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

const FIRST_DAY: i64 = START - 24 * 3600;
const SECOND_DAY: i64 = START;

/// The first day fails once, because `table` is missing. Then the service makes `change`, the
/// second day runs, and an operator triggers the job and reruns the first day.
async fn run_two_days<D: Settable, J: FencedJob<Db = D::Db>>(
    service: &Service<D>,
    table: &str,
    change: &str,
    job: impl Fn() -> J + Send + Sync,
) {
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

    include!("shown/crate_root.rs");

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
    }
}

#[cfg(feature = "servers")]
mod tutorial {
    use fence_tests::users::{drop_user, new_user, url_as};

    use super::*;

    include!("shown/service.rs");

    const TABLES: &str = "
        CREATE TABLE closings (since timestamptz PRIMARY KEY, until timestamptz, entries int);
        CREATE TABLE entries AS SELECT timestamptz '2027-03-19 00:00Z' AS booked_at";

    #[tokio::test]
    async fn postgres_a_role_without_ddl_starts_after_the_migration_step() {
        // As `fence migrate` does, this creates the tables without the protection.
        let service = Service::new(postgres().await).await;
        service.advance(4 * HOUR).await;
        let db = &service.db;
        db.sql(TABLES).await;
        let user = new_user(db, 30).await;
        db.sql(format!(
            "REVOKE CREATE ON SCHEMA public FROM PUBLIC, {user};
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {user}"
        ))
        .await;
        let pool = PgPool::connect_lazy(&url_as(db, &user, "first")).unwrap();
        let error = build_fence(pool.clone()).await.unwrap_err();
        assert!(error.to_string().contains("build this fence once"), "{error}");

        build_fence(db.pool().clone()).await.unwrap();
        let fence = build_fence(pool.clone()).await.unwrap();
        let ledger = Ledger { pool: fence.read_only_pool().unwrap() };
        fence.run(close_books(ledger.clone(), 24 * HOUR)).await.unwrap();
        for (pool, cause) in [(&ledger.pool, "read-only"), (&pool, "needs a fenced transaction")] {
            let error = sqlx::query("DELETE FROM closings").execute(pool).await.unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
        assert_eq!(db.int("SELECT count(*) FROM closings").await, 1);
        fence.shutdown(HOUR).await;
        drop_user(db, &user).await;
    }

    #[tokio::test]
    async fn postgres_a_rerun_corrects_its_closing() {
        let service = Service::new(postgres().await).await;
        let db = &service.db;
        db.sql(TABLES).await;
        let ledger = Ledger { pool: service.fence.read_only_pool().unwrap() };
        let book = "INSERT INTO entries VALUES ('2027-03-19 23:59:59Z'), ('2027-03-20 00:00Z')";
        run_two_days(&service, "closings", book, || close_books(ledger.clone(), 24 * HOUR)).await;
        let closings = "SELECT extract(epoch FROM since)::bigint, entries FROM closings ORDER BY 1";
        assert_eq!(integers(db, closings).await, [[FIRST_DAY, 2], [SECOND_DAY, 1]]);
    }
}

#[cfg(feature = "servers")]
mod methods {
    use super::*;

    include!("shown/methods.rs");

    #[tokio::test]
    async fn postgres_a_rerun_keeps_the_old_price() {
        let service = Service::new(postgres().await).await;
        let db = &service.db;
        let tables = "
            CREATE TABLE plans AS SELECT 42 AS tenant, 100::bigint AS cents;
            CREATE TABLE invoices (
                region text, tenant bigint, day bigint, cents int, UNIQUE (region, tenant, day))";
        db.sql(tables).await;
        let billing = Billing { pool: db.pool().clone(), region: "eu".to_owned() };
        let raise_price = "UPDATE plans SET cents = 900";
        run_two_days(&service, "invoices", raise_price, || billing.invoice(42)).await;
        let invoices = "SELECT day, cents FROM invoices ORDER BY 1";
        assert_eq!(integers(db, invoices).await, [[FIRST_DAY, 100], [SECOND_DAY, 900]]);
    }
}

#[cfg(feature = "servers")]
mod run_due {
    use super::*;

    include!("shown/run_due.rs");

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

    include!("shown/tenants.rs");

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
    }
}
