//! All SQL for Citus, where fence's tables are plain tables on the coordinator.
//!
//! Citus commits a write to a single worker on that worker first. After a broken link, that write
//! could commit without its step's record, or after a takeover. With two-phase commit, the
//! coordinator's commit decides for the workers, while it has the lease's row locked. Citus has no
//! setting for that, but uses it after any write to a local table in its metadata. So each fenced
//! transaction deletes from such a table, which is always empty.
//!
//! Bulk writes need more than that, which [`bulk`] adds. A worker can apply a commit late, so
//! `lease/state/workers` waits for it, with the queries of [`commits`] and [`probe`].

pub(super) mod bulk;
mod commits;
mod probe;

use async_trait::async_trait;
use std::time::Duration;

use sqlx::{
    PgConnection,
    postgres::{PgDatabaseError, types::Oid},
};

use super::{Pg, errors::is_refusal, sql::MAKE_DURABLE};
use crate::{
    base::error::Error,
    db::{
        Conn, Identity, Link, List, Row, Statement, Tables, Values,
        distribution::{
            CommitId, Digest, Distribution, Findings, PendingCommits, Topology, Worker,
            WorkerCommit,
        },
        fetch,
        schema_errors::wrong,
        statements, values,
    },
};

/// The empty table whose writes force two-phase commit.
pub(super) const TWO_PHASE_TABLE: &str = "fenced_job_citus";

statements! {
    FIND_CITUS = "SELECT 1 FROM pg_extension WHERE extname = 'citus'";

    /// In `pg_dist_partition`, only a local table has `('n', 0)`.
    READ_TOPOLOGY = "
        SELECT (groupid <> 0)::int AS is_worker,
            (SELECT count(*) FROM pg_dist_partition WHERE (partmethod, colocationid) <> ('n', 0)
                AND logicalrelid::text NOT LIKE '%fence_citus_probe') AS distributed,
            (SELECT setting::bigint FROM pg_settings WHERE name = 'citus.recover_2pc_interval')
                AS recovery_ms
        FROM pg_dist_local_group";

    FIND_DISTRIBUTED = "
        SELECT 1 FROM pg_dist_partition
        WHERE logicalrelid = $table::oid AND (partmethod, colocationid) <> ('n', 0)";

    /// Those of fence's tables that are in Citus's metadata.
    READ_MANAGED = "
        SELECT substr(relname, length($prefix) + 1) AS name,
            ((partmethod, colocationid) = ('n', 0))::int AS is_local,
            has_table_privilege(c.oid, 'DELETE')::int AS may_delete
        FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid
        WHERE relnamespace = to_regnamespace($schema)
            AND starts_with(relname, $prefix || 'fenced_job_')
        ORDER BY relname";

    FORCE_TWO_PHASE = "DELETE FROM {citus}";

    /// Replaces `FIND_SESSION`, because Citus reports its wait for a worker as `ClientRead`.
    pub(super) FIND_CITUS_SESSION = "
        SELECT (wait_event_type IS DISTINCT FROM 'Client'
            OR state = 'active' AND wait_event = 'ClientRead')::int AS is_executing
        FROM pg_stat_get_activity($session::int) WHERE pid <> pg_backend_pid()
            AND ($began IS NULL OR (state = 'idle' OR {micros xact_start} <> $began) IS NOT TRUE)";

    /// Replaces `END_STALLED` for the same reason. Only a COPY is known to wait for its client.
    pub(super) END_STALLED_COPY = "
        SELECT a.pid AS session, pg_terminate_backend(a.pid)
        FROM {advisory_locks} k, pg_stat_get_activity(k.pid) a
        WHERE k.key = hashtextextended(current_setting('fence.owner'), 0)
            AND a.state = 'active' AND a.wait_event = 'ClientRead'
            AND a.query ~* '^[[:space:]]*copy|from[[:space:]]+stdin'
            AND a.state_change < {clock} - interval '5 seconds'";
}

/// Follows the fencing check. The commit must be durable: if a crash of the coordinator undid it,
/// the workers would keep the writes of a step that has no record.
pub(super) fn force_two_phase(tables: &Tables) -> List {
    let statements = [MAKE_DURABLE, FORCE_TWO_PHASE];
    List::default().and_if(tables.topology.is_distributed(), &statements, &Values::default())
}

/// Whether COMMIT has failed because a worker did not prepare, which rolls everything back. The
/// error code is the same as for a foreign table, whose outcome is unknown.
pub(super) fn has_failed_to_prepare(tables: &Tables, error: &sqlx::Error) -> bool {
    let is_of_citus = details(error).and_then(PgDatabaseError::file) == Some("remote_commands.c");
    tables.topology.is_distributed() && is_of_citus
}

fn details(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

/// Why Citus prevents the protection of this table, if it does.
pub(super) async fn protection_obstacle(
    conn: &mut PgConnection,
    table: Oid,
) -> sqlx::Result<Option<String>> {
    if !is_installed(conn).await? {
        return Ok(None);
    }
    let found = read_catalog(conn, FIND_DISTRIBUTED, &values!(table: i64::from(table.0))).await?;
    let why = "Citus allows no trigger on a distributed or reference table. Remove the protection, \
        and build your jobs' state from `fence.read_only_pool()`";
    Ok(found.first().map(|_| why.to_owned()))
}

#[async_trait]
impl Distribution for Pg {
    async fn topology(&self, conn: &mut Conn) -> Result<Topology, Error> {
        let conn = conn.typed::<Self>();
        if !is_installed(conn).await.map_err(not_read)? {
            return Ok(Topology::OneServer);
        }
        let rows = read_catalog(conn, READ_TOPOLOGY, &Values::default()).await.map_err(not_read)?;
        let row = rows.first().ok_or_else(|| not_read(sqlx::Error::RowNotFound))?;
        if row.int("is_worker")? == 1 {
            return Err(wrong(
                "this server is a Citus worker, and leases on it would not exclude replicas on \
                 other nodes. Connect to the coordinator",
            ));
        }
        if row.int("distributed")? == 0 {
            return Ok(Topology::LocalCitus);
        }
        // -1 turns the recovery off.
        let milliseconds = row.int("recovery_ms")?.try_into().unwrap_or(0);
        Ok(Topology::Distributed { recovery_interval: Duration::from_millis(milliseconds) })
    }

    async fn migrate_distribution(&self, conn: &mut Conn, tables: &Tables) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        if !tables.topology.is_distributed() {
            return Ok(());
        }
        if two_phase_table(conn, tables).await?.is_none() {
            create_two_phase_table(conn, tables).await?;
        }
        probe::create(conn, tables).await.map_err(not_migrated)
    }

    async fn verify_distribution(&self, conn: &mut Conn, tables: &Tables) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        if tables.topology == Topology::OneServer {
            return Ok(());
        }
        let name = tables.name(TWO_PHASE_TABLE);
        match two_phase_table(conn, tables).await? {
            _ if tables.topology == Topology::LocalCitus => Ok(()),
            Some(table) if table.may_delete => Ok(()),
            Some(_) => Err(wrong(format!(
                "this role may not use table {name}: run `GRANT DELETE ON {name} TO …`"
            ))),
            None => Err(wrong(format!(
                "this database has distributed tables, so fence needs table {name} in Citus's \
                 metadata to force two-phase commit. Build with `.migrate()`, or run `{}`",
                creation(tables)
            ))),
        }
    }

    fn failed_worker<'e>(&self, error: &'e sqlx::Error) -> Option<&'e str> {
        let context = details(error)?.r#where()?;
        context.lines().find_map(|line| line.strip_prefix("while executing command on "))
    }

    async fn workers_with_commits(
        &self,
        link: &mut Link<'_>,
    ) -> sqlx::Result<Vec<(Worker, Digest)>> {
        commits::of_all(link).await
    }

    async fn worker_commits(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        commit: &CommitId,
    ) -> sqlx::Result<Vec<WorkerCommit>> {
        commits::of_transaction(link, id, commit).await
    }

    async fn pending_commits(
        &self,
        link: &mut Link<'_>,
        worker: &Worker,
    ) -> sqlx::Result<PendingCommits> {
        commits::pending(link, worker).await
    }

    async fn probe_key(&self, link: &mut Link<'_>, worker: &Worker) -> sqlx::Result<Option<i64>> {
        probe::key(link, worker).await
    }

    async fn probe(
        &self,
        link: &mut Link<'_>,
        worker: &Worker,
        key: i64,
    ) -> sqlx::Result<Option<Vec<String>>> {
        probe::prepared(link, worker, key).await
    }

    async fn diagnose_workers(&self, link: &mut Link<'_>) -> sqlx::Result<Findings> {
        let mut found = Findings::default();
        if !link.tables.topology.is_distributed() {
            return Ok(found);
        }
        for worker in commits::all_workers(link).await? {
            if probe::key(link, &worker).await?.is_none() {
                found.hint = Some(probe::hint(link.tables, &worker));
            }
            if let Some(cause) = commits::why_unreachable(link, &worker).await? {
                found.warnings.push(format!(
                    "{worker} is unreachable, so queries of its shards fail, and new runs may \
                     wait for it ({cause})"
                ));
            }
        }
        Ok(found)
    }
}

/// A transaction that runs `sql`. Its lock orders replicas that start together.
fn migration(sql: &str) -> String {
    format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; \
         SELECT pg_advisory_xact_lock(hashtextextended('{TWO_PHASE_TABLE}', 0)); {sql}; COMMIT"
    )
}

async fn create_two_phase_table(conn: &mut PgConnection, tables: &Tables) -> Result<(), Error> {
    let sql = creation(tables);
    match fetch(conn, &migration(&sql)).await {
        Ok(_) => Ok(()),
        Err(error) if is_refusal(&error) => Err(wrong(format!(
            "could not create the table that fence needs on Citus. With every worker up and the \
             coordinator registered by `citus_set_coordinator_host`, run `{sql}`"
        ))
        .because(error)),
        Err(error) => Err(not_migrated(error)),
    }
}

/// The key lets the table be part of a publication, which would otherwise reject its DELETE.
fn creation(tables: &Tables) -> String {
    let name = tables.name(TWO_PHASE_TABLE);
    format!(
        "CREATE TABLE IF NOT EXISTS {name} (id int PRIMARY KEY); \
         SELECT citus_add_local_table_to_metadata('{name}')"
    )
}

struct TwoPhaseTable {
    may_delete: bool,
}

/// Finds [`TWO_PHASE_TABLE`] in Citus's metadata. Fails if another of fence's tables is there.
async fn two_phase_table(
    conn: &mut PgConnection,
    tables: &Tables,
) -> Result<Option<TwoPhaseTable>, Error> {
    let (schema, prefix) = tables.parts();
    let rows = read_catalog(conn, READ_MANAGED, &values!(schema: schema, prefix: prefix)).await;
    let mut found = None;
    let mut fixes = Vec::new();
    for row in rows.map_err(not_read)? {
        let name = row.text("name")?;
        if name == TWO_PHASE_TABLE && row.int("is_local")? == 1 {
            found = Some(TwoPhaseTable { may_delete: row.int("may_delete")? == 1 });
        } else {
            fixes.push(format!("SELECT undistribute_table('{}')", tables.name(&name)));
        }
    }
    if fixes.is_empty() {
        return Ok(found);
    }
    Err(wrong(format!(
        "Citus manages fence's tables, but leases need plain tables on the coordinator. If schema \
         {schema} is distributed, choose another, as with `.schema(\"public\")`; otherwise \
         run `{}`",
        fixes.join("; ")
    )))
}

async fn is_installed(conn: &mut PgConnection) -> sqlx::Result<bool> {
    Ok(!read_catalog(conn, FIND_CITUS, &Values::default()).await?.is_empty())
}

/// In one message, so that it also works behind a transaction pooler.
async fn read_catalog(
    conn: &mut PgConnection,
    statement: Statement,
    values: &Values,
) -> sqlx::Result<Vec<Row>> {
    fetch(conn, &statement.inline(&Tables::unprefixed(&Pg), values)).await
}

fn not_migrated(error: sqlx::Error) -> Error {
    Error::database("could not migrate for Citus", error)
}

fn not_read(error: sqlx::Error) -> Error {
    Error::database("could not check whether the database uses Citus", error)
}
