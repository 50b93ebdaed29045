//! The hooks of a connection for jobs, which stay on it for good: they refuse every COMMIT but
//! fence's own.

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering::SeqCst},
};

use sqlx::SqliteConnection;

/// What the hooks of one connection let through at present.
#[derive(Default)]
pub(crate) struct Hooks(AtomicU8);

/// No COMMIT passes.
const CLOSED: u8 = 0;
/// Fence's own COMMIT may pass.
const OPEN: u8 = 1;
/// It has passed.
const PASSED: u8 = 2;
/// Something else has rolled the fenced transaction back, and nothing may be committed after it.
const ROLLED_BACK: u8 = 3;

impl Hooks {
    pub(super) async fn install(conn: &mut SqliteConnection) -> Result<Arc<Self>, sqlx::Error> {
        let hooks = Arc::new(Self::default());
        let (commits, rollbacks) = (hooks.clone(), hooks.clone());
        let mut handle = conn.lock_handle().await?;
        handle.set_commit_hook(move || {
            // SQLite calls it again if a reader has blocked the first attempt.
            let pass = |state| matches!(state, OPEN | PASSED).then_some(PASSED);
            commits.0.try_update(SeqCst, SeqCst, pass).is_ok()
        });
        // SQLite itself rolls back too, where it fails in the middle of fence's own COMMIT.
        handle.set_rollback_hook(move || rollbacks.0.store(ROLLED_BACK, SeqCst));
        Ok(hooks)
    }

    pub(super) fn close(&self) {
        self.0.store(CLOSED, SeqCst);
    }

    /// True: nothing has ended the transaction since [`close`](Self::close).
    pub(super) fn is_closed(&self) -> bool {
        self.0.load(SeqCst) == CLOSED
    }

    /// Lets the next COMMIT pass. False: something has ended the transaction.
    pub(super) fn open(&self) -> bool {
        self.0.compare_exchange(CLOSED, OPEN, SeqCst, SeqCst).is_ok()
    }

    /// Has a COMMIT passed on this connection?
    pub(super) fn has_passed(&self) -> bool {
        self.0.load(SeqCst) == PASSED
    }

    /// Lets no COMMIT pass any more. False: the transaction was rolled back.
    pub(super) fn close_again(&self) -> bool {
        let close = |state| (state != ROLLED_BACK).then_some(CLOSED);
        self.0.try_update(SeqCst, SeqCst, close).is_ok()
    }
}
