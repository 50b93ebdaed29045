//! Unfenced writes in this service do not compile.
//!
//! Each file in `tests/misuse` misuses this crate. On the compiler that recorded the `.stderr`
//! files, trybuild compares the messages exactly; `TRYBUILD=overwrite cargo test --test misuse`
//! updates them. On any other compiler, each case must fail with the recorded error codes.
//!
//! A service that pins its compiler needs only the `compile_fail` line.

use std::{collections::BTreeSet, env, fs, path::Path, process::Command};

const IS_RECORDED_COMPILER: bool = rustversion::cfg!(stable(1.100));

#[test]
fn unfenced_writes_do_not_compile() {
    let cases = Path::new("tests/misuse");
    if let Some(cases) = env::var_os("MISUSE_CASES") {
        // Editors leave hidden files such as `.#case.rs`.
        trybuild::TestCases::new().compile_fail(Path::new(&cases).join("[!.]*.rs"));
    } else if IS_RECORDED_COMPILER && env::var_os("FENCE_UI_UNRECORDED").is_none() {
        assert!(trybuild(cases).status().unwrap().success());
    } else {
        compare_error_codes(cases);
    }
}

/// Runs this test in a child process, because trybuild reads its settings from the environment.
fn trybuild(cases: &Path) -> Command {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", "unfenced_writes_do_not_compile"]).env("MISUSE_CASES", cases);
    child
}

/// In overwrite mode, trybuild fails only the cases that compile. It gets copies, so that the
/// recorded messages stay unchanged.
fn compare_error_codes(cases: &Path) {
    let copies = tempfile::tempdir().unwrap();
    let names: Vec<_> = fs::read_dir(cases)
        .unwrap()
        .map(|file| file.unwrap().file_name())
        .filter(|name| !name.to_string_lossy().starts_with('.'))
        .filter(|name| Path::new(name).extension().is_some_and(|extension| extension == "rs"))
        .collect();
    for name in &names {
        fs::copy(cases.join(name), copies.path().join(name)).unwrap();
    }
    assert!(trybuild(copies.path()).env("TRYBUILD", "overwrite").status().unwrap().success());
    for name in &names {
        let [found, recorded] = [copies.path(), cases].map(|dir| error_codes(&dir.join(name)));
        assert_eq!(found, recorded, "{name:?}");
    }
}

fn error_codes(case: &Path) -> BTreeSet<String> {
    let stderr = fs::read_to_string(case.with_extension("stderr")).unwrap();
    let errors = stderr.lines().filter(|line| line.starts_with("error"));
    errors.filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect()
}
