//! A job takes its durations and counts from the service's configuration.

use std::{
    future::pending,
    ops::Range,
    time::{Duration, SystemTime},
};

use fence_runtime::{
    Error, ErrorKind, FenceCtx, FencedJob, Lease, RunError, admin::StatusQuery, fenced_job,
};
use fence_tests::{
    parked::HOUR,
    servers::{TestDb, sqlite},
};
use sqlx::Sqlite;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
struct Config {
    ttl: Option<Duration>,
    renew: Option<Duration>,
    wait: Option<Duration>,
    limit: Option<Duration>,
    offset: Option<Duration>,
    backoff: Option<Range<Duration>>,
    attempts: Option<u32>,
    catch_up: u32,
    starts: Option<SystemTime>,
}

#[fenced_job(
    lease = "tenant:{tenant}", every = 8760 * HOUR, offset = config.offset, ttl = config.ttl,
    renew = config.renew, wait = config.wait, max_runtime = config.limit, backoff = config.backoff,
    max_attempts = config.attempts, catch_up = config.catch_up, starts = config.starts,
)]
async fn configured(_: &FenceCtx<Sqlite>, tenant: usize, config: Config) -> Result<(), Error> {
    Ok(())
}

impl Config {
    #[fenced_job(lease = "a", max_runtime = self.limit, backoff = first, max_attempts = 1 + 2)]
    async fn hang(&self, _: &FenceCtx<Sqlite>, first: Duration) -> Result<(), Error> {
        pending().await
    }
}

fn settings(job: impl FencedJob) -> String {
    format!("{:?} {:?}", job.options(), job.work())
}

macro_rules! settings_of {
    ($($options:tt)+) => {{
        #[fenced_job(lease = "a", $($options)+)]
        async fn job(_: &FenceCtx<Sqlite>) -> Result<(), Error> {
            Ok(())
        }
        settings(job())
    }};
}

#[test]
fn an_expression_has_the_meaning_of_its_literal() {
    let config = Config {
        ttl: Some(9 * SECOND),
        renew: Some(2 * SECOND),
        wait: Some(3 * SECOND),
        limit: Some(4 * SECOND),
        offset: Some(5 * SECOND),
        backoff: Some(6 * SECOND..7 * SECOND),
        attempts: Some(8),
        catch_up: 10,
        starts: None,
    };
    let literals = settings_of!(
        every = "365d",
        offset = "5s",
        ttl = "9s",
        renew = "2s",
        wait = "3s",
        max_runtime = "4s",
        backoff = "6s..7s",
        max_attempts = 8,
        catch_up = 10,
        required = true
    );
    assert_eq!(settings(configured(1, config.clone())), literals);
    // An expression for `catch_up` makes the job required, whatever its value.
    let defaults = settings_of!(every = "365d", required = true);
    assert_eq!(settings(configured(1, Config::default())), defaults);
    let literals = settings_of!(max_runtime = "4s", backoff = "1s", max_attempts = 3);
    assert_eq!(settings(config.hang(SECOND)), literals);
    assert_eq!(settings_of!(backoff = 2 * HOUR), settings_of!(backoff = "2h"));
    assert_eq!(settings_of!(backoff = SECOND..=HOUR), settings_of!(backoff = "1s..1h"));
}

#[test]
fn a_lease_type_takes_expressions() {
    #[derive(Lease)]
    #[lease(name = "a", ttl = self.0, renew = SECOND)]
    struct Tuned(Duration);

    assert_eq!(Tuned(HOUR).ttl(), Some(HOUR));
    assert_eq!(Tuned(HOUR).renew(), Some(SECOND));
}

#[tokio::test]
async fn a_configured_timeout_ends_the_run() {
    let db = sqlite().await;
    let config = Config { limit: Some(SECOND / 20), ..Config::default() };
    let error = db.fence().await.run(config.hang(SECOND)).await.unwrap_err();
    assert!(error.to_string().contains("`max_runtime` of 50ms"), "{error}");
}

#[tokio::test]
async fn an_invalid_value_rejects_only_its_job() {
    let db = sqlite().await;
    let fence = db.fence().await;
    let zero = Some(Duration::ZERO);
    let huge = Some(Duration::MAX);
    let base = Config::default;
    let invalid = [
        ("`ttl`", Config { ttl: zero, ..base() }),
        ("`ttl`", Config { ttl: huge, ..base() }),
        ("`renew`", Config { renew: zero, ..base() }),
        ("`renew`", Config { renew: huge, ..base() }),
        ("`max_runtime`", Config { limit: zero, ..base() }),
        ("`offset`", Config { offset: huge, ..base() }),
        ("`backoff`", Config { backoff: Some(HOUR..SECOND), ..base() }),
        ("`backoff`", Config { backoff: Some(SECOND..Duration::MAX), ..base() }),
        ("`max_attempts`", Config { attempts: Some(0), ..base() }),
        ("`catch_up`", Config { catch_up: u32::MAX, ..base() }),
    ];
    let mut configs = Vec::from_iter(invalid.iter().map(|(_, config)| config.clone()));
    let starts = Some(SystemTime::now() - 8760 * HOUR);
    let extreme = Config { wait: huge, limit: huge, attempts: Some(u32::MAX), starts, ..base() };
    fence.run(configured(99, extreme.clone())).await.unwrap();
    configs.push(extreme);

    let tenants = async || Ok::<_, Error>(0..configs.len());
    let scheduler = fence.scheduler().each(&tenants, |id| configured(id, configs[id].clone()));
    let counts = scheduler.run_due().await.unwrap();
    assert_eq!((counts.succeeded, counts.rejected), (1, 10));

    for (tenant, (option, config)) in invalid.into_iter().enumerate() {
        let lease = format!("tenant:{tenant}");
        let result = fence.run(configured(tenant, config)).await;
        let Err(RunError::Fence(error)) = result else { panic!("{option}: {result:?}") };
        assert_eq!((error.kind(), error.lease()), (ErrorKind::Config, Some(&*lease)));
        assert!(error.to_string().contains(option), "{error}");
        let status = fence.admin().status(&StatusQuery::new().prefix(lease)).await.unwrap();
        assert!(format!("{status:?}").contains(option), "{status:?}");
    }
}
