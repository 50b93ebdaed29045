//! Every example that writes rows is run by a test.
//!
//! A test has a copy of each Rust item that writes. If no test calls it, the lint `dead_code`
//! reports the copy. Tests read SQL from the page itself.

use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};

use super::{SOURCES, files, links::all_pages, read, root};

/// The files and folders with the tested copies.
const COPIES: [&str; 6] = [
    "tests/tests/scenarios/recipes/pages/shown",
    "tests/tests/simulation/documented",
    "tests/tests/databases/tx/maintenance/recipe.rs",
    "tests/drivers/tests/sealed/documented.rs",
    "tests/drivers/tests/attached/shown",
    "tests/old_driver/src/lib.rs",
];

/// It is written for SQLite. The manual shows it for PostgreSQL, where `recipes` runs it too.
const BACKFILL: &str = "examples/backfill/job.rs";

/// Each page with SQL that writes, the number of those blocks, and the test that reads the page.
const SQL: [(&str, usize, &str); 7] = [
    ("docs/guarantee.md", 5, "layout/manual.rs"),
    ("docs/schedules.md", 1, "simulation/documented.rs"),
    ("docs/side_effects.md", 1, "scenarios/recipes/pages/calls.rs"),
    ("docs/unfenced_writes.md", 1, "databases/protect/backfill.rs"),
    ("migrations/moving.md", 2, "databases/schema/upgrade/copies.rs"),
    ("migrations/tables.md", 1, "scenarios/recipes/pages/operator.rs"),
    ("migrations/upgrading.md", 1, "databases/protect/obsolete.rs"),
];

/// Whether the code has a writing statement, or uses a fenced transaction for a query.
fn writes(code: &str) -> bool {
    const CALLS: [&str; 5] =
        [".terminal", "ctx.execute(", "tx.executor()", "tx.connection()", "tx.orm()"];
    let text = code.to_lowercase().replace(['"', '('], " ");
    let words = Vec::from_iter(text.split_whitespace());
    let starts_a_write = |at: usize| {
        matches!(
            words[at..],
            ["insert" | "replace" | "merge" | "ignore", "into", ..]
                | ["delete", "from", ..]
                | ["update", _, "set", ..]
                | ["update", _, _, "set", ..]
                | ["truncate", ..]
        )
    };
    (0..words.len()).any(starts_a_write) || CALLS.iter().any(|call| code.contains(call))
}

/// The text of a page, or the doc comments of a source file without their hidden lines.
fn markdown(file: &Path) -> String {
    let text = read(file);
    if file.extension().is_some_and(|extension| extension == "md") {
        return text;
    }
    let lines = text.lines().map(str::trim_start);
    let docs = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    Vec::from_iter(docs.filter(|line| !line.starts_with(" # "))).join("\n")
}

/// The code blocks in one of these languages that write, except those that must not compile.
fn writing_blocks(file: &Path, languages: &[&str]) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut open = None::<String>;
    for event in Parser::new(&markdown(file)) {
        match (event, &mut open) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))), _) => {
                let language = info.split(',').next().unwrap();
                let is_wanted = languages.contains(&language) && !info.contains("compile_fail");
                open = is_wanted.then(String::new);
            }
            (Event::Text(text), Some(block)) => block.push_str(&text),
            (Event::End(TagEnd::CodeBlock), _) => blocks.extend(open.take()),
            _ => {}
        }
    }
    blocks.retain(|block| writes(block));
    blocks
}

/// Splits code at each empty line that is not followed by an indented one.
fn items(code: &str) -> Vec<String> {
    let mut items = Vec::<String>::new();
    for paragraph in code.split("\n\n") {
        match items.last_mut() {
            Some(item) if paragraph.starts_with(' ') => item.extend(["\n\n", paragraph]),
            _ => items.push(paragraph.to_owned()),
        }
    }
    items
}

/// The code without its visibility, white space and commas, which formatting changes.
fn normalized(code: &str) -> String {
    code.replace("pub(crate) ", "").replace("pub ", "").replace([' ', '\n', ','], "")
}

fn documents() -> Vec<PathBuf> {
    let sources = SOURCES.map(|it| files(&root().join(it)));
    [all_pages(), sources.concat()].concat()
}

#[test]
fn a_test_has_each_rust_example_that_writes() {
    let copies = COPIES.iter().flat_map(|path| files(&root().join(path)));
    let mut tested = String::from_iter(copies.map(|file| read(&file)));
    tested += &read(&root().join(BACKFILL)).replace("Sqlite", "Postgres");
    let tested = normalized(&tested);

    let mut untested = Vec::new();
    for file in documents() {
        let blocks = writing_blocks(&file, &["rust", "", "no_run", "ignore"]);
        for item in blocks.iter().flat_map(|block| items(block)) {
            // The job's options, its reads and the tutorial's fence decide what it writes.
            let parts = ["#[fenced_job", "SELECT", "fn build_fence"];
            let matters = writes(&item) || parts.iter().any(|part| item.contains(part));
            if matters && !tested.contains(&normalized(&item)) {
                untested.push(format!("{}:\n{item}", file.display()));
            }
        }
    }
    let untested = untested.join("\n\n");
    assert!(untested.is_empty(), "copy this to {}, and run it in a test:\n{untested}", COPIES[0]);
}

#[test]
fn a_test_reads_each_sql_example_that_writes() {
    for file in documents() {
        let listed = SQL.iter().find(|(page, ..)| file.ends_with(page));
        let tested = listed.map_or(0, |(_, blocks, _)| *blocks);
        let found = writing_blocks(&file, &["sql"]).len();
        assert_eq!(found, tested, "run the SQL of {} in a test, and list it", file.display());
    }
    for (page, _, test) in SQL {
        let source = read(&root().join("tests/tests").join(test));
        assert!(source.contains(page), "{test} does not read {page}");
    }
}
