//! The stages of a run's transactions, and what the run remembers of their ends.

use std::borrow::Cow;

use super::{Halt, Notice, Progress, RunState, Transition};
use crate::db::Outcome;

pub(super) const DROPPED: &str = "it was dropped without a commit or a rollback";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Stage {
    /// The job has called `ctx.begin` or `ctx.read`. It can still succeed if nothing opens.
    Optional,
    /// The job has passed a closure that writes, and cannot succeed if nothing opens.
    Wanted,
    /// Open, with nothing to commit. A read stays here.
    Unused,
    /// Open, and the job's closure has sent no SQL yet.
    InClosure,
    /// Open, with something to commit.
    Used,
    /// The closure of a guard is running. It begins and commits the transaction itself.
    Guarded,
    /// COMMIT may have been sent, and its outcome is not known yet.
    Committing,
    /// The same for a COMMIT that releases the lease.
    Completing,
    /// fence looks for the job's own COMMIT in a transaction that was dropped.
    Inspecting,
    /// fence is working on a connection, as for a rollback, and the run must wait for that.
    Settling,
}

/// One transaction. [`RunState::issue`] makes it, and [`RunState::retire`] consumes it.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash))]
pub(crate) struct TxState {
    pub(super) stage: Stage,
    pub(super) turn: Option<Turn>,
    /// It writes only the record of an effect, which even a halted run may commit.
    pub(super) records_effect: bool,
}

/// The order in which the job has left its transactions, by a commit, a rollback or a drop.
/// Outcomes can arrive in another order, because a cancelled commit continues in the background.
pub(super) type Turn = u64;

#[derive(Clone, Debug)]
pub(crate) enum TxEvent {
    /// The job has got the open transaction.
    Opened,
    /// The job has taken its connection or executor.
    Used,
    /// The closure of its guard has returned or was dropped.
    GuardEnded,
    /// A second end corrects the first, as when a rollback finds that the job has committed.
    Ended(TxEnd),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TxEnd {
    Committed(Progress),
    /// At the job's request, or after an error of its closure.
    RolledBack,
    /// Rolled back or never opened for this reason, although the job wanted it committed.
    Abandoned(&'static str),
    Unknown(Cow<'static, str>),
    /// Unknown, because the job's own SQL has ended the transaction.
    EndedEarly(Cow<'static, str>),
}

impl TxEnd {
    pub(super) fn outcome(&self) -> Outcome {
        match self {
            Self::Committed(_) => Outcome::Committed,
            Self::RolledBack | Self::Abandoned(_) => Outcome::RolledBack,
            Self::Unknown(_) | Self::EndedEarly(_) => Outcome::Unknown,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Transactions {
    /// How many transactions are at each stage.
    pub(super) counts: [u32; Stage::Settling as usize + 1],
    pub(super) turns: Turn,
    /// The end of the transaction that the job has left last, of those with something to commit.
    pub(super) last: Option<TxEnd>,
    pub(super) last_turn: Turn,
    /// When a transaction was last refused because the lease is lost.
    pub(super) stale_turn: Turn,
    /// The message of the first unknown outcome. Later transactions do not replace it.
    pub(super) unknown: Option<Cow<'static, str>>,
    /// The job has dropped a transaction with something to commit, and so got no error for it.
    pub(super) has_dropped_writes: bool,
}

impl Transactions {
    pub(super) fn any(&self, stages: &[Stage]) -> bool {
        stages.iter().any(|stage| self.counts[*stage as usize] > 0)
    }

    pub(super) fn enter(&mut self, tx: &mut TxState, stage: Stage) {
        self.counts[tx.stage as usize] -= 1;
        self.counts[stage as usize] += 1;
        tx.stage = stage;
    }

    /// The job leaves the transaction now, unless it has left it before.
    pub(super) fn leave(&mut self, tx: &mut TxState, stage: Stage) -> Turn {
        self.enter(tx, stage);
        *tx.turn.get_or_insert_with(|| self.next_turn())
    }

    pub(super) fn next_turn(&mut self) -> Turn {
        self.turns += 1;
        self.turns
    }
}

impl RunState {
    pub(crate) fn issue(&mut self, stage: Stage) -> TxState {
        self.note_if_impossible(stage, Transition::Issue);
        self.transactions.counts[stage as usize] += 1;
        TxState { stage, turn: None, records_effect: false }
    }

    pub(crate) fn advance(&mut self, tx: &mut TxState, event: TxEvent) {
        self.note_if_impossible(tx.stage, Transition::Event(&event));
        match event {
            TxEvent::Opened if tx.stage == Stage::Wanted => {
                self.transactions.enter(tx, Stage::InClosure);
            }
            TxEvent::Opened => self.transactions.enter(tx, Stage::Unused),
            TxEvent::Used => self.transactions.enter(tx, Stage::Used),
            TxEvent::GuardEnded => _ = self.transactions.leave(tx, Stage::Committing),
            TxEvent::Ended(end) => self.end(tx, end),
        }
    }

    /// Removes the transaction. If it has not ended, its stage says what dropping it means.
    pub(crate) fn retire(&mut self, mut tx: TxState) {
        let end = match tx.stage {
            Stage::Optional | Stage::Unused | Stage::Inspecting | Stage::Settling => None,
            Stage::Wanted => Some(TxEnd::Abandoned(
                "it was never awaited, was dropped before it was open, or could not be opened",
            )),
            Stage::InClosure => {
                Some(TxEnd::Abandoned("its closure was dropped before it had ended"))
            }
            Stage::Used => {
                self.transactions.has_dropped_writes = true;
                Some(TxEnd::Abandoned(DROPPED))
            }
            Stage::Guarded | Stage::Committing | Stage::Completing => {
                let why = "whether the last transaction was committed is unknown: the runtime shut \
                           down during COMMIT";
                Some(TxEnd::Unknown(why.into()))
            }
        };
        if let Some(end) = end {
            self.end(&mut tx, end);
        }
        self.transactions.counts[tx.stage as usize] -= 1;
    }

    pub(super) fn end(&mut self, tx: &mut TxState, end: TxEnd) {
        let may_have_written = matches!(tx.stage, Stage::Used | Stage::Committing);
        let turn = self.transactions.leave(tx, Stage::Settling);
        match &end {
            // The rollback of an empty transaction must not hide the end of an earlier one.
            TxEnd::RolledBack if !may_have_written => return,
            TxEnd::RolledBack | TxEnd::Abandoned(_) => {}
            TxEnd::Committed(progress) => {
                self.progress = self.progress.max(*progress);
                if *progress == Progress::Completed {
                    self.notices.push(Notice::Completed);
                }
            }
            TxEnd::Unknown(why) | TxEnd::EndedEarly(why) => {
                self.transactions.unknown.get_or_insert_with(|| why.clone());
                self.notices.push(Notice::UnknownCommit);
            }
        }
        if let TxEnd::EndedEarly(_) = end {
            self.halt(Halt::EndedEarly);
        }
        if turn >= self.transactions.last_turn {
            self.transactions.last_turn = turn;
            self.transactions.last = Some(end);
        }
    }
}
