//! Code that is generic over the database can spawn each of the operator's methods.
//!
//! The compiler infers `Send` from the body of an `async fn`, so a change inside fence can break
//! such code.

use fence_runtime::{Admin, Backend, Fence, testing};

/// An argument for a call that is only compiled.
fn any<T>() -> T {
    unreachable!()
}

/// clippy's lint `large_futures` has this limit, in bytes.
const LARGEST_FUTURE: usize = 16 * 1024;

#[track_caller]
fn check<F: Future + Send>(_call: impl FnOnce() -> F) {
    assert!(size_of::<F>() < LARGEST_FUTURE, "the future has {} bytes", size_of::<F>());
}

#[test]
fn the_operators_futures_are_send_and_small() {
    check_all::<sqlx::MySql>();
    check_all::<sqlx::Postgres>();
    check_all::<sqlx::Sqlite>();
}

fn check_all<DB: Backend>() {
    let admin = any::<&Admin<DB>>;
    let fence = any::<&Fence<DB>>;
    check(|| Admin::<DB>::builder(any()).build());
    check(|| Fence::<DB>::builder(any()).doctor());
    check(|| testing::make_due(fence(), any()));
    check(|| admin().advice(any(), any()));
    check(|| admin().cancel(any(), any(), any()));
    check(|| admin().cancel_unknown_work(any(), any(), any(), any(), any()));
    check(|| admin().cancel_work(any(), any(), any()));
    check(|| admin().compare_phases());
    check(|| admin().dismiss_conflicts(any(), any()));
    check(|| admin().close());
    check(|| admin().counts(any()));
    check(|| admin().create_with_floor(any(), any(), any(), any()));
    check(|| admin().dismiss(any(), any(), any(), any()));
    check(|| admin().dismiss_selected(any(), any(), drop));
    check(|| admin().history(any()));
    check(|| admin().jobs(any()));
    check(|| admin().knows_job(any()));
    check(|| admin().knows_work(any()));
    check(|| admin().lease(any()));
    check(|| admin().occurrence(any(), any(), any()));
    check(|| admin().open_work(any()));
    check(|| admin().pause(any(), any()));
    check(|| admin().pause_all(any()));
    check(|| admin().pause_job(any(), any()));
    check(|| admin().pause_unknown_job(any(), any()));
    check(|| admin().pause_unknown_lease(any(), any()));
    check(|| admin().pending_retries(any()));
    check(|| admin().raise_floor(any(), any(), any(), any()));
    check(|| admin().recent_periods(any()));
    check(|| admin().rerun(any(), any(), any(), any()));
    check(|| admin().rerun_afresh(any(), any(), any(), any()));
    check(|| admin().resume(any(), any()));
    check(|| admin().resume_all(any()));
    check(|| admin().resume_job(any(), any()));
    check(|| admin().retire(any(), any(), any()));
    check(|| admin().retire_selected(any(), any(), drop));
    check(|| admin().retry(any(), any(), drop));
    check(|| admin().revoke(any(), any(), any()));
    check(|| admin().select_unfinished(any(), any(), any()));
    check(|| admin().status(any()));
    check(|| admin().trigger(any(), any(), any()));
    check(|| admin().unfinished(any()));
    check(|| admin().unfinished_summary(any()));
    check(|| fence().generation(any()));
    check(|| fence().reset_generation(any(), any(), any()));
}
