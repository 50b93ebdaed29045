//! Steps behind a proxy: their round trips, and commits whose response is lost.

use std::sync::Arc;

use fence_tests::{
    app::eventually,
    conformance,
    parked::HOUR,
    proxy::{Mode, Proxy, Route},
    servers::ConnectOptionsOf,
};

use super::*;

conformance! { on postgres, pgbouncer, mysql, mariadb:
    a_step_takes_one_more_round_trip_for_its_result,
    a_commit_that_arrives_late_is_waited_for,
    a_lost_commit_is_unknown_once_the_lease_is_lost,
}

async fn behind_proxy<D: TestDb>(db: &D) -> (Arc<Proxy>, Fence<D::Db>)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.sql(ENTRIES).await;
    let (proxy, builder) = Proxy::before_pool(db, 1).await;
    (proxy.into(), builder.default_ttl(HOUR).build().await.unwrap())
}

async fn a_step_takes_one_more_round_trip_for_its_result<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = behind_proxy(&db).await;
    let mut counts = Vec::new();
    for _ in 0..2 {
        let proxy = proxy.clone();
        let job = payout::<D, ()>(move |ctx| {
            Box::pin(async move {
                // Opens the connection, prepares the statements, and reads the records.
                ctx.transaction(async |tx| add::<D>(tx, "a").await).await?;
                ctx.step("first", async |_| anyhow::Ok(1)).await?;
                let mut marks = vec![proxy.queries()];
                ctx.transaction(async |tx| add::<D>(tx, "a").await).await?;
                marks.push(proxy.queries());
                for number in 0..10 {
                    ctx.step(format!("{number}"), async |tx| add::<D>(tx, "a").await.map(drop))
                        .await?;
                }
                marks.push(proxy.queries());
                let batches = ctx.batches("lines", 1, async |tx, at: i64| {
                    add::<D>(tx, "a").await.map(|_| (at < 10).then_some(at + 1))
                });
                batches.await?;
                marks.push(proxy.queries());
                anyhow::bail!("{:?}", Vec::from_iter(marks.windows(2).map(|it| it[1] - it[0])))
            })
        });
        counts.push(fence.run(job).await.unwrap_err().to_string());
    }
    // The steps return `()`, and each batch binds its cursor. The second attempt sends nothing.
    assert_eq!(counts, ["[3, 30, 40]", "[3, 0, 0]"]);
}

/// The client's connection is closed at the step's COMMIT, which the server has not seen yet.
fn severed<D: TestDb>(proxy: &Arc<Proxy>) -> Job<'static, D::Db, i64, anyhow::Error> {
    proxy.sever_at(D::COMMIT, Mode::Pass);
    payout::<D, _>(|ctx| Box::pin(async { Ok(debit::<D>(ctx).await?) }))
}

/// Two lookups have found no record.
async fn await_lookups(proxy: &Proxy) {
    eventually("the commit is severed", async || proxy.is_severed()).await;
    let before = proxy.queries();
    eventually("it is looked up", async || proxy.queries() > before + 4).await;
}

async fn a_commit_that_arrives_late_is_waited_for<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = behind_proxy(&db).await;
    let run = tokio::spawn(fence.run(severed::<D>(&proxy)));
    await_lookups(&proxy).await;
    proxy.deliver();
    assert_eq!(run.await.unwrap().unwrap(), 1);
    assert_eq!(entries(&db).await, ["debit"]);
}

async fn a_lost_commit_is_unknown_once_the_lease_is_lost<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = behind_proxy(&db).await;
    let run = tokio::spawn(fence.run(severed::<D>(&proxy)));
    await_lookups(&proxy).await;
    let hint = if D::NAME == "mysql" { " FORCE INDEX (PRIMARY)" } else { "" };
    db.sql(format!("UPDATE fenced_job_leases{hint} SET leased_until = {}", D::EXPIRED)).await;
    assert!(run.await.unwrap().unwrap_err().is_unknown());
    proxy.deliver();
    let successor = payout::<D, _>(|ctx| Box::pin(async { Ok(debit::<D>(ctx).await?) }));
    assert_eq!(fence.run(successor.wait(HOUR)).await.unwrap(), 1);
    assert_eq!(entries(&db).await, ["debit"]);
}
