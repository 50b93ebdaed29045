//! The macro treats a method that it does not know as the user's code, which may read the period.

use super::{files, read, root};

#[test]
fn the_macro_knows_each_method_of_the_context() {
    let check = read(&root().join("fence-macros/src/check/period.rs"));
    let mut methods = 0;
    for file in files(&root().join("fence-runtime/src/job")) {
        let source = read(&file);
        let signatures = source.lines().filter(|line| line.starts_with("    pub "));
        for (_, rest) in signatures.filter_map(|line| line.split_once("fn ")) {
            let name = rest.split(['(', '<']).next().unwrap();
            assert!(check.contains(&format!("{name:?}")), "add `{name}` to `check/period.rs`");
            methods += 1;
        }
    }
    assert!(methods > 30, "only {methods} methods were found");
}
