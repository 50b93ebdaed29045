//! `testing::explore` cuts a job at the writes of either version's pool.

use fence_runtime::testing::explore;

use super::*;

conformance! { on postgres, mysql, mariadb: a_write_without_its_mark_is_found }

async fn a_write_without_its_mark_is_found<D: PoolDb>(db: D) {
    let service = service(&db).await;
    let credit = || {
        let credit = service.job(LEASE, |ctx| {
            Box::pin(async move {
                let pool = ctx.fenced_pool().await?;
                if through::<D>(&pool, "SELECT n FROM counters WHERE id = 2").await?.int() == 0 {
                    through::<D>(&pool, WRITE).await?;
                    through::<D>(&pool, "UPDATE counters SET n = 1 WHERE id = 2").await?;
                }
                anyhow::Ok(())
            })
        });
        credit.fenced_pool()
    };
    let setup = async || {
        db.sql("UPDATE counters SET n = 0").await;
        Ok(())
    };
    let check = async || if db.int(READ).await == 1 { Ok(()) } else { Err("credited twice")? };
    let failure = explore(&service, setup, credit, check).await.unwrap_err().to_string();
    assert!(failure.contains("cut before write 2: UPDATE of `counters`"), "{failure}");
}
