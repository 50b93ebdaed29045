//! Jobs that stop polling some of their branches, beside other jobs.
//!
//! The pool's `acquire_timeout` and the TTL are an hour, except in `limits`. So a stall
//! becomes a hang, and no test needs to measure time.

mod calls;
#[cfg(feature = "servers")]
mod full_server;
mod lease_queries;
mod limits;
mod loops;
mod replica;
#[cfg(feature = "servers")]
mod slow_logins;

use std::{pin::pin, time::Duration};

use anyhow::Result;
use fence_runtime::{Fence, FencedTx, Work};
use fence_tests::{
    app::{eventually, on},
    conformance,
    jobs::job,
    parked::HOUR,
    stepper::within,
    tenant::{self, TENANT},
};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, try_join_all},
    stream,
};

use super::*;

async fn write<D: TestDb>(tx: &mut FencedTx<'_, D::Db, Named>, sql: String) -> Result<()> {
    on::<D>(tx.executor(), sql).await?;
    Ok(())
}
