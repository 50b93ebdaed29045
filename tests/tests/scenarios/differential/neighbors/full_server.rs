//! A branch that a full server has rejected does not keep its place in the queue while unpolled.

use fence_tests::{
    log,
    users::{drop_user, login, new_user},
};
use sqlx::pool::PoolOptions;

use super::*;

conformance! { on postgres, mysql, mariadb: an_unpolled_rejected_branch_stops_no_other_job }

async fn an_unpolled_rejected_branch_stops_no_other_job<D: TestDb>(db: D) {
    log::capture();
    // Renewal, lease queries and jobs get one connection each.
    let user = new_user(&db, 3).await;
    let pool = PoolOptions::<D::Db>::new().acquire_timeout(HOUR);
    let pool = pool.connect_lazy_with(login(&db, &user, "first"));
    let fence = db.builder(pool).default_ttl(HOUR).build().await.unwrap();
    let neighbor = fence.run(job("neighbor", |ctx: &Ctx<D>| {
        ctx.transaction(async |tx| write::<D>(tx, "SELECT 1".into()).await).boxed()
    }));
    let reads = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let first = ctx.read().await?;
            // After a slow login, fence may have closed the connection for lease queries.
            ctx.check().await?;
            let mut second = pin!(ctx.read());
            let earlier = rejections();
            let is_rejected = || std::future::ready(rejections() > earlier);
            tokio::select! {
                _ = &mut second => panic!("the server has room"),
                () = eventually("the rejection", is_rejected) => {}
            }
            first.close().await?;
            within("the neighbor", tokio::spawn(neighbor)).await?.unwrap();
            anyhow::Ok(second.await?.close().await?)
        })
    });
    fence.run(reads).await.unwrap();
    fence.shutdown(Duration::ZERO).await;
    drop_user(&db, &user).await;
}

fn rejections() -> usize {
    log::here().iter().filter(|line| line.message.starts_with("the server is full")).count()
}
