//! The commits of one run that Citus's workers may not have applied yet.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicUsize, Ordering},
};

use tokio::task::yield_now;

use crate::db::distribution::CommitId;

/// The commits that a wait is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those of all applications. It also stands for a commit that fence cannot identify.
    All,
    Commit(CommitId),
}

#[derive(Default)]
pub(crate) struct OwnCommits {
    list: Mutex<Vec<Scope>>,
    waits: AtomicUsize,
}

/// Exists while the job waits for the workers after a commit.
pub(super) struct Wait<'a>(&'a OwnCommits);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.waits.fetch_sub(1, Ordering::SeqCst);
    }
}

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

    pub(super) fn begin_wait(&self) -> Wait<'_> {
        self.waits.fetch_add(1, Ordering::SeqCst);
        Wait(self)
    }

    /// Precedes the drop of the job. If it still waits after a commit, it is polled once more, so
    /// that it can return. It has missed a loss that another thread reported after its last poll.
    pub(crate) async fn let_waits_end(&self) {
        if self.waits.load(Ordering::SeqCst) > 0 {
            yield_now().await;
        }
    }

    fn list(&self) -> MutexGuard<'_, Vec<Scope>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
