//! Decides who may start a job, and whose transactions may still commit. It uses `base` and `db`.
//!
//! [`acquire`] takes a lease and raises its token, and the [`keeper`] renews and releases it. Each
//! transaction of [`tx`] begins with the fencing check, whose lock keeps a takeover out until the
//! commit. [`run_state`] decides what a run may still start, and how it has ended. The
//! [`fenced_pool`] is safe for another reason: a successor first ends the old owner's sessions.
//!
//! This layer does not know why a job runs. Its callers add their statements to its transactions
//! through [`Bookkeeping`](crate::db::Bookkeeping).

pub(crate) mod acquire;
#[cfg(feature = "postgres")]
pub(crate) mod driver;
pub(crate) mod fenced_pool;
pub(crate) mod keeper;
pub(crate) mod run_error;
pub(crate) mod run_state;
#[cfg(any(feature = "postgres", feature = "sqlx08-mysql"))]
pub(crate) mod sealed;
pub(crate) mod state;
pub(crate) mod tx;
