//! A run that asks for a piece of work looks twice whether it is done: before it locks the lease's
//! row, and behind that. The run that does the work ends between the two.

use fence_tests::{conformance, servers::TestDb, stepper::within};

use super::{LEASE, is_done, november};

conformance! { on postgres, mysql, mariadb: work_that_is_done_while_it_is_asked_for }

/// Puts a view in the place of the table. Who reads it sees what was there when the statement
/// began, and waits for a lock before that is known.
fn slow_view<D: TestDb>() -> &'static str {
    match D::NAME {
        "postgres" => {
            "CREATE FUNCTION slowly() RETURNS SETOF done_rows LANGUAGE plpgsql AS $$ BEGIN
                 RETURN QUERY SELECT * FROM done_rows; PERFORM pg_advisory_xact_lock(1);
             END $$;
             CREATE VIEW fenced_job_done AS SELECT * FROM slowly()"
        }
        // One row is always there, so that there is one to wait at. The lock's name depends on it,
        // because the server would otherwise wait before it reads. The limit keeps the condition on
        // the view out of it.
        _ => {
            "INSERT INTO done_rows VALUES ('', '', 1, 1, NULL);
             CREATE ALGORITHM = TEMPTABLE VIEW fenced_job_done AS
                SELECT * FROM done_rows
                    WHERE GET_LOCK(CONCAT('done', DATABASE(), LEFT(work_key, 0)), 60) LIMIT 1000"
        }
    }
}

async fn work_that_is_done_while_it_is_asked_for<D: TestDb>(db: D) {
    let (lock, unlock) = match D::NAME {
        "postgres" => ("BEGIN; SELECT pg_advisory_xact_lock(1)", "COMMIT"),
        _ => (
            "SELECT GET_LOCK(CONCAT('done', DATABASE()), 0)",
            "SELECT RELEASE_LOCK(CONCAT('done', DATABASE()))",
        ),
    };
    let fence = db.fence_as("a").await;
    assert_eq!(fence.run(november()).await.unwrap(), 1);
    // As if that run had not ended yet.
    db.sql("CREATE TABLE later AS SELECT * FROM fenced_job_done").await;
    db.sql("DELETE FROM fenced_job_done; ALTER TABLE fenced_job_done RENAME TO done_rows").await;
    db.sql(slow_view::<D>()).await;
    let mut somebody = db.session("somebody").await;
    somebody.ok(lock).await;
    let run = tokio::spawn(fence.run(november()));
    match D::NAME {
        "postgres" => drop(db.view().blocked_as("a").await),
        _ => db.view().at_user_lock().await,
    }
    db.sql("INSERT INTO done_rows SELECT * FROM later").await;
    somebody.ok(unlock).await;
    assert_eq!(is_done(within("it looks again", run).await.unwrap(), 1), "2026-11");
    assert_eq!(db.fence_token(LEASE).await, 1);
}
