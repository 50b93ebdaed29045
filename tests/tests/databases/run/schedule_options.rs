//! The macro passes its schedule and retry options to `Work`.

use std::time::Duration;

use fence_runtime::{Error, FenceCtx, FencedJob, Lease, Work, fenced_job};
use sqlx::Sqlite;

const ZONE: &str = "Asia/Tokyo";

struct Tenant {
    cron: String,
    zone: &'static str,
}

impl Tenant {
    #[fenced_job(lease = "a", cron = self.cron, tz = zone, catch_up = 2)]
    async fn method(&self, _ctx: &FenceCtx<Sqlite>, zone: &str) -> Result<(), Error> {
        Ok(())
    }
}

#[fenced_job(lease = "a", cron = tenant.cron, tz = tenant.zone)]
async fn fields(_ctx: &FenceCtx<Sqlite>, tenant: Tenant) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "a:{tenant.zone}:{ids.1}", once = "{tenant.cron}")]
async fn templates(_ctx: &FenceCtx<Sqlite>, tenant: &Tenant, ids: (u8, u8)) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "a", cron = format!("0 {hour} * * *"), tz = ZONE)]
async fn computed(_ctx: &FenceCtx<Sqlite>, hour: u8) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "a", cron = "@daily", name = "b", backoff = "1m..2m")]
async fn literal(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "a", max_attempts = 5)]
async fn unnamed(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(
    lease = "a", cron = "@daily", required = false, starts = since, start_within = delay,
    delay = delay
)]
async fn late(
    _ctx: &FenceCtx<Sqlite>,
    since: Option<String>,
    delay: Duration,
) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(
    lease = "a",
    cron = "@daily",
    starts = "2027-03-01",
    start_within = "1m",
    delay = "1m"
)]
async fn later(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "a", every = config.0, offset = offset)]
async fn configured(
    _ctx: &FenceCtx<Sqlite>,
    config: &(Duration,),
    offset: Duration,
) -> Result<(), Error> {
    Ok(())
}

#[test]
fn options_reach_the_work() {
    let tenant = || Tenant { cron: "0 3 * * *".into(), zone: ZONE };
    let (at_three, minute) = (Work::cron("0 3 * * *", ZONE), Duration::from_mins(1));
    let bounded =
        Work::cron("@daily", "UTC").starts("2027-03-01").start_within(minute).delay(minute);
    for (found, expected) in [
        (late(Some("2027-03-01".into()), minute).work(), bounded.clone().required(false)),
        (later().work(), bounded),
        (configured(&(minute * 5,), minute).work(), Work::every(minute * 5, minute)),
        (tenant().method(ZONE).work(), at_three.clone().catch_up(2)),
        (fields(tenant()).work(), at_three.clone()),
        (computed(3).work(), at_three),
        (literal().work(), Work::cron("@daily", "UTC").name("b").backoff(minute, minute * 2)),
    ] {
        assert_eq!(format!("{found:?}"), format!("{:?}", expected.ignores_period()));
    }
    let expected = Work::unnamed().max_attempts(5);
    assert_eq!(format!("{:?}", unnamed().work()), format!("{expected:?}"));
}

#[test]
fn templates_take_fields_of_parameters() {
    let tenant = Tenant { cron: "key".into(), zone: ZONE };
    let job = templates(&tenant, (1, 2));
    assert_eq!(job.lease().lease_name().unwrap().as_str(), "a:Asia/Tokyo:2");
    assert!(format!("{:?}", job.work()).contains("key"));
}
