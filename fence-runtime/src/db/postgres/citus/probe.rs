//! Reads a worker's prepared transactions over a connection that Citus has cached.
//!
//! Citus uses such a connection only for a query of a shard. So fence has an optional, empty
//! distributed table, and selects from it by a key whose shard is on that worker.

use sqlx::PgConnection;
use tracing::info;

use super::{commits::WORKER_TIMEOUT, migration, read_catalog};
use crate::db::{
    Link, List, Tables,
    distribution::Worker,
    fetch,
    postgres::{errors::is_refusal, leases::LIMIT_WAIT},
    statements, values,
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::backend::postgres::citus::probe";

/// Not `fenced_job_…`, because release 0.5.0 rejects a distributed table with such a name.
const TABLE: &str = "fence_citus_probe";

statements! {
    FIND_PROBE = "SELECT 1 FROM pg_dist_partition WHERE logicalrelid = to_regclass($table)";

    FIND_PROBE_KEY = "
        WITH shards AS MATERIALIZED (
            SELECT shardminvalue, shardmaxvalue
            FROM pg_dist_shard JOIN pg_dist_placement USING (shardid)
            WHERE logicalrelid = to_regclass($table) AND groupid = $group
                AND has_table_privilege(logicalrelid, 'SELECT'))
        SELECT id FROM shards, generate_series(1, 1000) id
        WHERE hashint4(id) BETWEEN shardminvalue::int AND shardmaxvalue::int LIMIT 1";

    /// `query_to_xml` runs its query on the shard's node, because the text depends on the shard's
    /// rows. The group ID shows which node that was.
    PROBE_WORKER = "
        SELECT substring(query_to_xml('
            SELECT concat_ws('' '', groupid, (SELECT string_agg(gid, '' '')
                FROM pg_prepared_xact())) AS found
            FROM pg_dist_local_group LIMIT 1 + ' || count(*), false, true, '')::text,
            '<found>(.*)</found>') AS found
        FROM {fence_citus_probe} WHERE id = $key::int";
}

/// Creates the table unless it exists. fence also works without it.
pub(super) async fn create(conn: &mut PgConnection, tables: &Tables) -> sqlx::Result<()> {
    let table = tables.name(TABLE);
    if !read_catalog(conn, FIND_PROBE, &values!(table: table)).await?.is_empty() {
        return Ok(());
    }
    let timeout = WORKER_TIMEOUT.as_millis();
    let sql = format!("SET LOCAL statement_timeout = {timeout}; {}", creation(tables));
    match fetch(conn, &migration(&sql)).await {
        Err(error @ sqlx::Error::Database(_)) => {
            fetch(conn, "ROLLBACK").await?;
            info!(
                target: TARGET,
                %error,
                "could not create {table}, so commits on Citus will be slower"
            );
            Ok(())
        }
        created => created.map(drop),
    }
}

/// With several shards for each node, a rebalance can give some to a new worker.
fn creation(tables: &Tables) -> String {
    let table = tables.name(TABLE);
    format!(
        "CREATE TABLE IF NOT EXISTS {table} (id int PRIMARY KEY); \
         GRANT SELECT ON {table} TO PUBLIC; \
         SELECT create_distributed_table('{table}', 'id', colocate_with => 'none', \
         shard_count => 4 * count(*)::int) FROM pg_dist_node \
         HAVING '{table}'::regclass NOT IN (SELECT logicalrelid FROM pg_dist_partition)"
    )
}

pub(super) fn hint(tables: &Tables, worker: &Worker) -> String {
    format!(
        "each commit on {worker} opens a new connection to it, because this login can read no \
         shard of {TABLE} there. For faster commits, run `DROP TABLE IF EXISTS {}; {}`",
        tables.name(TABLE),
        creation(tables)
    )
}

pub(super) async fn key(link: &mut Link<'_>, worker: &Worker) -> sqlx::Result<Option<i64>> {
    let values = values!(table: link.tables.name(TABLE), group: worker.group);
    link.read(List::of(&[FIND_PROBE_KEY], &values)).await?.int("id")
}

pub(super) async fn prepared(
    link: &mut Link<'_>,
    worker: &Worker,
    key: i64,
) -> sqlx::Result<Option<Vec<String>>> {
    // The first setting saves two round trips to the worker. Citus must see the key to plan.
    let list = List::text("SET LOCAL citus.select_opens_transaction_block = off")
        .and_text("SET LOCAL plan_cache_mode = auto")
        .and(&[LIMIT_WAIT, PROBE_WORKER], &values!(key: key, timeout: WORKER_TIMEOUT));
    let found = match link.write(list).await {
        Err(error) if is_refusal(&error) => return Ok(None),
        found => found?.text("found")?.unwrap_or_default(),
    };
    let mut words = found.split(' ').map(str::to_owned);
    let is_from_worker = words.next() == Some(worker.group.to_string());
    Ok(is_from_worker.then(|| words.collect()))
}
