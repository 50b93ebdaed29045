//! Attaches the sessions of a run's pool.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use super::{progress::USE_OF_POOL, run::read_loss};
use crate::{
    base::error::ErrorKind,
    db::{
        Client,
        markers::{self, MarkerSql},
    },
    lease::state::{active_run::Run, shared::FenceState},
};

pub(super) struct Sessions {
    pub(super) shared: Arc<FenceState>,
    pub(super) run: Arc<Run>,
    pub(super) sql: MarkerSql,
    /// The pool is closed, so a rejected session no longer means that the lease was lost.
    pub(super) is_closed: AtomicBool,
}

impl Sessions {
    pub(super) fn new(shared: &Arc<FenceState>, run: &Arc<Run>, sql: MarkerSql) -> Self {
        Self { shared: shared.clone(), run: run.clone(), sql, is_closed: false.into() }
    }

    /// Gives a new session its marker. After an error, the connection must be closed.
    pub(super) async fn attach(&self, conn: &mut dyn Client) -> sqlx::Result<()> {
        let Self { shared, run, sql, .. } = self;
        if markers::attach(conn, sql, &shared.tables, &run.id).await? {
            run.lease.note_progress(USE_OF_POOL);
            return Ok(());
        }
        // sqlx only logs this error, so the run must learn of the loss here.
        if let Some(loss) = read_loss(shared, run).await
            && !run.lease.is_releasing()
            && !self.is_closed.load(SeqCst)
        {
            run.lease.lose(loss);
            // The loss usually drops this future, and sqlx then has no error to log.
            tokio::task::yield_now().await;
        }
        let message = "the server has rejected a session of the fenced pool, because this run does \
                       not hold the lease there";
        Err(run.id.error(ErrorKind::Lost, message).into())
    }

    pub(super) async fn has_marker(&self, conn: &mut dyn Client) -> sqlx::Result<bool> {
        let Self { shared, run, sql, .. } = self;
        markers::has_marker(conn, sql, &shared.tables, &run.id.name).await
    }
}
