//! The SQL of the import from the tables of format 6.

use crate::{
    base::{
        error::{Error, ErrorKind},
        model::period::Times,
    },
    db::{Dialect, Link, List, Row, fetch, statements, values},
    work::{
        plan::rows::{NameRow, ScheduleRow, Span, WorkRow},
        sql::Columns,
    },
};

/// How many rows one INSERT has, and how many of those statements one transaction.
const ROWS_IN_STATEMENT: usize = 200;
const STATEMENTS_IN_TRANSACTION: usize = 25;

statements! {
    /// It also runs on the service's connection, where SQLite may name columns with their table.
    READ_IMPORT = "
        SELECT after_lease AS after_lease, imported_rows AS imported_rows,
            finished_at AS finished_at, {now} AS now_us
        FROM {import}";

    READ_TIME_IF_NO_OLD_STATE = "
        SELECT {now} AS now_us FROM (SELECT 1) n WHERE NOT EXISTS (SELECT 1 FROM {state})";

    FIND_LAST_LEASE = "
        SELECT lease_name FROM {state} WHERE lease_name > $after
        ORDER BY lease_name LIMIT 1 OFFSET $rows";

    /// `$last` is NULL in the last batch.
    READ_OLD_STATE = "
        SELECT s.*, {micros d.done_at} AS done_us FROM {state} s
        LEFT JOIN {done} d ON d.lease_name = s.lease_name AND d.work_key = s.work_key
        WHERE s.lease_name > $after AND ($last IS NULL OR s.lease_name <= $last)
        ORDER BY s.lease_name, s.job, s.unit";

    READ_OLD_REQUESTS = "
        SELECT r.*, {micros d.done_at} AS done_us FROM {requests} r
        LEFT JOIN {done} d ON d.lease_name = r.lease_name AND d.work_key = r.work_key
        WHERE r.lease_name > $after AND ($last IS NULL OR r.lease_name <= $last)
        ORDER BY r.requested_at, r.id";

    /// Makes importers take turns.
    LOCK_IMPORT = "UPDATE {import} SET imported_rows = imported_rows";

    ADVANCE_IMPORT = "
        UPDATE {import} SET imported_rows = imported_rows + $rows,
            finished_at = CASE WHEN $last IS NULL THEN {now} END,
            after_lease = COALESCE($last, after_lease)
        WHERE after_lease = $after AND finished_at IS NULL";
}

/// The row of `fenced_job_import`.
#[derive(Clone)]
pub(crate) struct Progress {
    pub(crate) after_lease: String,
    pub(crate) rows: u64,
    pub(crate) finished_at: Option<i64>,
    pub(crate) now: i64,
}

impl Progress {
    pub(crate) fn require_finished(self) -> Result<(), Error> {
        let message = "the import of the older format's schedules has not finished: wait for a \
                       replica that is starting, or run `fence migrate`";
        self.finished_at.map(drop).ok_or_else(|| Error::new(ErrorKind::Schema, message))
    }
}

/// The inner error says that migration 8 is incomplete. It needs only SELECT.
pub(crate) async fn progress(link: &mut Link<'_>) -> sqlx::Result<Result<Progress, Error>> {
    let read = READ_IMPORT.inline(link.tables, &Default::default());
    let rows = fetch(link.conn, &read).await?;
    let Some(row) = rows.first() else { return Box::pin(without_row(link)).await };
    Ok(Ok(Progress {
        after_lease: row.text("after_lease")?,
        rows: row.count("imported_rows")?,
        finished_at: row.opt_int("finished_at")?,
        now: row.int("now_us")?,
    }))
}

/// Migration 8 inserts the row last, but a test cleaner or a schema-only dump loses it. The import
/// then counts as finished, if the older schedulers are stopped and have left no rows.
async fn without_row(link: &mut Link<'_>) -> sqlx::Result<Result<Progress, Error>> {
    if is_migrated(link).await? {
        let read = READ_TIME_IF_NO_OLD_STATE.inline(link.tables, &Default::default());
        let rows = match fetch(link.conn, &read).await {
            Err(error) if link.dialect().is_denied(&error) => Vec::new(),
            rows => rows?,
        };
        if let Some(row) = rows.first() {
            let now = row.int("now_us")?;
            return Ok(Ok(Progress {
                after_lease: String::new(),
                rows: 0,
                finished_at: Some(0),
                now,
            }));
        }
    }
    let message = format!(
        "table {} lacks the row that migration 8 inserts last. Apply that migration again, with \
         the SQL from `fence_runtime::migrate::steps`",
        link.tables.import()
    );
    Ok(Err(Error::new(ErrorKind::Schema, message)))
}

/// Whether migration 8 has stopped the older schedulers.
async fn is_migrated(link: &mut Link<'_>) -> sqlx::Result<bool> {
    link.dialect().has_column(link.conn, link.tables, "fenced_job_state", "revision_6").await
}

/// A row of `fenced_job_state`. Migration 6 describes the columns.
#[derive(Clone, Debug)]
pub(crate) struct OldState {
    pub(crate) lease: String,
    pub(crate) job: String,
    pub(crate) unit: String,
    pub(crate) updated_at: i64,
    pub(crate) schedule: Option<String>,
    pub(crate) checkpoint: Option<String>,
    pub(crate) settled_at: Option<i64>,
    pub(crate) next_at: Option<i64>,
    pub(crate) backlog: i64,
    pub(crate) skipped: Option<String>,
    pub(crate) given_up: Option<String>,
    pub(crate) work_key: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) attempts: i64,
    pub(crate) max_attempts: Option<i64>,
    pub(crate) backoff: i64,
    pub(crate) retry_at: Option<i64>,
    pub(crate) outcome: Option<String>,
    /// When `work_key` was completed.
    pub(crate) done_at: Option<i64>,
}

/// A row of `fenced_job_requests`.
#[derive(Clone, Debug)]
pub(crate) struct OldRequest {
    pub(crate) id: String,
    pub(crate) lease: String,
    pub(crate) job: String,
    pub(crate) kind: String,
    pub(crate) work_key: String,
    pub(crate) times: Times,
    pub(crate) reason: String,
    pub(crate) requested_at: i64,
    pub(crate) done_at: Option<i64>,
}

/// The old rows of whole leases.
pub(crate) struct Batch {
    /// In the order of their leases.
    pub(crate) states: Vec<OldState>,
    pub(crate) requests: Vec<OldRequest>,
    /// The last lease. `None` in the last batch.
    pub(crate) last: Option<String>,
}

/// Reads the leases that follow `after`, until they have this many rows.
pub(crate) async fn read_batch(link: &mut Link<'_>, after: &str, rows: i64) -> sqlx::Result<Batch> {
    // Not prepared: a generic plan could not use the upper bound.
    let find = FIND_LAST_LEASE.inline(link.tables, &values!(after: after, rows: rows - 1));
    let last = link.read(List::text(find)).await?.text("lease_name")?;
    let range = values!(after: after, last: last);
    let reads =
        [READ_OLD_STATE, READ_OLD_REQUESTS].map(|it| List::text(it.inline(link.tables, &range)));
    let response = link.read(reads.into_iter().collect()).await?;
    Ok(Batch {
        states: Result::from_iter(response.rows_with("unit").map(old_state))?,
        requests: Result::from_iter(response.rows_with("reason").map(old_request))?,
        last,
    })
}

fn old_state(row: &Row) -> sqlx::Result<OldState> {
    Ok(OldState {
        lease: row.text("lease_name")?,
        job: row.text("job")?,
        unit: row.text("unit")?,
        updated_at: row.int("updated_at")?,
        schedule: row.opt_text("schedule")?,
        checkpoint: row.opt_text("checkpoint")?,
        settled_at: row.opt_int("settled_at")?,
        next_at: row.opt_int("next_at")?,
        backlog: row.int("backlog")?,
        skipped: row.opt_text("skipped")?,
        given_up: row.opt_text("given_up")?,
        work_key: row.opt_text("work_key")?,
        owner: row.opt_text("owner_token")?,
        attempts: row.int("attempts")?,
        max_attempts: row.opt_int("max_attempts")?,
        backoff: row.int("backoff")?,
        retry_at: row.opt_int("retry_at")?,
        outcome: row.opt_text("outcome")?,
        done_at: row.opt_int("done_us")?,
    })
}

fn old_request(row: &Row) -> sqlx::Result<OldRequest> {
    let (previous, at, next) = (row.int("previous_at")?, row.int("due_at")?, row.int("next_at")?);
    Ok(OldRequest {
        id: row.text("id")?,
        lease: row.text("lease_name")?,
        job: row.text("job")?,
        kind: row.text("kind")?,
        work_key: row.text("work_key")?,
        times: Times { previous, at, next },
        reason: row.text("reason")?,
        requested_at: row.int("requested_at")?,
        done_at: row.opt_int("done_us")?,
    })
}

/// What a [`Batch`] becomes.
#[derive(Default)]
pub(crate) struct NewRows {
    pub(crate) schedules: Vec<ScheduleRow>,
    pub(crate) names: Vec<NameRow>,
    pub(crate) spans: Vec<Span>,
    pub(crate) work: Vec<WorkRow>,
}

/// Stores the rows and moves the cursor past their batch, unless another importer has. That is one
/// transaction, unless a lease has thousands of rows. It is safe to repeat.
pub(crate) async fn write_batch(
    link: &mut Link<'_>,
    after: &str,
    batch: &Batch,
    rows: &NewRows,
) -> sqlx::Result<()> {
    let tables = link.tables;
    let is_current = format!(
        "EXISTS (SELECT 1 FROM {} WHERE after_lease = {} AND finished_at IS NULL)",
        tables.import(),
        link.dialect().key(after)
    );
    let inserts =
        (inserts(tables.dialect, tables.schedules(), "schedule_id", &rows.schedules, &is_current))
            .chain(inserts(tables.dialect, tables.names(), "job", &rows.names, &is_current))
            .chain(inserts(
                tables.dialect,
                tables.spans(),
                "schedule_id kind ends_at",
                &rows.spans,
                &is_current,
            ))
            .chain(inserts(tables.dialect, tables.work(), "work_key", &rows.work, &is_current));
    let mut inserts = Vec::from_iter(inserts).into_iter();
    let values = values!(after: after, last: batch.last, rows: batch.states.len() as i64);
    loop {
        let some = inserts.by_ref().take(STATEMENTS_IN_TRANSACTION).map(List::text).collect();
        let list = List::of(&[LOCK_IMPORT], &values).then(some);
        let is_last = inserts.len() == 0;
        link.write(list.and_if(is_last, &[ADVANCE_IMPORT], &values)).await?;
        if is_last {
            return Ok(());
        }
    }
}

/// `key` has the columns of the primary key that follow the lease.
fn inserts<'a, T: Columns>(
    dialect: Dialect,
    table: String,
    key: &str,
    rows: &'a [T],
    condition: &str,
) -> impl Iterator<Item = String> + use<'a, T> {
    let same = String::from_iter(key.split(' ').map(|it| format!(" AND t.{it} = v.{it}")));
    let is_new =
        format!("NOT EXISTS (SELECT 1 FROM {table} t WHERE t.lease_name = v.lease_name{same})");
    let condition = format!("{condition} AND {is_new}");
    rows.chunks(ROWS_IN_STATEMENT).map(move |rows| T::insert(dialect, &table, rows, &condition))
}
