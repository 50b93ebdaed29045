// Deletes files, and then their rows. The including module chooses `remove_file`.

#[fenced_job(lease = "uploads:collect", every = "1h", fenced_pool = true)]
async fn collect(ctx: &FenceCtx<Postgres>, folder: &Path) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool().await?;
    let mark = "UPDATE uploads SET is_hidden = true WHERE expires_at < now() RETURNING name";
    let names: Vec<String> = query_scalar(mark).fetch_all(&pool).await?;
    for name in &names {
        remove_file(folder.join(name))?;
    }
    query("DELETE FROM uploads WHERE name = ANY($1)").bind(&names).execute(&pool).await?;
    Ok(())
}

async fn the_collector_survives_a_cut(pool: PgPool, folder: &Path) -> anyhow::Result<()> {
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || {
        let insert = "INSERT INTO uploads (name, expires_at) VALUES ('a', '2020-01-01')";
        query(insert).execute(&pool).await?;
        Ok(std::fs::write(folder.join("a"), "")?)
    };
    let check = async || {
        let rows: i64 = query_scalar("SELECT count(*) FROM uploads").fetch_one(&pool).await?;
        assert!(rows == 0 && !folder.join("a").exists());
        Ok(())
    };
    testing::explore(&fence, setup, || collect(folder), check).await?;
    Ok(())
}
