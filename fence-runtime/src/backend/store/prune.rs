//! Reads tables page by page in key order, and deletes expired rows by key.
//!
//! Each DELETE checks the expiry again: the row may have been replaced since it was read, or the
//! clock corrected.

use std::collections::BTreeSet;

use crate::backend::{Conn, Portable, Tables, sql::RowOf, statement::Dialect};

/// Rows in a page. SQLite limits an expression to a depth of 1,000.
pub(crate) const PAGE: usize = 500;
const DAY: i64 = 86_400_000_000;
/// How long the attempts of unfinished work are kept after the last one.
const ATTEMPTS_KEPT: i64 = 90 * DAY;
/// A lease that was not acquired for this long is dormant.
const DORMANT_AFTER: i64 = 7 * DAY;

/// A row's position in its table, as one SQL literal for each key column.
#[derive(Clone, Debug)]
pub(crate) struct Position(Vec<String>);

impl Position {
    pub(crate) fn of_completion<P: Portable>(lease: &str, key: &str) -> Self {
        Self(vec![P::key(lease), P::key(key)])
    }
}

/// The expired rows of a page, and the position of its last row unless the table ends there.
pub(crate) type Page<T> = (Vec<T>, Option<Position>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Table {
    Completions,
    History,
    State,
}

impl Table {
    fn name(self, tables: &Tables) -> String {
        match self {
            Self::Completions => tables.done(),
            Self::History => tables.history(),
            Self::State => tables.state(),
        }
    }

    fn key(self) -> &'static [&'static str] {
        match self {
            Self::Completions => &["lease_name", "work_key"],
            Self::History => &["started_at", "lease_name", "fence_token", "id"],
            Self::State => &["lease_name", "job", "unit"],
        }
    }

    fn is_expired<P: Portable>(self) -> String {
        let now = P::NOW;
        match self {
            Self::Completions if P::DIALECT == Dialect::Postgres => {
                "kept_until < clock_timestamp()".to_owned()
            }
            Self::Completions | Self::History => format!("kept_until < {now}"),
            Self::State => format!(
                "(unit LIKE 'work/%' OR unit LIKE 'request/%') \
                 AND updated_at < {now} - {ATTEMPTS_KEPT} AND coalesce(retry_at, 0) < {now} \
                 AND given_up IS NULL AND (max_attempts IS NULL OR attempts < max_attempts)"
            ),
        }
    }

    fn is_after<P: Portable>(self, Position(values): &Position) -> String {
        if P::DIALECT != Dialect::MySql {
            return format!("({}) > ({})", self.key().join(", "), values.join(", "));
        }
        // MySQL does not turn a row comparison into an index range.
        self.key().iter().zip(values).rfold("1 = 0".to_owned(), |rest, (column, value)| {
            format!("({column} > {value} OR {column} = {value} AND {rest})")
        })
    }

    fn position<P: Portable>(self, row: &RowOf<P>) -> Result<Position, sqlx::Error> {
        let literals = self.key().iter().map(|&column| match column {
            "started_at" | "fence_token" => Ok(int::<P>(row, column)?.to_string()),
            _ => Ok(P::key(&string::<P>(row, column)?)),
        });
        literals.collect::<Result<_, _>>().map(Position)
    }

    /// Selects the key and `columns` of the next page. The table's alias is `t`.
    async fn read<P: Portable>(
        self,
        conn: &mut Conn<P>,
        tables: &Tables,
        columns: &str,
        filter: &str,
        after: Option<&Position>,
    ) -> Result<Page<RowOf<P>>, sqlx::Error> {
        let key: String = self.key().iter().map(|it| format!("{it} AS {it}, ")).collect();
        let after = after.map(|it| format!("AND {}", self.is_after::<P>(it))).unwrap_or_default();
        let select = format!(
            "SELECT {key}{columns} FROM {} t WHERE {filter} {after} ORDER BY {} LIMIT {PAGE}",
            self.name(tables),
            self.key().join(", ")
        );
        let rows = P::read(conn, &select).await?;
        let last = rows.get(PAGE - 1).map(|row| self.position::<P>(row)).transpose()?;
        Ok((rows, last))
    }

    pub(crate) async fn delete<P: Portable>(
        self,
        conn: &mut Conn<P>,
        tables: &Tables,
        rows: &[Position],
    ) -> Result<(), sqlx::Error> {
        let is_row = |Position(values): &Position| {
            let pairs = self.key().iter().zip(values);
            pairs.map(|(key, value)| format!("{key} = {value}")).collect::<Vec<_>>().join(" AND ")
        };
        let rows = rows.iter().map(is_row).collect::<Vec<_>>().join(" OR ");
        let (table, is_expired) = (self.name(tables), self.is_expired::<P>());
        let delete = format!("DELETE FROM {table} WHERE ({rows}) AND {is_expired}");
        P::write(conn, &[delete]).await.map(drop)
    }
}

/// A page of the history or the state, without the rows of live runs. The history ends at the
/// first page that is newer than `retention`, in microseconds.
pub(crate) async fn expired_attempts<P: Portable>(
    conn: &mut Conn<P>,
    tables: &Tables,
    table: Table,
    after: Option<&Position>,
    retention: Option<i64>,
) -> Result<Page<Position>, sqlx::Error> {
    let (now, owner) = (P::NOW, if table == Table::History { "id" } else { "owner_token" });
    // A transaction that is open when its lease expires can still commit, hence the extra day.
    let columns = format!(
        "{now} AS now_us, CASE WHEN {} AND (outcome IS NOT NULL OR (\
            SELECT count(*) FROM {} l WHERE l.lease_name = t.lease_name \
            AND l.owner_token = t.{owner} AND {} > {now} - {DAY}) = 0) \
         THEN 1 ELSE 0 END AS is_expired",
        table.is_expired::<P>(),
        tables.leases(),
        P::micros("l.leased_until")
    );
    let (rows, mut last) = table.read::<P>(conn, tables, &columns, "1 = 1", after).await?;
    if let (Table::History, Some(retention), Some(row)) = (table, retention, rows.last())
        && int::<P>(row, "started_at")?.saturating_add(retention) > int::<P>(row, "now_us")?
    {
        last = None;
    }
    let mut expired = Vec::new();
    for row in &rows {
        if int::<P>(row, "is_expired")? == 1 {
            expired.push(table.position::<P>(row)?);
        }
    }
    Ok((expired, last))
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
pub(crate) async fn expired_completions<P: Portable>(
    conn: &mut Conn<P>,
    tables: &Tables,
    lease: Option<&str>,
    after: Option<&Position>,
) -> Result<Page<Expired>, sqlx::Error> {
    let (is_expired, leases) = (Table::Completions.is_expired::<P>(), tables.leases());
    let of_lease = |value: &str| {
        format!(
            "CASE WHEN {is_expired} THEN \
             coalesce((SELECT {value} FROM {leases} l WHERE l.lease_name = t.lease_name), 0) END"
        )
    };
    let columns = format!(
        "{} AS acquisitions, {} AS idle_us",
        of_lease("l.fence_token - t.fence_token"),
        of_lease(&format!("{} - {}", P::NOW, P::micros("l.acquired_at")))
    );
    let filter = lease.map(|lease| format!("lease_name = {} AND {is_expired}", P::key(lease)));
    let filter = filter.as_deref().unwrap_or("1 = 1");
    let (rows, last) = Table::Completions.read::<P>(conn, tables, &columns, filter, after).await?;
    let mut expired = Vec::new();
    for row in &rows {
        if let Some(acquisitions) = P::int(row, "acquisitions")? {
            expired.push(Expired {
                lease: string::<P>(row, "lease_name")?,
                key: string::<P>(row, "work_key")?,
                acquisitions,
                is_lease_dormant: int::<P>(row, "idle_us")? > DORMANT_AFTER,
            });
        }
    }
    Ok((expired, last))
}

/// A state row that may still need a completion record.
pub(crate) struct Dependent {
    pub(crate) lease: String,
    pub(crate) work_key: Option<String>,
    pub(crate) schedule: Option<String>,
    pub(crate) settled_at: Option<i64>,
}

/// The schedules of the records' leases, and the other state rows with one of their keys.
pub(crate) async fn dependents<P: Portable>(
    conn: &mut Conn<P>,
    tables: &Tables,
    records: &[Expired],
) -> Result<Vec<Dependent>, sqlx::Error> {
    let list = |part: fn(&Expired) -> &str| {
        let distinct: BTreeSet<&str> = records.iter().map(part).collect();
        distinct.into_iter().map(P::key).collect::<Vec<_>>().join(", ")
    };
    let select = format!(
        "SELECT lease_name AS lease_name, work_key AS work_key, schedule AS schedule_text, \
            settled_at AS settled_at \
         FROM {} WHERE lease_name IN ({}) AND (unit = 'schedule' OR work_key IN ({}))",
        tables.state(),
        list(|record| &record.lease),
        list(|record| &record.key)
    );
    let rows = P::read(conn, &select).await?;
    let dependents = rows.iter().map(|row| {
        Ok(Dependent {
            lease: string::<P>(row, "lease_name")?,
            work_key: P::string(row, "work_key")?,
            schedule: P::string(row, "schedule_text")?,
            settled_at: P::int(row, "settled_at")?,
        })
    });
    dependents.collect()
}

fn int<P: Portable>(row: &RowOf<P>, column: &str) -> Result<i64, sqlx::Error> {
    P::int(row, column).map(Option::unwrap_or_default)
}

fn string<P: Portable>(row: &RowOf<P>, column: &str) -> Result<String, sqlx::Error> {
    P::string(row, column).map(Option::unwrap_or_default)
}
