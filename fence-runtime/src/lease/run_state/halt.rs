//! A halted run still holds its lease, but commits nothing more and cannot succeed.
//!
//! fence halts a run when something has happened that its records do not show. A job that handles
//! the error and continues could otherwise refund a transfer that has succeeded, or debit twice.
//! Effects that have happened are still recorded, so that the retry need not repeat them.

use std::{fmt, sync::Arc};

use crate::base::{model::run_end::NoRetry, text::quoted};

/// Why a run is halted. An effect is given by its name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Halt {
    /// The effect may have happened, but the job has got neither its result nor its own error.
    UnsettledEffect(Arc<str>),
    /// The effect has happened, and no attempt can record its result.
    UnstorableEffect(Arc<str>),
    /// The job's SQL has ended a fenced transaction, which may have committed without its record.
    EndedEarly,
}

impl Halt {
    /// Set if the work must be given up, because each retry would repeat what has happened.
    pub(crate) fn no_retry(&self) -> Option<NoRetry> {
        match self {
            Self::UnsettledEffect(_) => None,
            Self::UnstorableEffect(_) => Some(NoRetry::UnstorableResult),
            Self::EndedEarly => Some(NoRetry::EarlyCommit),
        }
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnsettledEffect(name) => write!(
                f,
                "the effect {} may have happened, and its call has ended without a result",
                quoted(name, 190)
            ),
            Self::UnstorableEffect(name) => write!(
                f,
                "the effect {} has happened, and its result cannot be stored",
                quoted(name, 190)
            ),
            Self::EndedEarly => f.write_str("the job's own SQL has ended a fenced transaction"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Halts {
    #[default]
    None,
    /// Oldest first. The job lifts each by calling its effect again.
    Unsettled(Vec<Halt>),
    /// The first halt that gives the work up. Nothing lifts it.
    Final(Halt),
}

impl Halts {
    pub(super) fn add(&mut self, halt: Halt) {
        match self {
            Self::Final(_) => {}
            _ if halt.no_retry().is_some() => *self = Self::Final(halt),
            Self::None => *self = Self::Unsettled(vec![halt]),
            Self::Unsettled(halts) if halts.contains(&halt) => {}
            Self::Unsettled(halts) => halts.push(halt),
        }
    }

    pub(super) fn remove(&mut self, halt: &Halt) {
        if let Self::Unsettled(halts) = self {
            halts.retain(|other| other != halt);
            if halts.is_empty() {
                *self = Self::None;
            }
        }
    }

    pub(super) fn first(&self) -> Option<&Halt> {
        match self {
            Self::None => None,
            Self::Unsettled(halts) => halts.first(),
            Self::Final(halt) => Some(halt),
        }
    }
}
