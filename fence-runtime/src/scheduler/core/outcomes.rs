//! Gives a key its next state when its plan, acquire or run has ended.

use super::{
    BATCH, Command, Core, Key, Mode, Obstacle, Outcome, State,
    queues::Lane,
    state::{Mark, Recheck},
};

/// After this many misses a key is acquired alone, which finds out why. After more, it waits.
pub(super) const MOST_MISSES: u8 = 3;
/// The longest delay of a blocked key, in steps. Each delay is one step longer than the previous.
const LONGEST_DELAY: u8 = 10;
/// How many delays a pass waits for a lease. Together they last about 20 steps.
const DELAYS_IN_PASS: u8 = 6;
/// How many plans a lane keeps. Registration can plan many more jobs than there are slots for.
const MOST_PLANNED: usize = 2 * BATCH;

impl Core {
    /// The outcome of a marked key may be out of date, and is not used.
    pub(super) fn settle(&mut self, key: &Key, outcome: Outcome) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let mark = entry.mark.take();
        let has_changed_rows = entry.state == State::Running || outcome == Outcome::Done;
        if outcome == Outcome::Failed {
            self.go_offline();
        }
        match mark {
            None => self.apply(key, outcome),
            Some(Mark::Woken) => {
                self.set_state(key, State::Done);
                self.wake(key);
            }
            Some(Mark::Removed) => {
                self.set_state(key, State::Done);
                self.remove(key);
                if let Key::Job(job) = key {
                    self.commands.push(Command::Retire(job.clone()));
                }
            }
        }
        // The request may have been for work that its job tries too, which has a new backoff now.
        if key.request().is_some_and(|request| !request.is_passed_over) && has_changed_rows {
            self.wake(&Key::Job(key.job()));
        }
    }

    fn apply(&mut self, key: &Key, outcome: Outcome) {
        let misses = self.update_entry(key, &outcome);
        match outcome {
            Outcome::Start if self.may_keep_plan(key) => self.set_state(key, State::Planned),
            Outcome::Start => self.set_state(key, State::Ready),
            Outcome::TakeOver => self.set_state(key, State::Planned),
            Outcome::PlanNext => self.set_state_at(key, State::Ready, self.now.local),
            Outcome::Sleep(until) => self.set_state_at(key, State::Sleeping, until),
            Outcome::Done => {
                self.set_state(key, State::Done);
                if key.request().is_some() {
                    self.remove(key);
                }
            }
            Outcome::Outdated if misses > MOST_MISSES => {
                self.allow_one_more_miss(key);
                self.wait_for_lease(key, Obstacle::HeldElsewhere, None);
            }
            // The key keeps its turn, because the turn counts its delays.
            Outcome::Outdated if misses == MOST_MISSES && self.has_turn(key) => {
                self.set_state(key, State::Called);
            }
            // One key whose acquire always fails must not keep a service offline.
            Outcome::Failed if misses > MOST_MISSES && self.mode == Mode::Service => {
                self.block(key, Obstacle::Rejected);
            }
            Outcome::Outdated | Outcome::Failed => self.replan(key),
            Outcome::Blocked(obstacle) if obstacle.is_held() => {
                self.wait_for_lease(key, obstacle, None)
            }
            Outcome::Held(obstacle, until) => self.wait_for_lease(key, obstacle, Some(until)),
            Outcome::Blocked(obstacle) => self.block(key, obstacle),
            Outcome::JobPaused { name, next_due } => self.wait_for_resume(key, &name, next_due),
        }
    }

    /// Updates the key's counters and whether it is new. Returns its misses.
    fn update_entry(&mut self, key: &Key, outcome: &Outcome) -> u8 {
        let Some(entry) = self.entries.get_mut(key) else { return 0 };
        match outcome {
            Outcome::PlanNext | Outcome::Sleep(_) | Outcome::Done | Outcome::JobPaused { .. } => {
                entry.misses = 0;
                entry.delays = 0;
            }
            Outcome::Failed if entry.state == State::Planning => {}
            Outcome::Outdated | Outcome::Failed => entry.misses = entry.misses.saturating_add(1),
            Outcome::Start | Outcome::TakeOver | Outcome::Blocked(_) | Outcome::Held(..) => {}
        }
        // A generation is registered by its acquire, and nothing is registered after an error.
        entry.is_new &= matches!(
            outcome,
            Outcome::TakeOver | Outcome::Failed | Outcome::Blocked(Obstacle::Rejected)
        );
        entry.misses
    }

    /// A plan that only stores changes counts as a miss. If the key waited again after that plan,
    /// another replica could undo those changes each time, and the job would never start.
    fn allow_one_more_miss(&mut self, key: &Key) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.misses = MOST_MISSES - 1;
        }
    }

    /// The head of a queue always keeps its plan, or each queued key would be planned in vain.
    fn may_keep_plan(&self, key: &Key) -> bool {
        let lane = self.lane(key);
        let has_room = lane.is_some_and(|lane| self.planned.len_of(&lane) < MOST_PLANNED);
        self.leads_queue(key) || (has_room && self.has_turn(key))
    }

    /// The key keeps its place in its lane. A request also keeps its turn, so that the retries of
    /// a lease run oldest first.
    fn replan(&mut self, key: &Key) {
        let state = if key.request().is_some() && self.leads_queue(key) {
            State::Called
        } else if self.entries.get(key).is_some_and(|entry| entry.is_new) {
            State::New
        } else {
            State::Ready
        };
        self.set_state(key, state);
    }

    fn wait_for_lease(&mut self, key: &Key, obstacle: Obstacle, expiry: Option<i64>) {
        let Some(turn) = self.turns.get(key.lease()).filter(|turn| turn.owner == *key) else {
            // Without the turn, the key may have seen a run of this scheduler.
            return self.set_state(key, State::Ready);
        };
        let is_wait_over = turn.delays >= DELAYS_IN_PASS || obstacle == Obstacle::RunningElsewhere;
        if self.mode == Mode::Pass && is_wait_over {
            self.set_state(key, State::Blocked(obstacle, Recheck::Never));
        } else if self.can_watch(self.is_urgent(key, obstacle)) {
            self.watch(key, obstacle);
        } else {
            // If the holder has crashed, the job must start soon after the expiry.
            let step = self.polls.short_interval();
            let left =
                expiry.filter(|_| self.mode == Mode::Service).map(|at| at - self.now.database);
            let whole_steps = left.and_then(|left| u8::try_from(left.max(0) / step).ok());
            self.delay(key, obstacle, turn.delays.min(whole_steps.unwrap_or(u8::MAX)));
        }
    }

    fn block(&mut self, key: &Key, obstacle: Obstacle) {
        if self.mode == Mode::Pass {
            return self.set_state(key, State::Blocked(obstacle, Recheck::Never));
        }
        let earlier_delays = self.entries.get(key).map_or(0, |entry| entry.delays);
        if obstacle == Obstacle::Paused {
            // They are paused too, and there can be thousands, so they get no query of their own.
            for retry in self.retries_behind(key) {
                self.delay(&retry, obstacle, earlier_delays);
            }
        }
        self.delay(key, obstacle, earlier_delays);
    }

    /// If the key is a retry, the retries of its job that are queued for its lease.
    fn retries_behind(&self, key: &Key) -> Vec<Key> {
        let own = self.lane(key).filter(|lane| matches!(lane, Lane::Retries(_)));
        let queued = self.turns.get(key.lease()).into_iter().flat_map(|turn| turn.queued.iter());
        let of_job = queued.filter(|(lane, _)| Some(lane) == own.as_ref());
        of_job.flat_map(|(_, queue)| queue.values().cloned()).collect()
    }

    fn wait_for_resume(&mut self, key: &Key, name: &str, next_due: Option<i64>) {
        self.confirm_pause(name);
        let blocked = |recheck| State::Blocked(Obstacle::Paused, recheck);
        match next_due.filter(|_| self.mode == Mode::Service) {
            Some(time) => self.set_state_at(key, blocked(Recheck::AtDueTime), time),
            None => self.set_state(key, blocked(Recheck::Never)),
        }
    }

    /// A delay ends on a whole step, so that blocked keys are planned together.
    fn delay(&mut self, key: &Key, obstacle: Obstacle, earlier_delays: u8) {
        let longest = if self.is_urgent(key, obstacle) { 1 } else { LONGEST_DELAY };
        let steps = i64::from(earlier_delays.saturating_add(1).min(longest));
        let step = self.polls.short_interval();
        let end = (self.now.local / step + steps) * step;
        self.set_state_at(key, State::Blocked(obstacle, Recheck::AfterDelay), end);
    }

    /// A continuous job and a trigger must start soon after their lease is free. So they can
    /// watch it when other keys cannot, and their delay does not grow if they cannot either.
    fn is_urgent(&self, key: &Key, obstacle: Obstacle) -> bool {
        let is_urgent = |lane: &Lane| {
            self.slots.is_exempt(lane) || (*lane == Lane::Triggers && obstacle.is_held())
        };
        let turn = self.turns.get(key.lease()).filter(|_| obstacle.is_held());
        let has_urgent_queue = turn.is_some_and(|turn| turn.queued.lanes().any(is_urgent));
        self.mode == Mode::Service && (has_urgent_queue || self.lane(key).iter().any(is_urgent))
    }

    /// The longest time between two plans of a blocked key, in microseconds.
    pub(crate) fn longest_delay(&self) -> i64 {
        self.polls.short_interval() * i64::from(LONGEST_DELAY)
    }

    pub(crate) fn is_continuous(&self, key: &Key) -> bool {
        self.lane(key).is_some_and(|lane| self.slots.is_exempt(&lane))
    }

    pub(super) fn lane(&self, key: &Key) -> Option<Lane> {
        self.entries.get(key).map(|entry| Lane::of(key, entry.list))
    }
}
