//! The tables that payouts write, and the check of their data.

use std::collections::{BTreeMap, BTreeSet};

use fence_tests::servers::TestDb;

use crate::cluster::{Cluster, eventually};

/// Each step of a payout moves `CENTS` from one of these columns of its account to the next.
const COLUMNS: [&str; 5] = ["available", "reserved", "approved", "sent", "settled"];
const CENTS: i64 = 100;
const OPENING_BALANCE: i64 = 1_000_000;
/// So many that payouts which run together do not share an account, and its row lock.
const ACCOUNTS: i64 = 1000;
pub const LAST_STEP: i64 = 3;

/// The write of one step, with the fencing token of the run that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub payout: i64,
    pub step: i64,
    pub token: i64,
}

impl Entry {
    pub fn statements(self) -> [String; 2] {
        let Self { payout, step, token } = self;
        let from = COLUMNS[step as usize];
        let to = COLUMNS[step as usize + 1];
        let account = payout % ACCOUNTS;
        [
            format!(
                "UPDATE accounts SET {from} = {from} - {CENTS}, {to} = {to} + {CENTS}
                  WHERE id = {account}"
            ),
            // After the row lock, so that the IDs of a payout's entries are in commit order.
            format!("INSERT INTO entries (payout, step, token) VALUES ({payout}, {step}, {token})"),
        ]
    }
}

#[derive(Debug, PartialEq)]
pub enum Violation {
    NotWrittenOnce { payout: i64, step: i64, times: usize },
    AcknowledgedButLost(Entry),
    StaleToken(Entry),
    WrongBalance { account: i64 },
}

pub async fn create<D: TestDb>(cluster: &Cluster<D>) {
    let columns = COLUMNS.map(|name| format!("{name} bigint NOT NULL DEFAULT 0")).join(", ");
    let rows = Vec::from_iter((0..ACCOUNTS).map(|id| format!("({id}, {OPENING_BALANCE})")));
    // No unique constraint on the payout and step: it would hide a repeated step.
    let tables = format!(
        "CREATE TABLE entries (id serial PRIMARY KEY, payout bigint, step bigint, token bigint);
         CREATE TABLE accounts (id bigint PRIMARY KEY, {columns});
         INSERT INTO accounts (id, available) VALUES {}",
        rows.join(", ")
    );
    cluster.sql(&tables).await.unwrap();
}

/// Checks the data after the payouts `0..payouts` have finished.
pub async fn check<D: TestDb>(
    cluster: &Cluster<D>,
    payouts: i64,
    acknowledged: &BTreeSet<Entry>,
) -> Vec<Violation> {
    let select = "SELECT payout, step, token FROM entries ORDER BY id";
    let rows = eventually("the entries are read", async || cluster.sql(select).await).await;
    let entries = rows.iter().map(|row| Entry { payout: row[0], step: row[1], token: row[2] });
    let entries = Vec::from_iter(entries);
    let select = format!("SELECT {} FROM accounts ORDER BY id", COLUMNS.join(", "));
    let balances = eventually("the accounts are read", async || cluster.sql(&select).await).await;
    println!("{payouts} payouts, {} steps, {} acknowledged", entries.len(), acknowledged.len());

    let mut violations = steps_not_written_once(&entries, payouts);
    let stored = BTreeSet::from_iter(entries.iter().copied());
    violations
        .extend(acknowledged.difference(&stored).copied().map(Violation::AcknowledgedButLost));
    violations.extend(stale_tokens(&entries));
    violations.extend(wrong_balances(&balances, payouts));
    violations
}

fn steps_not_written_once(entries: &[Entry], payouts: i64) -> Vec<Violation> {
    let mut violations = Vec::new();
    for payout in 0..payouts {
        for step in 0..=LAST_STEP {
            let times = entries.iter().filter(|it| it.payout == payout && it.step == step).count();
            if times != 1 {
                violations.push(Violation::NotWrittenOnce { payout, step, times });
            }
        }
    }
    violations
}

fn stale_tokens(entries: &[Entry]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut newest_tokens = BTreeMap::new();
    for entry in entries {
        let newest = newest_tokens.entry(entry.payout).or_insert(entry.token);
        if entry.token < *newest {
            violations.push(Violation::StaleToken(*entry));
        } else {
            *newest = entry.token;
        }
    }
    violations
}

fn wrong_balances(balances: &[Vec<i64>], payouts: i64) -> Vec<Violation> {
    let mut violations = Vec::new();
    for account in 0..ACCOUNTS {
        let count = (0..payouts).filter(|payout| payout % ACCOUNTS == account).count();
        let settled = CENTS * count as i64;
        if balances[account as usize] != [OPENING_BALANCE - settled, 0, 0, 0, settled] {
            violations.push(Violation::WrongBalance { account });
        }
    }
    violations
}
