//! Reads ledgers from CSV files as banks and spreadsheets write them. The example's README has the
//! rules. An invalid or ambiguous value is an error that names the line, the value and the fix.

mod amount;
mod date;
mod table;

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use unicode_normalization::UnicodeNormalization as _;

use self::{date::DateOrder, table::Row};
use crate::ledger::{Entry, Ledger, Ledgers};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/reconciliation/data");

#[derive(clap::Args, serde::Serialize, serde::Deserialize)]
pub(crate) struct Files {
    /// Our books: a CSV file with the columns reference,booked_on,amount_cents [default: a sample]
    #[arg(long, value_name = "FILE")]
    ours: Option<PathBuf>,
    /// The bank's statement, with the same columns [default: a sample]
    #[arg(long, value_name = "FILE")]
    bank: Option<PathBuf>,
    /// How to read 01/02/2026 or 01-02-2026 if no other date in the same file shows the order
    #[arg(long, value_name = "ORDER")]
    date_order: Option<DateOrder>,
}

impl Files {
    pub(crate) fn read(&self) -> anyhow::Result<Ledgers> {
        let read = |file: &Option<PathBuf>, sample| {
            let file = file.clone().unwrap_or_else(|| Path::new(SAMPLES).join(sample));
            read_ledger(&file, self.date_order).with_context(|| file.display().to_string())
        };
        Ok(Ledgers { ours: read(&self.ours, "ours.csv")?, bank: read(&self.bank, "bank.csv")? })
    }
}

fn read_ledger(file: &Path, order: Option<DateOrder>) -> anyhow::Result<Ledger> {
    let mut rows = table::parse(&std::fs::read(file).context("cannot be read")?)?;
    let total =
        rows.pop_if(|row| row.date.is_empty() && row.reference.eq_ignore_ascii_case("total"));
    let order = rows.iter().find_map(|row| date::evident_order(&row.date)).or(order);
    let (mut ledger, mut lines) = (Ledger::new(), HashMap::new());
    for row in &rows {
        let reference = cell(row, "reference", &row.reference, parse_reference)?;
        let booked_on = cell(row, "booked_on", &row.date, |text| date::parse(text, order))?;
        let amount_cents = cell(row, "amount_cents", &row.amount, amount::parse)?;
        if let Some(first) = lines.insert(reference.clone(), row.line) {
            let line = row.line;
            bail!("line {line}: reference {reference:?} is also on line {first}. Make it unique");
        }
        ledger.insert(reference, Entry { booked_on, amount_cents });
    }
    if let Some(row) = total {
        let sum: i128 = ledger.values().map(|entry| i128::from(entry.amount_cents)).sum();
        cell(&row, "total", &row.amount, |text| {
            let matches = i128::from(amount::parse(text)?) == sum;
            ensure!(matches, "is not the sum of the rows, {sum}. Check for missing rows");
            Ok(())
        })?;
    }
    Ok(ledger)
}

/// Parses one value. An error gets the line, the column and the start of the value.
fn cell<T>(
    row: &Row,
    column: &str,
    text: &str,
    parse: impl Fn(&str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    parse(text).map_err(|error| anyhow!("line {}: {column} {} {error}", row.line, excerpt(text)))
}

fn excerpt(text: &str) -> String {
    let start: String = text.chars().take(50).collect();
    format!("{start:?}{}", if start.len() < text.len() { "…" } else { "" })
}

fn parse_reference(text: &str) -> anyhow::Result<String> {
    // "é" may be one character or two, and a space may be a no-break space. Both forms must match.
    let text = match text.is_ascii() {
        true => text.to_owned(),
        false => text.replace(['\u{a0}', '\u{202f}'], " ").nfc().collect(),
    };
    ensure!(!text.is_empty(), "is empty. Fill it in or delete the row");
    ensure!(!text.contains(char::is_control), "has a line break or control character. Remove it");
    ensure!(text.chars().count() <= 140, "is longer than 140 characters. Shorten it");
    Ok(text)
}
