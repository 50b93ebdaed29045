//! A job that only holds its lease, and records the lease's token and deadline.

use std::{
    future::Future,
    pin::Pin,
    time::{Duration, Instant},
};

use fence_runtime::{Backend, Error, Fence, LeaseName, LeaseStatus, RunError};
use tokio::{sync::watch, task::JoinHandle};

use crate::{app::eventually, jobs::job, stepper::within};

/// A time to live so long that no stall can cost the lease.
pub const HOUR: Duration = Duration::from_secs(3600);
/// A time between renewals so short that a test can soon count a few.
pub const OFTEN: Duration = Duration::from_millis(50);

/// How late, on a busy machine, a thread may notice a deadline.
const LATE: Duration = Duration::from_millis(750);

/// A job that does nothing but hold its lease, in a task of its own.
pub struct Parked {
    run: JoinHandle<Result<(), RunError<Error>>>,
    seen: watch::Receiver<Seen>,
    end: watch::Sender<bool>,
}

#[derive(Clone, Copy, Default)]
struct Seen {
    token: i64,
    /// The lease's deadline, as the job last saw it.
    deadline: Option<Instant>,
    gone: Option<Instant>,
}

impl Parked {
    /// Acquires the lease and holds it.
    pub async fn start<DB: Backend>(fence: &Fence<DB>, lease: &str, ttl: Duration) -> Self {
        Self::renewed_every(fence, lease, ttl, ttl / 3).await
    }

    /// Acquires a lease that only the test itself can end, and whose renewals can be counted soon.
    pub async fn for_good<DB: Backend>(fence: &Fence<DB>, lease: &str) -> Self {
        Self::renewed_every(fence, lease, HOUR, OFTEN).await
    }

    /// As [`start`](Self::start), with `pace` as the time between two renewals.
    pub async fn renewed_every<DB: Backend>(
        fence: &Fence<DB>,
        lease: &str,
        ttl: Duration,
        pace: Duration,
    ) -> Self {
        let (seen, mut receiver) = watch::channel(Seen::default());
        let (end, mut ended) = watch::channel(false);
        let parked = job(
            lease,
            move |ctx| -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + '_>> {
                Box::pin(async move {
                    let gone = Gone(seen);
                    loop {
                        let now = Instant::now();
                        let deadline = now + ctx.remaining();
                        assert!(
                            ctx.remaining() < ttl,
                            "relied on for longer than the database gives"
                        );
                        gone.0.send_modify(|seen| {
                            seen.token = ctx.fence_token().get();
                            if !ctx.is_lost() {
                                seen.deadline = Some(deadline);
                            }
                        });
                        tokio::select! {
                            _ = ended.wait_for(|end| *end) => return Ok(()),
                            () = tokio::time::sleep(Duration::from_millis(5)) => {}
                        }
                    }
                })
            },
        );
        // With `wait`, because another holder may still have the lease.
        let mut run =
            tokio::spawn(fence.run(parked.ttl(ttl).renew(pace).wait(Duration::from_secs(15))));
        let started = async { receiver.wait_for(|seen| seen.token > 0).await.is_ok() };
        let started = within(&format!("{lease:?} is acquired"), started).await;
        if !started {
            panic!("{lease:?} is not acquired: {:?}", (&mut run).await);
        }
        Self { run, seen: receiver, end }
    }

    /// Its fencing token.
    pub fn token(&self) -> i64 {
        self.seen.borrow().token
    }

    /// Has it not ended yet?
    pub fn is_running(&self) -> bool {
        !self.run.is_finished()
    }

    /// Ends the job, which must have held its lease all the time.
    ///
    /// # Panics
    /// If it has not.
    pub async fn end(self) {
        self.end.send_replace(true);
        within("the run ends", self.run)
            .await
            .expect("no panic")
            .expect("the lease was held to the end");
    }

    /// Waits for the loss of the lease. The job must be dropped at the lease's deadline or soon
    /// after it, not before. Returns the error message.
    ///
    /// # Panics
    /// If that is not so.
    pub async fn lost(self) -> String {
        let result = within("the lease is lost", self.run).await.expect("no panic");
        let error = result.expect_err("the lease is lost");
        assert!(error.is_lost(), "{error}");
        let Seen { deadline: Some(deadline), gone: Some(gone), .. } = *self.seen.borrow() else {
            panic!("the job has not looked, or was not dropped")
        };
        assert!(gone >= deadline, "dropped {:?} too early", deadline - gone);
        assert!(gone <= deadline + LATE, "dropped {:?} late", gone - deadline);
        error.to_string()
    }
}

/// Notes when the job's future is dropped.
struct Gone(watch::Sender<Seen>);

impl Drop for Gone {
    fn drop(&mut self) {
        self.0.send_modify(|seen| seen.gone = Some(Instant::now()));
    }
}

/// The lease's row as an operator sees it.
pub async fn row<DB: Backend>(fence: &Fence<DB>, lease: &str) -> LeaseStatus {
    let lease = LeaseName::new(lease.to_owned()).unwrap();
    fence.admin().lease_row(&lease).await.expect("the lease table").expect("the row is there")
}

/// Waits until the lease was renewed so many times.
pub async fn renewals<DB: Backend>(fence: &Fence<DB>, lease: &str, times: u32) {
    for _ in 0..times {
        renewed_after(fence, lease, &row(fence, lease).await).await;
    }
}

/// Waits until the lease has been renewed since `status` was read. Any other `renewed_at` will do,
/// not only a later one: the clock may have been set back.
pub async fn renewed_after<DB: Backend>(fence: &Fence<DB>, lease: &str, status: &LeaseStatus) {
    let what = format!("{lease:?} is renewed");
    eventually(&what, async || row(fence, lease).await.renewed_at != status.renewed_at).await;
}
