//! Text from users is bounded and cleaned before it reaches an error, a log or a row.

use fence_runtime::{LeaseName, Work};
use fence_tests::{
    app::RUNS,
    conformance,
    jobs::token_of,
    owner::{Act::Execute, Owner},
    parked::row,
    servers::TestDb,
};

conformance! { on postgres, sqlite, mysql, mariadb: errors_and_statuses_are_short_and_clean }

async fn errors_and_statuses_are_short_and_clean<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let word = "x".repeat(100_000);
    let text = format!("\u{1b}[2J\u{202e}{word}");
    let mut a = Owner::start(&db, "a", "held").await.unwrap();
    let mut write = async |sql| a.run(Execute(sql)).await.unwrap_err().message;
    let run = async |job| fence.run(job).await.unwrap_err().to_string();
    let mut found = vec![
        ("lease name", LeaseName::new(text.clone()).unwrap_err().to_string()),
        ("work key", run(token_of("free").work(Work::once(text.repeat(100)))).await),
        ("verb", write(word).await),
        ("statement", write(format!("DELETE FROM runs WHERE status = '{text}'")).await),
        ("server's message", write(format!("DELETE FROM \"{text}\"")).await),
    ];
    // An operator's SQL or an older release may have written the row.
    if D::NAME == "mysql" {
        // The columns hold less than this text, but `build` accepts wider ones.
        let wide = "LONGTEXT CHARACTER SET utf8mb4";
        db.sql(format!(
            "ALTER TABLE fenced_job_leases MODIFY paused {wide}, MODIFY progress {wide}"
        ))
        .await;
    }
    db.sql(format!("UPDATE fenced_job_leases SET paused = '{text}', progress = '{text}'")).await;
    found.push(("pause", run(token_of("held")).await));
    let status = row(&fence, "held").await;
    found.extend([("paused", status.paused.unwrap()), ("progress", status.progress.unwrap())]);
    found.retain(|(_, text)| text.len() > 2500 || text.contains(['\u{1b}', '\u{202e}']));
    assert!(found.is_empty(), "{:?}", found.iter().map(|(what, _)| what).collect::<Vec<_>>());
}
