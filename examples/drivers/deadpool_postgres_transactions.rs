// Fenced transactions with deadpool-postgres 0.15. It needs fence's feature `deadpool-postgres`.
//
// Your functions can take `&Transaction` or `&impl GenericClient`. For one that takes
// `&tokio_postgres::Client`, pass `tx.connection().client()`.

use fence_runtime::{FenceCtx, Fenced, fenced_job, sqlx::Postgres};

type Clients = deadpool_postgres::Pool;

fn clients(url: &str) -> anyhow::Result<Fenced<Clients>> {
    let mut config: tokio_postgres::Config = url.parse()?;
    config.options("-c default_transaction_read_only=on");
    let manager = deadpool_postgres::Manager::new(config, tokio_postgres::NoTls);
    Ok(Fenced::new(Clients::builder(manager).build()?))
}

#[fenced_job(lease = "bonus:{id}", once = "book")]
async fn bonus(ctx: &FenceCtx<Postgres>, db: Fenced<Clients>, id: i64) -> anyhow::Result<()> {
    ctx.on(&db)
        .complete(async |tx| {
            tx.connection().execute("INSERT INTO ledger VALUES ($1, 5)", &[&id]).await?;
            Ok(())
        })
        .await
}
