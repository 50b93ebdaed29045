//! The fenced pool: an ordinary sqlx pool whose sessions are ended before a successor starts.
//!
//! Each session takes a [marker](crate::db::markers) when it connects, and each run first
//! [drains](drain) the sessions that have one. Safety depends on nothing else. The pool's
//! [`ending`] only makes a stale job stop sooner, and frees its connections.

pub(crate) mod drain;
pub(crate) mod ending;
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
pub(crate) mod old_sqlx;
pub(crate) mod own_sqlx;
pub(crate) mod progress;
pub(crate) mod run;
mod session;
pub(crate) mod slot;
mod tasks;

use crate::{
    base::error::{Error, ErrorKind},
    db::{Pooler, distribution::Topology, markers::MarkerSql},
    lease::state::shared::FenceState,
};

const TARGET: &str = "fence_runtime::fenced_pool";

/// The database's SQL for markers, or why this fence cannot have a fenced pool.
pub(crate) fn supported(shared: &FenceState) -> Result<MarkerSql, Error> {
    let dialect = shared.dialect();
    let refuse = |why: &str| {
        Err(Error::new(ErrorKind::Config, format!("`fenced_pool = true` does not work {why}")))
    };
    let Some(sql) = dialect.marker_sql() else {
        return refuse(&format!(
            "on {}, where a successor cannot end another process's connection. Remove the option, \
             and write in `ctx.transaction` or `ctx.complete`",
            dialect.name()
        ));
    };
    if shared.tables.topology != Topology::OneServer {
        return refuse(
            "on Citus, where a worker can commit after the coordinator's session has ended. Remove \
             the option, and write in `ctx.transaction` or `ctx.complete`",
        );
    }
    if shared.connections.job_settings().pooler == Pooler::Transaction {
        return refuse(
            "behind a pooler in transaction mode, whose clients share sessions. Replace \
             `.transaction_pooler()` with `.direct(options)`, or remove the option and write in \
             `ctx.transaction` or `ctx.complete`",
        );
    }
    Ok(sql)
}
