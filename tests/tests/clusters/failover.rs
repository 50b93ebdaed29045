//! Drives two replicas through faults of the primary. Neither replica is restarted.

use std::{sync::Arc, time::Instant};

use anyhow::ensure;
use fence_runtime::{Fence, RunError};
use fence_tests::{
    parked::HOUR,
    servers::TestDb,
    stepper::{LIMIT, within},
};
use tokio::task::JoinHandle;

use crate::{
    cluster::{Cluster, eventually},
    ledger::{self, Entry, Violation},
    payouts::{Payouts, Writes},
    stall::{Point, STALLED_STEP, Stalled},
};

pub async fn payouts_survive<D: TestDb>() {
    let service = Service::<D>::start(Writes::Fenced).await;
    for fault in ["switchover", "kill", "freeze"] {
        // Beside the schedulers' stream, these three payouts are certainly in flight.
        let between_steps = service.stall_owner(0, Point::BeforeStep).await;
        let in_transaction = service.stall_owner(1, Point::BeforeCommit).await;
        let scheduled = service.stall_scheduled_payout().await;

        service.fail_over(fault).await;
        // Its transaction is gone. The schedulers must finish this payout without help.
        scheduled.resume();
        service.take_over(&between_steps).await;
        service.take_over(&in_transaction).await;

        let error = between_steps.resume().await;
        println!("  the old owner's next step: {error}");
        assert!(error.is_lost(), "{fault}: {error}");

        // After a freeze, this COMMIT goes to a server that wakes up as a second primary, with the
        // transaction still open and no record of the takeover.
        let (error, ()) = tokio::join!(in_transaction.resume(), service.heal());
        println!("  the old owner's open transaction: {error}");
    }
    assert_eq!(service.finish_and_check().await, []);
}

/// Shows that the interleaving above corrupts data without fencing, and that the check finds it.
pub async fn control_fails<D: TestDb>() {
    let service = Service::<D>::start(Writes::Unfenced).await;
    let owner = service.stall_owner(0, Point::BeforeStep).await;
    let payout = owner.payout;
    service.fail_over("switchover").await;
    service.take_over(&owner).await;
    owner.resume().await;
    service.heal().await;

    let violations = service.finish_and_check().await;
    println!("the control's violations: {violations:?}");
    for expected in [
        Violation::NotWrittenOnce { payout, step: STALLED_STEP, times: 2 },
        Violation::StaleToken(Entry { payout, step: STALLED_STEP, token: 1 }),
        Violation::WrongBalance { account: payout },
    ] {
        assert!(violations.contains(&expected), "the check did not find {expected:?}");
    }
}

/// A run that has stalled, and does not notice that it loses its lease.
struct StalledOwner {
    replica: usize,
    payout: i64,
    stalled: Stalled,
    run: JoinHandle<Result<(), RunError<anyhow::Error>>>,
}

impl StalledOwner {
    /// Lets the run continue after a takeover, and returns its error.
    async fn resume(self) -> RunError<anyhow::Error> {
        assert!(self.stalled.is_waiting(), "the old owner ended before it could try to write");
        self.stalled.resume();
        let result = within("the old owner ends", self.run).await.unwrap();
        result.expect_err("the old owner succeeded after a takeover")
    }
}

struct Service<D: TestDb> {
    payouts: Arc<Payouts<D>>,
    replicas: [Fence<D::Db>; 2],
}

impl<D: TestDb> Service<D> {
    async fn start(writes: Writes) -> Self {
        let cluster = Cluster::<D>::with_new_database().await;
        ledger::create(&cluster).await;
        let replicas = [cluster.replica("a").await, cluster.replica("b").await];
        let payouts = Payouts::new(cluster, writes);
        for (replica, fence) in replicas.iter().enumerate() {
            payouts.spawn_scheduler(replica, fence);
        }
        let service = Self { payouts, replicas };
        service.wait_for_new_payouts().await;
        service
    }

    /// With a TTL of an hour, neither a renewal nor a local deadline ends the run. Only the
    /// database can stop its writes.
    async fn stall_owner(&self, replica: usize, point: Point) -> StalledOwner {
        let payout = self.payouts.orders().next_payout();
        let fence = self.replicas[replica].clone();
        let job = self.payouts.job(replica, payout).ttl(HOUR);
        let start = || tokio::spawn(async move { fence.run(job).await });
        let (stalled, run) = self.payouts.stalls.hold(payout, point, start).await;
        StalledOwner { replica, payout, stalled, run }
    }

    async fn stall_scheduled_payout(&self) -> Stalled {
        let payout = self.payouts.orders().next_payout();
        let add_to_list = || self.payouts.orders().open.insert(payout);
        let (stalled, _) = self.payouts.stalls.hold(payout, Point::BeforeCommit, add_to_list).await;
        stalled
    }

    /// Causes the fault, and waits until both replicas work on the new primary.
    async fn fail_over(&self, fault: &str) {
        let started = Instant::now();
        self.payouts.cluster.command(fault).await;
        println!("{fault}: a new primary after {:.1?}", started.elapsed());
        let promoted = Instant::now();
        self.wait_for_new_payouts().await;
        println!("  both replicas finished a new payout {:.1?} later", promoted.elapsed());
    }

    async fn heal(&self) {
        self.payouts.cluster.command("heal").await;
        self.wait_for_new_payouts().await;
    }

    /// Waits until each replica has finished a payout that was ordered after this call.
    async fn wait_for_new_payouts(&self) {
        let first_new = self.payouts.orders().count;
        for replica in 0..self.replicas.len() {
            eventually("each replica finishes a new payout", async || {
                let newest = self.payouts.orders().newest_finished.get(&replica).copied();
                ensure!(newest >= Some(first_new), "replica {replica} is at payout {newest:?}");
                Ok(())
            })
            .await;
        }
    }

    /// Expires the owner's lease, as if its hour had passed. The other replica finishes the payout.
    async fn take_over(&self, owner: &StalledOwner) {
        let expire = format!(
            "UPDATE fenced_job_leases SET leased_until = {} WHERE lease_name = 'payout:{}'",
            D::EXPIRED,
            owner.payout
        );
        eventually("the lease expires", async || self.payouts.cluster.sql(&expire).await).await;
        let successor = 1 - owner.replica;
        eventually("the successor finishes", async || {
            let job = self.payouts.job(successor, owner.payout);
            if let Err(error) = self.replicas[successor].run(job).await {
                ensure!(error.is_done(), "{error}");
            }
            Ok(())
        })
        .await;
    }

    async fn finish_and_check(self) -> Vec<Violation> {
        self.payouts.orders().is_closed = true;
        eventually("every payout is finished", async || {
            let orders = self.payouts.orders();
            ensure!(orders.open.is_empty(), "still open: {:?}", orders.open);
            Ok(())
        })
        .await;
        for fence in &self.replicas {
            within("the replica shuts down", fence.shutdown(LIMIT / 2)).await;
        }
        let orders = std::mem::take(&mut *self.payouts.orders());
        ledger::check(&self.payouts.cluster, orders.count, &orders.acknowledged).await
    }
}
