//! Opens the sessions of a run's pool.
//!
//! sqlx can neither chain hooks nor return them. So as in the read-only pool, the pool's
//! `after_connect` replaces each new connection by one that has run the service's hook.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use super::run::read_loss;
use crate::{
    backend::{
        Backend, Options, Purpose,
        markers::{self, MarkerSql},
    },
    connection::{connector::close, hooks::Hooked},
    error::ErrorKind,
    state::{active_run::Run, shared::Shared},
};

pub(super) struct Sessions<DB: Backend> {
    pub(super) shared: Arc<Shared<DB>>,
    pub(super) run: Arc<Run>,
    pub(super) sql: MarkerSql,
    /// The pool is closed, so a rejected session no longer means that the lease was lost.
    pub(super) is_closed: AtomicBool,
}

impl<DB: Backend> Sessions<DB> {
    pub(super) fn connect_options(&self) -> Options<DB> {
        self.shared.connections.connector.options(Purpose::FencedPool)
    }

    /// The pool's `after_connect` hook. After an error, sqlx closes the connection.
    pub(super) async fn open(self: Arc<Self>, conn: &mut DB::Connection) -> sqlx::Result<()> {
        let Self { shared, run, sql, .. } = &*self;
        let hooked = Hooked::connect(shared.pool.options(), self.connect_options()).await?;
        close(std::mem::replace(conn, hooked.detach())).await;
        if markers::attach::<DB::Protocol>(conn, sql, &shared.tables, &run.id).await? {
            return Ok(());
        }
        // sqlx only logs this error, so the run must learn of the loss here.
        if let Some(loss) = read_loss(shared, run).await
            && !run.lease.is_releasing()
            && !self.is_closed.load(SeqCst)
        {
            run.lease.lose(loss);
        }
        let message = "the server has rejected a session of the fenced pool, because this run does \
                       not hold the lease there";
        Err(run.id.error(ErrorKind::Lost, message).into())
    }
}
