//! Jobs and terminal writes as methods.

use std::{sync::Arc, time::Duration};

use fence_runtime::{
    Backend, Error, FenceCtx, FencedTx, RunError, Written, fenced_job, terminal_write,
};
use fence_tests::{
    app::{RUNS, complete_on, status},
    conformance,
    servers::TestDb,
    stepper::within,
};
use sqlx::Pool;
use tokio::sync::Notify;
use tracing::{Span, instrument, instrument::WithSubscriber};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_method_runs_once_under_its_lease,
    a_service_in_an_arc_repeats_and_starts_its_jobs,
    methods_with_one_name_are_different_jobs,
    spans_have_the_names_of_the_functions,
}

struct Billing<DB: Backend> {
    pool: Pool<DB>,
    region: &'static str,
    ran: Notify,
}

impl<DB: Backend> Billing<DB> {
    fn new(pool: &Pool<DB>) -> Self {
        Self { pool: pool.clone(), region: "eu", ran: Notify::new() }
    }

    #[terminal_write]
    async fn finish(&self, tx: &mut FencedTx<'_, DB>) -> Result<Written, Error> {
        tx.terminal(sqlx::query(complete_on::<DB>()).bind(tx.fence_token())).await
    }

    #[fenced_job(lease = "{self.region}:{tenant}", once = "{month}")]
    async fn invoice(&self, ctx: &FenceCtx<DB>, tenant: i64, month: &str) -> Result<String, Error> {
        assert!(!self.pool.is_closed());
        ctx.complete(async |tx| self.finish(tx).await).await?;
        self.ran.notify_one();
        Ok(format!("{} {month}", ctx.lease_name()))
    }

    #[fenced_job(lease = "{self.region}:owned")]
    async fn owned(self: Arc<Self>, _: &FenceCtx<DB>) -> Result<&'static str, Error> {
        Ok(self.region)
    }
}

async fn a_method_runs_once_under_its_lease<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, billing) = (db.fence().await, Billing::new(db.pool()));
    assert_eq!(fence.run(billing.invoice(7, "may")).await.unwrap(), "eu:7 may");
    assert_eq!(status(&db).await, "done");
    assert!(matches!(fence.run(billing.invoice(7, "may")).await, Err(RunError::Done(_))));
}

async fn a_service_in_an_arc_repeats_and_starts_its_jobs<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, billing) = (db.fence().await, Arc::new(Billing::new(db.pool())));
    let (jobs, service) = (fence.clone(), billing.clone());
    let repeating = tokio::spawn(async move {
        jobs.repeat(Duration::from_secs(1), || service.invoice(7, "may")).await;
    });
    within("the first run", billing.ran.notified()).await;
    let started = fence.start(billing.owned()).await.unwrap();
    assert_eq!(started.await.unwrap(), "eu");
    fence.shutdown(Duration::from_secs(60)).await;
    repeating.await.unwrap();
}

struct Reminders;

impl Reminders {
    #[fenced_job(lease = "eu:7", once = "{month}")]
    async fn invoice<DB: Backend>(&self, _: &FenceCtx<DB>, month: &str) -> Result<(), Error> {
        Ok(())
    }

    #[fenced_job(lease = "span")]
    #[instrument(skip_all)]
    async fn traced_method<DB: Backend>(&self, _: &FenceCtx<DB>) -> Result<Span, Error> {
        Ok(Span::current())
    }
}

/// If both had one name, the second would be skipped as done instead of being reported.
async fn methods_with_one_name_are_different_jobs<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(Reminders.invoice("may")).await.unwrap();
    let error = fence.run(Billing::new(db.pool()).invoice(7, "may")).await.unwrap_err().to_string();
    assert!(error.contains("::Reminders::invoice`") && error.contains("::Billing<"), "{error}");
}

#[fenced_job(lease = "span")]
#[tracing::instrument(skip_all)]
async fn traced_below<DB: Backend>(_: &FenceCtx<DB>) -> Result<Span, Error> {
    Ok(Span::current())
}

#[instrument(skip_all)]
#[fenced_job(lease = "span")]
async fn traced_above<DB: Backend>(_: &FenceCtx<DB>) -> Result<Span, Error> {
    Ok(Span::current())
}

async fn spans_have_the_names_of_the_functions<D: TestDb>(db: D) {
    use fence_runtime::FencedJob;

    let fence = db.fence().await;
    for (job, name) in [
        (traced_above().boxed(), "traced_above"),
        (traced_below().boxed(), "traced_below"),
        (Reminders.traced_method().boxed(), "traced_method"),
    ] {
        let span = fence.run(job).with_subscriber(tracing_subscriber::registry()).await.unwrap();
        assert_eq!(span.metadata().unwrap().name(), name);
    }
}
