//! What the lease's row tells of the last run.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use fence_runtime::{Error, Fence, LeaseName, LeaseStatus, Revocation, RunError, TxOptions};
use fence_tests::{
    ReadLeases, conformance,
    jobs::{Job, Unspeakable, job, token_of},
    owner::{
        Act::{Begin, Commit},
        FOR_GOOD, Owner,
    },
    parked::HOUR,
    servers::{PostgresDb, TestDb},
};
use sqlx::postgres::PgPoolOptions;

conformance! { on postgres, mysql, mariadb, sqlite:
    it_tells_how_the_last_run_ended,
    a_run_whose_process_is_gone_is_lost,
    a_stale_holder_tells_nothing,
    a_revoked_holder_tells_nothing,
    a_job_that_was_not_started_has_no_outcome,
}

mod draining {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        nor_does_one_whose_transactions_are_draining,
    }
    use super::nor_does_one_whose_transactions_are_draining;
}

mod in_latin1 {
    fence_tests::conformance! { on postgres: what_the_database_cannot_spell_is_left_out }
    use super::what_the_database_cannot_spell_is_left_out;
}

const LEASE: &str = "admin:reconciliation";

struct Endless;

impl fmt::Display for Endless {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        loop {
            f.write_str("🦀")?;
        }
    }
}

async fn status<D: TestDb>(fence: &Fence<D::Db>) -> LeaseStatus {
    fence.lease_status(&LeaseName::new(LEASE).unwrap()).await.unwrap().unwrap()
}

async fn it_tells_how_the_last_run_ended<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let outcome = async || status::<D>(&fence).await.outcome.unwrap();
    let ends_with = |result: Result<(), &'static str>| -> Job<'_, D::Db, (), &str> {
        job(LEASE, move |_| Box::pin(async move { result }))
    };

    for (says, noted) in [
        ("no such file\nand more", "failed: no such file and more"),
        ("no mysql://app:secret@db/app", "failed: no mysql://app:***@db/app"),
        ("for url (https://a/b?api_key=k1)", "failed: for url (https://a/b?api_key=***)"),
        ("https://a/T1/x9KqLmPzR7vTb2WcYd4NfGhJ", "failed: https://a/T1/x9Kq***"),
        ("401 for Bearer eyJhbGciOi.eyJzdWIi", "failed: 401 for Bearer ***"),
        ("\n\tno\tsuch file: 'ü' \\ \"€\"", "failed: no such file: 'ü' \\ \"€\""),
        ("", "failed: "),
    ] {
        fence.run(ends_with(Err(says))).await.unwrap_err();
        assert_eq!(outcome().await, noted);
        assert_eq!(status::<D>(&fence).await.succeeded_at, None);
    }

    fence.run(ends_with(Ok(()))).await.unwrap();
    let succeeded = status::<D>(&fence).await;
    assert_eq!(succeeded.outcome.as_deref(), Some("succeeded"));
    assert!(succeeded.succeeded_at.is_some());
    assert_eq!(succeeded.succeeded_at, succeeded.ended_at);

    let panics = job(LEASE, |_| Box::pin(async { panic!("as a job may") }));
    let panics = fence.run::<Job<'_, D::Db, (), Error>>(panics);
    tokio::spawn(panics).await.unwrap_err();
    assert_eq!(outcome().await, "panicked: as a job may");
    assert_eq!(status::<D>(&fence).await.succeeded_at, succeeded.succeeded_at);

    let completes =
        job(LEASE, |ctx| Box::pin(async { ctx.complete(async |_| Ok::<_, Error>(())).await }));
    fence.run(completes).await.unwrap();
    let completed = status::<D>(&fence).await;
    assert_eq!(completed.outcome.as_deref(), Some("succeeded"));
    assert_eq!(completed.succeeded_at, completed.ended_at);

    fence.run(job(LEASE, |_| Box::pin(async { Err::<(), _>(Unspeakable) }))).await.unwrap_err();
    assert_eq!(outcome().await, "failed: its error panics when it is formatted");
    fence.run(job(LEASE, |_| Box::pin(async { Err::<(), _>(Endless) }))).await.unwrap_err();
    assert_eq!(outcome().await, format!("failed: {}…{}…", "🦀".repeat(293), "🦀".repeat(195)));

    let dropped = Owner::start_on::<D>(&fence, "a", LEASE, FOR_GOOD, db.view()).await.unwrap();
    dropped.abort().await;
    fence.released().await;
    assert_eq!(outcome().await, "dropped");
}

/// Nobody is left who could note it.
async fn a_run_whose_process_is_gone_is_lost<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(token_of(LEASE)).await.unwrap();
    let succeeded = status::<D>(&fence).await;
    let past = if D::NAME == "postgres" { "'2001-01-01Z'" } else { "978307200000000" };
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {past}")).await;
    let year_2001 = SystemTime::UNIX_EPOCH + Duration::from_secs(978_307_200);
    let is_lost = async |when: &str| {
        let seen = status::<D>(&fence).await;
        assert_eq!(
            (seen.outcome.as_deref(), seen.ended_at),
            (Some("lost"), Some(year_2001)),
            "{when}"
        );
        assert_eq!(seen.succeeded_at, succeeded.succeeded_at);
    };
    is_lost("before anybody has noted it").await;
    let revoked =
        fence.admin().revoke(&LeaseName::new(LEASE).unwrap(), Duration::ZERO, "why").await.unwrap();
    assert_eq!(revoked, Revocation::Complete { fence_token: 2 });
    is_lost("after a revocation that came too late").await;
}

async fn a_revoked_holder_tells_nothing<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    fence.admin().revoke(&LeaseName::new(LEASE).unwrap(), HOUR, "why").await.unwrap();
    _ = a.end().await;
    let seen = status::<D>(&fence).await;
    assert_eq!((seen.outcome.as_deref(), seen.succeeded_at), (Some("revoked"), None));
}

/// The row still has its owner and its token.
async fn nor_does_one_whose_transactions_are_draining<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    let revoked =
        fence.admin().revoke(&LeaseName::new(LEASE).unwrap(), Duration::ZERO, "why").await.unwrap();
    assert_eq!(revoked, Revocation::Draining { fence_token: 1 });
    a.ok(Commit).await;
    _ = a.end().await;
    let seen = status::<D>(&fence).await;
    assert_eq!((seen.outcome.as_deref(), seen.succeeded_at), (Some("revoked"), None));
}

async fn a_job_that_was_not_started_has_no_outcome<D: TestDb>(db: D) {
    let fence = db.fence().await;
    for _ in 0..3 {
        fence.run(token_of(LEASE)).await.unwrap();
    }
    let before = status::<D>(&fence).await;
    // As after a restore: the run is rejected, and leaves the row alone.
    db.sql("UPDATE fenced_job_leases SET fence_token = 1").await;
    let refused = fence.run(token_of(LEASE)).await.unwrap_err();
    assert!(matches!(refused, RunError::Fence(_)), "{refused}");
    let after = status::<D>(&fence).await;
    assert_eq!((after.fence_token, after.remaining), (1, None));
    assert_eq!((after.outcome, after.ended_at), (before.outcome, before.ended_at));
}

async fn a_stale_holder_tells_nothing<D: TestDb>(db: D) {
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    // Not by `db.expire`, after which the lease looks released.
    let past = if D::NAME == "postgres" { "'2001-01-01'" } else { "1" };
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {past}")).await;
    let b = Owner::start(&db, "b", LEASE).await.unwrap();
    a.end().await.unwrap();
    let fence = db.fence().await;
    let seen = status::<D>(&fence).await;
    assert_eq!((seen.outcome.as_deref(), seen.succeeded_at), (Some("lost"), None));
    assert_eq!((seen.holder.as_str(), seen.fence_token), ("b", 2));
    b.end().await.unwrap();
    assert_eq!(status::<D>(&fence).await.outcome.as_deref(), Some("succeeded"));
}

async fn what_the_database_cannot_spell_is_left_out(db: PostgresDb) {
    let name = format!("{}_latin1", db.text("SELECT current_database()").await.unwrap());
    let locale = "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0";
    db.sql(format!("CREATE DATABASE {name} {locale}")).await;
    let pool = PgPoolOptions::new().connect_lazy_with(db.options("latin1").database(&name));
    let fence = Fence::builder(pool.clone()).migrate().build().await.unwrap();
    for (says, outcome) in
        [("Čeněk: 5 € are missing", "failed: ?en?k: 5 ? are missing"), ("it's é", "failed: it's ?")]
    {
        let fails = job(LEASE, move |_| Box::pin(async move { Err::<(), _>(says) }));
        fence.run(fails).await.unwrap_err();
        // Released, too: a row that could not be written would be tried for a whole TTL.
        let seen = status::<PostgresDb>(&fence).await;
        assert_eq!((seen.outcome.as_deref(), seen.remaining), (Some(outcome), None));
    }
    fence.shutdown(Duration::ZERO).await;
    pool.close().await;
    db.sql(format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
    ))
    .await;
    db.sql(format!("DROP DATABASE {name}")).await;
}

mod unanswered {
    use fence_tests::{
        app::eventually,
        parked::HOUR,
        proxy::{Mode, Proxy, Route},
        servers::ConnectOptionsOf,
    };

    use super::{LEASE, TestDb, status, token_of};

    fence_tests::conformance! { on postgres, mysql, mariadb: an_unused_acquisition_has_no_outcome }

    async fn an_unused_acquisition_has_no_outcome<D: TestDb>(db: D)
    where
        ConnectOptionsOf<D::Db>: Route,
    {
        let (proxy, builder) = Proxy::before_pool(&db, 2).await;
        let (fence, direct) = (builder.build().await.unwrap(), db.fence().await);
        direct.run(token_of(LEASE)).await.unwrap();
        direct.released().await;
        let before = status::<D>(&direct).await;
        proxy.set_at(D::ACQUIRE, Mode::SwallowAnswers);
        tokio::select! {
            run = fence.run(token_of(LEASE).ttl(HOUR)) => panic!("{run:?}"),
            () = eventually("it is acquired", async || db.fence_token(LEASE).await == 2) => {}
        }
        proxy.cut().await;
        eventually("it is released", async || status::<D>(&direct).await.remaining.is_none()).await;
        let after = status::<D>(&direct).await;
        assert_eq!((after.outcome, after.ended_at), (before.outcome, before.ended_at));
    }
}
