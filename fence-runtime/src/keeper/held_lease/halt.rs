//! A halted run still holds its lease, but commits nothing more and cannot succeed.
//!
//! fence halts a run when something has happened that its records do not show. A job that handles
//! the error and continues could otherwise refund a transfer that has succeeded, or debit twice.
//! Effects that have happened are still recorded, so that the retry need not repeat them.

use std::{fmt, sync::Arc};

use super::{Term, lock};
use crate::text::quoted;

/// Why a run is halted. An effect is given by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "steps"), allow(dead_code))]
pub(crate) enum Halt {
    /// The effect may have happened, but the job has got neither its result nor its own error.
    UnsettledEffect(Arc<str>),
    /// The effect has happened, and no attempt can record its result.
    UnstorableEffect(Arc<str>),
    /// The job's SQL has ended a fenced transaction, which may have committed without its record.
    EndedEarly,
}

impl Halt {
    /// Whether the work must be given up, because each retry would repeat what has happened.
    pub(crate) fn is_final(&self) -> bool {
        !matches!(self, Self::UnsettledEffect(_))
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

impl Term {
    /// A job without a work key is not halted: it has no records, and it may loop for ever.
    pub(crate) fn halt(&self, halt: Halt) {
        let mut halts = lock(&self.halts);
        if self.info.work_key.is_some() && !halts.contains(&halt) {
            halts.push(halt);
        }
    }

    /// The first final reason, or else the first reason.
    pub(crate) fn halted(&self) -> Option<Halt> {
        let halts = lock(&self.halts);
        halts.iter().find(|halt| halt.is_final()).or(halts.first()).cloned()
    }

    /// Removes one reason, as when the job has called an unsettled effect again.
    #[cfg(feature = "steps")]
    pub(crate) fn lift(&self, halt: &Halt) {
        lock(&self.halts).retain(|other| other != halt);
    }
}
