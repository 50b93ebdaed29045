//! Only delayed jobs need migration 10. They name it, and start without a restart once it is there.

use std::time::{Duration, SystemTime};

use fence_runtime::{Backend, ErrorKind, Fence, RunError, Work, admin::Health};
use fence_tests::{conformance, jobs::token_of, servers::TestDb};

use super::{
    apply_steps, builder, load,
    roles::{create_user, drop_user},
};

conformance! { on postgres, sqlite, mysql, mariadb: a_delayed_job_waits_for_its_migration }

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: only_a_delayed_job_needs_a_new_grant }
    use super::only_a_delayed_job_needs_a_new_grant;
}

const YEAR: Duration = Duration::from_hours(365 * 24);

/// One period is due, whatever the delay and the date.
fn yearly(delay: Duration) -> Work {
    Work::every(YEAR, Duration::ZERO).starts(SystemTime::UNIX_EPOCH + YEAR * 50).delay(delay)
}

async fn rejection<DB: Backend>(fence: &Fence<DB>) -> String {
    match fence.run(token_of("delayed").work(yearly(YEAR))).await {
        Err(RunError::Fence(error)) if error.kind() == ErrorKind::Schema => error.to_string(),
        other => panic!("{other:?}"),
    }
}

async fn a_delayed_job_waits_for_its_migration<D: TestDb>(db: D) {
    load(&db, 8).await;
    let fence = builder(&db).build().await.unwrap();
    let run_due = async || {
        let scheduler = fence
            .scheduler()
            .job(|| token_of("delayed").work(yearly(YEAR)))
            .job(|| token_of("undelayed").work(yearly(Duration::ZERO)));
        let counts = scheduler.run_due().await.unwrap();
        (counts.succeeded, counts.rejected)
    };
    let lease = "delayed".parse().unwrap();
    let status = async || fence.admin().lease(&lease).await.unwrap().unwrap().jobs.remove(0);

    assert_eq!(run_due().await, (1, 1));
    assert_eq!(status().await.health, Health::Failing);
    for message in [status().await.cause.unwrap(), rejection(&fence).await] {
        assert!(message.contains("To use the option `delay`, apply migration 10"), "{message}");
    }

    apply_steps(&db).await;
    assert_eq!(run_due().await, (1, 0));
    // Repeating the migration keeps the delay.
    apply_steps(&db).await;
    assert_eq!(status().await.schedule.unwrap(), "every 365d delay 365d");
    assert_eq!(status().await.health, Health::Ok);

    // Other jobs do not come to depend on the table.
    db.sql("DROP TABLE fenced_job_delays").await;
    fence.run(token_of("later").work(yearly(Duration::ZERO))).await.unwrap();
    assert!(rejection(&fence).await.contains("apply migration 10"));
}

async fn only_a_delayed_job_needs_a_new_grant<D: TestDb>(db: D) {
    load(&db, 8).await;
    let tables = ["leases", "done", "schedules", "names", "spans", "work", "import", "history"];
    let grants = tables.map(|it| format!("SELECT, INSERT, UPDATE, DELETE ON fenced_job_{it}"));
    let (user, pool) = create_user(&db, &grants.each_ref().map(String::as_str)).await;
    apply_steps(&db).await;

    let fence = fence_tests::builder(pool).build().await.unwrap();
    fence.run(token_of("undelayed").work(yearly(Duration::ZERO))).await.unwrap();
    let report = fence.admin().lease(&"undelayed".parse().unwrap()).await.unwrap();
    assert_eq!(report.unwrap().health, Health::Ok);
    // On PostgreSQL, the migration copies the privileges.
    if D::NAME != "postgres" {
        let error = rejection(&fence).await;
        assert!(error.contains("GRANT SELECT, INSERT, DELETE ON"), "{error}");
        db.sql(format!("GRANT SELECT, INSERT, DELETE ON fenced_job_delays TO {user}")).await;
    }
    fence.run(token_of("delayed").work(yearly(YEAR))).await.unwrap();
    drop_user(&db, &user).await;
}
