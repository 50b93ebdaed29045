//! The state of one key.

use super::queues::Position;

/// See the [diagram](super). The time at which a key wakes is in its [`Position`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// It waits for a plan that registers it, which needs neither a slot nor the lease's turn.
    New,
    /// It may have work, and waits in its lane for a plan.
    Ready,
    /// It may have work, and another key has its lease's turn.
    Queued,
    /// It has its lease's turn, and waits for the next batch of plans.
    Called,
    Planning,
    /// It has work, and waits for a slot.
    Planned,
    Acquiring,
    Running,
    Sleeping,
    Blocked(Obstacle, Recheck),
    /// It has no timer and is in no queue. Every key begins and ends in this state.
    Done,
}

/// Why a key cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Another process holds the lease for other work.
    HeldElsewhere,
    /// Another process is running this key's work.
    RunningElsewhere,
    Paused,
    /// The lease has a newer generation than the job.
    Superseded,
    /// The job is invalid, or the database has rejected its query.
    Rejected,
}

/// When a blocked key is planned again, unless an event wakes it first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recheck {
    AfterDelay,
    AtDueTime,
    /// When a poll finds its lease free.
    WhenFree,
    Never,
}

/// What has happened to a key while its query or run was in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Woken,
    Removed,
}

pub(super) struct Entry {
    pub(super) state: State,
    pub(super) position: Position,
    /// The list of the key's job.
    pub(super) list: usize,
    pub(super) mark: Option<Mark>,
    /// The job's current settings have not been registered yet.
    pub(super) is_new: bool,
    /// How often in a row its plan was outdated or its acquire has failed.
    pub(super) misses: u8,
    /// How many delays in a row it has waited without the lease's turn.
    pub(super) delays: u8,
}

impl State {
    /// The event loop owes the core a response for the key.
    pub(super) fn is_in_flight(self) -> bool {
        matches!(self, Self::Planning | Self::Acquiring | Self::Running)
    }

    pub(super) fn has_slot(self) -> bool {
        matches!(self, Self::Acquiring | Self::Running)
    }

    /// A key that waits for another process keeps the turn, so that only one key for each lease
    /// checks whether it is free.
    pub(super) fn keeps_turn(self) -> bool {
        match self {
            Self::Called | Self::Planning | Self::Planned | Self::Acquiring | Self::Running => true,
            Self::Blocked(obstacle, recheck) => obstacle.is_held() && recheck != Recheck::Never,
            Self::New | Self::Ready | Self::Queued | Self::Sleeping | Self::Done => false,
        }
    }
}

impl Obstacle {
    pub(super) fn is_held(self) -> bool {
        matches!(self, Self::HeldElsewhere | Self::RunningElsewhere)
    }
}
