//! The payment recipe, against a provider that loses answers and forgets keys.

use std::time::Duration;

use fence_runtime::{
    admin::{Health, Selector, StatusQuery, UnfinishedQuery},
    testing::{Point, explore, takeover},
};
use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
};

use self::printed::Recipe;
use crate::recipes::{
    forgetful::{Answer, CONFLICT, Forgetful, HANGS, PENDING, REFUSED, UNAVAILABLE},
    service::Service,
};

const TABLE: &str = include_str!("../../../../../examples/recipes/payments.sql");

mod printed {
    use fence_runtime::FencedJob;

    use crate::recipes::{
        forgetful::{Answer, Forgetful},
        hasty_tokio as tokio,
    };

    include!("../../../../../examples/recipes/payments.rs");

    #[derive(Clone)]
    struct Client(Forgetful);

    impl Provider for Client {
        async fn charge(&self, key: &str, _account: &str, cents: i64) -> Result<Outcome> {
            self.0.charge(key, cents).await.map(outcome).map_err(anyhow::Error::msg)
        }

        fn find(&self, key: &str, account: &str) -> impl Future<Output = Result<Option<Outcome>>> {
            assert_eq!(account, "a");
            let found = self.0.find(key).map_err(anyhow::Error::msg);
            std::future::ready(found.map(|answer| answer.map(outcome)))
        }
    }

    fn outcome(answer: Answer) -> Outcome {
        match answer {
            Answer::Paid => Outcome::Paid,
            Answer::Refused => Outcome::Refused,
            Answer::Pending => Outcome::Pending,
        }
    }

    /// Gives the tests the recipe's private items.
    pub struct Recipe {
        pub pool: PgPool,
        pub provider: Forgetful,
    }

    impl Recipe {
        pub fn pay(
            &self,
            key: String,
        ) -> impl FencedJob<Db = Postgres, Output = (), Error = anyhow::Error> + use<> {
            pay(Client(self.provider.clone()), key)
        }

        pub fn watch() -> impl FencedJob<Db = Postgres> {
            watch()
        }

        pub async fn cancel(&self, key: &str) -> bool {
            cancel(&self.pool, key).await.unwrap()
        }

        pub async fn unsettled(&self) -> sqlx::Result<Vec<String>> {
            unsettled(self.pool.clone()).await
        }

        pub fn start(&self, fence: &Fence<Postgres>) {
            start(fence, self.pool.clone(), Client(self.provider.clone()));
        }
    }
}

async fn add_payments(db: &PostgresDb, amounts: &[i64]) -> Recipe {
    // PostgreSQL 12 has `gen_random_uuid` only in this extension.
    db.sql("CREATE EXTENSION IF NOT EXISTS pgcrypto").await;
    db.sql(TABLE).await;
    db.sql(format!("INSERT INTO payments (account, cents) SELECT 'a', unnest(ARRAY{amounts:?})"))
        .await;
    Recipe { pool: db.pool().clone(), provider: Forgetful::default() }
}

async fn key_of(db: &PostgresDb, cents: i64) -> String {
    db.text(format!("SELECT key FROM payments WHERE cents = {cents}")).await.unwrap()
}

async fn outcomes(db: &PostgresDb) -> String {
    let all = "SELECT string_agg(cents || ' ' || coalesce(outcome, status), ', ' ORDER BY cents)
               FROM payments";
    db.text(all).await.unwrap()
}

/// Gives each unsettled payment one attempt if it is due, and runs the job that watches them.
async fn later(service: &Service<PostgresDb>, recipe: &Recipe, time: Duration) {
    service.advance(time).await;
    // The recipe's SQL reads the server's real clock, so its rows are made older instead.
    let seconds = time.as_secs();
    service
        .db
        .sql(format!("UPDATE payments SET watch_from = watch_from - interval '{seconds} s'"))
        .await;
    let scheduler = service.fence.scheduler().each(|| recipe.unsettled(), |key| recipe.pay(key));
    scheduler.run_due().await.unwrap();
    service.fence.released().await;
    service.try_due(Recipe::watch).await;
}

async fn an_hour_later(service: &Service<PostgresDb>, recipe: &Recipe) {
    later(service, recipe, HOUR).await;
}

/// The leases for which `fence status --check` fails.
async fn alerts(service: &Service<PostgresDb>) -> Vec<String> {
    let mut leases = service.fence.admin().status(&StatusQuery::new()).await.unwrap().leases;
    leases.retain(|lease| matches!(lease.health, Health::GivenUp | Health::Overdue));
    Vec::from_iter(leases.iter().map(|lease| lease.name.to_string()))
}

/// A constraint rejects the claim of 2 cents, and the provider's answer to 101 cents is lost.
#[tokio::test]
async fn postgres_nobody_is_charged_twice_and_a_bad_row_blocks_no_other() {
    let db = postgres().await;
    let recipe = add_payments(&db, &[2, UNAVAILABLE, HANGS, REFUSED, 101, 200]).await;
    db.sql("ALTER TABLE payments ADD CHECK (cents <> 2 OR status = 'open')").await;
    let fence = db.fence().await;
    recipe.start(&fence);
    let tried = "2 open, 101 claimed, 200 paid, 403 refused, 503 claimed, 504 claimed";
    eventually("each payment is tried", async || outcomes(&db).await == tried).await;
    assert!(fence.shutdown(HOUR).await.is_empty());

    let fence = db.fence().await;
    for key in recipe.unsettled().await.unwrap() {
        _ = fence.run(recipe.pay(key)).await;
    }
    let retried = "2 open, 101 paid, 200 paid, 403 refused, 503 claimed, 504 paid";
    assert_eq!(outcomes(&db).await, retried);
    assert_eq!(recipe.provider.charged(), [101, 200, HANGS]);
}

#[tokio::test]
async fn postgres_a_payment_alerts_in_a_long_outage_and_is_settled_after_it() {
    let service = Service::new(postgres().await).await;
    let recipe = add_payments(&service.db, &[101]).await;
    later(&service, &recipe, Duration::ZERO).await;
    recipe.provider.set_down(true);
    for _ in 0..12 {
        later(&service, &recipe, 3 * HOUR).await;
    }
    assert_eq!(alerts(&service).await, ["payments:watch"]);

    recipe.provider.set_down(false);
    an_hour_later(&service, &recipe).await;
    assert_eq!(outcomes(&service.db).await, "101 paid");
    assert_eq!(recipe.provider.charged(), [101]);
}

#[tokio::test]
async fn postgres_a_payment_that_is_given_up_and_dismissed_is_settled_without_a_charge() {
    let service = Service::new(postgres().await).await;
    let recipe = add_payments(&service.db, &[UNAVAILABLE]).await;
    for _ in 0..10 {
        later(&service, &recipe, 3 * HOUR).await;
    }
    let admin = service.fence.admin();
    let unfinished = admin.unfinished(&UnfinishedQuery::new()).await.unwrap().work;
    assert_eq!(unfinished.len(), 1);

    let lease = format!("payment:{}", key_of(&service.db, UNAVAILABLE).await).parse().unwrap();
    admin.dismiss(&lease, None, Some("pay"), "no longer owed").await.unwrap();
    service.db.sql("UPDATE payments SET status = 'cancelled'").await;
    admin.rerun_afresh(&lease, None, "pay", "settle it").await.unwrap();
    an_hour_later(&service, &recipe).await;
    assert!(recipe.unsettled().await.unwrap().is_empty());
    assert_eq!(outcomes(&service.db).await, "503 cancelled");
}

/// The provider has forgotten both keys long before it books the charges.
#[tokio::test]
async fn postgres_a_charge_that_is_pending_for_three_days_is_recorded_without_an_alert() {
    let service = Service::new(postgres().await).await;
    let recipe = add_payments(&service.db, &[PENDING, CONFLICT]).await;
    later(&service, &recipe, Duration::ZERO).await;
    assert_eq!(outcomes(&service.db).await, "202 claimed, 409 claimed");
    for _ in 0..12 {
        later(&service, &recipe, 6 * HOUR).await;
        assert_eq!(alerts(&service).await, [""; 0]);
    }

    recipe.provider.end_pending(Answer::Paid);
    later(&service, &recipe, 2 * HOUR).await;
    assert_eq!(outcomes(&service.db).await, "202 paid, 409 paid");
    assert_eq!(recipe.provider.charged(), [PENDING, CONFLICT]);
}

#[tokio::test]
async fn postgres_a_charge_that_is_pending_for_over_a_week_alerts() {
    let service = Service::new(postgres().await).await;
    let recipe = add_payments(&service.db, &[PENDING]).await;
    for time in [Duration::ZERO, 2 * HOUR, 8 * 24 * HOUR] {
        later(&service, &recipe, time).await;
    }
    let lease = format!("payment:{}", key_of(&service.db, PENDING).await);
    assert_eq!(alerts(&service).await, [lease]);
}

#[tokio::test]
async fn postgres_a_charge_whose_work_an_operator_has_cancelled_alerts_until_it_is_recorded() {
    let service = Service::new(postgres().await).await;
    let recipe = add_payments(&service.db, &[200]).await;
    let key = key_of(&service.db, 200).await;
    let lease = format!("payment:{key}").parse().unwrap();
    let work = Selector::all().lease(&lease).key("pay");
    let admin = service.fence.admin();
    let cancel = admin.cancel(&work, HOUR, "the customer has called");
    let after_the_charge = Point::BeforeTransaction(2);
    let job = recipe.pay(key);
    let (run, cancelled) = takeover(&service.fence, job, after_the_charge, cancel).await.unwrap();
    assert!(run.unwrap_err().is_lost());
    cancelled.unwrap();

    an_hour_later(&service, &recipe).await;
    later(&service, &recipe, HOUR / 12).await;
    assert_eq!(outcomes(&service.db).await, "200 claimed");
    assert_eq!(alerts(&service).await, ["payments:watch"]);

    admin.retry(&work.with_dismissed(), "record the charge", |_| ()).await.unwrap();
    an_hour_later(&service, &recipe).await;
    assert_eq!(outcomes(&service.db).await, "200 paid");
    assert_eq!(recipe.provider.charged(), [200]);
    assert_eq!(alerts(&service).await, [""; 0]);
}

#[tokio::test]
async fn postgres_a_payment_can_be_cancelled_in_an_outage_but_not_after_its_claim() {
    let service = Service::new(postgres().await).await;
    let db = &service.db;
    let recipe = add_payments(db, &[101, 200]).await;
    recipe.provider.set_down(true);
    an_hour_later(&service, &recipe).await;
    assert!(recipe.cancel(&key_of(db, 200).await).await);

    recipe.provider.set_down(false);
    an_hour_later(&service, &recipe).await;
    assert!(!recipe.cancel(&key_of(db, 101).await).await);
    an_hour_later(&service, &recipe).await;
    assert_eq!(outcomes(db).await, "101 paid, 200 cancelled");
    assert_eq!(recipe.provider.charged(), [101]);
}

#[tokio::test]
async fn postgres_a_run_that_stalls_after_its_lookup_charges_nothing() {
    let db = postgres().await;
    let recipe = add_payments(&db, &[200]).await;
    let key = key_of(&db, 200).await;
    let fence = db.fence().await;
    let job = || recipe.pay(key.clone());
    let point = Point::BeforeTransaction(1);
    let (stale, successor) = takeover(&fence, job(), point, fence.run(job())).await.unwrap();
    assert!(stale.unwrap_err().is_lost());
    successor.unwrap();
    assert_eq!(recipe.provider.charged(), [200]);
}

/// The restore loses the claim, the outcome and fence's record of the work.
#[tokio::test]
async fn postgres_a_payment_is_not_charged_again_after_a_restore() {
    let db = postgres().await;
    let recipe = add_payments(&db, &[200]).await;
    let key = key_of(&db, 200).await;
    let fence = db.fence().await;
    fence.run(recipe.pay(key.clone())).await.unwrap();
    db.sql("UPDATE payments SET status = 'open', outcome = NULL; DELETE FROM fenced_job_done")
        .await;
    fence.run(recipe.pay(key.clone())).await.unwrap();
    assert!(!recipe.cancel(&key).await);
    assert_eq!(outcomes(&db).await, "200 paid");
    assert_eq!(recipe.provider.charged(), [200]);
}

#[tokio::test]
async fn postgres_it_charges_once_through_every_fault_within_the_life_of_a_key() {
    let db = postgres().await;
    let recipe = add_payments(&db, &[200]).await;
    let key = key_of(&db, 200).await;
    // The test kit also resumes a run that has stalled between its claim and its charge. Only the
    // key protects against that.
    let setup = async || {
        recipe.provider.reset();
        recipe.provider.remember_keys();
        db.sql("UPDATE payments SET status = 'open', outcome = NULL").await;
        Ok(())
    };
    let check = async || {
        assert_eq!(outcomes(&db).await, "200 paid");
        assert_eq!(recipe.provider.charged(), [200]);
        Ok(())
    };
    explore(&db.fence().await, setup, || recipe.pay(key.clone()), check).await.unwrap();
}
