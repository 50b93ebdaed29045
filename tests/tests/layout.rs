//! Each layer of a crate uses only the layers before it, lines stay short, links resolve,
//! copies of files are equal, and examples are tested.

#[cfg(unix)]
#[path = "layout/breaks.rs"]
mod breaks;
#[path = "layout/context_methods.rs"]
mod context_methods;
#[path = "layout/copies.rs"]
mod copies;
#[path = "layout/examples.rs"]
mod examples;
#[path = "layout/layers.rs"]
mod layers;
#[path = "layout/links.rs"]
mod links;
#[path = "layout/log_lines.rs"]
mod log_lines;
#[path = "layout/manual.rs"]
mod manual;
#[path = "layout/pages.rs"]
mod pages;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use proc_macro2::{TokenStream, TokenTree};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The code of the crates that users get.
const SOURCES: [&str; 3] = ["fence-runtime/src", "fence-runtime/syntax/src", "fence-macros/src"];

/// The file itself, or all source files below a folder.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    entries(path).iter().flat_map(|entry| files(entry)).collect()
}

/// A folder's entries, without those that editors, file managers and builds leave there.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let sources = all.map(Result::unwrap).filter(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        !name.starts_with(['.', '#'])
            && !["~", ".bak", ".orig", ".rej", ".swp", ".tmp"].iter().any(|end| name.ends_with(end))
            && !["Thumbs.db", "desktop.ini", "target"].contains(&name.as_str())
    });
    sources.map(|entry| entry.path()).collect()
}

#[test]
fn the_files_of_editors_are_no_sources() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["lib.rs", ".DS_Store", ".#lib.rs", "#lib.rs#", "lib.rs~", "Thumbs.db"] {
        fs::write(folder.path().join(name), [0xff]).unwrap();
    }
    assert_eq!(files(folder.path()), [folder.path().join("lib.rs")]);
}

/// Tables cannot be wrapped, and snapshots are as the macros make them.
/// `.ci/lints` checks Markdown.
#[test]
fn lines_are_at_most_100_columns_wide() {
    let here = root();
    let mut paths = Vec::new();
    for folder in ["fence-macros", "fence-runtime", "examples", "migrations", "tests"] {
        paths.extend(files(&here.join(folder)));
    }
    let mut long = Vec::new();
    for path in &paths {
        let extension = path.extension().and_then(|extension| extension.to_str());
        if !matches!(extension, Some("rs" | "sql")) || path.iter().any(|part| part == "snapshots") {
            continue;
        }
        for (number, line) in read(path).lines().enumerate() {
            let is_table = line.trim_start_matches(['/', '!', ' ']).starts_with('|');
            if line.chars().count() > 100 && !is_table {
                long.push(format!("{}:{}", path.display(), number + 1));
            }
        }
    }
    assert!(long.is_empty(), "{} lines are too long:\n{}", long.len(), long.join("\n"));
}

/// Prepared statements and their results are found by name.
#[test]
fn statement_names_are_unique_on_each_database() {
    const DATABASES: [&str; 3] = ["postgres", "mysql", "sqlite"];
    for database in DATABASES {
        let mut names = BTreeSet::new();
        for file in files(&root().join("fence-runtime/src")) {
            if DATABASES.iter().any(|it| *it != database && file.parent().unwrap().ends_with(it)) {
                continue;
            }
            for block in read(&file).split("\nstatements! {").skip(1) {
                let block: TokenStream = block.split_once("\n}").unwrap().0.parse().unwrap();
                for token in block.into_iter().filter(|it| matches!(it, TokenTree::Ident(_))) {
                    let name = token.to_string();
                    let is_statement = name.starts_with(char::is_uppercase);
                    assert!(!is_statement || names.insert(name), "{token} in {}", file.display());
                }
            }
        }
        assert!(names.contains("GUARD") && names.contains("START"), "{names:?}");
    }
}
