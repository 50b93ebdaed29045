//! The database is a type of the sqlx that fence uses.

use fence_runtime::FenceCtx;

mod sqlx_08 {
    pub struct Postgres;
}

fn helper(_: &FenceCtx<sqlx_08::Postgres>) {}

fn main() {}

// Correction:
//- use fence_runtime::FenceCtx;
//+ use fence_runtime::{FenceCtx, sqlx};

//- mod sqlx_08 {
//-     pub struct Postgres;
//- }
//-
//- fn helper(_: &FenceCtx<sqlx_08::Postgres>) {}
//+ fn helper(_: &FenceCtx<sqlx::Postgres>) {}
