//! An operator is told why a job failed.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

enum Failed {
    Gateway,
}

#[fenced_job(lease = "ui:error-without-display")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Failed> {
    let _ = ctx;
    Err(Failed::Gateway)
}

fn main() {}

// Correction:
//- use fence_runtime::{FenceCtx, fenced_job};
//+ use std::fmt;
//+
//+ use fence_runtime::{FenceCtx, fenced_job};

//- #[fenced_job(lease = "ui:error-without-display")]
//+ impl fmt::Display for Failed {
//+     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
//+         match self {
//+             Self::Gateway => f.write_str("the gateway did not answer"),
//+         }
//+     }
//+ }
//+
//+ #[fenced_job(lease = "ui:error-without-display")]
