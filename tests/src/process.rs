//! Tests whose other side is a process of its own, which can be killed or have a wrong clock: the
//! test binary again, with one `#[ignore]` test as its main function.

use std::path::{Path, PathBuf};

use tokio::process::Command;

/// The environment variable that tells such a process the URL of its database.
const DATABASE: &str = "FENCE_TEST_PROCESS_DATABASE";

/// A process that runs only the test `name`. It ends with its handle.
///
/// # Panics
/// If the system does not say which program this is.
pub fn process(name: &str, url: &str) -> Command {
    let mut process = Command::new(std::env::current_exe().expect("this program"));
    process
        .args(["--ignored", "--exact", name, "--nocapture"])
        .env(DATABASE, url)
        .kill_on_drop(true);
    process
}

/// The URL of the database, in a process that [`process`] has made.
///
/// # Panics
/// In any other process.
pub fn database_of_this_process() -> String {
    std::env::var(DATABASE).expect("another test starts this one as a child process")
}

/// The library that makes the clock of a process wrong.
///
/// # Panics
/// If it is not installed.
pub fn libfaketime() -> PathBuf {
    let folders = [Path::new("/usr/lib"), Path::new("/usr/local/lib"), Path::new("/usr/lib64")];
    let of_the_machine =
        std::fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    let all = folders.into_iter().map(Path::to_path_buf).chain(of_the_machine);
    all.map(|folder| folder.join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.is_file())
        .expect("there is no libfaketime. To run this test, install the package `faketime`")
}

/// Makes the clock of a process wrong, but not the monotonic one, by which Rust counts deadlines:
/// that one does not jump on any machine.
pub fn with_wrong_clock<'c>(process: &'c mut Command, library: &Path) -> &'c mut Command {
    process.env("LD_PRELOAD", library);
    process.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("DONT_FAKE_MONOTONIC", "1")
}
