//! What a run may still start. These rules only add to the database's fencing check.

use std::sync::Arc;

use super::{
    Halt, Lease, Loss, Notice, Progress, RunState, Stage, Stop, Transition, TxEnd, TxState,
};

pub(crate) const CUT_SHORT: &str = "a shutdown or a pause has stopped one of the job's steps";
pub(crate) const POOL_LOST: &str = "the lease is lost, so writes of the fenced pool may be missing";

/// What the job wants to do next for one transaction.
#[derive(Clone, Debug)]
pub(crate) enum AdmissionRequest {
    /// To read the record of a step or an effect.
    ReadRecord,
    /// To run a step, a batch or an effect that has no record.
    Step,
    /// To call the provider of this effect. The transaction then records the result.
    Effect(Arc<str>),
    Begin,
    Commit(Progress),
    /// Follows `Begin` at once, in place of `Commit`: the closure of a guard commits by itself.
    Guard(Progress),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Completed,
    /// The COMMIT of the completion is pending.
    Completing,
    Lost(Loss),
    /// The database would accept the commit, but it would record incomplete work as done.
    PoolLost(Loss),
    Halted(Halt),
    Stopped(Stop),
    /// The work must not be completed, because one of its steps was stopped.
    CutShort,
}

impl Refusal {
    /// Why the transaction was not committed.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Completed | Self::Completing => {
                "it was rejected, because `ctx.complete` releases the lease"
            }
            Self::Lost(_) => "the lease is lost",
            Self::PoolLost(_) => POOL_LOST,
            Self::Halted(_) => "an effect or another transaction of this run may be unrecorded",
            Self::Stopped(_) | Self::CutShort => CUT_SHORT,
        }
    }
}

impl RunState {
    /// A refusal also ends the transaction.
    pub(crate) fn admit(
        &mut self,
        tx: &mut TxState,
        request: AdmissionRequest,
    ) -> Result<(), Refusal> {
        self.note_if_impossible(tx.stage, Transition::Request(&request));
        if let Err(refusal) = self.check(tx, &request) {
            self.refuse(tx, &refusal);
            return Err(refusal);
        }
        match request {
            AdmissionRequest::ReadRecord | AdmissionRequest::Step | AdmissionRequest::Begin => {}
            AdmissionRequest::Effect(_) => tx.records_effect = true,
            AdmissionRequest::Commit(Progress::Completed) => {
                self.transactions.leave(tx, Stage::Completing);
            }
            AdmissionRequest::Commit(_) => _ = self.transactions.leave(tx, Stage::Committing),
            AdmissionRequest::Guard(_) => self.transactions.enter(tx, Stage::Guarded),
        }
        Ok(())
    }

    /// Ends a transaction that the fencing check has rejected. The lease's row shows this `loss`,
    /// but so does a row that the run's own completion has released.
    pub(crate) fn reject(&mut self, tx: &mut TxState, loss: Loss) -> Refusal {
        self.note_if_impossible(tx.stage, Transition::Reject);
        self.end(tx, TxEnd::RolledBack);
        let refusal = self.check_completion().err().unwrap_or(Refusal::Lost(loss));
        self.refuse(tx, &refusal);
        refusal
    }

    pub(super) fn check(&self, tx: &TxState, request: &AdmissionRequest) -> Result<(), Refusal> {
        let halt = self.halts.first().filter(|_| !tx.records_effect);
        match request {
            AdmissionRequest::ReadRecord => self.check_completion(),
            AdmissionRequest::Step => self.stop.map_or(Ok(()), |stop| Err(Refusal::Stopped(stop))),
            AdmissionRequest::Effect(name) => self.check_effect(name),
            AdmissionRequest::Begin => self.check_begin(halt),
            AdmissionRequest::Commit(progress) => self.check_commit(halt, *progress),
            AdmissionRequest::Guard(progress) => {
                self.check_completion()?;
                self.check_commit(halt, *progress)
            }
        }
    }

    pub(crate) fn check_completion(&self) -> Result<(), Refusal> {
        if self.is_completed() {
            return Err(Refusal::Completed);
        }
        if self.is_completing() {
            return Err(Refusal::Completing);
        }
        Ok(())
    }

    /// A provider must not be called if its result cannot be recorded.
    fn check_effect(&self, name: &Arc<str>) -> Result<(), Refusal> {
        self.check_completion()?;
        if let Lease::Lost(loss) = &self.lease {
            return Err(Refusal::Lost(loss.clone()));
        }
        if let Some(loss) = self.loss_of_pool() {
            return Err(Refusal::PoolLost(loss));
        }
        // A halted run may repeat only the effect that has halted it first. A later one could be
        // the refund for it.
        let own_halt = Halt::UnsettledEffect(name.clone());
        self.check_begin(self.halts.first().filter(|halt| **halt != own_halt))
    }

    fn check_begin(&self, halt: Option<&Halt>) -> Result<(), Refusal> {
        if self.is_completed() {
            return Err(Refusal::Completed);
        }
        match (self.loss(), halt) {
            (Some(loss), None) if loss.is_deliberate() => Err(Refusal::Lost(loss)),
            (Some(loss), Some(_)) => Err(Refusal::Lost(loss)),
            (None, Some(halt)) => Err(Refusal::Halted(halt.clone())),
            // Any other loss is left to the fencing check, whose error names the new owner.
            (_, None) => Ok(()),
        }
    }

    /// Without a fenced pool, a loss does not matter here: the open transaction's lock prevents a
    /// takeover.
    fn check_commit(&self, halt: Option<&Halt>, progress: Progress) -> Result<(), Refusal> {
        if let Some(halt) = halt {
            return Err(Refusal::Halted(halt.clone()));
        }
        if let Some(loss) = self.loss_of_pool().filter(|_| progress != Progress::None) {
            return Err(Refusal::PoolLost(loss));
        }
        if progress == Progress::Completed && self.is_cut_short {
            return Err(Refusal::CutShort);
        }
        Ok(())
    }

    fn refuse(&mut self, tx: &mut TxState, refusal: &Refusal) {
        if let Refusal::Stopped(_) = refusal {
            self.is_cut_short = true;
        }
        let Refusal::Lost(loss) = refusal else {
            return self.end(tx, TxEnd::Abandoned(refusal.reason()));
        };
        // It does not count as the last transaction: `RunError::Lost` reports the one before it.
        self.transactions.enter(tx, Stage::Settling);
        self.transactions.stale_turn = self.transactions.next_turn();
        self.notices.push(Notice::StaleWrite);
        self.lose(loss.clone());
    }
}
