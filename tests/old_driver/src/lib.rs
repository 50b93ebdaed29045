//! The recipe "Transactions on MySQL" of `examples/drivers`, and its test.
//!
//! To record a new `query!`, build its crate with `SQLX_OFFLINE=false`, `SQLX_OFFLINE_DIR` set to
//! that crate's `.sqlx`, and a `DATABASE_URL` that has the tables of `migrations`.

#[cfg(test)]
mod tests;

include!("../../../examples/drivers/sqlx08_mysql_transactions.rs");

#[sqlx::test]
async fn billing_is_fenced(pool: MySqlPool) -> anyhow::Result<()> {
    let url = sqlx::ConnectOptions::to_url_lossy(&*pool.connect_options());
    let (fence, reads) = start(url.as_str()).await?;
    let setup = async || {
        pool.execute(include_str!("reset.sql")).await?; // no invoices, and an unbilled order
        Ok(())
    };
    fence_runtime::testing::assert_fenced(&fence, setup, || bill(reads.clone(), 7)).await;
    Ok(())
}
