//! `run_due` beside other processes.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Error, Fence, Work};
use fence_tests::{
    ReadLeases, conformance,
    jobs::{Job, job},
    parked::HOUR,
    servers::TestDb,
    stepper::{Gate, within},
};

conformance! { on postgres, sqlite, mysql, mariadb, pgbouncer: concurrent_calls_share_the_work }

type Paid = Arc<Mutex<Vec<u8>>>;

/// Four payouts share each lease, except that number 0 has its own and stops at the gate.
fn payout<D: TestDb>(id: u8, paid: Paid, gate: Gate) -> Job<'static, D::Db, (), Error> {
    let job = job(format!("account:{}", id.div_ceil(4)), move |ctx| {
        Box::pin(async move {
            if id == 0 {
                gate.stop().await;
            }
            paid.lock().unwrap().push(id);
            ctx.complete(async |_| Ok(())).await
        })
    });
    job.ttl(HOUR).work(Work::once(format!("payout:{id}")))
}

async fn concurrent_calls_share_the_work<D: TestDb>(db: D) {
    let (paid, gate) = (Paid::default(), Gate::new("a slow payout"));
    let fences = [db.fence().await, db.fence().await, db.fence().await];
    let invoke = async |fence: &Fence<D::Db>, last: u8| {
        let job = |id| payout::<D>(id, paid.clone(), gate.clone());
        let counts = fence.scheduler().each(async || anyhow::Ok(0..=last), job).run_due().await;
        fence.shutdown(Duration::ZERO).await;
        counts.unwrap()
    };
    // The other two do not wait for the payout that the first is running.
    let others = async {
        gate.reached().await;
        let both = async { tokio::join!(invoke(&fences[1], 16), invoke(&fences[2], 16)) };
        let counts = within("they end", both).await;
        gate.open();
        counts
    };
    let (first, (second, third)) = tokio::join!(invoke(&fences[0], 0), others);
    assert_eq!((first.succeeded, second.succeeded + third.succeeded), (1, 16));
    assert!(second.contended > 0 && second.rejected + third.rejected == 0, "{second:?} {third:?}");
    paid.lock().unwrap().sort_unstable();
    assert_eq!(*paid.lock().unwrap(), Vec::from_iter(0..=16));
    let leases = db.fence().await.lease_statuses().await.unwrap();
    assert!(leases.iter().all(|it| it.remaining.is_none()), "{leases:?}");
}
