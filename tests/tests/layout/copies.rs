//! A package can only contain files of its own folder, so the crates have copies of shared files.
//! Symbolic links are no alternative: Git on Windows checks a link out as a text file.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{entries, files, read, root};

/// Each original file or folder, and its copy.
const COPIES: [(&str, &str); 7] = [
    ("migrations", "fence-runtime/migrations"),
    ("LICENSE-APACHE", "fence-runtime/LICENSE-APACHE"),
    ("LICENSE-APACHE", "fence-runtime/syntax/LICENSE-APACHE"),
    ("LICENSE-APACHE", "fence-macros/LICENSE-APACHE"),
    ("LICENSE-MIT", "fence-runtime/LICENSE-MIT"),
    ("LICENSE-MIT", "fence-runtime/syntax/LICENSE-MIT"),
    ("LICENSE-MIT", "fence-macros/LICENSE-MIT"),
];

/// The text of each file, by its path inside `path`.
fn contents(path: &Path) -> BTreeMap<PathBuf, String> {
    let entry = |file: PathBuf| (file.strip_prefix(path).unwrap().to_owned(), read(&file));
    files(path).into_iter().map(entry).collect()
}

#[test]
fn each_copy_equals_its_original() {
    for (original, copy) in COPIES {
        let is_equal = contents(&root().join(original)) == contents(&root().join(copy));
        assert!(is_equal, "{copy} differs from {original}: make each change in both");
    }
}

#[test]
fn no_source_is_a_symbolic_link() {
    let sources = ["fence-macros", "fence-runtime", "examples", "migrations", "tests"];
    let mut paths = Vec::from(sources.map(|folder| root().join(folder)));
    while let Some(path) = paths.pop() {
        assert!(!path.is_symlink(), "replace the link {} with a copy", path.display());
        if path.is_dir() {
            paths.extend(entries(&path));
        }
    }
}
