//! The incidents of the manual's page `incidents`, with two real replicas.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use fence_runtime::{Backend, Fence, FenceCtx, fenced_job};
use fence_tests::{app::eventually, conformance, servers::TestDb};
use tokio::task::JoinHandle;

use crate::support::{PASSWORD, fence};

conformance! { on postgres, sqlite, mysql, mariadb:
    an_outage_is_repaired_with_one_command,
    waiting_ends_when_nothing_can_run,
    a_job_is_paused_written_off_and_retired,
}

const YEAR: Duration = Duration::from_hours(365 * 24);

#[derive(Default)]
struct Bank {
    /// Tenants below this fail, except in their latest period.
    failing: u32,
    tenants: u32,
    invoices: Vec<(u32, SystemTime)>,
}

type Shared = Arc<Mutex<Bank>>;

#[fenced_job(
    lease = "tenant:{tenant}", every = "365d", starts = *since, catch_up = 3, max_attempts = 1,
    ttl = "1h"
)]
async fn bill<DB: Backend>(
    ctx: &FenceCtx<DB>,
    tenant: u32,
    since: SystemTime,
    bank: Shared,
) -> anyhow::Result<()> {
    let (period, mut bank) = (ctx.period()?, bank.lock().unwrap());
    anyhow::ensure!(
        tenant >= bank.failing || period.next() > SystemTime::now(),
        "https://app:{PASSWORD}@bank/{tenant} returned {{\n  \"status\": 503\n}}"
    );
    bank.invoices.push((tenant, period.at()));
    Ok(())
}

fn replica<DB: Backend>(fence: &Fence<DB>, bank: &Shared) -> JoinHandle<()> {
    let (since, list, bank) = (SystemTime::now() - 4 * YEAR, bank.clone(), bank.clone());
    let tenants = move || std::future::ready(anyhow::Ok(0..list.lock().unwrap().tenants));
    let scheduler = fence.scheduler().each(tenants, move |it| bill(it, since, bank.clone()));
    let often = Duration::from_millis(50);
    scheduler.poll_interval(often).reload_interval(often).spawn()
}

/// Four of six tenants lack three of their four periods.
async fn outage<D: TestDb>(db: &D) -> (Fence<D::Db>, Shared, JoinHandle<()>) {
    let service = db.fence().await;
    let bank = Arc::new(Mutex::new(Bank { failing: 4, tenants: 6, invoices: Vec::new() }));
    let replica = replica(&service, &bank);
    let rows = "SELECT count(*) + (SELECT count(*) FROM fenced_job_done) FROM fenced_job_work \
                WHERE state = 'unfinished'";
    eventually("all periods are tried", async || db.int(rows).await == 24).await;
    (service, bank, replica)
}

/// Without blocking the replicas, which share the test's runtime.
async fn run(db: &impl TestDb, arguments: &'static str, code: i32, parts: &'static [&str]) {
    let url = db.url().to_owned();
    let run = move || {
        let output = fence(&url, arguments, code);
        output.has(parts);
        for line in ["No work is unfinished", "is paused"].iter().filter(|it| parts.contains(it)) {
            assert_eq!(output.count(line), 1, "{line}");
        }
    };
    tokio::task::spawn_blocking(run).await.unwrap();
}

async fn an_outage_is_repaired_with_one_command<D: TestDb>(db: D) {
    let (_service, bank, _replica) = outage(&db).await;
    let stored = format!("SELECT count(*) FROM fenced_job_work WHERE outcome LIKE '%{PASSWORD}%'");
    assert_eq!(db.int(stored).await, 0);
    run(&db, "jobs", 0, &["bill", "unfinished  4 unfinished, 2 ok  12"]).await;
    let grouped =
        &["     12  given_up  failed: https://app:***@bank/0 returned { \"status\": 503 }"];
    run(&db, "unfinished --job bill", 0, grouped).await;
    run(&db, "unfinished bill --at 730d", 0, &["4 units of work unfinished"]).await;
    run(&db, "retry --job bill --dry-run", 0, &["12 units"]).await;
    run(&db, "retry --job bill -m why", 4, &["12 units", "add --yes"]).await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 0);

    bank.lock().unwrap().failing = 1;
    run(&db, "retry --job bill -y -m why --wait", 1, &["3 units of work unfinished"]).await;
    bank.lock().unwrap().failing = 0;
    let _other = replica(&db.fence().await, &bank);
    let retry = || run(&db, "retry --job bill -y -m why --wait", 0, &["No work is unfinished"]);
    tokio::join!(retry(), retry());
    retry().await;
    run(&db, "status --check", 0, &["6 ok"]).await;
    let mut invoices = bank.lock().unwrap().invoices.clone();
    let all = invoices.len();
    invoices.sort();
    invoices.dedup();
    assert_eq!((all, invoices.len()), (24, 24));
}

async fn waiting_ends_when_nothing_can_run<D: TestDb>(db: D) {
    let (service, bank, replica) = outage(&db).await;
    service.shutdown(Duration::from_secs(60)).await;
    replica.await.unwrap();
    let stalled = &["no scheduler has started a retry", "still pending: 3"];
    run(&db, "retry tenant:1 -y -m why --wait --timeout 0s", 1, stalled).await;
    run(&db, "jobs", 0, &["3 requests pending"]).await;
    run(&db, "pause --all -m why", 0, &[]).await;
    run(&db, "retry --all -y -m why --wait", 1, &["9 units of work; 3 had one", "is paused"]).await;

    // The requests outlast the commands that stopped waiting for them.
    run(&db, "resume --all -m why", 0, &["Resumed everything"]).await;
    bank.lock().unwrap().failing = 0;
    let _replica = self::replica(&db.fence().await, &bank);
    eventually("the retries run", async || bank.lock().unwrap().invoices.len() == 24).await;
}

async fn a_job_is_paused_written_off_and_retired<D: TestDb>(db: D) {
    let (service, bank, replica) = outage(&db).await;
    for mistyped in [
        "retry --job bil -y -m why",
        "dismiss --job bil -y -m why",
        "retire --job bil -y -m why",
        "pause --job bil -m why",
        "resume --job bil -m why",
        "history --job bil",
        "unfinished --job bil",
        "jobs blil",
        "pause --job app::jobs::bill -m why",
    ] {
        run(&db, mistyped, 2, &[r#"Did you mean "bill"?"#]).await;
    }
    for vague in [
        "dismiss -y -m why",
        "dismiss --prefix= -y -m why",
        "dismiss --job bill --key= -y -m why",
        "retire tenant:1 --prefix tenant:2 -m why",
        "pause -m why",
        "retire -m x",
    ] {
        run(&db, vague, 2, &[]).await;
    }
    run(&db, "pause bill -m why", 2, &["use --job"]).await;
    run(&db, "trigger bill -m why", 2, &["`fence status --job \"bill\"`"]).await;
    run(&db, "status --job bill", 0, &["tenant:0"]).await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 0);

    run(&db, "pause tenant:0 -m own", 0, &[]).await;
    run(&db, "status --health given-up", 0, &["1 paused in all"]).await;
    run(&db, "pause --job bill -m prices", 0, &["including future ones"]).await;
    bank.lock().unwrap().tenants = 7;
    let registered = "SELECT count(*) FROM fenced_job_schedules";
    eventually("a tenant is added", async || db.int(registered).await == 7).await;
    run(&db, "jobs", 0, &["4 unfinished, 3 paused", "paused: prices"]).await;
    run(&db, "status tenant:6", 0, &["Job paused", "never"]).await;
    run(&db, "resume --job bill -m why", 0, &["still paused: 1 lease"]).await;
    eventually("it is billed", async || bank.lock().unwrap().invoices.len() == 16).await;

    let other = fence_runtime::Work::every(YEAR, Duration::from_secs(86_399)).name("audit");
    service.run(fence_tests::jobs::token_of("audit").work(other.required(true))).await.unwrap();
    let key = db.text("SELECT work_key FROM fenced_job_done WHERE lease_name = 'audit'").await;
    let of_another_job = format!("unfinished --job bill --key {}", key.unwrap()).leak();
    for mistyped in [
        of_another_job,
        "dismiss --job bill --key 2026-13 -m why",
        "retry --job bill --key 2026-13 -y -m why --wait",
        "cancel --job bill --key 2026-13 -y -m why",
        "unfinished --key 2026-13",
        "retry --job bill --at 2999-01-01 --dry-run",
        "unfinished --at 1999-01-01",
    ] {
        run(&db, mistyped, 2, &["knows no work with --"]).await;
    }
    run(&db, "dismiss --job bill -m why", 4, &["12 units"]).await;
    run(&db, "dismiss --job bill --at 730d -y -m why", 0, &["Dismissed 4 units"]).await;
    // Work that is dismissed or done is known, so a command can be repeated.
    for resolved in ["dismiss --job bill --at 730d -m why", "unfinished tenant:5 --key 2"] {
        run(&db, resolved, 0, &[]).await;
    }
    run(&db, "unfinished --at 730d", 0, &["another key or time: 8 units"]).await;
    run(&db, "history bill --outcome dismiss,paused", 0, &["dismiss", "prices"]).await;
    service.shutdown(Duration::from_secs(60)).await;
    replica.await.unwrap();
    run(&db, "retire --job bill -m why", 4, &["on 7 leases"]).await;
    run(&db, "retire --job bill -y -m why", 0, &["on 7 leases", "stays unfinished"]).await;
    run(&db, "unfinished", 0, &["is retired", "To close it without running it"]).await;
    run(&db, "retry --job bill -y -m why", 0, &["8 units of work cannot be retried"]).await;
    run(&db, "dismiss --all -y -m why", 0, &["Dismissed 8 units"]).await;
    run(&db, "jobs", 0, &["bill   retired"]).await;
    run(&db, "pause --job bill -m why", 0, &["pause that too"]).await;
}
