//! The SQL and the compiler error in the documents are real, and so are the pages that code names.

#[path = "../../ui/correction.rs"]
mod correction;

use super::{SOURCES, files, read, root};

fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// The SQL with its placeholders as the manual shows them, and single spaces.
fn normalized(sql: &str) -> String {
    Vec::from_iter(sql.split_whitespace())
        .join(" ")
        .replace("/*prefix*/", "")
        .replace("{leases}", "fenced_job_leases")
        .replace("{clock}", "clock_timestamp()")
        .replace("{now}", "$now")
}

#[test]
fn the_guarantee_quotes_the_real_sql() {
    let page = read(&root().join("fence-runtime/docs/guarantee.md"));
    let mut quotes = blocks(&page, "sql");
    // `tx::control::documented` runs the experiment.
    quotes.retain(|block| !block.contains("Result: "));
    assert!(!quotes.is_empty());
    for quote in quotes.iter().flat_map(|block| block.split("\n\n")) {
        let (comment, sql) = quote.split_once('\n').unwrap();
        let file = comment.strip_prefix("-- ").unwrap();
        let source = normalized(&read(&root().join(file)));
        let mut rest = source.as_str();
        for part in sql.split('…').map(normalized) {
            (_, rest) = rest.split_once(&part).unwrap_or_else(|| panic!("{file} lacks: {part}"));
        }
    }
}

/// The test `ui` compiles both jobs, and compares the recorded error with the compiler's.
#[test]
fn the_readme_shows_the_real_compiler_error() {
    let readme = read(&root().join("README.md"));
    let job = blocks(&readme, "rust")[0];
    let case = read(&root().join("tests/ui/fail/handles/readme.rs"));
    assert!(correction::corrected(&case).unwrap().unwrap().contains(job));

    let unfenced = job
        .replace("run: i64)", "run: i64, app: App)")
        .replace("ctx.complete(async |tx| tx.terminal(finish).await)", "finish.execute(&app.pool)")
        .replace(" // fails if no row changes", "");
    assert!(case.contains(&unfenced));

    let recorded = read(&root().join("tests/ui/fail/handles/readme.stderr"));
    let without_path = recorded.replace(" --> fail/handles/readme.rs\n", "");
    assert!(without_path.starts_with(blocks(&readme, "text")[0]), "{recorded}");
}

/// rustdoc does not check the name of a page in a message.
#[test]
fn messages_and_comments_name_current_pages() {
    let sources = SOURCES.map(|it| files(&root().join(it)));
    let mut missing = Vec::new();
    for file in sources.concat() {
        for rest in read(&file).split("manual::").skip(1) {
            let page = rest.split(|c: char| !c.is_ascii_lowercase() && c != '_').next().unwrap();
            let path = root().join(format!("fence-runtime/docs/{page}.md"));
            if !page.is_empty() && !path.exists() {
                missing.push(format!("{}: {page}", file.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}
