//! Runs a job's closure in a read-only transaction of another driver.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::{DriverRead, channel::Channel};
#[cfg(feature = "testing")]
use crate::lease::state::injector::Kind;
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::READ_IDLE_TIMEOUT,
    },
    db::{Isolation, connection::budget::Access, on_driver},
    lease::{
        driver::Driver,
        sealed::Fenced,
        state::{
            active_run::Run,
            shared::{FenceState, database_error},
        },
        tx::{fenced::TxOptions, read::NOT_OPENED},
    },
};

const SNAPSHOT: TxOptions =
    TxOptions::new().isolation(Isolation::RepeatableRead).idle_limit(READ_IDLE_TIMEOUT);

pub(crate) async fn read<D: Driver, T, E: From<Error>>(
    shared: &Arc<FenceState>,
    run: &Arc<Run>,
    pool: &Fenced<D>,
    body: impl AsyncFnOnce(&mut DriverRead<'_, D>) -> Result<T, E>,
) -> Result<T, E> {
    #[cfg(feature = "testing")]
    let hooks = shared.injectors.before(run, Kind::Read { may_block_writers: false }).await;
    await_workers(shared, run).await?;
    let channel = Channel::new(shared, run);
    let settings = shared.connections.job_settings();
    let opening = SNAPSHOT.opening(run.lease.settings.ttl, shared.isolation, false);
    let sql = on_driver::begin_read(&shared.tables, &settings, &run.id, &channel.tx_id, &opening);
    let not_opened =
        |error: sqlx::Error| run.id.named_in(database_error(shared.dialect(), NOT_OPENED, error));

    let mut lent = channel.lend(pool, Access::Read, None).await.map_err(not_opened)?;
    let open = channel.begin(&mut lent, sql).await.map_err(not_opened)?;
    #[cfg(feature = "testing")]
    hooks.inside().await;
    let result;
    let end = {
        let mut read = DriverRead { open };
        result = channel.watch(body(&mut read)).await;
        channel.roll_back::<D>(read.open).await
    };
    lent.give_back(&end);
    #[cfg(feature = "testing")]
    hooks.after().await;

    let value = result?;
    if end.error.is_some() {
        let message = format!("the read-only transaction ended early: {}", end.why);
        return Err(run.id.error(ErrorKind::RolledBack, message).because(end.error).into());
    }
    Ok(value)
}

/// Boxed, so that the user's crate does not compile its queries.
#[inline(never)]
fn await_workers<'a>(shared: &'a FenceState, run: &'a Run) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(shared.await_earlier_commits(run, NOT_OPENED))
}
