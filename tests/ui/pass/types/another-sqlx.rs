//! `fail/types/another-sqlx.rs`, fixed.

use fence_runtime::{FenceCtx, sqlx};

fn helper(_: &FenceCtx<sqlx::Postgres>) {}

fn main() {}
