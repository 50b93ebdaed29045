//! Two replicas run 1,000 payouts or rollups while the links to the workers break again and again.

use std::time::Duration;

use fence_runtime::{
    Fence, FenceCtx, fenced_job,
    sqlx::{Executor, Postgres, query, query_scalar},
};
use fence_tests::{citus::Citus, proxy::Mode, seeded_rng};
use tokio::time::{sleep, timeout};

const PAYOUTS: i64 = 1000;
const OPEN: &str = "SELECT id FROM payouts WHERE balance IS NULL";

/// No constraint would stop a second debit. The credit is on the other worker for half of them.
#[fenced_job(lease = "payout:{id}", once = "pay", backoff = "100ms..1s", max_attempts = 100)]
async fn pay_out(ctx: &FenceCtx<Postgres>, id: i64) -> anyhow::Result<()> {
    let debit = query("INSERT INTO ledger VALUES ($1, -100)").bind(id);
    ctx.step("debit", async |tx| debit.execute(tx.executor()).await.map(drop)).await?;
    let credit = query("INSERT INTO ledger VALUES ($1, 1), ($2, 99)").bind(id).bind(-id);
    ctx.step("credit", async |tx| credit.execute(tx.executor()).await.map(drop)).await?;
    ctx.complete(async |tx| {
        let sum = query_scalar("SELECT sum(cents)::bigint FROM ledger WHERE abs(account) = $1");
        let balance: i64 = sum.bind(id).fetch_one(tx.executor()).await?;
        tx.terminal(query("UPDATE payouts SET balance = $2 WHERE id = $1").bind(id).bind(balance))
            .await?;
        Ok(())
    })
    .await
}

/// Returns the number of faults, once every payout is done.
async fn break_links(citus: &Citus) -> u32 {
    // Commands end with a zero byte. The first is the commit that Citus sends without two phases.
    const COMMANDS: [&str; 5] =
        ["COMMIT\0", "COMMIT PREPARED", "PREPARE TRANSACTION", "INSERT", "COPY"];
    let mut rng = seeded_rng();
    let mut faults = 0;
    while citus.pool.fetch_optional(OPEN).await.unwrap().is_some() {
        let link = &citus.links[rng.usize(..2)];
        let command = rng.choice(COMMANDS).unwrap();
        if rng.bool() {
            link.set_at(command, Mode::Cut);
        } else {
            // The command arrives, and only its response is lost.
            link.deliver();
            link.sever_at(command, Mode::Pass);
        }
        sleep(Duration::from_millis(200)).await;
        if !link.is_armed() {
            faults += 1;
        }
        // Not `cut`, which can wait for ever for a connection that is severed at the same moment.
        link.set(Mode::Cut);
        sleep(Duration::from_millis(20)).await;
        link.set(Mode::Pass);
        citus.recover().await;
        sleep(Duration::from_millis(500)).await;
    }
    faults
}

/// Citus sends this INSERT as COPY, over the connections of its SELECT.
#[fenced_job(lease = "rollup:{id}", once = "sum", backoff = "100ms..1s", max_attempts = 100)]
async fn roll_up(ctx: &FenceCtx<Postgres>, id: i64) -> anyhow::Result<()> {
    let sum = "INSERT INTO totals SELECT cents * $1, count(*) FROM ledger GROUP BY cents";
    ctx.step("sum", async |tx| query(sum).bind(id).execute(tx.executor()).await.map(drop)).await?;
    let close = query("UPDATE payouts SET balance = 0 WHERE id = $1").bind(id);
    Ok(ctx.complete(async |tx| tx.terminal(close).await.map(drop)).await?)
}

async fn run_while_links_are_cut(citus: &Citus, schedule: impl Fn(&Fence<Postgres>)) {
    citus.sql("CREATE TABLE payouts (id bigint PRIMARY KEY, balance bigint)").await;
    citus.sql(format!("INSERT INTO payouts SELECT generate_series(1, {PAYOUTS})")).await;
    let replicas = [citus.fence().await, citus.fence().await];
    replicas.iter().for_each(schedule);
    let faults = timeout(Duration::from_secs(1200), break_links(citus)).await.expect("an end");
    for fence in &replicas {
        fence.shutdown(Duration::from_secs(30)).await;
    }
    citus.recover().await;
    println!("{faults} faults");
    assert!(faults >= 10, "only {faults} faults");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rollup_has_its_rows_once_while_links_are_cut() {
    let citus = Citus::open().await;
    citus.sql("INSERT INTO ledger SELECT n, n % 2 * 2 - 1 FROM generate_series(1, 20) n").await;
    citus.sql("CREATE TABLE totals (id bigint, entries bigint)").await;
    citus.sql("SELECT create_distributed_table('totals', 'id', colocate_with => 'ledger')").await;
    let all = async || anyhow::Ok(1..=PAYOUTS);
    run_while_links_are_cut(&citus, |it| _ = it.scheduler().each(all, roll_up).spawn()).await;
    for counted in ["*", "DISTINCT id"] {
        let sql = format!("SELECT count({counted}) FROM totals WHERE entries = 10");
        assert_eq!(citus.int(&sql).await, 2 * PAYOUTS, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_payout_is_debited_once_while_links_are_cut() {
    let citus = Citus::open().await;
    let all = async || anyhow::Ok(1..=PAYOUTS);
    run_while_links_are_cut(&citus, |it| _ = it.scheduler().each(all, pay_out).spawn()).await;
    for cents in [-100, 1, 99] {
        for counted in ["*", "DISTINCT account"] {
            let sql = format!("SELECT count({counted}) FROM ledger WHERE cents = {cents}");
            assert_eq!(citus.int(&sql).await, PAYOUTS, "{sql}");
        }
    }
    assert_eq!(citus.int("SELECT count(*) FROM payouts WHERE balance = 0").await, PAYOUTS);
}
