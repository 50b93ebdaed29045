//! Reads tables page by page in key order, and deletes expired rows by key.
//!
//! Each DELETE checks the expiry again, or a work row's version: the row may have been replaced
//! since it was read, or the clock corrected.

use std::collections::BTreeSet;

use super::steps::FORGET_COMPLETED;
use crate::db::{Dialect, Link, List, Row, Tables, now, statement::Syntax, statements, values};

/// Rows in a page.
pub(crate) const PAGE: usize = 500;
const DAY: i64 = 86_400_000_000;
/// How long the steps of work that a generation has replaced are kept.
const REPLACED_KEPT: i64 = 30 * DAY;
/// How long the attempts of work that is not required are kept after the last one.
const ATTEMPTS_KEPT: i64 = 90 * DAY;
/// A lease that was not acquired for this long is dormant.
const DORMANT_AFTER: i64 = 7 * DAY;

statements! {
    READ_DEPENDENTS = "
        SELECT lease_name, last_key, schedule, assigned_until, NULL AS first_key FROM {schedules}
        WHERE lease_name = $lease
        UNION ALL SELECT lease_name, last_key, NULL, NULL, work_key FROM {work}
        WHERE lease_name = $lease AND units > 1 AND state <> 'dismissed'";

    /// Only the completion record shows that such a row is obsolete.
    PRUNE_COMPLETED = "
        DELETE FROM {work}
        WHERE lease_name = $lease AND work_key = $key AND completion_key = $key AND units <= 1";

    PRUNE_WORK = "
        DELETE FROM {work} WHERE lease_name = $lease AND work_key = $key AND version = $version";

    /// Follows `PRUNE_WORK`, so that work loses its row and its steps together.
    PRUNE_STEPS = "
        DELETE FROM {steps} WHERE lease_name = $lease AND work_key = $key
            AND NOT EXISTS (SELECT 1 FROM {work} w
                WHERE w.lease_name = $lease AND w.work_key = $key)";
}

/// A row's position in its table, as one SQL literal for each key column.
#[derive(Clone, Debug)]
pub(crate) struct Position(Vec<String>);

impl Position {
    pub(crate) fn of_completion(dialect: Dialect, lease: &str, key: &str) -> Self {
        Self(vec![dialect.key(lease), dialect.key(key)])
    }
}

/// The expired rows of a page, and the position of its last row unless the table ends there.
pub(crate) type Page<T> = (Vec<T>, Option<Position>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Table {
    Completions,
    History,
    Work,
    Steps,
}

impl Table {
    fn name(self, tables: &Tables) -> String {
        match self {
            Self::Completions => tables.done(),
            Self::History => tables.history(),
            Self::Work => tables.work(),
            Self::Steps => tables.steps(),
        }
    }

    fn key(self) -> &'static [&'static str] {
        match self {
            Self::Completions | Self::Work => &["lease_name", "work_key"],
            Self::History => &["started_at", "lease_name", "fence_token", "id"],
            Self::Steps => &["lease_name", "work_key", "step"],
        }
    }

    /// `row` is the table's name or alias.
    fn is_expired(self, tables: &Tables, row: &str) -> String {
        let (now, done) = (tables.dialect.now(), tables.done());
        match self {
            Self::Completions if tables.dialect.syntax() == Syntax::Postgres => {
                "kept_until < clock_timestamp()".to_owned()
            }
            Self::Completions | Self::History => format!("kept_until < {now}"),
            // A run that called no step has completed their work.
            Self::Steps => format!(
                "EXISTS (SELECT 1 FROM {done} d WHERE d.lease_name = {row}.lease_name \
                 AND d.work_key = {row}.work_key AND d.fence_token >= {row}.fence_token)"
            ),
            // Required work stays until it is done or dismissed. A schedule removes its other rows
            // itself, and needs that of its latest occurrence. `rerun` reaches back without limit,
            // so a dismissed occurrence keeps its steps. Cancelled `once` work stays, because the
            // service may still have it in its list.
            //
            // With `EXISTS`, PostgreSQL would read all completion records for each page.
            Self::Work => format!(
                "(units <= 1 AND (SELECT 1 FROM {done} d WHERE d.lease_name = {row}.lease_name \
                    AND d.work_key = {row}.completion_key) IS NOT NULL \
                 OR state = 'dismissed' AND updated_at < {now} - retention \
                    AND (kind <> 'once' OR COALESCE(cause, '') <> 'cancelled') \
                    AND (schedule_id IS NULL OR has_steps = 0) AND COALESCE(retry_at, 0) < {now} \
                    AND NOT EXISTS (SELECT 1 FROM {} s WHERE s.lease_name = {row}.lease_name \
                        AND s.last_key = {row}.work_key) \
                 OR state <> 'dismissed' AND required = 0 AND schedule_id IS NULL \
                    AND (max_attempts IS NULL OR attempts - forgiven_attempts < max_attempts) \
                    AND COALESCE(retry_at, 0) < {now} AND updated_at < {now} - \
                        CASE WHEN has_steps = 1 THEN {REPLACED_KEPT} ELSE {ATTEMPTS_KEPT} END)",
                tables.schedules()
            ),
        }
    }

    fn is_after(self, dialect: Dialect, Position(values): &Position) -> String {
        if dialect.syntax() != Syntax::MySql {
            return format!("({}) > ({})", self.key().join(", "), values.join(", "));
        }
        // MySQL does not turn a row comparison into an index range.
        self.key().iter().zip(values).rfold("1 = 0".to_owned(), |rest, (column, value)| {
            format!("({column} > {value} OR {column} = {value} AND {rest})")
        })
    }

    fn position(self, dialect: Dialect, row: &Row) -> Result<Position, sqlx::Error> {
        let literals = self.key().iter().map(|&column| match column {
            "started_at" | "fence_token" => Ok(row.int(column)?.to_string()),
            _ => Ok(dialect.key(&row.text(column)?)),
        });
        literals.collect::<Result<_, _>>().map(Position)
    }

    /// Selects the key and `columns` of the next page. The table's alias is `t`.
    async fn read(
        self,
        link: &mut Link<'_>,
        columns: &str,
        filter: &str,
        after: Option<&Position>,
    ) -> Result<Page<Row>, sqlx::Error> {
        let dialect = link.dialect();
        let (table, key) = (self.name(link.tables), self.key().join(", "));
        let after =
            after.map(|it| format!("AND {}", self.is_after(dialect, it))).unwrap_or_default();
        let select = format!(
            "SELECT {key}, {columns} FROM {table} t WHERE {filter} {after} \
             ORDER BY {key} LIMIT {PAGE}"
        );
        let rows = link.read(List::text(select)).await?.into_rows();
        let last = rows.get(PAGE - 1).map(|row| self.position(dialect, row)).transpose()?;
        Ok((rows, last))
    }

    pub(crate) async fn delete(
        self,
        link: &mut Link<'_>,
        rows: &[Position],
    ) -> Result<(), sqlx::Error> {
        let is_row = |Position(values): &Position| {
            let pairs = self.key().iter().zip(values);
            pairs.map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join(" AND ")
        };
        let table = self.name(link.tables);
        let is_expired = self.is_expired(link.tables, &table);
        let delete = |row| format!("DELETE FROM {table} WHERE {} AND {is_expired}", is_row(row));
        let list = rows.iter().map(delete).map(List::text).collect();
        link.write(list).await.map(drop)
    }
}

/// Whether the run that wrote a row may still be going on. A transaction that is open when its
/// lease expires can still commit, hence the extra day.
fn may_be_live(tables: &Tables, owner: &str) -> String {
    format!(
        "(outcome IS NULL AND (SELECT count(*) FROM {} l WHERE l.lease_name = t.lease_name \
         AND l.owner_token = t.{owner} AND {} > {} - {DAY}) > 0)",
        tables.leases(),
        tables.dialect.micros("l.leased_until"),
        tables.dialect.now()
    )
}

/// Reads a page, with the column `is_expired`. The rows of live runs are not.
async fn read_attempts(
    link: &mut Link<'_>,
    table: Table,
    (owner, columns): (&str, &str),
    after: Option<&Position>,
) -> Result<Page<Row>, sqlx::Error> {
    let columns = format!(
        "{columns}, CASE WHEN {} AND NOT {} THEN 1 ELSE 0 END AS is_expired",
        table.is_expired(link.tables, "t"),
        may_be_live(link.tables, owner)
    );
    table.read(link, &columns, "1 = 1", after).await
}

/// A page of the history. It ends at the first page that is newer than `retention`, in
/// microseconds.
pub(crate) async fn expired_history(
    link: &mut Link<'_>,
    after: Option<&Position>,
    retention: Option<i64>,
) -> Result<Page<Position>, sqlx::Error> {
    let dialect = link.dialect();
    let now = format!("{} AS now_us", dialect.now());
    let (rows, mut last) = read_attempts(link, Table::History, ("id", &now), after).await?;
    if let (Some(retention), Some(row)) = (retention, rows.last())
        && row.int("started_at")?.saturating_add(retention) > row.int("now_us")?
    {
        last = None;
    }
    let mut expired = Vec::new();
    for row in &rows {
        if row.int("is_expired")? == 1 {
            expired.push(Table::History.position(dialect, row)?);
        }
    }
    Ok((expired, last))
}

/// The position before the newest `count` entries that are older than `retention`. `None` if there
/// are no more than those.
pub(crate) async fn newest_due_history(
    link: &mut Link<'_>,
    retention: i64,
    count: u64,
) -> Result<Option<Position>, sqlx::Error> {
    // PostgreSQL would not use an index for a comparison with its running clock.
    let before = now(link.conn).await?.saturating_sub(retention);
    let key = Table::History.key();
    let select = format!(
        "SELECT {} FROM {} WHERE started_at < {before} ORDER BY {} DESC LIMIT 1 OFFSET {count}",
        key.join(", "),
        link.tables.history(),
        key.join(" DESC, ")
    );
    let rows = link.read(List::text(select)).await?.into_rows();
    rows.first().map(|row| Table::History.position(link.dialect(), row)).transpose()
}

/// Deletes the expired work rows of a page, with their steps. Returns their number.
pub(crate) async fn prune_work(
    link: &mut Link<'_>,
    after: Option<&Position>,
) -> Result<(usize, Option<Position>), sqlx::Error> {
    let (rows, last) =
        read_attempts(link, Table::Work, ("owner_token", "version, has_steps"), after).await?;
    let mut deletes = Vec::new();
    for row in rows {
        if row.int("is_expired")? == 1 {
            let (lease, key) = (row.text("lease_name")?, row.text("work_key")?);
            let values = values!(lease: lease, key: key, version: row.int("version")?);
            let has_steps = row.int("has_steps")? == 1;
            deletes.push(List::of(&[PRUNE_WORK], &values).and_if(
                has_steps,
                &[PRUNE_STEPS],
                &values,
            ));
        }
    }
    let count = deletes.len();
    if count > 0 {
        link.write(deletes.into_iter().collect()).await?;
    }
    Ok((count, last))
}

/// A page of the expired records of steps.
pub(crate) async fn expired_steps(
    link: &mut Link<'_>,
    after: Option<&Position>,
) -> Result<Page<Position>, sqlx::Error> {
    let is_expired = Table::Steps.is_expired(link.tables, "t");
    let (rows, last) = Table::Steps.read(link, "ordinal", &is_expired, after).await?;
    Ok((
        rows.iter()
            .map(|row| Table::Steps.position(link.dialect(), row))
            .collect::<Result<_, _>>()?,
        last,
    ))
}

/// Deletes the steps, or the work rows, that these records make obsolete.
pub(crate) async fn prune_completed(
    link: &mut Link<'_>,
    table: Table,
    records: &[Expired],
) -> Result<(), sqlx::Error> {
    let dialect = link.dialect();
    let leases = BTreeSet::from_iter(records.iter().map(|record| dialect.key(&record.lease)));
    let keys = BTreeSet::from_iter(records.iter().map(|record| dialect.key(&record.key)));
    let find = format!(
        "SELECT DISTINCT lease_name, work_key FROM {} \
         WHERE lease_name IN ({}) AND work_key IN ({})",
        table.name(link.tables),
        Vec::from_iter(leases).join(", "),
        Vec::from_iter(keys).join(", ")
    );
    let delete = if table == Table::Steps { FORGET_COMPLETED } else { PRUNE_COMPLETED };
    for row in link.read(List::text(find)).await?.into_rows() {
        let (lease, key) = (row.text("lease_name")?, row.text("work_key")?);
        if records.iter().any(|record| record.lease == lease && record.key == key) {
            link.write(List::of(&[delete], &values!(lease: lease, key: key))).await?;
        }
    }
    Ok(())
}

/// A completion record whose retention has ended.
pub(crate) struct Expired {
    pub(crate) lease: String,
    pub(crate) key: String,
    /// Acquisitions of the lease since the record was written.
    pub(crate) acquisitions: i64,
    pub(crate) is_lease_dormant: bool,
}

/// A page of all completion records, or of the expired ones of a `lease`.
pub(crate) async fn expired_completions(
    link: &mut Link<'_>,
    lease: Option<&str>,
    after: Option<&Position>,
) -> Result<Page<Expired>, sqlx::Error> {
    let dialect = link.dialect();
    let (is_expired, leases) =
        (Table::Completions.is_expired(link.tables, "t"), link.tables.leases());
    let of_lease = |value: &str| {
        format!(
            "CASE WHEN {is_expired} THEN \
             coalesce((SELECT {value} FROM {leases} l WHERE l.lease_name = t.lease_name), 0) END"
        )
    };
    let columns = format!(
        "{} AS acquisitions, {} AS idle_us",
        of_lease("l.fence_token - t.fence_token"),
        of_lease(&format!("{} - {}", dialect.now(), dialect.micros("l.acquired_at")))
    );
    let filter = lease.map(|lease| format!("lease_name = {} AND {is_expired}", dialect.key(lease)));
    let filter = filter.as_deref().unwrap_or("1 = 1");
    let (rows, last) = Table::Completions.read(link, &columns, filter, after).await?;
    let mut expired = Vec::new();
    for row in &rows {
        if let Some(acquisitions) = row.opt_int("acquisitions")? {
            expired.push(Expired {
                lease: row.text("lease_name")?,
                key: row.text("work_key")?,
                acquisitions,
                is_lease_dormant: row.int("idle_us")? > DORMANT_AFTER,
            });
        }
    }
    Ok((expired, last))
}

/// A schedule, or a range of missed occurrences, that may still need a completion record.
pub(crate) struct Dependent {
    pub(crate) lease: String,
    /// Only a range has one.
    pub(crate) first_key: Option<String>,
    pub(crate) last_key: Option<String>,
    pub(crate) schedule: Option<String>,
    pub(crate) assigned_until: Option<i64>,
}

/// Those of the records' leases.
pub(crate) async fn dependents(
    link: &mut Link<'_>,
    records: &[Expired],
) -> Result<Vec<Dependent>, sqlx::Error> {
    let leases = BTreeSet::from_iter(records.iter().map(|record| &record.lease));
    let list = leases.iter().map(|it| List::of(&[READ_DEPENDENTS], &values!(lease: it))).collect();
    let rows = link.read(list).await?.into_rows();
    Result::from_iter(rows.iter().map(|row| {
        Ok(Dependent {
            lease: row.text("lease_name")?,
            first_key: row.opt_text("first_key")?,
            last_key: row.opt_text("last_key")?,
            schedule: row.opt_text("schedule")?,
            assigned_until: row.opt_int("assigned_until")?,
        })
    }))
}
