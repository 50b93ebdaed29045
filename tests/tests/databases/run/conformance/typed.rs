//! Leases that are types: their names, their own times, and one type for each name.

use std::time::Duration;

use fence_runtime::{
    Backend, Error, ErrorKind, Fence, FenceCtx, FencedJob, FencedTx, Lease, RunError, TxOptions,
    fenced_job,
};
use fence_tests::{ReadLeases, conformance, servers::TestDb, stepper::Gate};

conformance! { on postgres, sqlite, mysql, mariadb:
    each_value_is_a_lease_of_its_own_and_its_transaction_knows_which,
    its_own_times_hold_where_the_job_names_none,
    a_name_has_one_type,
    a_name_is_refused_before_anything_is_sent,
}

#[derive(Lease, Clone, Debug, PartialEq)]
#[lease(name = "tenant:{id}:billing", ttl = "2m", renew = "7s")]
struct Billing {
    id: String,
}

#[derive(Lease)]
#[lease(name = "tenant:{0}:billing")]
struct Other(i64);

#[fenced_job(lease = Billing { id: tenant.to_owned() })]
async fn bill<DB: Backend>(
    ctx: &FenceCtx<DB, Billing>,
    tenant: &str,
    held: Option<&Gate>,
) -> Result<String, Error> {
    assert_eq!(ctx.lease().id, tenant);
    if let Some(held) = held {
        held.stop().await;
    }
    let by_hand = ctx.begin_with(TxOptions::new()).await?;
    assert_eq!(whose(&by_hand), tenant);
    by_hand.rollback().await;
    let read = async |tx: &mut FencedTx<'_, DB, Billing>| {
        tx.savepoint(async |tx: &mut FencedTx<'_, DB, Billing>| {
            Ok::<_, Error>(whose(tx).to_owned())
        })
        .await
    };
    Ok(format!("{} {}", ctx.transaction(read).await?, ctx.fence_token()))
}

fn whose<'c, DB: Backend>(tx: &FencedTx<'c, DB, Billing>) -> &'c str {
    &tx.lease().id
}

async fn each_value_is_a_lease_of_its_own_and_its_transaction_knows_which<D: TestDb>(db: D) {
    let fence: Fence<D::Db> = db.fence().await;
    let held = Gate::new("tenant a is being billed");
    let first = fence.run(bill("a", Some(&held)));
    let others = async {
        held.reached().await;
        assert_eq!(fence.run(bill("b", None)).await.unwrap(), "b 1");
        let error = fence.run(bill("a", None)).await.unwrap_err();
        assert!(
            error.is_contended() && error.to_string().contains("\"tenant:a:billing\""),
            "{error}"
        );
        held.open();
    };
    let (first, ()) = tokio::join!(first, others);
    assert_eq!(first.unwrap(), "a 1");
    assert_eq!(fence.run(bill("a", None)).await.unwrap(), "a 2");
}

#[fenced_job(lease = Billing { id: "1".into() })]
async fn remaining<DB: Backend>(ctx: &FenceCtx<DB, Billing>) -> Result<Duration, Error> {
    ctx.check().await
}

#[fenced_job(lease = Billing { id: "1".into() }, ttl = "20s")]
async fn shorter<DB: Backend>(ctx: &FenceCtx<DB, Billing>) -> Result<Duration, Error> {
    ctx.check().await
}

async fn its_own_times_hold_where_the_job_names_none<D: TestDb>(db: D) {
    let fence: Fence<D::Db> = db.fence().await;
    let seconds = |range: std::ops::Range<u64>, left: Duration| {
        assert!(range.contains(&left.as_secs()), "{left:?}")
    };
    seconds(90..121, fence.run(remaining()).await.unwrap());
    // The job's `ttl` is shorter than three times the type's `renew`, which applies only with the
    // type's `ttl`.
    seconds(0..21, fence.run(shorter()).await.unwrap());
}

#[fenced_job(lease = "tenant:1:billing")]
async fn by_a_string<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

#[fenced_job(lease = Other(*tenant))]
async fn by_another_type<DB: Backend>(ctx: &FenceCtx<DB, Other>, tenant: i64) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

async fn a_name_has_one_type<D: TestDb>(db: D) {
    async fn refused<J: FencedJob<Output = (), Error = Error>>(
        fence: &Fence<J::Db>,
        job: J,
        says: [&str; 2],
    ) {
        let RunError::Fence(error) = fence.run(job).await.unwrap_err() else { panic!("{says:?}") };
        let said = error.to_string();
        assert_eq!((error.kind(), error.lease().unwrap()), (ErrorKind::Config, "tenant:1:billing"));
        assert!(says.iter().all(|says| said.contains(says)), "{said}");
    }
    let fence: Fence<D::Db> = db.fence().await;
    fence.run(bill("1", None)).await.unwrap();
    refused(&fence, by_a_string(), ["typed::Billing`", "a string"]).await;
    refused(&fence, by_another_type(1), ["typed::Billing`", "typed::Other`"]).await;
    // Another value of `Other` has another name, and `Billing` can still use its own.
    fence.run(by_another_type(2)).await.unwrap();
    fence.run(bill("1", None)).await.unwrap();
    // The first type that uses a name keeps it, also if the name was given by a string.
    let fence: Fence<D::Db> = db.fence().await;
    fence.run(by_a_string()).await.unwrap();
    let RunError::Fence(error) = fence.run(bill("1", None)).await.unwrap_err() else {
        panic!("the string was first")
    };
    assert!(
        error.to_string().contains("both a string")
            && error.to_string().contains("typed::Billing`"),
        "{error}"
    );
}

async fn a_name_is_refused_before_anything_is_sent<D: TestDb>(db: D) {
    let fence: Fence<D::Db> = db.fence().await;
    for (tenant, says) in [
        ("", "the value of `{id}` is empty"),
        ("a\nb", "control character '\\n'"),
        (&*"x".repeat(190), "has 205 bytes"),
    ] {
        let RunError::Fence(error) = fence.run(bill(tenant, None)).await.unwrap_err() else {
            panic!("{says}")
        };
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(says), "{error}");
    }
    assert!(fence.lease_statuses().await.unwrap().is_empty());
}
