//! Follows the two procedures of `incidents.md` from the page's text, after the database has gone
//! back to the middle of payouts and of a monthly period.

mod service;

use std::time::SystemTime;

use fence_tests::{
    app::eventually,
    conformance, log,
    servers::{Cluster, PostgresDb, TestDb},
};
use sqlx::ConnectOptions;
use tracing::Level;

use self::service::Service;
use crate::support::fence;

const PAGE: &str = include_str!("../../../../fence-runtime/docs/incidents.md");
const FENCE_TABLES: [&str; 8] =
    ["leases", "done", "schedules", "names", "spans", "work", "steps", "history"];

conformance! { on postgres, sqlite, mysql, mariadb:
    the_steps_for_a_restore_book_everything_once,
    creating_the_tables_is_logged,
}

/// The numbered steps under this heading, each on one line.
fn steps(heading: &str) -> Vec<String> {
    let (_, section) = PAGE.split_once(&format!("### {heading}\n")).unwrap();
    let list = section.split("\n\n").map(str::trim).find(|it| it.starts_with("1. ")).unwrap();
    let list = list.replace("\n   ", " ");
    list.lines().map(|step| step.split_once(". ").unwrap().1.to_owned()).collect()
}

/// Does what a step says about the replicas, and runs its commands.
async fn follow<D: TestDb>(step: &str, service: &mut Service<D>, url: &str) {
    println!("{step}");
    if step.starts_with("Stop every replica") {
        service.stop().await;
    } else if step.starts_with("Start the replicas") {
        service.start().await;
    } else if step.starts_with("Restart every replica") {
        service.restart_one_at_a_time().await;
    } else if step.starts_with("[Reconcile your data]") {
        service.insert_payouts_that_only_the_bank_knows().await;
    } else if step.starts_with("[Run what is left]") {
        for step in steps("Run what is left") {
            Box::pin(follow(&step, service, url)).await;
        }
    } else if step.starts_with("Wait five minutes") {
        service.catch_up().await;
    } else {
        assert!(step.contains("`fence "), "the test does not know this step");
    }
    let floor = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    for command in step.split('`').filter_map(|code| code.strip_prefix("fence ")) {
        let command = command.replace("$floor", &floor.to_string());
        let asks = command.starts_with("raise-floor") || command.starts_with("retry");
        fence(url, &format!("{command} {}", if asks { "--yes" } else { "" }), 0);
    }
}

async fn the_steps_for_a_restore_book_everything_once<D: TestDb>(db: D) {
    let mut tables = vec!["payouts".to_owned(), "ledger".to_owned()];
    tables.extend(FENCE_TABLES.map(|table| format!("fenced_job_{table}")));
    let mut service = Service::<D>::halfway(db.pool().clone()).await;
    for table in &tables {
        db.sql(format!("CREATE TABLE backup_{table} AS SELECT * FROM {table}")).await;
    }
    service.finish().await;

    for step in steps("Restore a backup") {
        if !step.starts_with("Restore your tables") {
            follow(&step, &mut service, db.url()).await;
            continue;
        }
        assert!(service.is_stopped(), "jobs would run on half-restored tables");
        for table in &tables {
            db.sql(format!("DELETE FROM {table}")).await;
            db.sql(format!("INSERT INTO {table} SELECT * FROM backup_{table}")).await;
        }
        service.assert_is_halfway().await;
    }
    service.assert_is_repaired().await;
}

#[cfg(feature = "servers")]
#[tokio::test(flavor = "multi_thread")]
async fn an_asynchronous_failover_is_reported_and_its_steps_book_everything_once() {
    log::capture();
    let cluster = Cluster::start().await;
    let Cluster { primary, standby, .. } = &cluster;
    let pool = primary.pool("web");
    let mut service = Service::<PostgresDb>::halfway(pool.clone()).await;
    standby.catch_up(primary).await;
    standby.stop().await;
    service.finish().await;

    let url = standby.options("on-call").to_url_lossy();
    for step in steps("Repair a failover that has lost commits") {
        if !step.starts_with("Make sure that the old primary is down") {
            follow(&step, &mut service, url.as_str()).await;
            continue;
        }
        primary.crash().await;
        standby.start().await;
        standby.promote().await;
        // As behind a proxy, the replica reaches the new primary without a restart.
        pool.set_connect_options(standby.options("web"));
        let is_report = |line: &log::Line| {
            line.level == Level::ERROR && line.message.contains("the database has lost commits")
        };
        let is_reported = async || service.log_of_payouts().iter().any(is_report);
        eventually("the loss is reported", is_reported).await;
        service.assert_is_halfway().await;
    }
    service.assert_is_repaired().await;
}

async fn creating_the_tables_is_logged<D: TestDb>(db: D) {
    log::capture();
    let is_creation = |line: &log::Line| {
        line.level == Level::INFO && line.message.starts_with("created fence's tables")
    };
    let creations = || log::here().into_iter().filter(is_creation).count();
    db.fence().await;
    assert_eq!(creations(), 1);
    db.sql("DELETE FROM fenced_job_migrations WHERE version >= 10").await;
    db.fence().await;
    assert_eq!(creations(), 1, "an upgrade creates no lease table");
}
