//! The steps that earlier attempts have recorded, and that a run has not asked for.
//!
//! Work that completes with such records has taken two paths, such as a refund and then a payment.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::base::text::quoted;

/// With this many names of this length, the note fits into the history's column.
const SHOWN_NAMES: usize = 3;
const SHOWN_LENGTH: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct UnusedSteps(Mutex<BTreeSet<Arc<str>>>);

impl UnusedSteps {
    pub(crate) fn names(&self) -> MutexGuard<'_, BTreeSet<Arc<str>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The text for the log and the history, if there are any.
    pub(crate) fn note(&self) -> Option<String> {
        let names = self.names();
        if names.is_empty() {
            return None;
        }
        let shown = names.iter().take(SHOWN_NAMES).map(|name| quoted(name, SHOWN_LENGTH));
        let mut list = Vec::from_iter(shown).join(", ");
        if names.len() > SHOWN_NAMES {
            list = format!("{list} and {} more", names.len() - SHOWN_NAMES);
        }
        Some(format!("an earlier attempt committed steps that this run did not ask for: {list}"))
    }
}
