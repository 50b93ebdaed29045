//! The stages at which a transaction can make each request and report each event.
//!
//! A transition that is not listed is a bug in the caller. It fails fence's own tests, both the
//! model and those with a database. Unless cargo has started a debug build inside this repository,
//! the state accepts it as it accepts any other.

use std::{
    backtrace::Backtrace,
    env,
    io::{self, Write},
    process, thread,
};

use super::{AdmissionRequest, Notice, Progress, RunState, Stage, TxEnd, TxEvent};

/// The repository's `.cargo/config.toml` sets this to `on`. It is read at run time, so that a
/// program that was built in a clone does not keep the setting.
pub(super) const VARIABLE: &str = "FENCE_TEST_TRANSITIONS";

const IS_CHECKED: bool = cfg!(any(test, debug_assertions));

#[derive(Clone, Copy, Debug)]
pub(super) enum Transition<'a> {
    Issue,
    Request(&'a AdmissionRequest),
    Reject,
    Event(&'a TxEvent),
}

impl Transition<'_> {
    fn stages(self) -> &'static [Stage] {
        use Stage::*;
        match self {
            Self::Issue => &[Optional, Wanted, Completing, Inspecting, Settling],
            Self::Request(
                AdmissionRequest::ReadRecord | AdmissionRequest::Step | AdmissionRequest::Effect(_),
            ) => &[Wanted],
            Self::Request(AdmissionRequest::Begin) | Self::Event(TxEvent::Opened) => {
                &[Optional, Wanted]
            }
            Self::Request(AdmissionRequest::Commit(_)) => &[Unused, InClosure, Used],
            Self::Request(AdmissionRequest::Guard(_)) => &[Wanted],
            // At BEGIN, in the lookup of a guard, or at fence's own completion record.
            Self::Reject => &[Optional, Wanted, Committing, Completing],
            Self::Event(TxEvent::Used) => &[Unused, InClosure, Used],
            Self::Event(TxEvent::GuardEnded) => &[Guarded],
            Self::Event(TxEvent::Ended(end)) => stages_before(end),
        }
    }
}

fn stages_before(end: &TxEnd) -> &'static [Stage] {
    use Stage::*;
    match end {
        // A guard completes the work at `Committing`, because its COMMIT releases no lease.
        TxEnd::Committed(Progress::Completed) => &[Committing, Completing],
        TxEnd::Committed(_) => &[Committing],
        // `Wanted`: a step or an effect needs no transaction after all.
        TxEnd::RolledBack => &[Wanted, Unused, InClosure, Used],
        // `Settling`: `ctx.on` also reports the rollback that follows a refused commit.
        TxEnd::Abandoned(_) => &[Unused, InClosure, Used, Committing, Completing, Settling],
        TxEnd::Unknown(_) => &[Committing, Completing, Settling],
        // `Used`: a user's `Driver` has panicked just before the request to commit.
        TxEnd::EndedEarly(_) => &[Used, Committing, Completing, Inspecting, Settling],
    }
}

impl RunState {
    pub(super) fn note_if_impossible(&mut self, stage: Stage, transition: Transition<'_>) {
        if IS_CHECKED && !transition.stages().contains(&stage) {
            self.notices.push(Notice::Impossible(format!("{transition:?} at {stage:?}")));
        }
    }
}

/// Ends the process, because a panic in a job or a background task would be caught.
pub(super) fn fail_own_tests(transition: &str) {
    if IS_CHECKED && env::var_os(VARIABLE).is_some_and(|value| value == "on") {
        let thread = thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let backtrace = Backtrace::force_capture();
        let message = format!("impossible transition: {transition}, on thread {name}\n{backtrace}");
        // The test harness would capture `eprintln!`, and lose it at the exit.
        let _ = writeln!(io::stderr(), "{message}");
        process::exit(101);
    }
}
