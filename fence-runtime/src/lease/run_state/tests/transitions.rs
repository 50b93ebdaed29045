use std::{env, process::Command, thread};

use crate::{
    base::{
        model::{
            lease::{FenceToken, LeaseName, OwnerToken},
            run_info::RunInfo,
        },
        telemetry::Telemetry,
    },
    db::Identity,
    lease::run_state::{shared::SharedState, transitions::VARIABLE, *},
};

#[test]
#[ignore = "the child process of the next tests"]
fn commits_without_admission() {
    let id = Identity {
        name: LeaseName::new("group:job").unwrap(),
        owner: OwnerToken::fresh(),
        token: FenceToken::from_database(1).unwrap(),
        work: None,
        bookkeeping: Arc::new(()),
        receipts: Default::default(),
    };
    let shared = SharedState::new(&id, &RunInfo::default(), Telemetry::default());
    let mut tx = shared.update(|state| state.issue(Stage::Wanted));
    let committed = TxEvent::Ended(TxEnd::Committed(Progress::None));
    // As with a background task, nothing reads the result.
    let _ = thread::spawn(move || shared.update(|state| state.advance(&mut tx, committed))).join();
}

fn child() -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--ignored", "--nocapture", "commits_without_admission"]);
    command
}

/// The child inherits the variable, so this also checks `.cargo/config.toml`.
#[test]
fn an_impossible_transition_ends_a_test_process() {
    let output = child().output().unwrap();
    assert_eq!(output.status.code(), Some(101), "run the tests with {VARIABLE}=on");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("Event(Ended(Committed(None))) at Wanted"), "{errors}");
}

#[test]
fn other_processes_ignore_an_impossible_transition() {
    let output = child().env_remove(VARIABLE).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}
