//! Which commits the coordinator has recorded for its workers, and which they have not applied.

use std::time::Duration;

use crate::db::{
    Identity, Link, List, Row, Values,
    distribution::{CommitId, Digest, PendingCommits, Worker, WorkerCommit},
    postgres::{errors::is_refusal, leases::LIMIT_WAIT},
    response::invalid,
    statements, values,
};

/// How long the coordinator waits for a worker's list of prepared transactions.
pub(super) const WORKER_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for `doctor`, which checks all workers within one response timeout.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(3);

statements! {
    /// A row of `pg_dist_transaction` commits with its transaction. Citus deletes it only after
    /// the worker has committed too.
    READ_WORKERS = "
        SELECT nodename, nodeport, groupid, sum(hashtextextended(gid, 0))::text AS digest
        FROM pg_dist_transaction JOIN pg_dist_node USING (groupid)
        WHERE isactive AND noderole = 'primary' GROUP BY 1, 2, 3 ORDER BY 1, 2";

    /// `run_command_on_workers` calls the same function, but for every worker.
    READ_PENDING = "
        SELECT CASE WHEN NOT success THEN result END AS failure, t.gid AS gid
        FROM master_run_on_worker(ARRAY[$host], ARRAY[$port::int], ARRAY['
            SELECT string_agg(gid, '' '') FROM pg_prepared_xacts
            WHERE database = current_database()'], false)
        LEFT JOIN pg_dist_transaction t ON t.gid = ANY (string_to_array(result, ' '))
            AND t.groupid = (
                SELECT groupid FROM pg_dist_node WHERE nodename = $host AND nodeport = $port)";

    /// `xmin` has the low 32 bits of the ID of the transaction that has written a row.
    READ_OF_TRANSACTION = "
        SELECT nodename, nodeport, groupid, gid, hashtextextended(gid, 0) AS hash
        FROM pg_dist_transaction t JOIN pg_dist_node USING (groupid)
        WHERE isactive AND noderole = 'primary'
            AND t.xmin = (SELECT ($xid % 4294967296)::text::xid)";

    READ_OF_RECEIPT = "
        SELECT nodename, nodeport, groupid, gid, hashtextextended(gid, 0) AS hash
        FROM pg_dist_transaction t JOIN pg_dist_node USING (groupid)
        WHERE isactive AND noderole = 'primary' AND t.xmin = (SELECT r.xmin FROM {receipts} r
            WHERE r.lease_name = $lease AND r.fence_token = $token AND r.mark = $mark)";

    READ_ALL_WORKERS = "
        SELECT nodename, nodeport, groupid FROM pg_dist_node
        WHERE isactive AND noderole = 'primary' AND groupid <> 0 ORDER BY 1, 2";
}

pub(super) async fn of_all(link: &mut Link<'_>) -> sqlx::Result<Vec<(Worker, Digest)>> {
    let found = link.read_primary(List::of(&[READ_WORKERS], &Values::default())).await?;
    let decode = |row: &Row| {
        Ok((worker_in(row)?, row.text("digest")?.parse().map_err(|_| invalid("digest"))?))
    };
    found.rows_with("digest").map(decode).collect()
}

pub(super) async fn of_transaction(
    link: &mut Link<'_>,
    id: &Identity,
    commit: &CommitId,
) -> sqlx::Result<Vec<WorkerCommit>> {
    let list = match commit {
        CommitId::Transaction(xid) => List::of(&[READ_OF_TRANSACTION], &values!(xid: xid)),
        CommitId::Receipt(tx_id) => {
            List::of(&[READ_OF_RECEIPT], &values!(..id.values(), mark: tx_id))
        }
    };
    let decode = |row: &Row| {
        let digest = row.int("hash")?.into();
        Ok(WorkerCommit { worker: worker_in(row)?, gid: row.text("gid")?, digest })
    };
    link.read_primary(list).await?.rows_with("gid").map(decode).collect()
}

pub(super) async fn pending(link: &mut Link<'_>, worker: &Worker) -> sqlx::Result<PendingCommits> {
    let found = link.read_primary(read_pending(worker, WORKER_TIMEOUT)).await?;
    if let Some(failure) = found.text("failure")? {
        return Ok(PendingCommits::Unreachable(failure));
    }
    let ids = found.rows_with("gid").filter_map(|row| row.opt_text("gid").transpose());
    ids.collect::<sqlx::Result<_>>().map(PendingCommits::Listed)
}

pub(super) async fn all_workers(link: &mut Link<'_>) -> sqlx::Result<Vec<Worker>> {
    let found = link.read(List::of(&[READ_ALL_WORKERS], &Values::default())).await?;
    found.rows_with("groupid").map(worker_in).collect()
}

pub(super) async fn why_unreachable(
    link: &mut Link<'_>,
    worker: &Worker,
) -> sqlx::Result<Option<String>> {
    match link.read(read_pending(worker, DOCTOR_TIMEOUT)).await {
        Err(error) if is_refusal(&error) => {
            link.roll_back().await;
            Ok(Some(error.to_string()))
        }
        found => found?.text("failure"),
    }
}

fn read_pending(worker: &Worker, timeout: Duration) -> List {
    let values = values!(host: worker.host, port: worker.port, timeout: timeout);
    List::of(&[LIMIT_WAIT, READ_PENDING], &values)
}

fn worker_in(row: &Row) -> sqlx::Result<Worker> {
    Ok(Worker {
        host: row.text("nodename")?,
        port: row.int("nodeport")?,
        group: row.int("groupid")?,
    })
}
