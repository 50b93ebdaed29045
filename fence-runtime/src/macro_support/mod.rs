//! Support for macro expansions. `private.rs` is mounted as `crate::__private`, and
//! `method.rs` is its submodule.

pub(crate) mod job_error;
pub(crate) mod option_values;
pub(crate) mod own_token;
pub(crate) mod pool_write;
#[cfg(feature = "sqlx08-mysql")]
mod postgres_only;
pub(crate) mod raw_handle;
pub(crate) mod sealed_pools;
#[cfg(feature = "postgres")]
mod sealed_queries;
pub(crate) mod template;
