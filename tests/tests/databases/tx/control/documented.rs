//! The experiment on the manual's page `guarantee`, with and without its lock.

use fence_tests::servers::{TestDb, postgres};

const PAGE: &str = include_str!("../../../../../fence-runtime/docs/guarantee.md");

fn experiment() -> &'static str {
    let (_, section) = PAGE.split_once("# Try it").unwrap();
    section.split("```").find_map(|block| block.strip_prefix("sql\n")).unwrap()
}

/// Runs each step in the session that its comment names.
async fn results(experiment: &str) -> Vec<String> {
    let db = postgres().await;
    db.fence().await; // migrates
    let mut a = db.session("a").await;
    let mut b = db.session("b").await;
    let mut results = Vec::new();
    for step in experiment.split("\n\n") {
        let session = if step.starts_with("-- A") { &mut a } else { &mut b };
        let mut values = Vec::new();
        for statement in step.lines().skip(1) {
            values = session.ok(statement).await.values.concat();
        }
        results.push(values.pop().flatten().unwrap_or_else(|| "no row".to_owned()));
    }
    results
}

#[tokio::test]
async fn postgres_gives_the_results_in_the_manual() {
    let comments = experiment().lines().filter_map(|line| line.split_once("Result: "));
    let expected = Vec::from_iter(comments.map(|(_, result)| result));
    assert_eq!(results(experiment()).await, expected);
}

#[tokio::test]
async fn postgres_allows_a_takeover_before_the_commit_without_the_lock() {
    let results = results(&experiment().replace(" FOR KEY SHARE", "")).await;
    assert_eq!(results[..4], ["1", "1", "2", "2"]);
}
