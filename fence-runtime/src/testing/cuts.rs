//! Stops a job at a write of its fenced pool, for `explore`.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use futures_util::future::{Either, select};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::trial::{RunResult, Trial};
use crate::{
    base::{
        model::fault::{Fault, Point},
        order::Order,
    },
    db::recorder::{Origin, Recorder, Write},
    job::FencedJob,
};

/// The most writes at which a job is cut.
const MAX_CUTS: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The pool's writes in a run without a fault.
#[derive(Default)]
pub(super) struct Cuts {
    /// The recorder's number of each. A write that was rolled back leaves a gap.
    numbers: Vec<i64>,
    /// The writes at which the job is cut, as in a [`Point`].
    chosen: BTreeSet<u32>,
}

impl Cuts {
    pub(super) fn new(writes: &[Write]) -> Self {
        let of_pool = writes.iter().filter_map(|write| match write.origin {
            Origin::Pool(number) => Some((number, write.table.qualified())),
            Origin::FencedTransaction | Origin::Unfenced => None,
        });
        let mut of_pool = Vec::from_iter(of_pool);
        of_pool.order_by_key(|(number, _)| *number);
        let (numbers, tables): (Vec<i64>, Vec<String>) = of_pool.into_iter().unzip();
        Self { numbers, chosen: choose(&tables) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    pub(super) fn scenarios(&self) -> impl Iterator<Item = (Fault, Point)> {
        let before = self.chosen.iter().copied().map(Point::BeforeWrite);
        let after = self.chosen.iter().copied().map(Point::AfterWrite);
        let cuts = before.chain(after.clone()).map(|point| (Fault::Cut, point));
        cuts.chain(after.map(|point| (Fault::Takeover, point)))
    }

    /// The recorder's number of the write at this point.
    pub(super) fn number(&self, point: Point) -> Option<i64> {
        let (Point::BeforeWrite(write) | Point::AfterWrite(write)) = point else { return None };
        self.numbers.get(write.checked_sub(1)? as usize).copied()
    }
}

/// Takes the first and the last write of each table, and others at even distances.
fn choose(tables: &[String]) -> BTreeSet<u32> {
    let mut ends = BTreeMap::<&str, [u32; 2]>::new();
    for (write, table) in (1..).zip(tables) {
        ends.entry(table).or_insert([write; 2])[1] = write;
    }
    let mut chosen = BTreeSet::from_iter(ends.into_values().flatten());
    let others = Vec::from_iter((1..).take(tables.len()).filter(|it| !chosen.contains(it)));
    let count = MAX_CUTS.saturating_sub(chosen.len()).min(others.len());
    chosen.extend((0..count).map(|index| others[index * others.len() / count]));
    chosen
}

/// Runs the job until the recorder holds its write up, or else to its end.
pub(super) async fn until_held<'a, J: FencedJob + 'a>(
    trial: &mut Trial<'a, J>,
    recorder: &mut Recorder,
) -> Result<Either<Write, RunResult<J>>, String> {
    let mut run = pin!(trial.finish());
    loop {
        let poll = pin!(async {
            sleep(POLL_INTERVAL).await;
            recorder.held_write().await
        });
        match select(poll, &mut run).await {
            Either::Left((held, _)) => {
                if let Some(write) = held? {
                    return Ok(Either::Left(write));
                }
            }
            // The recorder's connection must not be left in the middle of a query.
            Either::Right((result, poll)) => return poll.await.map(|_| Either::Right(result)),
        }
    }
}

/// Lets the write that is held up commit, but keeps the response from the job.
///
/// In a transaction, the job must continue until it has sent its COMMIT. So it is polled each time
/// that a response has woken it, unless the write is committed by then. Returns whether the job
/// has ended meanwhile.
pub(super) async fn until_committed<'a, J: FencedJob + 'a>(
    trial: &mut Trial<'a, J>,
    recorder: &mut Recorder,
) -> Result<bool, String> {
    let woken = Arc::new(Woken(Notify::new()));
    let waker = Waker::from(woken.clone());
    let mut ends_at_poll = || trial.poll(&mut Context::from_waker(&waker)).is_ready();
    let mut has_ended = ends_at_poll();
    recorder.release().await?;
    while !has_ended {
        let is_woken = timeout(POLL_INTERVAL, woken.0.notified()).await.is_ok();
        if recorder.is_committed().await? {
            break;
        }
        has_ended = is_woken && ends_at_poll();
    }
    Ok(has_ended)
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_job_is_cut_at_every_write() {
        assert_eq!(choose(&[]), BTreeSet::new());
        assert_eq!(choose(&vec!["a".to_owned(); MAX_CUTS]), BTreeSet::from_iter(1..=200));
    }

    #[test]
    fn a_large_job_is_cut_at_both_ends_of_each_table() {
        let mut tables = vec!["a".to_owned(); 5000];
        for write in [1233, 1234, 1237] {
            tables[write - 1] = "b".into();
        }
        let chosen = choose(&tables);
        assert_eq!(chosen.len(), MAX_CUTS);
        assert!([1, 1233, 1237, 5000].iter().all(|write| chosen.contains(write)), "{chosen:?}");
        let mut gaps = chosen.iter().zip(chosen.iter().skip(1)).map(|(a, b)| b - a);
        assert!(gaps.all(|gap| gap <= 28), "{chosen:?}");
    }
}
