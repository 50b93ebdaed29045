//! All that a run knows about itself. [`RunState`] has no I/O, clock or lock, so `tests/` can check
//! it in every order of events. `shared` puts the one mutex around it.
//!
//! | method | purpose |
//! |---|---|
//! | [`admit`](RunState::admit) | allows or refuses a step, an effect, a BEGIN or a COMMIT |
//! | [`advance`](RunState::advance) | records what has happened to one transaction |
//! | [`apply`](RunState::apply) | records what has happened to the whole run |
//! | [`verdict`](RunState::verdict) | decides the caller's result, the stored row and the log |
//!
//! ```text
//! Lease       Held ── no renewal in time, or a silent session ──▶ Doubted
//!               │                                                    │
//!               └── takeover, expiry or a time limit ───▶ Lost ◀─────┘
//!
//! Progress    None ── a step commits ──▶ Stepped ── the completion commits ──▶ Completed
//!
//! Stage of a transaction
//!             Optional ──▶ Unused ─────┐               ┌─▶ Completing ─┐
//!                                      ├─▶ Used ───────┤               │
//!             Wanted ────▶ InClosure ──┘               └─▶ Committing ─┴─▶ Settling
//!               │                                             ▲
//!               └────────▶ Guarded ───────────────────────────┘
//! ```
//!
//! A transaction can also commit without being used. A refusal or a rollback leads to `Settling`
//! from any stage, and the transaction can be dropped at any stage. fence's own work starts at a
//! later stage: a clean-up at `Inspecting` or `Settling`, and a completion record at `Completing`.
//! `transitions` lists the stages at which each request and event is possible.

// Only steps and other drivers cause some of the requests and events.
#![cfg_attr(not(all(feature = "steps", feature = "postgres")), allow(dead_code))]

mod admit;
mod halt;
pub(crate) mod loss;
pub(crate) mod shared;
#[cfg(test)]
mod tests;
mod transaction;
mod transitions;
mod verdict;

use std::{collections::BTreeSet, sync::Arc};

pub(crate) use self::{
    admit::{AdmissionRequest, CUT_SHORT, POOL_LOST, Refusal},
    halt::Halt,
    transaction::{Stage, TxEnd, TxEvent, TxState},
    verdict::{JobEnd, Report, Uncommitted, Verdict},
};
use self::{halt::Halts, loss::Loss, transaction::Transactions, transitions::Transition};
use crate::base::model::run_end::Decision;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RunState {
    has_work_key: bool,
    /// After a loss, the writes of the job's fenced pool fail, and its helpers may ignore that. So
    /// such a run then records nothing as done.
    has_pool: bool,
    lease: Lease,
    progress: Progress,
    transactions: Transactions,
    halts: Halts,
    stop: Option<Stop>,
    /// A step was not run because of the `stop`, so this run must not complete the work.
    is_cut_short: bool,
    /// The job has learned of the `stop` or of a loss, so its `Ok` may only mean that it stopped.
    is_told_to_stop: bool,
    /// The job has called `ctx.complete` or one of its variants, whatever the result.
    wants_completion: bool,
    decision: Option<Decision>,
    /// The steps whose result could not be stored, and that have not succeeded since.
    unstorable_steps: BTreeSet<Arc<str>>,
    notices: Vec<Notice>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Lease {
    #[default]
    Held,
    /// The job is told to stop, but the database may still accept its transactions.
    Doubted(Loss),
    /// No further transaction opens.
    Lost(Loss),
}

/// How far a commit has taken the work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Progress {
    #[default]
    None,
    /// A step, a batch or an effect is recorded.
    Stepped,
    /// The work is done, and the same commit or its follow-up releases the lease.
    Completed,
}

/// Why the job is asked to stop while it still holds its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stop {
    Shutdown,
    Pause,
}

/// Something that has happened to the whole run.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Lost(Loss),
    /// The job has the option `fenced_pool`.
    PoolEnabled,
    /// With the operator's reason. A resume does not undo it for this run.
    Paused(String),
    ShuttingDown,
    /// A call of the context has reported a shutdown, a pause or a loss to the job.
    ToldToStop,
    /// The job has called `ctx.complete` or one of its variants.
    CompletionWanted,
    /// The test kit has kept an effect from running.
    #[cfg(all(feature = "testing", feature = "steps"))]
    CutShort,
    /// `None` withdraws an earlier decision.
    Decided(Option<Decision>),
    StepUnstorable(Arc<str>),
    StepSucceeded(Arc<str>),
    Halted(Halt),
    /// The job has got the recorded result of this effect.
    EffectSettled(Arc<str>),
}

/// A change to log, count or wake the job for, once the state is unlocked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Notice {
    Lost(Loss),
    Paused(String),
    Completed,
    StaleWrite,
    UnknownCommit,
    /// A caller has made this transition, which `transitions` does not list.
    Impossible(String),
}

impl RunState {
    pub(crate) fn new(has_work_key: bool) -> Self {
        Self { has_work_key, ..Self::default() }
    }

    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::Lost(loss) => self.lose(loss),
            Event::PoolEnabled => self.has_pool = true,
            Event::Paused(reason) => self.pause(reason),
            Event::ShuttingDown => self.stop = self.stop.or(Some(Stop::Shutdown)),
            // Without a work key, a success records no work as done.
            Event::ToldToStop => self.is_told_to_stop = self.has_work_key,
            Event::CompletionWanted => self.wants_completion = true,
            #[cfg(all(feature = "testing", feature = "steps"))]
            Event::CutShort => self.is_cut_short = true,
            Event::Decided(decision) => self.decide(decision),
            Event::StepUnstorable(name) => _ = self.unstorable_steps.insert(name),
            Event::StepSucceeded(name) => _ = self.unstorable_steps.remove(&name),
            Event::Halted(halt) => self.halt(halt),
            Event::EffectSettled(name) => self.halts.remove(&Halt::UnsettledEffect(name)),
        }
    }

    fn lose(&mut self, loss: Loss) {
        let is_doubt = matches!(loss, Loss::Unconfirmed(_) | Loss::Silent);
        match self.lease {
            Lease::Held => self.notices.push(Notice::Lost(loss.clone())),
            Lease::Doubted(_) if !is_doubt => {}
            // The first cause explains the later ones.
            Lease::Doubted(_) | Lease::Lost(_) => return,
        }
        self.lease = if is_doubt { Lease::Doubted(loss) } else { Lease::Lost(loss) };
    }

    fn pause(&mut self, reason: String) {
        if !self.is_paused() {
            self.stop = Some(Stop::Pause);
            self.notices.push(Notice::Paused(reason));
        }
    }

    /// The latest decision counts, except that of two postponements the longer one does.
    fn decide(&mut self, decision: Option<Decision>) {
        self.decision = match (self.decision, decision) {
            (Some(Decision::Postpone(earlier)), Some(Decision::Postpone(later))) => {
                Some(Decision::Postpone(earlier.max(later)))
            }
            _ => decision,
        };
    }

    /// A job without a work key is not halted: it has no records, and it may loop for ever.
    fn halt(&mut self, halt: Halt) {
        if self.has_work_key {
            self.halts.add(halt);
        }
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        match &self.lease {
            Lease::Held => None,
            Lease::Doubted(loss) | Lease::Lost(loss) => Some(loss.clone()),
        }
    }

    /// The loss, if it may have made writes of a fenced pool fail.
    fn loss_of_pool(&self) -> Option<Loss> {
        self.loss().filter(|_| self.has_pool && !self.is_completed())
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.stop == Some(Stop::Pause)
    }

    pub(crate) fn has_progressed(&self) -> bool {
        self.progress != Progress::None
    }

    pub(crate) fn is_completed(&self) -> bool {
        self.progress == Progress::Completed
    }

    /// The completion has committed, or its COMMIT is pending. A released or taken-over lease row
    /// then does not mean that the lease was lost.
    pub(crate) fn is_completing(&self) -> bool {
        self.is_completed() || self.transactions.any(&[Stage::Completing])
    }

    /// No transaction may begin meanwhile, because the inspection may halt the run.
    pub(crate) fn is_inspecting(&self) -> bool {
        self.transactions.any(&[Stage::Inspecting])
    }

    /// No transaction is beginning or ending in the background. The verdict waits for this.
    pub(crate) fn is_settled(&self) -> bool {
        use Stage::{Committing, Completing, Inspecting, Settling};
        !self.transactions.any(&[Committing, Completing, Inspecting, Settling])
    }
}
