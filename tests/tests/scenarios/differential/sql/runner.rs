//! Runs a case in one way. Each way gets new tables and new connections.

use std::time::Duration;

use fence_runtime::{Error, Fence, Isolation, Protect, RunError};
use fence_tests::{jobs::job, servers::TestDb};
use sqlx::Connection;

use super::{
    case::Case,
    driver::{Driver, read, send},
    outcome::{End, Failure, Outcome, Response, Rows},
};

const LEASE: &str = "nightly";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Way {
    /// A transaction of plain sqlx. The other ways are compared with it.
    Plain,
    /// A job's fenced transaction.
    Job,
    /// The same, with every write to `items` protected.
    ProtectedJob,
    /// A transaction of plain sqlx, beside a protection that does not cover its writes.
    Handler,
}

type Responses = Vec<Result<Response, Failure>>;

/// Returns an error if the schema or the protection cannot be created.
pub async fn run<D: TestDb<Db: Driver>>(db: &D, case: &Case, way: Way) -> Result<Outcome, Failure> {
    db.sql(D::Db::CLEAN_UP).await;
    apply(db, &[&case.table]).await?;
    apply(db, &case.schema).await?;
    let mut fence = start(db, case, way).await?;
    let migration = migrate(db, case, way, &mut fence).await;
    let initial_rows = committed_rows(db, case).await;

    let mut statements = Vec::new();
    let mut ends = Vec::new();
    match (&fence, way) {
        _ if migration.is_err() => {}
        (Some(fence), Way::Job | Way::ProtectedJob) => {
            for _ in 0..case.runs {
                ends.push(in_job(fence, case, &mut statements).await);
            }
        }
        _ => {
            let mut conn = db.connect("handler").await;
            for _ in 0..case.runs {
                let result = on_sqlx::<D::Db>(&mut conn, case, &mut statements).await;
                ends.push(result.map_or_else(End::Failed, |()| End::Committed));
            }
            conn.close().await?;
        }
    }
    let final_rows = committed_rows(db, case).await;
    stop(fence).await;
    Ok(Outcome { migration, statements, ends, initial_rows, final_rows })
}

async fn apply<D: TestDb<Db: Driver>>(db: &D, scripts: &[&str]) -> Result<(), Failure> {
    for sql in scripts {
        db.try_sql(sql.replace("{id}", D::Db::ID)).await?;
    }
    Ok(())
}

async fn start<D: TestDb>(db: &D, case: &Case, way: Way) -> Result<Option<Fence<D::Db>>, Error> {
    let mut builder = db.builder(db.pool().clone());
    if case.exception.is_some() {
        // The manual lists the exceptions of the default level.
        builder = builder.isolation(Isolation::ReadCommitted);
    }
    let protect = Protect::table("items").lease(LEASE).allow_cascades();
    let builder = match way {
        Way::Plain => return Ok(None),
        Way::Job => builder,
        Way::ProtectedJob => builder.protect(protect),
        Way::Handler => builder.protect((case.narrow)(protect)),
    };
    builder.build().await.map(Some)
}

async fn stop<DB: Driver>(fence: Option<Fence<DB>>) {
    if let Some(fence) = fence {
        fence.shutdown(Duration::from_secs(20)).await;
    }
}

async fn migrate<D: TestDb<Db: Driver>>(
    db: &D,
    case: &Case,
    way: Way,
    fence: &mut Option<Fence<D::Db>>,
) -> Result<(), Failure> {
    if !case.migrations.is_empty() {
        apply(db, &case.migrations).await?;
        stop(fence.take()).await;
        *fence = start(db, case, way).await?;
    }
    Ok(())
}

async fn committed_rows<D: TestDb>(db: &D, case: &Case) -> Result<Rows, Failure> {
    Ok(db.try_sql(case.final_query).await?.values)
}

async fn on_sqlx<DB: Driver>(
    conn: &mut DB::Connection,
    case: &Case,
    responses: &mut Responses,
) -> Result<(), Failure> {
    let mut tx = conn.begin().await?;
    for statement in &case.statements {
        let stream = send(DB::executor(&mut tx), statement);
        record(case, read::<DB>(statement, stream).await, responses)?;
    }
    Ok(tx.commit().await?)
}

async fn in_job<DB: Driver>(fence: &Fence<DB>, case: &Case, responses: &mut Responses) -> End {
    // A job's future cannot borrow from its caller.
    let case = case.clone();
    let (sender, receiver) = std::sync::mpsc::channel();
    let job = job(LEASE, move |ctx| {
        Box::pin(async move {
            let mut responses = Vec::new();
            let transaction = ctx.complete(async |tx| {
                for statement in &case.statements {
                    let stream = send(tx.executor(), statement);
                    record(&case, read::<DB>(statement, stream).await, &mut responses)?;
                }
                Ok::<_, Failure>(())
            });
            let result = transaction.await;
            sender.send(responses).unwrap();
            result
        })
    });
    // After a failure, the server may release the previous run's lease slightly later.
    let result = fence.run(job.ttl(Duration::from_secs(3600)).wait(Duration::from_secs(20))).await;
    responses.extend(receiver.try_iter().flatten());
    match result {
        Ok(()) => End::Committed,
        Err(RunError::Job(failure)) => End::Failed(failure),
        Err(error @ RunError::Unknown { .. }) => End::Unknown(error.to_string()),
        Err(error) => End::Failed(Failure::other(error)),
    }
}

/// Returns the error that ends the transaction, if any.
fn record(
    case: &Case,
    response: Result<Response, Failure>,
    responses: &mut Responses,
) -> Result<(), Failure> {
    responses.push(response.clone());
    if case.ignores_errors { Ok(()) } else { response.map(drop) }
}
