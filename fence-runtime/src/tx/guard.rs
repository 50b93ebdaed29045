//! A fenced transaction that another PostgreSQL driver runs.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use sqlx::Postgres;
use tokio::runtime::Handle;

#[cfg(feature = "testing")]
use crate::state::injector::{Hooks, Kind};
use crate::{
    backend::{
        End, Outcome,
        guard::{self, LookUp},
    },
    connection::timeout::ToTheEnd,
    error::{Error, ErrorKind},
    keeper::{
        held_lease::{CUT_SHORT, Ended, Term, TrackedTx},
        loss::Loss,
    },
    limits::LONGEST_NOTE,
    model::run_end::Decision,
    state::shared::Shared,
    text::error_line,
    tx::{
        admission::{self, after_completion, refused, why_refused},
        fenced::TxOptions,
        follow_up,
        receipts::{Undecided, require_receipts, until_known},
    },
};

const UNGUARDED: &str = "no transaction that ran `guard.sql()` has committed";

/// The right to make one fenced transaction with another PostgreSQL driver, such as Diesel. You get
/// it from [`FenceCtx::guarded`](crate::FenceCtx::guarded), and it cannot leave that closure.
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
    shared: Arc<Shared<Postgres>>,
    tracked: TrackedTx,
    mark: String,
    completes: bool,
    #[cfg(feature = "testing")]
    hooks: Hooks,
}

impl LentGuard {
    /// Fails if this process already knows that the guard would be rejected.
    pub(crate) async fn new(
        shared: &Arc<Shared<Postgres>>,
        term: &Arc<Term>,
        options: TxOptions,
        completes: bool,
    ) -> Result<Self, Error> {
        require_receipts(shared, &term.id).await?;
        #[cfg(feature = "testing")]
        let hooks = shared.injectors.before(term, Kind::Fenced).await;
        if term.is_completing() {
            return Err(after_completion(term));
        }
        let opening = options.opening(term.settings.ttl, shared.isolation, true);
        admission::check(term, &opening).await?;
        if let Some(loss) = shared.seen.earlier_loss(term) {
            // The row names the new owner, unless it was set back.
            let read = why_refused(shared, &term.id).await.filter(Loss::is_confirmed);
            return Err(refused(term, read.unwrap_or(loss)));
        }
        if completes && term.is_cut_short() {
            term.set_last(Ended::abandoned(CUT_SHORT));
            return Err(term.id.error(ErrorKind::RolledBack, format!("not run: {CUT_SHORT}")));
        }
        let mark = guard::new_mark();
        let settings = shared.connections.job_settings();
        let sql = guard::sql(&shared.tables, &settings, &term.id, &mark, &opening, completes);
        #[cfg(feature = "testing")]
        let sql = if hooks.allow_commit() { sql } else { sql + guard::FAIL_COMMIT };
        let mut tracked = TrackedTx::beginning(term.clone());
        tracked.handed_over();
        tracked.if_dropped(Ended::unknown(
            "whether the guarded transaction was committed is unknown: the runtime shut down",
        ));
        let pending = Pending {
            shared: shared.clone(),
            tracked,
            mark,
            completes,
            #[cfg(feature = "testing")]
            hooks,
        };
        let guard = Guard { sql, is_read: false.into() };
        Ok(Self { guard, pending: Some(pending), runtime: Handle::current() })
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
        pending.tracked.ending();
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
        let term = self.tracked.term().clone();
        let (end, loss) = match is_read {
            true => self.look_up(&term, &closure).await,
            false => (End::rolled_back(), None),
        };
        let cause = match &closure {
            Closure::Failed(error) => format!("; the closure failed with: {error}"),
            _ => String::new(),
        };
        let result = match (end.outcome, closure, loss) {
            (Outcome::Committed, closure, _) => {
                self.committed(&term, &closure).await;
                let message = format!("the guarded transaction was committed{cause}");
                match closure {
                    Closure::Failed(_) => Err(term.id.error(ErrorKind::Committed, message)),
                    _ => Ok(()),
                }
            }
            (Outcome::Unknown, ..) => {
                let message = format!(
                    "whether the guarded transaction was committed is unknown: {}{cause}",
                    end.why
                );
                self.tracked.ended(Ended::unknown(message.clone()));
                Err(term.id.error(ErrorKind::Unknown, message))
            }
            (_, Closure::Dropped, _) => {
                self.tracked.ended(Ended::abandoned("its closure was dropped before it had ended"));
                Ok(())
            }
            // The run's own completion has released the lease.
            (_, Closure::Failed(_), Some(_)) if term.is_completing() => {
                self.tracked.rolled_back();
                Err(after_completion(&term))
            }
            (_, _, Some(loss)) => {
                self.tracked.rolled_back();
                let error = loss.error(&term.id, &format!("; {UNGUARDED}"));
                term.refuse(loss);
                Err(error)
            }
            // It may have been a failed COMMIT, so the job must not succeed by ignoring the error.
            (_, Closure::Failed(_), None) => {
                self.tracked.ended(Ended::abandoned("the closure of its guard has failed"));
                Ok(())
            }
            (_, Closure::Succeeded, None) => {
                self.tracked.ended(Ended::abandoned(UNGUARDED));
                // Each retry would repeat the writes that were not fenced.
                term.decide(Some(Decision::GiveUp));
                let message = format!(
                    "the closure returned Ok, but {UNGUARDED}, so any write that it has committed \
                     was not fenced. Run the guard first in the transaction, and commit"
                );
                Err(term.id.error(ErrorKind::Unguarded, message))
            }
        };
        drop(self.tracked);
        #[cfg(feature = "testing")]
        self.hooks.after().await;
        result
    }

    /// Also returns why the lease is lost, if it is.
    async fn look_up(&self, term: &Term, closure: &Closure) -> (End, Option<Loss>) {
        let about = LookUp {
            id: term.id.clone(),
            mark: self.mark.clone(),
            is_confirmed: matches!(closure, Closure::Succeeded),
            is_dropped: matches!(closure, Closure::Dropped),
            cancelled_at: Arc::default(),
            earlier: term.id.late.take_spent_receipts(),
        };
        let failed = "the receipt could not be read";
        let ask = || {
            self.shared.ask(failed, about.clone(), |link, it| Box::pin(guard::look_up(link, it)))
        };
        match until_known(&term.id, ask).await {
            Ok((end, lease)) => (end, self.shared.seen.read_loss(&term.id, lease.as_ref())),
            Err(Undecided::StillOpen) => {
                let why = "it is still open on the server. Commit or roll back inside the closure";
                (End::unknown(why, None), None)
            }
            Err(Undecided::Unreachable) => (End::unknown(failed, None), None),
        }
    }

    async fn committed(&mut self, term: &Term, closure: &Closure) {
        let mut late_error = None;
        match closure {
            // After any other end, a thread may still retry the guard, which the receipt prevents.
            Closure::Succeeded => _ = term.id.late.spend_receipt(&self.mark),
            Closure::Failed(error) => {
                let error = format!("after the commit that completed the work: {error}");
                late_error = Some(error_line(error, LONGEST_NOTE - "failed: …".len()));
            }
            Closure::Dropped => {}
        }
        #[cfg(feature = "testing")]
        self.hooks.note_guarded_commit();
        if self.completes {
            self.tracked.completing();
            let release = guard::release(&term.id, late_error.as_deref());
            follow_up::write(&self.shared, &term.id, release).await;
        }
        self.tracked.ended(Ended::committed());
    }
}
