//! Nor a thread.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-in-a-thread")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let token = ctx.fence_token();
    spawn(move || println!("{token} {}", ctx.is_lost()));
    Ok(())
}

fn spawn(work: impl FnOnce() + Send + 'static) {
    std::thread::spawn(work);
}

fn main() {}

// Correction:
//- spawn(move || println!("{token} {}", ctx.is_lost()));
//+ std::thread::spawn(move || println!("{token}"));

//- fn spawn(work: impl FnOnce() + Send + 'static) {
//-     std::thread::spawn(work);
//- }
