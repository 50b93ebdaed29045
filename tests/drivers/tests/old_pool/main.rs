//! `ctx.fenced_pool_from`: the fenced pool of a service on sqlx 0.8.

mod fenced_pool;
