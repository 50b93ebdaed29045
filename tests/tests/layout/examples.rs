//! Every example that writes rows, or that rustdoc skips, is run by a test.
//!
//! A test includes the example from its page or its file. If no test calls it, the lint `dead_code`
//! reports that. Tests read SQL from the page itself.

use std::path::{Path, PathBuf};

use fence_tests_pages::EXAMPLES;
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};

use super::{SOURCES, files, links::all_pages, read, root};

/// Each page with SQL that writes, the number of those blocks, and the test that reads the page.
const SQL: [(&str, usize, &str); 7] = [
    ("docs/guarantee.md", 2, "layout/manual.rs"),
    ("docs/incidents.md", 1, "databases/protect/backfill.rs"),
    ("docs/schedules.md", 1, "simulation/documented.rs"),
    ("docs/side_effects.md", 1, "scenarios/recipes/delivery.rs"),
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

fn documents() -> Vec<PathBuf> {
    let sources = SOURCES.map(|it| files(&root().join(it)));
    [all_pages(), sources.concat()].concat()
}

fn test_sources() -> String {
    let mut sources = files(&root().join("tests"));
    sources.retain(|file| file.extension().is_some_and(|extension| extension == "rs"));
    sources.retain(|file| !file.starts_with(root().join("tests/pages")));
    String::from_iter(sources.iter().map(|file| read(file)))
}

#[test]
fn a_test_includes_each_rust_example_that_writes_or_is_ignored() {
    let tests = test_sources();
    for example in EXAMPLES.iter().filter(|example| example.is_ignored || writes(example.code)) {
        let include = format!("include_example!({:?})", example.name);
        assert!(tests.contains(&include), "run this example in a test: {include}");
    }
    for file in documents() {
        for block in writing_blocks(&file, &["rust", "", "no_run", "ignore"]) {
            let can_be_included = EXAMPLES.iter().any(|example| example.code.contains(&block));
            assert!(can_be_included, "move this from {} to a page:\n{block}", file.display());
        }
    }
}

#[test]
fn a_test_includes_each_recipe() {
    let tests = test_sources();
    for folder in ["examples/drivers", "examples/recipes"] {
        for file in files(&root().join(folder)) {
            let name = file.file_name().unwrap().to_str().unwrap();
            let is_code = file.extension().is_some_and(|it| it == "rs" || it == "sql");
            assert!(!is_code || tests.contains(&format!("{folder}/{name}\")")), "test {name}");
        }
    }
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
