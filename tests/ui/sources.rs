//! Lists the cases for the build script and the test `ui`.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub fn sources(dir: &Path) -> Vec<PathBuf> {
    let classes = visible_entries(dir).into_iter().filter(|class| class.is_dir());
    let mut found = Vec::from_iter(classes.flat_map(|class| visible_entries(&class)));
    found.retain(|file| file.extension().is_some_and(|extension| extension == "rs"));
    found.sort();
    found
}

/// Leaves out the hidden files of editors, such as `.#case.rs`.
fn visible_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a folder of cases").map(Result::unwrap);
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.map(|entry| entry.path()).collect()
}
