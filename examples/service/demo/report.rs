//! The demo's output: which replica billed each tenant in each period, and the totals.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Write as _},
    time::Duration,
};

use anyhow::Context as _;
use serde::Serialize;
use sqlx::SqlitePool;
use tokio::time::sleep;

use crate::replica::tenants;

pub(crate) struct Report {
    pool: SqlitePool,
    tenants: Vec<String>,
    /// The end of each period in the report, in Unix seconds.
    periods: Vec<i64>,
}

/// Invoice counts from the database.
#[derive(Debug, Serialize)]
pub(crate) struct Totals {
    /// One for each tenant and period in the report.
    pub(crate) due: usize,
    /// Tenants and periods in the report with an invoice.
    pub(crate) billed: usize,
    /// Tenants and periods with duplicates, including periods outside the report.
    pub(crate) twice: i64,
    /// Orders that are on an invoice.
    pub(crate) orders: i64,
    /// Invoices whose amount is not the sum of their orders.
    pub(crate) wrong: i64,
    /// How many invoices in the report each replica created.
    pub(crate) by_replica: BTreeMap<String, usize>,
}

impl Report {
    /// Prints the header.
    pub(crate) async fn begin(pool: SqlitePool) -> anyhow::Result<Self> {
        let tenants = tenants(&pool).await?;
        print_row("period", &tenants)?;
        Ok(Self { pool, tenants, periods: Vec::new() })
    }

    /// Prints an event above the row of its period.
    pub(crate) fn note(&self, text: impl fmt::Display) -> io::Result<()> {
        print_row("", [text])
    }

    /// Waits for the invoices of the next period, and prints its row.
    pub(crate) async fn next_period(&mut self) -> anyhow::Result<()> {
        let sql = "SELECT ends, time(ends, 'unixepoch'), count(DISTINCT tenant) AS billed
                   FROM invoices WHERE starts = coalesce(?, starts)
                   GROUP BY ends ORDER BY billed DESC, ends";
        let mut next: Option<(i64, String, u32)> = None;
        for _ in 0..400 {
            next = sqlx::query_as(sql).bind(self.periods.last()).fetch_optional(&self.pool).await?;
            if next.as_ref().is_some_and(|(.., billed)| *billed as usize == self.tenants.len()) {
                break;
            }
            sleep(Duration::from_millis(50)).await;
        }
        let (period, time, _) = next.context("the next period was not billed within 20 s")?;
        let mut row = Vec::new();
        for tenant in &self.tenants {
            let by = self.billed(period, tenant).await?;
            row.push(if by.is_empty() { "–".to_owned() } else { by.join("+") });
        }
        print_row(&time, row)?;
        self.periods.push(period);
        Ok(())
    }

    /// Continues after the latest invoice. A machine that was suspended has missed periods.
    pub(crate) async fn skip_missed(&mut self) -> sqlx::Result<()> {
        let latest = sqlx::query_scalar("SELECT max(ends) FROM invoices").fetch_one(&self.pool);
        self.periods.push(latest.await?);
        Ok(())
    }

    /// The replicas that billed a tenant in a period.
    async fn billed(&self, period: i64, tenant: &str) -> sqlx::Result<Vec<String>> {
        let sql = "SELECT replica FROM invoices WHERE tenant = ? AND ends = ?";
        sqlx::query_scalar(sql).bind(tenant).bind(period).fetch_all(&self.pool).await
    }

    pub(crate) async fn totals(self) -> anyhow::Result<Totals> {
        let mut billed = 0;
        let mut by_replica = BTreeMap::new();
        for period in &self.periods {
            for tenant in &self.tenants {
                let by = self.billed(*period, tenant).await?;
                billed += usize::from(!by.is_empty());
                by.into_iter().for_each(|replica| *by_replica.entry(replica).or_default() += 1);
            }
        }
        let twice = "SELECT count(*) FROM (
                         SELECT 1 FROM invoices GROUP BY tenant, ends HAVING count(*) > 1)";
        let twice = sqlx::query_scalar(twice).fetch_one(&self.pool).await?;
        let orders = "SELECT count(invoice) FROM orders";
        let orders = sqlx::query_scalar(orders).fetch_one(&self.pool).await?;
        let wrong = "SELECT count(*) FROM invoices WHERE cents <> (
                         SELECT coalesce(sum(cents), 0) FROM orders WHERE invoice = invoices.id)";
        let wrong = sqlx::query_scalar(wrong).fetch_one(&self.pool).await?;
        let due = self.periods.len() * self.tenants.len();
        Ok(Totals { due, billed, twice, orders, wrong, by_replica })
    }
}

fn print_row(first: &str, cells: impl IntoIterator<Item: fmt::Display>) -> io::Result<()> {
    let cells: String = cells.into_iter().map(|cell| format!("{cell:<8}")).collect();
    writeln!(io::stdout(), "{first:<10}{}", cells.trim_end())
}

impl Totals {
    pub(crate) fn is_correct(&self) -> bool {
        self.billed == self.due && self.twice == 0 && self.wrong == 0
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { due, billed, twice, orders, wrong, by_replica } = self;
        let twice = match twice {
            0 => "none twice".to_owned(),
            _ => format!("{twice} TWICE"),
        };
        let by = by_replica.iter().map(|(name, count)| format!("{count} by {name}"));
        let by = by.collect::<Vec<_>>().join(", ");
        writeln!(f, "Of {due} invoices due, {billed} were created, {twice}: {by}.")?;
        write!(f, "{orders} orders were billed, and {wrong} invoices differ from their orders.")
    }
}
