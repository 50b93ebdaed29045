//! A newer plan supersedes an older one.

mod cancel;
mod faults;
mod race;
mod replaced;
mod rules;

use fence_runtime::{Backend, Error, Fence, LeaseName, RunError, TxOptions};
use fence_tests::{
    app::eventually,
    jobs::{Job, token_of},
    owner::{Act, FOR_GOOD, Owner},
    parked::HOUR,
    servers::TestDb,
};

const LEASE: &str = "agent:'ü";

fn lease() -> LeaseName {
    LeaseName::new(LEASE).unwrap()
}

/// Returns its fencing token.
fn plan<DB: Backend>(generation: i64) -> Job<'static, DB, i64, Error> {
    token_of(LEASE).ttl(HOUR).generation(generation)
}

/// Continues after it has lost the lease.
async fn holder<D: TestDb>(db: &D, fence: &Fence<D::Db>, generation: Option<i64>) -> Owner {
    let options = generation.map_or(FOR_GOOD, |generation| FOR_GOOD.generation(generation));
    Owner::start_on::<D>(fence, "pool", LEASE, options, db.view()).await.unwrap()
}

/// A holder with an open fenced transaction.
async fn writer<D: TestDb>(db: &D, fence: &Fence<D::Db>, generation: i64) -> Owner {
    let mut owner = holder(db, fence, Some(generation)).await;
    owner.ok(Act::Begin(TxOptions::new())).await;
    owner
}

async fn recorded<DB: Backend>(fence: &Fence<DB>, generation: i64) {
    let is_recorded = async || fence.generation(&lease()).await.unwrap() == Some(generation);
    eventually("the generation is recorded", is_recorded).await;
}

async fn assert_lost(mut owner: Owner) {
    assert_eq!(owner.run(Act::Begin(TxOptions::new())).await.unwrap_err().code, "Lost");
    assert!(owner.end().await.unwrap_err().is_lost());
}

#[track_caller]
fn assert_superseded(result: Result<i64, RunError<Error>>, highest: i64) {
    let error = result.unwrap_err();
    assert!(matches!(&error, RunError::Superseded(by) if by.highest == highest), "{error}");
    assert!(error.is_skipped() && error.is_superseded());
}
