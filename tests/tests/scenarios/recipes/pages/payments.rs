//! The payment recipe of `side_effects.md`, against a provider that loses answers and forgets keys.

use fence_runtime::{
    admin::{Selector, UnfinishedQuery},
    testing::{Point, explore, takeover},
};
use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
};

use self::printed::Recipe;
use crate::recipes::{
    forgetful::{Forgetful, HANGS, REFUSED, UNAVAILABLE},
    service::Service,
};

const PAGE: &str = include_str!("../../../../../fence-runtime/docs/side_effects.md");

mod printed {
    use fence_runtime::FencedJob;

    use crate::recipes::{
        forgetful::{Answer, Forgetful},
        hasty_tokio as tokio,
    };

    include!("shown/payments.rs");

    #[derive(Clone)]
    struct Provider(Forgetful);

    impl Provider {
        async fn charge(&self, key: &str, _account: &str, cents: i64) -> Result<Outcome> {
            self.0.charge(key, cents).await.map(outcome).map_err(anyhow::Error::msg)
        }

        fn find(&self, key: &str) -> impl Future<Output = Result<Option<Outcome>>> {
            let found = self.0.find(key).map_err(anyhow::Error::msg);
            std::future::ready(found.map(|answer| answer.map(outcome)))
        }
    }

    fn outcome(answer: Answer) -> Outcome {
        match answer {
            Answer::Paid => Outcome::Paid,
            Answer::Refused => Outcome::Refused,
        }
    }

    /// Gives the tests the page's private items.
    pub struct Recipe {
        pub pool: PgPool,
        pub provider: Forgetful,
    }

    impl Recipe {
        pub fn pay(
            &self,
            key: String,
        ) -> impl FencedJob<Db = Postgres, Output = (), Error = anyhow::Error> + use<> {
            pay(Provider(self.provider.clone()), key)
        }

        pub async fn cancel(&self, key: &str) -> bool {
            cancel(&self.pool, key).await.unwrap()
        }

        pub async fn unsettled(&self) -> sqlx::Result<Vec<String>> {
            unsettled(self.pool.clone()).await
        }

        pub fn start(&self, fence: &Fence<Postgres>) {
            start(fence, self.pool.clone(), Provider(self.provider.clone()));
        }
    }
}

fn block(language: &str) -> &'static str {
    let (_, section) = PAGE.split_once("## Payments").unwrap();
    let block = section.split("```").find(|block| block.starts_with(language)).unwrap();
    block.split_once('\n').unwrap().1
}

#[test]
fn the_tested_code_is_the_printed_text() {
    let (before, rest) = block("rust").split_once("/// Your provider's client").unwrap();
    let after = &rest[rest.find("const TIMEOUT").unwrap()..];
    let (_, tested) = include_str!("shown/payments.rs").split_once("\n\n").unwrap();
    assert_eq!([before, after].concat(), tested);
}

async fn add_payments(db: &PostgresDb, amounts: &[i64]) -> Recipe {
    // PostgreSQL 12 has `gen_random_uuid` only in this extension.
    db.sql("CREATE EXTENSION IF NOT EXISTS pgcrypto").await;
    db.sql(block("sql")).await;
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

/// Gives each unsettled payment one attempt, after its longest backoff.
async fn an_hour_later(service: &Service<PostgresDb>, recipe: &Recipe) {
    service.advance(HOUR).await;
    let scheduler = service.fence.scheduler().each(|| recipe.unsettled(), |key| recipe.pay(key));
    scheduler.run_due().await.unwrap();
    service.fence.released().await;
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
async fn postgres_a_payment_that_a_long_outage_gives_up_is_retried_safely() {
    let service = Service::new(postgres().await).await;
    let recipe = add_payments(&service.db, &[101]).await;
    an_hour_later(&service, &recipe).await;
    recipe.provider.set_down(true);
    for _ in 1..20 {
        an_hour_later(&service, &recipe).await;
    }
    recipe.provider.set_down(false);
    an_hour_later(&service, &recipe).await;
    assert_eq!(outcomes(&service.db).await, "101 claimed");
    let admin = service.fence.admin();
    assert_eq!(admin.unfinished(&UnfinishedQuery::new()).await.unwrap().work.len(), 1);

    admin.retry(&Selector::all(), "the provider is back", |_| ()).await.unwrap();
    an_hour_later(&service, &recipe).await;
    assert_eq!(outcomes(&service.db).await, "101 paid");
    assert_eq!(recipe.provider.charged(), [101]);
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
