//! A fenced transaction that another PostgreSQL driver runs.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::LONGEST_NOTE,
        model::run_end::{Decision, NoRetry},
        text::error_line,
    },
    db::{
        End, Outcome,
        connection::timeout::ToTheEnd,
        guard::{self, LookUp},
    },
    lease::{
        run_state::{AdmissionRequest, Event, Progress, Refusal, TxEnd, TxEvent, loss::Loss},
        state::{active_run::Run, shared::FenceState, ticket::Ticket, workers::Scope},
        tx::{
            admission::{self, refused, rejected, why_refused},
            fenced::TxOptions,
            follow_up,
            receipts::{Undecided, until_known},
        },
    },
};

const UNGUARDED: &str = "no transaction that ran `guard.sql()` has committed";

/// The right to make one fenced transaction with another PostgreSQL driver, such as Diesel. You get
/// it from [`FenceCtx::guarded`](crate::FenceCtx::guarded), and it cannot leave that closure. Needs
/// the feature `postgres`.
pub struct Guard {
    sql: String,
    is_read: AtomicBool,
}

impl Guard {
    /// The SQL to run first in your transaction. It has several statements and no parameters, so
    /// send it with `batch_execute` or `raw_sql`.
    ///
    /// It fails if the lease is lost, outside a transaction, on a standby, in another database, and
    /// once a transaction has committed with it. After a rollback you can run it again.
    #[must_use]
    pub fn sql(&self) -> &str {
        self.is_read.store(true, SeqCst);
        &self.sql
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard").finish_non_exhaustive()
    }
}

/// How the job's closure ended.
pub(crate) enum Closure {
    Succeeded,
    /// With the text of its error.
    Failed(String),
    Dropped,
}

/// A guard whose closure is running. If it is dropped, the lookup runs in the background, and the
/// run waits for it.
pub(crate) struct LentGuard {
    pub(crate) guard: Guard,
    pending: Option<Pending>,
    runtime: Handle,
}

/// What the lookup needs.
struct Pending {
    shared: Arc<FenceState>,
    ticket: Ticket,
    tx_id: String,
    /// What a commit means for the work.
    progress: Progress,
}

impl LentGuard {
    /// Fails if this process already knows that the guard would be rejected.
    pub(crate) fn new(
        shared: &Arc<FenceState>,
        mut ticket: Ticket,
        options: TxOptions,
        progress: Progress,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let run = ticket.run().clone();
            run.id.receipts.has_other_driver.store(true, SeqCst);
            let opening = options.opening(run.lease.settings.ttl, shared.isolation, true);
            admission::admit(shared, &mut ticket, &opening).await?;
            if let Some(loss) = shared.seen.earlier_loss(&run) {
                // The row names the new owner, unless it was set back.
                let read = why_refused(shared, &run.id).await.filter(Loss::is_confirmed);
                return Err(rejected(&mut ticket, read.unwrap_or(loss)));
            }
            ticket
                .admit(AdmissionRequest::Guard(progress))
                .map_err(|refusal| refused(&run.id, refusal))?;
            let tx_id = guard::new_tx_id();
            let settings = shared.connections.job_settings();
            let completes = progress == Progress::Completed;
            let sql = guard::sql(&shared.tables, &settings, &run.id, &tx_id, &opening, completes);
            #[cfg(feature = "testing")]
            let sql = sql + ticket.hooks.guard_suffix();
            // A guard may run in a savepoint, so its receipt does not identify the transaction.
            shared.expect_commit(&run, &Scope::All);
            let pending = Pending { shared: shared.clone(), ticket, tx_id, progress };
            let guard = Guard { sql, is_read: false.into() };
            Ok(Self { guard, pending: Some(pending), runtime: Handle::current() })
        })
    }

    /// Returns an error if the closure's own result would mislead the job.
    pub(crate) async fn settle(mut self, closure: Closure) -> Result<(), Error> {
        match self.start_lookup(closure) {
            Some(lookup) => lookup.await,
            None => Ok(()),
        }
    }

    fn start_lookup(&mut self, closure: Closure) -> Option<ToTheEnd<Result<(), Error>>> {
        let (mut pending, is_read) = (self.pending.take()?, self.guard.is_read.load(SeqCst));
        pending.ticket.advance(TxEvent::GuardEnded);
        Some(ToTheEnd::new(self.runtime.clone(), pending.settle(closure, is_read)))
    }
}

impl Drop for LentGuard {
    fn drop(&mut self) {
        drop(self.start_lookup(Closure::Dropped));
    }
}

impl Pending {
    async fn settle(mut self, closure: Closure, is_read: bool) -> Result<(), Error> {
        let run = self.ticket.run().clone();
        let (end, loss) = match is_read {
            true => self.look_up(&run, &closure).await,
            false => (End::rolled_back(), None),
        };
        let cause = match &closure {
            Closure::Failed(error) => format!("; the closure failed with: {error}"),
            _ => String::new(),
        };
        let result = match (end.outcome, closure, loss) {
            (Outcome::Committed, closure, _) => {
                self.committed(&run, &closure).await;
                let message = format!("the guarded transaction was committed{cause}");
                match closure {
                    Closure::Failed(_) => Err(run.id.error(ErrorKind::Committed, message)),
                    _ => Ok(()),
                }
            }
            (Outcome::Unknown, ..) => {
                let message = format!(
                    "whether the guarded transaction was committed is unknown: {}{cause}",
                    end.why
                );
                self.ticket.end(TxEnd::Unknown(message.clone().into()));
                Err(run.id.error(ErrorKind::Unknown, message))
            }
            (_, Closure::Dropped, _) => {
                self.ticket.end(TxEnd::Abandoned("its closure was dropped before it had ended"));
                Ok(())
            }
            (_, _, Some(loss)) => Err(match self.ticket.reject(loss) {
                Refusal::Lost(loss) => loss.error(&run.id, &format!("; {UNGUARDED}")),
                refusal => refused(&run.id, refusal),
            }),
            // It may have been a failed COMMIT, so the job must not succeed by ignoring the error.
            (_, Closure::Failed(_), None) => {
                self.ticket.end(TxEnd::Abandoned("the closure of its guard has failed"));
                Ok(())
            }
            (_, Closure::Succeeded, None) => {
                self.ticket.end(TxEnd::Abandoned(UNGUARDED));
                // Each retry would repeat the writes that were not fenced.
                run.state.apply(Event::Decided(Some(Decision::GiveUp(NoRetry::Unguarded))));
                let message = format!(
                    "the closure returned Ok, but {UNGUARDED}, so any write that it has committed \
                     was not fenced. Run the guard first in the transaction, and commit"
                );
                Err(run.id.error(ErrorKind::Unguarded, message))
            }
        };
        self.ticket.finish().await;
        self.shared.await_own_commit(&run, &Scope::All, end.outcome).await;
        result
    }

    /// Also returns why the lease is lost, if it is.
    async fn look_up(&self, run: &Run, closure: &Closure) -> (End, Option<Loss>) {
        let args = LookUp {
            id: run.id.clone(),
            tx_id: self.tx_id.clone(),
            is_confirmed: matches!(closure, Closure::Succeeded),
            is_dropped: matches!(closure, Closure::Dropped),
            cancelled_at: Arc::default(),
            earlier: run.id.receipts.take_spent(),
        };
        let failed = "the receipt could not be read";
        let look_up_once = || {
            self.shared
                .run_query(failed, args.clone(), |link, it| Box::pin(guard::look_up(link, it)))
        };
        match until_known(&run.id, look_up_once).await {
            Ok((end, lease)) => (end, self.shared.seen.read_loss(&run.id, lease.as_ref())),
            Err(Undecided::StillOpen) => {
                let why = "it is still open on the server. Commit or roll back inside the closure";
                (End::unknown(why, None), None)
            }
            Err(Undecided::Unreachable) => (End::unknown(failed, None), None),
        }
    }

    async fn committed(&mut self, run: &Run, closure: &Closure) {
        let mut late_error = None;
        match closure {
            // After any other end, a thread may still retry the guard, which the receipt prevents.
            Closure::Succeeded => _ = run.id.receipts.spend(&self.tx_id),
            Closure::Failed(error) => {
                let error = format!("after the commit that completed the work: {error}");
                late_error = Some(error_line(error, LONGEST_NOTE - "failed: …".len()));
            }
            Closure::Dropped => {}
        }
        #[cfg(feature = "testing")]
        self.ticket.hooks.note_guarded_commit();
        self.ticket.end(TxEnd::Committed(self.progress));
        if self.progress == Progress::Completed {
            let release = guard::release(&run.id, late_error.as_deref());
            follow_up::write(&self.shared, run, self.progress, release).await;
        }
    }
}
