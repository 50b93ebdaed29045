//! Finds out whether a job waits for nothing but a connection.
//!
//! A job that holds the only connection and asks for another is usually stuck, but not in
//! `join!(first.commit(), second)`. The requests look the same; the job's waker tells them apart.
//! A pending future must keep a clone of the waker with which it was last polled. So the job is
//! polled with a new waker each time, and a wait for a connection uses the task's own waker
//! instead. If no clone of the new waker exists after the poll, nothing else can wake the job.
//!
//! A job that also waits for a timer, or polls through a `FuturesUnordered`, never counts as
//! blocked. Its deadlock ends with a timeout.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use super::{Budget, ledger::Job};
use crate::model::lease::OwnerToken;

tokio::task_local! {
    /// Set while a job is being polled.
    static PROBE: Arc<Probe>;
}

/// The waker for one poll of a job.
struct Probe {
    job: Job,
    task: Waker,
    /// The job was woken during the poll, or waits for two different pools.
    may_continue: AtomicBool,
    waits_for: OnceLock<Arc<Budget>>,
}

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        self.may_continue.store(true, SeqCst);
        self.task.wake_by_ref();
    }
}

/// Polls the body of `run`, and tells a pool's budget while the job is blocked by it.
pub(crate) fn probed<F: Future + Unpin>(
    run: OwnerToken,
    mut body: F,
) -> impl Future<Output = F::Output> + Unpin {
    let mut prober = Prober { job: run, blocked_by: None };
    poll_fn(move |cx| {
        let mut polled = Poll::Pending;
        prober.poll(cx, &mut |cx| polled = pin!(&mut body).poll(cx));
        polled
    })
}

/// The part of [`probed`] that is not compiled again for each job.
struct Prober {
    job: Job,
    blocked_by: Option<Arc<Budget>>,
}

impl Prober {
    fn poll(&mut self, cx: &mut Context<'_>, poll_body: &mut dyn FnMut(&mut Context<'_>)) {
        if let Some(budget) = self.blocked_by.take() {
            budget.ledger().unblock(self.job);
        }
        let is_nested = PROBE.try_with(|_| ()).is_ok();
        if is_nested {
            return poll_body(cx);
        }
        let probe = Arc::new(Probe {
            job: self.job,
            task: cx.waker().clone(),
            may_continue: AtomicBool::new(false),
            waits_for: OnceLock::new(),
        });
        let waker = Waker::from(probe.clone());
        PROBE.sync_scope(probe.clone(), || poll_body(&mut Context::from_waker(&waker)));
        drop(waker);

        let Some(unshared) = Arc::into_inner(probe) else { return };
        if let Some(budget) = unshared.waits_for.into_inner()
            && !unshared.may_continue.into_inner()
        {
            budget.ledger().block(self.job);
            self.blocked_by = Some(budget);
        }
    }
}

/// The job that `run` is a part of.
pub(super) fn job_of(run: OwnerToken) -> Job {
    PROBE.try_with(|probe| probe.job).unwrap_or(run)
}

/// Awaits a connection of `budget`.
pub(super) async fn wait_for<T>(budget: &Arc<Budget>, wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(unprobed(wait));
    poll_fn(|cx| {
        let polled = wait.as_mut().poll(cx);
        if polled.is_pending()
            && let Ok(probe) = PROBE.try_with(Arc::clone)
            && !Arc::ptr_eq(probe.waits_for.get_or_init(|| budget.clone()), budget)
        {
            probe.may_continue.store(true, SeqCst);
        }
        polled
    })
    .await
}

/// Awaits something that does not help a blocked job to continue, such as the loss of its lease.
pub(crate) async fn unprobed<T>(wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    poll_fn(|cx| wait.as_mut().poll(&mut Context::from_waker(&without_probe(cx.waker())))).await
}

/// Any other waker must stay, because its combinator polls only the futures that have woken it.
fn without_probe(waker: &Waker) -> Waker {
    match PROBE.try_with(Arc::clone) {
        Ok(probe) if waker.data() == Arc::as_ptr(&probe).cast() => probe.task.clone(),
        _ => waker.clone(),
    }
}
