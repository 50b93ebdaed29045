//! The service's tables, and what they must contain.

use fence_tests::{app::eventually, servers::TestDb};

use crate::jobs::{BRANCHES, PARTITIONS, TENANTS};

/// `tenant` is the tenant that the code works for, and `seen` the one that its session had. No
/// table has a unique key, so that repeated work shows.
pub const TABLES: &str = "
    CREATE TABLE entries (tenant bigint, seen bigint, booked_at bigint);
    CREATE INDEX entries_by_time ON entries (booked_at);
    CREATE TABLE closings (since bigint, till bigint, entries bigint);
    CREATE TABLE charges (tenant bigint, seen bigint, since bigint, till bigint);
    CREATE TABLE invoices (tenant bigint, seen bigint, since bigint, till bigint);
    CREATE TABLE exports (tenant bigint, seen bigint, since bigint, till bigint, at_once bigint);
    CREATE TABLE reports (tenant bigint, seen bigint, since bigint, till bigint);
    CREATE TABLE syncs (tenant bigint, seen bigint, since bigint, till bigint);
    CREATE TABLE payouts (tenant bigint, seen bigint)";

/// An SQL expression for the Unix time.
pub fn now<D: TestDb>() -> &'static str {
    match D::NAME {
        "postgres" => "floor(extract(epoch FROM now()))::bigint",
        "mysql" => "unix_timestamp()",
        _ => "unixepoch()",
    }
}

/// Waits until each job, for each of its tenants, has written this many further periods.
pub async fn await_periods<D: TestDb>(db: &D, count: i64) {
    let mut sources = Vec::from(["closings", "exports", "reports"].map(String::from));
    sources.extend(TENANTS.map(|tenant| format!("invoices WHERE tenant = {tenant}")));
    let mut targets = Vec::new();
    for source in sources {
        let periods = format!("SELECT count(DISTINCT since) FROM {source}");
        targets.push((db.int(&periods).await + count, periods));
    }
    for (target, periods) in targets {
        eventually(&periods, async || db.int(&periods).await >= target).await;
    }
}

/// Describes each kind of wrong row.
pub async fn problems<D: TestDb>(db: &D) -> Vec<String> {
    let mut wrong = Vec::from(
        [
            "closings c WHERE c.entries <>
             (SELECT count(*) FROM entries WHERE booked_at >= since AND booked_at < till)",
            "(SELECT sum(entries) total FROM closings) c WHERE total = 0",
            "(SELECT sum(till - since) covered, max(till) - min(since) span FROM closings) c
             WHERE covered <> span",
            "(SELECT count(*) paid FROM payouts) p WHERE paid <> 1",
            // Four shared connections, and a further one if the second step has asked alone.
            "exports WHERE at_once > 5",
        ]
        .map(String::from),
    );
    for table in ["entries", "charges", "invoices", "exports", "reports", "syncs", "payouts"] {
        wrong.push(format!("{table} WHERE seen IS NULL OR seen <> tenant"));
    }
    let rows_per_period = [
        ("charges", 3),
        ("invoices", 1),
        ("exports", BRANCHES),
        ("reports", PARTITIONS),
        ("syncs", 1),
    ];
    for (table, rows) in rows_per_period {
        wrong.push(format!("{table} GROUP BY tenant, since HAVING count(*) <> {rows}"));
        let has_gaps = format!("sum(till - since) <> {rows} * (max(till) - min(since))");
        wrong.push(format!("{table} GROUP BY tenant HAVING {has_gaps}"));
    }
    let mut problems = Vec::new();
    for rows in wrong {
        let count = db.int(format!("SELECT count(*) FROM (SELECT 1 FROM {rows}) wrong")).await;
        if count > 0 {
            problems.push(format!("{count} wrong: {rows}"));
        }
    }
    problems
}
