//! Finds the programs that cargo has built for this test run. The tests of the examples include
//! this file too.

use std::{env, path::PathBuf};

/// Cargo adds its output folder to this variable for each test that it runs. The test's own path
/// does not lead there in every layout, and `CARGO_BIN_EXE_*` covers only the test's own package.
const SEARCH_PATH: &str = if cfg!(windows) {
    "PATH"
} else if cfg!(target_os = "macos") {
    "DYLD_FALLBACK_LIBRARY_PATH"
} else {
    "LD_LIBRARY_PATH"
};

/// The path of a program such as `fence` or `examples/payout`, unless it has not been built.
pub(crate) fn built(name: &str) -> Option<PathBuf> {
    let file = format!("{name}{}", env::consts::EXE_SUFFIX);
    let folders = env::var_os(SEARCH_PATH)?;
    env::split_paths(&folders).map(|folder| folder.join(&file)).find(|path| path.is_file())
}
