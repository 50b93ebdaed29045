//! fence's statements as the server sees them: prepared once, planned well, and few.

mod prepared;
mod recorded;
mod routines;
mod statistics;

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use fence_runtime::{Error, Fence, TxOptions, Work};
use fence_tests::{app::eventually, jobs::job, parked::HOUR, servers::TestDb, stepper::within};
use futures_util::future::join_all;

/// Runs a plain job and a scheduled one for each tenant. They end in every way, and differ in every
/// value: names, timeouts and the sizes of their batches.
async fn run_tenants<D: TestDb>(fence: &Fence<D::Db>, tenants: Range<u64>) {
    let name = |kind: &str, n: u64| format!("{kind}:{n}{}", ["", " a", " é"][n as usize % 3]);
    let started = Arc::new(AtomicUsize::new(0));
    let tenant = |kind: &str, n: u64| {
        let started = started.clone();
        job(name(kind, n), move |ctx| {
            started.fetch_add(1, Relaxed);
            Box::pin(async move {
                ctx.read().await?.close().await?;
                ctx.progress(&format!("tenant {n}")).await?;
                let options = TxOptions::new().lock_limit(HOUR + Duration::from_secs(n));
                ctx.begin_with(options).await?.rollback().await;
                match n % 4 {
                    0 => anyhow::bail!("tenant {n} has failed"),
                    1 => Ok(()),
                    _ => ctx.complete(async |_| anyhow::Ok(())).await,
                }
            })
        })
        .ttl(HOUR + Duration::from_secs(n))
        .renew(Duration::from_millis(50))
    };
    for chunk in Vec::from_iter(tenants.clone()).chunks(12) {
        let once = |&n: &u64| tenant("once", n).work(Work::once(n.to_string())).generation(1);
        for (n, result) in
            chunk.iter().zip(join_all(chunk.iter().map(|n| fence.run(once(n)))).await)
        {
            assert_eq!(result.is_ok(), n % 4 != 0, "{result:?}");
        }
    }
    let yearly = |n| tenant("yearly", n).work(crate::schedule::yearly().backoff(HOUR, HOUR));
    let list = || std::future::ready(Ok::<_, Error>(tenants.clone()));
    let before = started.load(Relaxed);
    let all_ended = async {
        // They run in any order, and thousands take longer than one wait.
        for count in (before..).take(tenants.clone().count()) {
            eventually("another tenant starts", async || started.load(Relaxed) > count).await;
        }
        // The status would add statements of its own.
        let mut conn = fence.unfenced("the test's observer").acquire().await.unwrap().detach();
        for n in tenants.clone() {
            let lease = D::literal(&name("yearly", n));
            let sql =
                format!("SELECT count(outcome) FROM fenced_job_leases WHERE lease_name = {lease}");
            within("the tenant has run", async {
                while D::run(&mut conn, &sql).await.unwrap().int() == 0 {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            })
            .await;
        }
        sqlx::Connection::close(conn).await.unwrap();
        fence.released().await;
    };
    tokio::select! {
        () = fence.scheduler().each(list, yearly).run() => unreachable!(),
        () = all_ended => {}
    }
}
