//! The levels at which sqlx logs the statements of a job, and those of fence.

use fence_runtime::Backend;
use fence_tests::{
    parked::{OFTEN, renewals},
    process::{database_of_this_process, process},
    servers::ConnectOptionsOf,
};
use sqlx::{ConnectOptions, MySql, Pool, Postgres, Sqlite};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    polls_and_renewals_are_logged_below_the_queries_of_a_job,
    a_pool_without_a_statement_log_stays_silent,
}

const POOL_LEVEL: &str = "FENCE_TEST_POOL_LEVEL";
const IN_POLL: &str = "AS retired_at";
const IN_RENEWAL: &str = "rule_name";
const BUILT: &str = "the fence is built";

/// What sqlx logs after `build`. A process of its own has one subscriber for all its threads.
async fn statements<D: TestDb>(db: D, pool_level: &str) -> Vec<String> {
    let app = App::new(db).await;
    let mut service = process("verdicts::statement_log::logging_service", app.db.url());
    let output = service.env(POOL_LEVEL, pool_level).output().await.unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{log}");
    let lines = log.split_once(BUILT).unwrap().1.lines();
    lines.filter(|line| line.contains("sqlx::query")).map(str::to_owned).collect()
}

async fn polls_and_renewals_are_logged_below_the_queries_of_a_job<D: TestDb>(db: D) {
    let lines = statements(db, "debug").await;
    let (visible, hidden): (Vec<_>, Vec<_>) = lines.iter().partition(|it| it.starts_with("DEBUG"));
    assert!(visible.iter().any(|line| line.contains(INSERT)));
    for part in [IN_POLL, IN_RENEWAL] {
        assert_eq!(visible.iter().find(|line| line.contains(part)), None);
        assert!(hidden.iter().any(|line| line.starts_with("TRACE") && line.contains(part)));
    }
}

async fn a_pool_without_a_statement_log_stays_silent<D: TestDb>(db: D) {
    assert_eq!(statements(db, "off").await.first(), None);
}

#[tokio::test]
#[ignore = "a child process of another test"]
async fn logging_service() {
    let url = database_of_this_process();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
    let subscriber = subscriber.without_time().with_ansi(false).with_thread_names(true);
    subscriber.with_writer(std::io::stderr).init();
    match url.split_once(':').unwrap().0 {
        "sqlite" => serve::<Sqlite>(&url).await,
        "mysql" | "mariadb" => serve::<MySql>(&url).await,
        _ => serve::<Postgres>(&url).await,
    }
}

async fn serve<DB: Backend>(url: &str) {
    let level = std::env::var(POOL_LEVEL).unwrap().parse().unwrap();
    let options: ConnectOptionsOf<DB> = url.parse().unwrap();
    // No statement counts as slow, even if the machine stalls.
    let options = options.log_slow_statements("warn".parse().unwrap(), HOUR).log_statements(level);
    let fence = fence_tests::builder(Pool::<DB>::connect_lazy_with(options)).build().await.unwrap();
    tracing::info!("{BUILT}");
    let payout = || {
        let fence = fence.clone();
        let payout = job("payout", move |ctx| {
            Box::pin(async move {
                renewals(&fence, "payout", 1).await;
                let mut tx = ctx.begin().await?;
                tx.terminal(sqlx::query(INSERT)).await?;
                tx.commit().await
            })
        });
        payout.ttl(HOUR).renew(OFTEN).work(Work::once("pay"))
    };
    assert_eq!(fence.scheduler().job(payout).run_due().await.unwrap().succeeded, 1);
}
