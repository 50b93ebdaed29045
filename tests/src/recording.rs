//! Compares what a test has recorded with a file in the repository.

use std::path::Path;

/// Compares `found` with this file of the package. If `FENCE_TEST_RECORD` is set, it rewrites the
/// file instead.
///
/// # Panics
/// At the first line that differs.
#[track_caller]
pub fn assert_recorded(file: &str, found: &str) {
    const FIX: &str = "If the change is deliberate, run this test with FENCE_TEST_RECORD=1. \
                       Then `git diff` shows all differences";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    if std::env::var_os("FENCE_TEST_RECORD").is_some() {
        return std::fs::write(path, found).unwrap();
    }
    let expected = std::fs::read_to_string(path);
    let expected = expected.unwrap_or_else(|error| panic!("tests/{file}: {error}. {FIX}"));
    if expected.lines().eq(found.lines()) {
        return;
    }
    let equal = expected.lines().zip(found.lines()).take_while(|(a, b)| a == b).count();
    panic!(
        "tests/{file}:{} differs\nexpected: {}\n   found: {}\n{FIX}",
        equal + 1,
        expected.lines().nth(equal).unwrap_or("(the end)"),
        found.lines().nth(equal).unwrap_or("(the end)"),
    );
}
