//! A job with concurrent calls. Each call uses [`RunState`] as `tx/` and `job/` do, and the model
//! keeps its own record of what has really happened.
//!
//! Events that no other call can observe are not interleaved. A transaction opens together with its
//! admission, and a pause arrives just before the step or the verdict that reads it.
//!
//! The model leaves out reads, an unused `ctx.begin()`, and the completion record that fence writes
//! after all of the job's calls have ended.

use std::{sync::Arc, time::Duration};

use crate::lease::run_state::*;

pub(super) const CALLS: usize = 3;
const EFFECTS: [&str; CALLS] = ["a", "b", "c"];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) state: RunState,
    pub(super) calls: Vec<Call>,
    started: usize,
    pub(super) facts: Facts,
}

/// Kept without reading the run's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Facts {
    pub(super) has_work_key: bool,
    /// The database has committed all or part of the transaction that the job has left last.
    pub(super) last_has_written: bool,
    pub(super) knows_completion: bool,
    /// Of a takeover, an expiry or an overrun.
    pub(super) knows_loss: bool,
    pub(super) knows_takeover: bool,
    /// Of an early commit or an unstorable effect.
    pub(super) knows_unrecorded_write: bool,
    /// The effects that may have happened without the job getting their result.
    pub(super) unsettled_effects: [bool; CALLS],
    pub(super) has_stopped_step: bool,
    /// A transaction was refused for a lost lease, and the job has left no other since.
    pub(super) ends_with_rejection: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Call {
    pub(super) at: At,
    tx: TxState,
    /// The effect whose result the job is waiting for.
    effect: Option<usize>,
}

/// What a call is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum At {
    Provider,
    /// The fencing check, and then the job's closure.
    Closure,
    Guard(Progress),
    /// The response to COMMIT, or the lookup of a guard.
    Response(Written),
    Rollback(Written),
    Inspection(Written),
}

/// What the database has done with a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Written {
    Nothing,
    All(Progress),
    /// By the job's own COMMIT. One that fence cannot see is the same as `Nothing`.
    Part,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Move {
    NoRenewal,
    Overrun,
    Expiry,
    Takeover,
    Start(Start),
    Call(usize, Action),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Start {
    Transaction,
    Step,
    PausedStep,
    Effect(usize),
    Guard(Progress),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Succeed,
    Fail,
    ReturnUnstorable,
    Reject,
    Commit(Progress, Written),
    RollBack(Written),
    EndGuard(Written),
    Respond,
    LoseResponse,
    Drop,
    /// As with `ctx.on`.
    DropAndInspect(Written),
    /// The job stops waiting for an effect, whose commit continues in the background.
    Cancel,
}

pub(super) fn effect_name(effect: usize) -> Arc<str> {
    EFFECTS[effect].into()
}

impl Call {
    fn actions(&self, has_work_key: bool) -> Vec<Action> {
        use Action::*;
        use Written::{All, Nothing, Part};
        let stepped = Progress::Stepped;
        match (self.at, self.effect) {
            (At::Provider, _) => vec![Succeed, Fail, ReturnUnstorable, Drop],
            (At::Closure, Some(_)) => {
                vec![Reject, Drop, Commit(stepped, Nothing), Commit(stepped, All(stepped))]
            }
            (At::Closure, None) => {
                let mut actions = vec![Reject, Drop];
                for written in [Nothing, Part] {
                    actions.extend([RollBack(written), DropAndInspect(written)]);
                }
                let step = has_work_key.then_some(stepped);
                for progress in [Progress::None, Progress::Completed].into_iter().chain(step) {
                    actions.extend([Nothing, Part, All(progress)].map(|it| Commit(progress, it)));
                }
                actions
            }
            (At::Guard(progress), _) => vec![EndGuard(Nothing), EndGuard(All(progress))],
            (At::Response(_), Some(_)) => vec![Respond, LoseResponse, Cancel],
            // The lookup of a guard also reads the lease.
            (At::Response(Nothing), None) if self.tx.stage == Stage::Committing => {
                vec![Respond, LoseResponse, Drop, Reject]
            }
            (At::Response(_), None) => vec![Respond, LoseResponse, Drop],
            (At::Rollback(_) | At::Inspection(_), _) => vec![Respond],
        }
    }
}

impl World {
    pub(super) fn new(has_work_key: bool) -> Self {
        let facts = Facts { has_work_key, ..Facts::default() };
        Self { state: RunState::new(has_work_key), calls: Vec::new(), started: 0, facts }
    }

    pub(super) fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        if !self.facts.knows_loss {
            moves.extend([Move::NoRenewal, Move::Overrun, Move::Expiry, Move::Takeover]);
        }
        if self.started < CALLS {
            moves.push(Move::Start(Start::Transaction));
            moves.extend([Progress::None, Progress::Completed].map(Start::Guard).map(Move::Start));
        }
        if self.started < CALLS && self.facts.has_work_key {
            let is_running = |effect| self.calls.iter().any(|call| call.effect == Some(effect));
            // The job calls a new effect, or repeats one that has halted the run.
            let names = if self.state.halts.first().is_some() { CALLS } else { 1 };
            let effects = (0..CALLS).filter(|it| !is_running(*it)).take(names).map(Start::Effect);
            let starts = [Start::Step, Start::PausedStep].into_iter().chain(effects);
            moves.extend(starts.map(Move::Start));
        }
        for (index, call) in self.calls.iter().enumerate() {
            let actions = call.actions(self.facts.has_work_key);
            moves.extend(actions.into_iter().map(|action| Move::Call(index, action)));
        }
        moves
    }

    pub(super) fn after(&self, next: Move) -> Self {
        let mut world = self.clone();
        match next {
            Move::NoRenewal => world.state.apply(Event::Lost(Loss::Unconfirmed(None))),
            Move::Overrun => {
                world.facts.knows_loss = true;
                world.state.apply(Event::Lost(Loss::Overrun(Duration::ZERO)));
            }
            Move::Expiry => {
                world.facts.knows_loss = true;
                world.state.apply(Event::Lost(Loss::Expired));
            }
            Move::Takeover => {
                world.note_takeover();
                world.state.apply(Event::Lost(Loss::Outdated));
            }
            Move::Start(start) => {
                world.started += 1;
                let tx = world.state.issue(Stage::Wanted);
                let mut call = Call { at: At::Closure, tx, effect: None };
                let at = world.start(&mut call, start);
                world.continue_at(call, at);
            }
            Move::Call(index, action) => {
                let mut call = world.calls.remove(index);
                let at = world.act(&mut call, action);
                world.continue_at(call, at);
            }
        }
        world.normalize();
        world
    }

    /// This and the next return `None` if the call has ended.
    fn start(&mut self, call: &mut Call, start: Start) -> Option<At> {
        if let Start::Effect(effect) = start {
            call.effect = Some(effect);
        }
        if let Start::PausedStep = start {
            self.state.apply(Event::Paused(String::new()));
        }
        if let Start::Step | Start::PausedStep | Start::Effect(_) = start {
            self.admit(call, AdmissionRequest::ReadRecord)?;
            self.admit(call, AdmissionRequest::Step)?;
        }
        if let Start::Effect(effect) = start {
            self.admit(call, AdmissionRequest::Effect(effect_name(effect)))?;
            return Some(At::Provider);
        }
        self.admit(call, AdmissionRequest::Begin)?;
        if let Start::Guard(progress) = start {
            self.admit(call, AdmissionRequest::Guard(progress))?;
            return Some(At::Guard(progress));
        }
        Some(self.open(call))
    }

    fn open(&mut self, call: &mut Call) -> At {
        self.state.advance(&mut call.tx, TxEvent::Opened);
        At::Closure
    }

    fn act(&mut self, call: &mut Call, action: Action) -> Option<At> {
        match (action, call.at) {
            (Action::Succeed, _) => {
                return self.admit(call, AdmissionRequest::Begin).map(|()| self.open(call));
            }
            (Action::Commit(progress, written), _) => {
                if self.admit(call, AdmissionRequest::Commit(progress)).is_some() {
                    return Some(At::Response(self.leave(written)));
                }
                let written = if written == Written::Part { written } else { Written::Nothing };
                return Some(At::Rollback(self.leave(written)));
            }
            (Action::RollBack(written), _) => {
                self.state.advance(&mut call.tx, TxEvent::Used);
                self.end(call, TxEnd::RolledBack);
                return Some(At::Rollback(self.leave(written)));
            }
            (Action::EndGuard(written), _) => {
                self.state.advance(&mut call.tx, TxEvent::GuardEnded);
                return Some(At::Response(self.leave(written)));
            }
            (Action::DropAndInspect(written), _) => {
                self.state.advance(&mut call.tx, TxEvent::Used);
                let inspection = self.state.issue(Stage::Inspecting);
                self.state.retire(std::mem::replace(&mut call.tx, inspection));
                return Some(At::Inspection(self.leave(written)));
            }
            (Action::Cancel, at) => {
                self.abandon_effect(call);
                return Some(at);
            }
            (Action::Fail, _) => {
                call.effect = None;
                self.end(call, TxEnd::RolledBack);
            }
            (Action::ReturnUnstorable, _) => {
                self.facts.knows_unrecorded_write = true;
                self.state.apply(Event::Halted(Halt::UnstorableEffect(effect_name(0))));
                self.leave(Written::Nothing);
            }
            (Action::Reject, at) => match self.reject(call) {
                Refusal::Lost(_) => {
                    self.facts.ends_with_rejection = true;
                    self.note_takeover();
                }
                _ if at == At::Closure => _ = self.leave(Written::Nothing),
                _ => {}
            },
            (Action::Respond, _) => self.respond(call),
            (Action::LoseResponse, _) => self.end(call, TxEnd::Unknown("".into())),
            (Action::Drop, At::Response(_)) => {}
            (Action::Drop, at) => {
                // A cancellation inside an effect's closure counts as the closure's own error.
                call.effect = call.effect.filter(|_| at != At::Provider);
                self.leave(Written::Nothing);
            }
        }
        None
    }

    fn reject(&mut self, call: &mut Call) -> Refusal {
        if call.at == At::Closure {
            // The model has opened it with its admission, but a rejected transaction never opens.
            self.state.transactions.enter(&mut call.tx, Stage::Wanted);
        }
        self.state.reject(&mut call.tx, Loss::Outdated)
    }

    fn respond(&mut self, call: &mut Call) {
        use Written::{All, Nothing, Part};
        match call.at {
            At::Response(All(progress)) => {
                self.facts.knows_completion |= progress == Progress::Completed;
                self.end(call, TxEnd::Committed(progress));
                if let Some(effect) = call.effect.take() {
                    self.facts.unsettled_effects[effect] = false;
                    self.state.apply(Event::EffectSettled(effect_name(effect)));
                }
            }
            At::Response(Nothing) => self.end(call, TxEnd::Abandoned("")),
            At::Response(Part) | At::Rollback(Part) | At::Inspection(Part) => {
                self.facts.knows_unrecorded_write = true;
                self.end(call, TxEnd::EndedEarly("".into()));
            }
            _ => {}
        }
    }

    fn admit(&mut self, call: &mut Call, request: AdmissionRequest) -> Option<()> {
        match self.state.admit(&mut call.tx, request) {
            Ok(()) => return Some(()),
            Err(Refusal::Lost(_)) => self.facts.ends_with_rejection = true,
            Err(Refusal::Stopped(_)) => {
                self.facts.has_stopped_step = true;
                self.leave(Written::Nothing);
            }
            Err(_) => _ = self.leave(Written::Nothing),
        }
        None
    }

    fn end(&mut self, call: &mut Call, end: TxEnd) {
        self.state.advance(&mut call.tx, TxEvent::Ended(end));
    }

    /// The job leaves a transaction that it has used or wanted.
    fn leave(&mut self, written: Written) -> Written {
        self.facts.last_has_written = written != Written::Nothing;
        self.facts.ends_with_rejection = false;
        written
    }

    fn note_takeover(&mut self) {
        // After another loss the run keeps its first cause, and its release finds another owner.
        self.facts.knows_takeover |= !self.facts.knows_loss;
        self.facts.knows_loss = true;
    }

    fn abandon_effect(&mut self, call: &mut Call) {
        if let Some(effect) = call.effect.take() {
            self.facts.unsettled_effects[effect] = true;
            self.state.apply(Event::Halted(Halt::UnsettledEffect(effect_name(effect))));
        }
    }

    fn continue_at(&mut self, mut call: Call, at: Option<At>) {
        if let Some(at) = at {
            return self.calls.push(Call { at, ..call });
        }
        self.abandon_effect(&mut call);
        self.state.retire(call.tx);
    }

    /// Merges states that differ only in messages, in whether a step has committed, in the numbers
    /// of their turns, or in the order in which the calls are listed.
    fn normalize(&mut self) {
        self.state.notices.retain(|notice| matches!(notice, Notice::Impossible(_)));
        self.state.progress = self.state.progress.max(Progress::Stepped);
        if self.facts.knows_unrecorded_write {
            // No effect can lift that halt.
            self.facts.unsettled_effects = [false; CALLS];
        }
        let all = &mut self.state.transactions;
        all.has_dropped_writes = false;
        match &mut all.last {
            Some(TxEnd::Abandoned(why)) => *why = "",
            Some(TxEnd::Committed(progress @ Progress::None)) => *progress = Progress::Stepped,
            Some(end @ (TxEnd::Unknown(_) | TxEnd::EndedEarly(_))) => {
                *end = TxEnd::Unknown("".into());
            }
            _ => {}
        }
        if let Some(why) = &mut all.unknown {
            *why = "".into();
        }

        // Turns are only compared with `last_turn`, so all earlier ones are alike.
        let last_turn = all.last_turn;
        let mut turns = vec![&mut all.last_turn, &mut all.stale_turn];
        turns.extend(self.calls.iter_mut().filter_map(|call| call.tx.turn.as_mut()));
        let used = turns.iter().fold(0u64, |used, turn| used | 1 << **turn);
        for turn in turns {
            let up_to_turn = used & ((2 << *turn) - 1);
            *turn = (up_to_turn >> last_turn).count_ones().into();
        }
        all.turns = CALLS as u64 + 2;
        self.calls.sort();
    }
}
