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
/// The time to live of a lease if neither the job nor the [`Fence`](crate::Fence) sets one.
pub const DEFAULT_TTL: Duration = s(30);

/// How much earlier than the database a holder treats its lease as expired, because their clocks
/// run at slightly different speeds.
pub(crate) fn safety_margin(remaining: Duration) -> Duration {
    (remaining / 20).clamp(ms(5), ms(500))
}

/// The default idle timeout of a fenced transaction. It is the lease's TTL, but not so short that a
/// busy machine would exceed it.
pub(crate) fn idle_limit(ttl: Duration) -> Duration {
    ttl.max(s(5))
}

// ---- Database queries ----

/// Timeout for a response, after which fence closes the connection. sqlx has no read timeout.
pub(crate) const DEFAULT_RESPONSE_TIMEOUT: Duration = s(30);
/// How long fence retries a lease query while another session locks the row or the file.
pub(crate) const CONTENTION_TIMEOUT: Duration = s(5);
pub(crate) const CONNECT_RETRY_DELAY: Duration = ms(50);
/// The range of `response_timeout`.
pub(crate) const MIN_RESPONSE_TIMEOUT: Duration = ms(100);
pub(crate) const MAX_RESPONSE_TIMEOUT: Duration = s(60);

// ---- The builder ----

/// Timeout for all migrations together.
#[cfg_attr(not(feature = "migrate"), allow(dead_code))]
pub(crate) const MIGRATION_TIMEOUT: Duration = s(900);
/// How long the builder waits for another process to finish migrating.
#[cfg(feature = "mysql")]
pub(crate) const MIGRATION_LOCK_TIMEOUT: Duration = s(600);
#[cfg(feature = "migrate")]
pub(crate) const MIGRATION_RETRY_DELAY: Duration = ms(50);

// ---- Connections for jobs ----

/// How long a read may be idle: MySQL's default `wait_timeout`. A read does not lock the lease.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) const READ_IDLE_TIMEOUT: Duration = s(28_800);

// ---- A run ----

/// How long a run waits for its transactions that are still ending in the background.
pub(crate) const SETTLE_TIMEOUT: Duration = DEFAULT_RESPONSE_TIMEOUT.saturating_mul(4);
/// How long a finished run waits for the release of its lease. The renewal thread keeps trying
/// after that.
pub(crate) const RUN_RELEASE_TIMEOUT: Duration = s(5);
/// The longest grace period of a shutdown, which also caps the pool's timeouts. A year stands for
/// no timeout.
pub(crate) const LONGEST_GRACE_PERIOD: Duration = s(365 * 24 * 3600);
/// Timeout for closing connections, as at the end of a shutdown.
pub(crate) const DISCONNECT_TIMEOUT: Duration = s(1);
/// How long a shutdown waits for a background task or thread that it has stopped.
pub(crate) const TASK_END_TIMEOUT: Duration = ms(250);
/// How long fence tries to look up the outcome of a commit.
pub(crate) const LOOKUP_TIMEOUT: Duration = s(30);
/// How long one lookup waits for a transaction that is still open.
#[cfg(feature = "postgres")]
pub(crate) const LOOKUP_LOCK_TIMEOUT: Duration = ms(200);

/// The maximum length of the columns `outcome` and `paused`, in characters.
pub(crate) const LONGEST_NOTE: usize = 500;

/// The longest period that `every` accepts.
pub(crate) const LONGEST_PERIOD: Duration = s(365 * 24 * 3600);
/// Minimum retention of a period's completion record. A run queries only the latest period, unless
/// the database's clock is set back.
pub(crate) const PERIOD_RETENTION: Duration = s(7 * 24 * 3600);
/// Timeout for pruning old rows after a run or after `run_due`.
pub(crate) const PRUNE_TIMEOUT: Duration = RUN_RELEASE_TIMEOUT;

// ---- The renewal thread ----

/// Timeout for a renewal or a release, unless a lease needs a shorter one.
pub(crate) const RENEWAL_TIMEOUT: Duration = s(10);
/// The renewal thread's minimum timeout for connecting, even with the shortest TTL, because
/// connecting takes several round trips.
pub(crate) const LEAST_CONNECT_TIMEOUT: Duration = s(1);
/// How long the renewal thread retries a release, unless the lease's TTL is shorter.
pub(crate) const RELEASE_TIMEOUT: Duration = s(30);
/// The delay after a first failure. It doubles with each further failure, up to a cap.
pub(crate) const FIRST_RETRY_DELAY: Duration = ms(100);

// ---- Operator actions ----

/// The longest and shortest time that one attempt to raise a token waits for open fenced
/// transactions.
pub(crate) const RAISE_TIMEOUT: Duration = ms(500);
pub(crate) const LEAST_RAISE_TIMEOUT: Duration = ms(200);

// ---- SQLite, where one connection at a time writes ----

/// The longest `busy_timeout` of the fence's connections.
#[cfg(feature = "sqlite")]
pub(crate) const BUSY_TIMEOUT: Duration = s(15);
/// How long fence retries a COMMIT that readers block. The last attempt may take as long as the
/// pool's `busy_timeout`.
#[cfg(feature = "sqlite")]
pub(crate) const BUSY_COMMIT_TIMEOUT: Duration = s(10);
/// The renewal thread's `busy_timeout`. It is short, so that the thread does not miss a lease's
/// deadline while it waits.
#[cfg(feature = "sqlite")]
pub(crate) const KEEPER_BUSY_TIMEOUT: Duration = ms(100);

/// The TTL of a job under test. It is so long that no renewal happens during a scenario.
#[cfg(feature = "testing")]
pub(crate) const TEST_TTL: Duration = s(3600);

/// A random duration from 90 % to 100 % of `duration`, so that waiters do not all wake together.
pub(crate) fn jittered(duration: Duration) -> Duration {
    duration.mul_f64(0.9) + drawn_from(duration.mul_f64(0.1))
}

/// A random duration from zero to `duration`.
pub(crate) fn drawn_from(duration: Duration) -> Duration {
    duration.mul_f64(fastrand::f64())
}

const fn fits(inner: Duration, outer: Duration) -> bool {
    inner.as_nanos() < outer.as_nanos()
}

// A run waits long enough for the outcome of its commit, even if that needs a lookup.
const _: () = assert!(fits(MAX_RESPONSE_TIMEOUT.saturating_add(LOOKUP_TIMEOUT), SETTLE_TIMEOUT));
// The renewal thread still retries a release after the run has stopped waiting for it.
const _: () = assert!(fits(RUN_RELEASE_TIMEOUT, RELEASE_TIMEOUT));
// The renewal thread's statements time out sooner than other queries.
const _: () = assert!(fits(RENEWAL_TIMEOUT, DEFAULT_RESPONSE_TIMEOUT));
// The retries of a query on a locked row end before the response timeout.
const _: () = assert!(fits(CONTENTION_TIMEOUT, DEFAULT_RESPONSE_TIMEOUT));
const _: () = assert!(fits(LEAST_RAISE_TIMEOUT, RAISE_TIMEOUT));
// The wait for another process's migration ends before the timeout for all migrations.
#[cfg(feature = "mysql")]
const _: () = assert!(fits(MIGRATION_LOCK_TIMEOUT, MIGRATION_TIMEOUT));
// A COMMIT on SQLite ends before the response timeout, which would leave its outcome unknown.
#[cfg(feature = "sqlite")]
const _: () =
    assert!(fits(BUSY_COMMIT_TIMEOUT.saturating_add(BUSY_TIMEOUT), DEFAULT_RESPONSE_TIMEOUT));
// The renewal thread can make more than one attempt within its minimum timeout for connecting.
#[cfg(feature = "sqlite")]
const _: () = assert!(fits(KEEPER_BUSY_TIMEOUT, LEAST_CONNECT_TIMEOUT));

/// How long `build` waits for a second server connection of a pooler while it holds one.
pub(crate) const POOLER_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a pooler in session mode has to deliver a notification.
pub(crate) const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(4);
