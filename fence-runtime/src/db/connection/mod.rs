//! The fence's own database connections.

pub(crate) mod budget;
pub(crate) mod connector;
pub(crate) mod hooks;
mod idle;
mod io_thread;
mod logins;
mod own_task;
pub(crate) mod pool;
pub(crate) mod read_only;
pub(crate) mod service_pool;
pub(crate) mod timeout;
