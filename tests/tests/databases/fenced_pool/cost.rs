//! A job without the option sends only the statements in `cost/`, on the same connections.
//!
//! After a deliberate change of fence's SQL, rewrite those files with `FENCE_TEST_RECORD=1`.

use fence_runtime::{Error, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::job,
    parked::HOUR,
    proxy::{Proxy, Route},
    recording::assert_recorded,
    servers::{ConnectOptionsOf, TestDb},
};
use sqlx::pool::PoolOptions;

conformance! { on postgres, mysql, mariadb: a_job_without_the_option_sends_nothing_new }

async fn a_job_without_the_option_sends_nothing_new<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.use_routines(false).await;
    db.sql("CREATE TABLE counters (n int)").await;
    let (proxy, options) = Proxy::before(&db, "a").await;
    let builder = db.builder(PoolOptions::new().connect_lazy_with(options)).holder("a");
    let fence = builder.isolation(fence_runtime::Isolation::ReadCommitted).build().await.unwrap();
    let run_each_kind = async |lease: &str| {
        for (key, end) in [(None, "ok"), (None, "fail"), (Some("a"), "ok"), (Some("b"), "complete")]
        {
            let body = job(lease, move |ctx| {
                Box::pin(async move {
                    ctx.execute(sqlx::query("INSERT INTO counters VALUES (1)")).await?;
                    match end {
                        "complete" => Ok(ctx.complete(async |_| Ok::<_, Error>(())).await?),
                        "fail" => anyhow::bail!("no network"),
                        _ => Ok(()),
                    }
                })
            });
            let work = key.map_or(Work::unnamed(), Work::once);
            assert_eq!(fence.run(body.ttl(HOUR).work(work)).await.is_ok(), end != "fail");
            fence.released().await;
        }
    };
    // The first runs open the connections, in an order that depends on timing.
    run_each_kind("warm").await;
    eventually("three connections are open", async || proxy.open_connections() >= 3).await;
    let connections = proxy.connections();
    proxy.record();
    run_each_kind("sync").await;
    let mut sent = Vec::from_iter(proxy.recorded().iter().map(|it| statements(it)));
    assert_eq!(proxy.connections(), connections);

    sent.retain(|statements| !statements.is_empty());
    sent.sort();
    let sent = sent.join("\n-- another connection\n") + "\n";
    let file = format!("tests/databases/fenced_pool/cost/{}.txt", db.product());
    assert_recorded(&file, &sent);
}

/// One line for each statement: the name of a named one, and else its first two words.
fn statements(requests: &str) -> String {
    const VERBS: [&str; 11] = [
        "BEGIN", "COMMIT", "DELETE", "END", "INSERT", "RELEASE", "ROLLBACK", "SELECT", "SET",
        "START", "UPDATE",
    ];
    // A message's length precedes its text, and can end in a letter.
    let requests = requests.replace("BEGIN", " BEGIN");
    let found = requests.split([';', '\0']).filter_map(|statement| {
        let words = statement.split(|c: char| !c.is_ascii_alphabetic() && c != '_');
        let words = Vec::from_iter(words.filter(|word| word.len() > 1));
        let is_known = |word: &&str| word.starts_with("fence_") || VERBS.contains(word);
        let first = words.iter().position(is_known)?;
        let length = if words[first].starts_with("fence_") { 1 } else { 2 };
        Some(Vec::from_iter(words[first..].iter().take(length).copied()).join(" "))
    });
    Vec::from_iter(found).join("\n")
}
