//! A new terminal write that does not prove that it wrote.

use fence_consumer::Payouts;
use fence_runtime::{Error, FencedTx, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn write_off(tx: &mut FencedTx<'_, Sqlite, Payouts>, invoice: i64) -> Result<(), Error> {
    sqlx::query("DELETE FROM invoices WHERE id = ?").bind(invoice).execute(tx.executor()).await?;
    Ok(())
}

fn main() {}
