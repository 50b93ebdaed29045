//! The example `payout`, against a bank that loses answers and forgets keys.

use std::time::Duration;

use fence_runtime::testing::{explore, make_due};
use fence_tests::{
    conformance,
    servers::{SqliteDb, TestDb, sqlite},
    witness::real_time,
};

use self::job::{Outcome, TABLES, Transfer, open_payouts, pay_out};
use crate::recipes::{
    forgetful::{Answer, Forgetful, HANGS, PENDING, REFUSED, UNAVAILABLE},
    service::integers,
};

mod job {
    use crate::recipes::hasty_tokio as tokio;

    include!("../../../../examples/payout/job.rs");
}

#[derive(Clone, Default)]
pub(crate) struct Bank(Forgetful);

impl Bank {
    async fn transfer(&self, key: &str, cents: i64) -> anyhow::Result<Transfer> {
        self.0.charge(key, cents).await.map(outcome).map_err(anyhow::Error::msg)
    }

    fn find(&self, key: &str) -> impl Future<Output = anyhow::Result<Option<Transfer>>> {
        let found = self.0.find(key).map_err(anyhow::Error::msg);
        std::future::ready(found.map(|answer| answer.map(outcome)))
    }
}

fn outcome(answer: Answer) -> Transfer {
    match answer {
        Answer::Paid => Transfer::Final(Outcome::Paid),
        Answer::Refused => Transfer::Final(Outcome::Refused),
        Answer::Pending => Transfer::Pending,
    }
}

const BALANCES: &str = "SELECT sum(cents) FROM ledger GROUP BY payout ORDER BY payout";

async fn with_payouts(amounts: &[i64]) -> SqliteDb {
    let db = sqlite().await;
    create_payouts(&db, amounts).await;
    db
}

async fn create_payouts(db: &SqliteDb, amounts: &[i64]) {
    db.sql(TABLES).await;
    for cents in amounts {
        db.sql(format!("INSERT INTO payouts (cents) VALUES ({cents})")).await;
    }
}

async fn try_open_payouts(db: &SqliteDb, bank: &Bank) {
    let fence = db.fence().await;
    for reference in open_payouts(db.pool().clone()).await.unwrap() {
        _ = fence.run(pay_out(bank.clone(), reference)).await;
    }
}

#[tokio::test]
async fn nobody_is_paid_twice_and_a_refusal_is_refunded() {
    let db = with_payouts(&[UNAVAILABLE, 101, HANGS, REFUSED, 200]).await;
    let bank = Bank::default();
    for is_down in [false, true, false] {
        bank.0.set_down(is_down);
        try_open_payouts(&db, &bank).await;
    }
    assert_eq!(bank.0.charged(), [101, 200, HANGS]);
    assert_eq!(integers(&db, BALANCES).await, [[-UNAVAILABLE], [-101], [-HANGS], [0], [-200]]);
    let open = "SELECT cents FROM payouts WHERE outcome IS NULL";
    assert_eq!(integers(&db, open).await, [[UNAVAILABLE]]);
}

conformance! { on sqlite: a_pending_transfer_postpones_its_payout }

async fn a_pending_transfer_postpones_its_payout(db: SqliteDb) {
    create_payouts(&db, &[PENDING]).await;
    // The example's lease has this time to live.
    real_time(&db, Duration::from_secs(2)).await;
    let reference = open_payouts(db.pool().clone()).await.unwrap().remove(0);
    let lease = format!("payout:{reference}").parse().unwrap();
    let bank = Bank::default();
    let fence = db.fence().await;
    // The first run gets that answer from its transfer, and the second from its lookup.
    for _ in 0..2 {
        let run = fence.run(pay_out(bank.clone(), reference.clone())).await;
        assert!(run.unwrap_err().is_postponed());
        make_due(&fence, &lease).await.unwrap();
    }
    bank.0.end_pending(Answer::Paid);
    fence.run(pay_out(bank.clone(), reference)).await.unwrap();
    assert_eq!(bank.0.charged(), [PENDING]);
    assert_eq!(integers(&db, BALANCES).await, [[-PENDING]]);
}

#[tokio::test]
async fn it_debits_and_pays_once_through_every_fault() {
    let db = with_payouts(&[200]).await;
    let reference = open_payouts(db.pool().clone()).await.unwrap().remove(0);
    let bank = Bank::default();
    let setup = async || {
        bank.0.reset();
        db.sql("DELETE FROM ledger; UPDATE payouts SET outcome = NULL").await;
        Ok(())
    };
    let check = async || {
        assert_eq!(integers(&db, BALANCES).await, [[-200]]);
        assert_eq!(bank.0.charged(), [200]);
        assert!(open_payouts(db.pool().clone()).await?.is_empty());
        Ok(())
    };
    let job = || pay_out(bank.clone(), reference.clone());
    explore(&db.fence().await, setup, job, check).await.unwrap();
}

/// The second database is the first one, restored to the time before its payout.
#[tokio::test]
async fn a_payout_with_the_id_of_a_lost_one_is_paid() {
    let bank = Bank::default();
    for cents in [200, 300] {
        try_open_payouts(&with_payouts(&[cents]).await, &bank).await;
    }
    assert_eq!(bank.0.charged(), [200, 300]);
}
