//! The commits of one run that Citus's workers may not have applied yet.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::backend::distribution::CommitId;

/// The commits that a wait is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those of all applications. It also stands for a commit that fence cannot identify.
    All,
    Commit(CommitId),
}

#[derive(Default)]
pub(crate) struct OwnCommits(Mutex<Vec<Scope>>);

impl OwnCommits {
    pub(super) fn add(&self, commit: Scope) {
        self.list().push(commit);
    }

    pub(super) fn remove(&self, commit: &Scope) {
        let mut list = self.list();
        if let Some(index) = list.iter().position(|it| it == commit) {
            list.swap_remove(index);
        }
    }

    pub(super) fn unconfirmed(&self) -> Vec<Scope> {
        let list = self.list();
        if list.contains(&Scope::All) { vec![Scope::All] } else { list.clone() }
    }

    fn list(&self) -> MutexGuard<'_, Vec<Scope>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
