//! Timeouts and size limits that several modules share or that must fit into one another. The
//! assertions at the end of this file are checked at compile time.

use std::time::Duration;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

// ---- Leases ----

/// The shortest time to live that a lease may have.
pub const MIN_TTL: Duration = ms(100);
/// The longest time to live that a lease may have: a crashed holder blocks its successors for this
/// long.
pub const MAX_TTL: Duration = s(24 * 60 * 60);
/// The time to live of a lease when neither the job nor the [`Fence`](crate::Fence) names one.
pub const DEFAULT_TTL: Duration = s(30);

/// How much earlier than the database a holder takes its lease for expired, because their clocks
/// run at slightly different speeds.
pub(crate) fn safety_margin(remaining: Duration) -> Duration {
    (remaining / 20).clamp(ms(5), ms(500))
}

/// How long a fenced transaction may stand idle before the server ends it, where the job names no
/// limit: as long as the lease lives, but not so short that a busy machine breaks it.
pub(crate) fn idle_limit(ttl: Duration) -> Duration {
    ttl.max(s(5))
}

// ---- Questions to the database ----

/// How long an answer is waited for before its connection is given up: sqlx has no read timeout.
pub(crate) const ANSWER_LIMIT: Duration = s(30);
/// How long a question about leases is repeated while others have the row or the file locked.
pub(crate) const CONTENTION_LIMIT: Duration = s(5);
pub(crate) const CONNECT_RETRY_DELAY: Duration = ms(50);
/// The range of `response_timeout`.
pub(crate) const MIN_RESPONSE_TIMEOUT: Duration = ms(100);
pub(crate) const MAX_RESPONSE_TIMEOUT: Duration = s(60);

// ---- The builder ----

/// How long all migrations together may take.
pub(crate) const MIGRATION_LIMIT: Duration = s(900);
/// How long another process that migrates is waited for.
#[cfg(feature = "mysql")]
pub(crate) const MIGRATION_LOCK_LIMIT: Duration = s(600);
#[cfg(feature = "migrate")]
pub(crate) const MIGRATION_PAUSE: Duration = ms(50);

// ---- Connections for jobs ----

/// How long a read may be idle: MySQL's default `wait_timeout`. A read does not lock the lease.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) const READ_IDLE_LIMIT: Duration = s(28_800);

// ---- A run ----

/// How long a run waits for its transactions that are still ending in the background.
pub(crate) const SETTLE_LIMIT: Duration = ANSWER_LIMIT.saturating_mul(4);
/// How long a run that has ended waits for the release of its lease. The keeper tries for longer.
pub(crate) const RUN_RELEASE_LIMIT: Duration = s(5);
/// The longest grace time of a shutdown: a year is for ever.
pub(crate) const LONGEST_GRACE: Duration = s(365 * 24 * 3600);
/// How long it then waits until the fence's connections are closed.
pub(crate) const DISCONNECT_LIMIT: Duration = s(1);
/// How long it waits for a background task that it has told to end.
pub(crate) const TASK_END_LIMIT: Duration = ms(250);
/// How long the outcome of a commit is looked up.
pub(crate) const LOOK_UP_LIMIT: Duration = s(30);
/// How long one look-up waits for a transaction that has not ended.
#[cfg(feature = "postgres")]
pub(crate) const LOOK_UP_LOCK_LIMIT: Duration = ms(200);

/// How many characters the columns `outcome` and `paused` have room for.
pub(crate) const LONGEST_NOTE: usize = 500;

/// The longest period of work that is done once in each.
pub(crate) const LONGEST_PERIOD: Duration = s(365 * 24 * 3600);
/// How long it is known at least that a period's work was done. Only the last period is asked for,
/// unless the database's clock is set back.
pub(crate) const PERIODS_KEPT: Duration = s(7 * 24 * 3600);
/// How long a run that has ended goes on to delete old rows.
pub(crate) const FORGET_LIMIT: Duration = RUN_RELEASE_LIMIT;

// ---- The keeper ----

/// How long a renewal or a release may take, where no lease needs it sooner.
pub(crate) const RENEWAL_LIMIT: Duration = s(10);
/// How long the keeper gives a new connection at least, even for the shortest lease: connecting
/// takes several round trips.
pub(crate) const LEAST_CONNECT_LIMIT: Duration = s(1);
/// How long the release of a lease is tried that would otherwise live longer than that.
pub(crate) const RELEASE_LIMIT: Duration = s(30);
/// The pause after a failure; it doubles with each further failure, up to the longest.
pub(crate) const RETRY_PAUSE: Duration = ms(100);

// ---- An operator ----

/// How long one try to raise a token waits for open fenced transactions, at most and at least.
pub(crate) const RAISE_LIMIT: Duration = ms(500);
pub(crate) const LEAST_RAISE_LIMIT: Duration = ms(200);

// ---- SQLite, where one connection at a time writes ----

/// The longest `busy_timeout` of the fence's connections.
#[cfg(feature = "sqlite")]
pub(crate) const BUSY_LIMIT: Duration = s(15);
/// How long a COMMIT is repeated that readers are in the way of. The last try may take as long as
/// the pool's `busy_timeout`.
#[cfg(feature = "sqlite")]
pub(crate) const BUSY_COMMIT_LIMIT: Duration = s(10);
/// The keeper's `busy_timeout`: the deadline of a lease must not pass while the keeper waits.
#[cfg(feature = "sqlite")]
pub(crate) const KEEPER_BUSY_LIMIT: Duration = ms(100);

/// The TTL of a job under test: no renewal falls into a scenario.
#[cfg(feature = "testing")]
pub(crate) const TEST_TTL: Duration = s(3600);

/// Between nine tenths of a duration and all of it, so that many do not wake together.
pub(crate) fn jittered(duration: Duration) -> Duration {
    duration.mul_f64(0.9) + drawn_from(duration.mul_f64(0.1))
}

/// Any part of a duration.
pub(crate) fn drawn_from(duration: Duration) -> Duration {
    duration.mul_f64(fastrand::f64())
}

const fn fits(inner: Duration, outer: Duration) -> bool {
    inner.as_nanos() < outer.as_nanos()
}

// A run hears the outcome of its commit, also where that is looked up.
const _: () = assert!(fits(MAX_RESPONSE_TIMEOUT.saturating_add(LOOK_UP_LIMIT), SETTLE_LIMIT));
// A lease that a run has given up on is released by the keeper later.
const _: () = assert!(fits(RUN_RELEASE_LIMIT, RELEASE_LIMIT));
// The keeper gives a statement up before everybody else does.
const _: () = assert!(fits(RENEWAL_LIMIT, ANSWER_LIMIT));
// A question that is repeated in a locked row's way is still answered in time.
const _: () = assert!(fits(CONTENTION_LIMIT, ANSWER_LIMIT));
const _: () = assert!(fits(LEAST_RAISE_LIMIT, RAISE_LIMIT));
// The builder outlives its own wait for another process that migrates.
#[cfg(feature = "mysql")]
const _: () = assert!(fits(MIGRATION_LOCK_LIMIT, MIGRATION_LIMIT));
// A COMMIT on SQLite ends before its connection is given up, which would leave its outcome unknown.
#[cfg(feature = "sqlite")]
const _: () = assert!(fits(BUSY_COMMIT_LIMIT.saturating_add(BUSY_LIMIT), ANSWER_LIMIT));
// The keeper tries more than once within the shortest time that it gives a statement.
#[cfg(feature = "sqlite")]
const _: () = assert!(fits(KEEPER_BUSY_LIMIT, LEAST_CONNECT_LIMIT));

/// How long `build` waits for a second server connection of a pooler while it holds one.
pub(crate) const POOLER_PROBE_LIMIT: Duration = Duration::from_secs(2);
