//! The manual shows the tested jobs of the examples, with PostgreSQL in place of SQLite.

/// The code without its visibility, white space and commas, which formatting changes.
fn normalized(code: &str) -> String {
    code.replace("pub(crate)", "").replace([' ', '\n', ','], "")
}

fn assert_shown(page: &str, code: &str) {
    let code = code.replace("Sqlite", "Postgres").replace("unixepoch()", "now()");
    assert!(normalized(page).contains(&normalized(&code)), "the page lacks:\n{code}");
}

#[test]
fn the_manual_shows_the_tested_backfill() {
    let source = include_str!("../../../../examples/backfill/job.rs");
    let (_, job) = source.split_once("use super::Id;").unwrap();
    assert_shown(include_str!("../../../../fence-runtime/docs/steps.md"), job);
}

#[test]
fn the_manual_shows_the_tested_mailing() {
    let page = include_str!("../../../../fence-runtime/docs/side_effects.md");
    let page = page.replace("* interval '1 second'", "");
    let source = include_str!("../../../../examples/mailing/job.rs");
    let position = |text| source.find(text).unwrap();
    assert_shown(&page, &source[position("const DUE")..position("#[fenced_job")]);
    assert_shown(&page, &source[position("async fn send_page")..]);
}

/// rustdoc does not compile these excerpts, and `layout::examples` checks only code that writes.
#[test]
fn the_manual_shows_excerpts_of_tested_jobs() {
    let steps = include_str!("../../../../fence-runtime/docs/steps.md");
    let run_due = include_str!("../../../../fence-runtime/docs/api/Scheduler.run_due.md");
    for (page, tested) in [
        (steps, include_str!("pages/shown/refusal.rs")),
        (run_due, include_str!("pages/shown/run_due.rs")),
    ] {
        let (_, rest) = page.split_once("```rust,ignore\n").unwrap();
        let (excerpt, _) = rest.split_once("```").unwrap();
        assert!(normalized(tested).contains(&normalized(excerpt)), "{excerpt}");
    }
}
