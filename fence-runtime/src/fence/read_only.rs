//! The pool from which the state of jobs is built.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use sqlx::{Pool, pool::CloseEvent};
use tokio::{runtime::Handle, time::timeout};

use crate::{
    base::error::{Error, ErrorKind},
    db::{Backend, Pooler, connection::read_only::TypedReadOnly},
    lease::state::shared::FenceState,
};

/// How often the pool takes over the service's connect options. Each run's start does so too.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// See [`Fence::read_only_pool`](crate::Fence::read_only_pool).
pub(super) fn pool<DB: Backend>(shared: &Arc<FenceState>) -> Result<Pool<DB>, Error> {
    if shared.connections.job_settings().pooler == Pooler::Transaction {
        let message = "a pooler in transaction mode shares its sessions, so fence cannot make \
                them read-only. Give your jobs a pool that logs in as another role, after \
                `ALTER ROLE … SET default_transaction_read_only = on`";
        return Err(Error::new(ErrorKind::Config, message));
    }
    let runtime = Handle::try_current().map_err(|_| {
        Error::new(ErrorKind::Config, "call `read_only_pool` inside a tokio runtime")
    })?;
    let read_only = shared.read_only.get_or_init(|| {
        let closed = shared.pool.close_event();
        runtime.spawn(follow_service_pool(Arc::downgrade(shared), closed));
        Box::new(TypedReadOnly::<DB>::new(&shared.connections))
    });
    read_only.update_options();
    Ok(read_only.typed().clone())
}

/// Updates the read-only pool until the fence is dropped, or the service's pool is `closed`.
async fn follow_service_pool(fence: Weak<FenceState>, mut closed: CloseEvent) {
    loop {
        let is_closed = timeout(UPDATE_INTERVAL, &mut closed).await.is_ok();
        let Some(shared) = fence.upgrade() else { return };
        let Some(read_only) = shared.read_only.get() else { continue };
        if is_closed {
            return read_only.close().await;
        }
        read_only.update_options();
    }
}
