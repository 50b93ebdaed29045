//! A crate whose `sqlx` is 0.9, so that a job can write with `query!`.

use sqlx::MySqlExecutor;

pub async fn relocate(db: impl MySqlExecutor<'_>, id: i64, address: &str) -> sqlx::Result<()> {
    sqlx::query!("UPDATE customers SET address = ? WHERE id = ?", address, id).execute(db).await?;
    Ok(())
}

/// The service has the same query on sqlx 0.8, so the two crates cannot share a `.sqlx` folder.
pub async fn address(db: impl MySqlExecutor<'_>, id: i64) -> sqlx::Result<String> {
    Ok(sqlx::query!("SELECT address FROM customers WHERE id = ?", id).fetch_one(db).await?.address)
}
