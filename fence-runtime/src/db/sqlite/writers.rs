//! Queues the writers of one process for a file's write lock.
//!
//! SQLite's busy handler sleeps and retries, so a writer can lose every race until it times out.
//! The queue only decides the order; the file's lock still keeps writers apart.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, sleep, timeout},
};

use super::{Lite, errors::is_busy};
use crate::{
    base::limits::BUSY_TIMEOUT,
    db::{TypedLink, fetch},
};

/// How often a waiting writer checks whether the file is really locked.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The file is also free between two turns, so a writer passes only after this many free checks.
const FREE_CHECKS: u8 = 3;

/// A fifth of sqlx's default `busy_timeout`, so that a waiting writer gets several chances.
const LONGEST_STREAK: Duration = Duration::from_secs(1);
/// SQLite's busy handler retries every 100 ms, so each waiting writer tries once during this time.
const YIELD_DELAY: Duration = Duration::from_millis(120);
// A longer gap would let the queued writers pass the one that leaves it.
const _: () = assert!(YIELD_DELAY.as_millis() < CHECK_INTERVAL.as_millis() * FREE_CHECKS as u128);

#[derive(Debug, Default)]
pub(crate) struct Writers {
    queue: tokio::sync::Mutex<()>,
    /// Only the first in the queue waits for this, and renewal, which skips the queue.
    turn: Arc<tokio::sync::Mutex<Streak>>,
    /// How many writers have locked the file.
    served: AtomicUsize,
}

/// The turns since the file was last free for a whole [`YIELD_DELAY`].
#[derive(Debug, Default)]
struct Streak {
    locked_for: Duration,
    last_end: Option<Instant>,
}

/// `None`: this writer has passed one that does not use its turn.
pub(super) type Turn = Option<HeldTurn>;

pub(super) struct HeldTurn {
    streak: OwnedMutexGuard<Streak>,
    since: Instant,
}

impl HeldTurn {
    fn new(mut streak: OwnedMutexGuard<Streak>) -> Self {
        if streak.last_end.is_some_and(|end| end.elapsed() >= YIELD_DELAY) {
            *streak = Streak::default();
        }
        Self { streak, since: Instant::now() }
    }

    /// After a long streak, leaves the file to writers outside the queue, such as request handlers.
    pub(super) async fn yield_to_others(&mut self) {
        if self.streak.locked_for >= LONGEST_STREAK {
            sleep(YIELD_DELAY).await;
            *self.streak = Streak::default();
            self.since = Instant::now();
        }
    }
}

impl Drop for HeldTurn {
    fn drop(&mut self) {
        self.streak.locked_for += self.since.elapsed();
        self.streak.last_end = Some(Instant::now());
    }
}

impl Writers {
    /// All fences on a file share its queue.
    pub(super) fn of(file: String) -> Arc<Self> {
        static FILES: Mutex<BTreeMap<String, Weak<Writers>>> = Mutex::new(BTreeMap::new());
        let mut files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
        files.retain(|_, writers| writers.strong_count() > 0);
        let writers = files.get(&file).and_then(Weak::upgrade).unwrap_or_default();
        files.insert(file, Arc::downgrade(&writers));
        writers
    }

    pub(super) fn advance(&self) {
        self.served.fetch_add(1, Relaxed);
    }

    pub(super) fn is_taken(&self) -> bool {
        self.turn.try_lock().is_err()
    }
}

/// Waits for the earlier writers. Fails with SQLite's own error if a single one keeps the file
/// locked for `busy_timeout`, or all together for [`BUSY_TIMEOUT`]. Passes a writer that does not
/// use its turn, because its runtime may be blocked.
pub(super) async fn await_turn(link: &mut TypedLink<'_, Lite>) -> sqlx::Result<Turn> {
    let (writers, started) = (&link.tables.writers, Instant::now());
    let (mut served, mut since) = (writers.served.load(Relaxed), started);
    let patience = link.session.patience;
    let mut queued = pin!(async {
        let _first = if patience.is_none() { Some(writers.queue.lock().await) } else { None };
        HeldTurn::new(writers.turn.clone().lock_owned().await)
    });
    let mut turn = timeout(CHECK_INTERVAL, &mut queued).await.ok();
    if turn.is_some() {
        return Ok(turn);
    }
    let busy = fetch(link.conn, "PRAGMA busy_timeout").await?;
    let busy = busy.first().ok_or(sqlx::Error::RowNotFound)?.count("timeout")?;
    let mut free_checks = 0;
    loop {
        let has_moved = std::mem::replace(&mut served, writers.served.load(Relaxed)) != served;
        if has_moved {
            (since, free_checks) = (Instant::now(), 0);
        }
        // Renewal has a short `busy_timeout`, but must not lose its place.
        let keeps_place = turn.is_none() && Some(started.elapsed()) < patience;
        let is_over = started.elapsed() >= BUSY_TIMEOUT
            || (since.elapsed() >= Duration::from_millis(busy) && !keeps_place);
        if is_over || turn.is_some() || !has_moved {
            let try_lock = "PRAGMA busy_timeout = 0; BEGIN IMMEDIATE; ROLLBACK";
            let locked = fetch(link.conn, try_lock).await;
            fetch(link.conn, &format!("PRAGMA busy_timeout = {busy}")).await?;
            free_checks = match locked {
                Err(error) if !is_over && is_busy(&error) => 0,
                Ok(_) if !is_over && turn.is_none() && free_checks < FREE_CHECKS => free_checks + 1,
                locked => return locked.map(|_| turn),
            };
        }
        match turn {
            Some(_) => sleep(CHECK_INTERVAL).await,
            None => turn = timeout(CHECK_INTERVAL, &mut queued).await.ok(),
        }
    }
}
