//! The lease table on SQLite.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Executor, Row, SqliteConnection, sqlite::SqliteRow};
use sqlx_core::transaction::TransactionManager;

use super::{
    super::{
        Asked, Claim, Identity, LeaseRow, LeaseRows, Renewal, Tables, or_null,
        run_outcome::{LOST, REVOKED, SUCCEEDED},
        transitions,
    },
    Depth, Lite, NOW, done,
    errors::is_busy,
    generations, short, text,
};
use crate::model::{
    lease::{LeaseName, Settings},
    work::WorkQuery,
};

impl LeaseRows for Lite {
    const BATCH: usize = 2000;

    async fn acquire(
        conn: &mut SqliteConnection,
        tables: &Tables,
        claim @ Claim { name, owner, .. }: &Claim,
        floor: i64,
        &Settings { ttl, generation, .. }: &Settings,
        holder: &str,
        work: Option<&WorkQuery>,
    ) -> Result<Option<Asked>, sqlx::Error> {
        let done::InAcquire { if_not_done, or_done, columns } =
            work.map(|work| done::in_acquire(tables, name, work)).unwrap_or_default();
        // One statement is a transaction by itself. With arguments, so that it is prepared once on
        // each connection; but not where it names a piece of work.
        let t = tables.leases();
        let sql = format!(
            "INSERT INTO {t} (lease_name, owner_token, fence_token, leased_until, holder, \
                acquired_at, renewed_at) SELECT ?1, ?2, 1, {NOW} + ?3, ?4, {NOW}, {NOW} \
                WHERE ?5 = 0 OR ?5 <= (SELECT fence_token FROM {t} WHERE lease_name = ?1) \
             ON CONFLICT (lease_name) DO UPDATE SET owner_token = excluded.owner_token, \
                fence_token = fence_token + 1, leased_until = excluded.leased_until, \
                holder = excluded.holder, acquired_at = excluded.acquired_at, \
                renewed_at = excluded.renewed_at, progress = NULL, \
                outcome = iif(leased_until > 0, '{LOST}', outcome), \
                ended_at = iif(leased_until > 0, leased_until, ended_at) \
                WHERE leased_until <= {NOW} AND paused IS NULL{if_not_done} \
             RETURNING {COLUMNS}{columns}"
        );
        let not_free = format!(
            "SELECT {COLUMNS}{columns} FROM {} l WHERE l.lease_name = {} \
             AND (l.leased_until > 0 OR l.paused IS NOT NULL OR l.fence_token < {floor}{or_done})",
            tables.leases(),
            text(name.as_str())
        );
        let asked = |row| match work {
            None => lease_row(row).map(Asked::row),
            Some(_) => asked(row),
        };
        if work.is_some() {
            // Reading is in nobody's way.
            let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(not_free.clone()))).await?;
            let found = rows.into_iter().next().map(asked).transpose()?;
            if let Some(done) = found.filter(|found| found.done_token.is_some()) {
                return Ok(Some(done));
            }
        }
        let tracked = transitions::after_acquire::<Self>(tables, claim, holder);
        let mut was_missing = false;
        loop {
            let acquire = sqlx::query(AssertSqlSafe(sql.clone()))
                .persistent(work.is_none())
                .bind(name.as_str())
                .bind(owner.to_string())
                .bind(i64::try_from(ttl.as_micros()).unwrap_or(i64::MAX))
                .bind(holder)
                .bind(floor);
            // To the last row, because only then it is committed.
            let acquired =
                generations::acquire_if_current(conn, tables, name, generation, acquire, &tracked);
            let busy = match acquired.await {
                Ok(None) => return Ok(None),
                Ok(Some(mut rows)) => {
                    let attempt = transitions::take_number::<Self>(&mut rows)?;
                    match rows.pop() {
                        Some(row) => return Ok(Some(Asked { attempt, ..asked(row)? })),
                        None => None,
                    }
                }
                Err(error) if is_busy(&error) => {
                    // A COMMIT that met a reader leaves its transaction open.
                    Depth::rollback(conn).await?;
                    Some(error)
                }
                Err(error) => return Err(error),
            };
            // Somebody holds the lease, or another connection writes to the file. That may be the
            // holder's, whose lease cannot be renewed meanwhile: a lease that has expired without a
            // release can be taken over only when others can write.
            let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(not_free.clone()))).await?;
            let found = rows.into_iter().next().map(asked).transpose()?;
            match (found, busy) {
                (Some(found), _) => return Ok(Some(found)),
                (None, Some(error)) => return Err(error),
                // There is no row, or the lease was released again and the caller must retry.
                (None, None) if was_missing => {
                    let is_gone = Self::select(conn, tables, Some(name)).await?.is_empty();
                    return if is_gone { Ok(None) } else { Err(sqlx::Error::RowNotFound) };
                }
                // The lease has just been released.
                (None, None) => was_missing = true,
            }
        }
    }

    async fn renew(
        conn: &mut SqliteConnection,
        tables: &Tables,
        terms: &[(Identity, Duration)],
    ) -> Result<Vec<Renewal>, sqlx::Error> {
        let t = tables.leases();
        let want = want(terms.iter().map(|(id, ttl)| (id, *ttl)));
        let update = format!(
            "{want} UPDATE {t} SET leased_until = max(leased_until, {NOW} + want.ttl_us), \
                renewed_at = {NOW} FROM want \
                WHERE lease_name = want.name AND owner_token = want.owner \
                AND fence_token = want.token AND leased_until > {NOW}"
        );
        // Nobody else can write between the two statements: a row of this term that is alive was
        // renewed.
        let select = format!(
            "{want} SELECT {COLUMNS} FROM want LEFT JOIN {t} l ON l.lease_name = want.name \
             ORDER BY place"
        );
        let rows = match short(conn, &[update, select.clone()]).await {
            Err(error) if is_busy(&error) => {
                Depth::rollback(conn).await?;
                return find_ended(conn, select, terms).await?.ok_or(error);
            }
            rows => rows?,
        };
        let mut found = Vec::with_capacity(terms.len());
        for (row, (id, _)) in rows.into_iter().zip(terms) {
            found.push(match row.try_get::<Option<String>, _>("lease_name")? {
                None => Renewal::Unchanged(None),
                Some(_) => match lease_row(row)? {
                    row if row.is_of(id) && row.remaining_us > 0 => {
                        Renewal::Renewed(row.remaining())
                    }
                    row => Renewal::Unchanged(Some(row)),
                },
            });
        }
        Ok(found)
    }

    async fn release(
        conn: &mut SqliteConnection,
        tables: &Tables,
        ended: &[(Claim, Option<String>)],
    ) -> Result<Vec<bool>, sqlx::Error> {
        let rows = ended.iter().map(|(Claim { name, owner, .. }, outcome)| {
            format!("({},'{owner}',{})", text(name.as_str()), or_null(outcome.as_deref(), text))
        });
        let sql = format!(
            "WITH want (name, owner, ended) AS (VALUES {}) UPDATE {} SET leased_until = 0, \
             outcome = coalesce(want.ended, outcome), \
             ended_at = iif(want.ended IS NULL, ended_at, {NOW}), \
             succeeded_at = iif(want.ended = '{SUCCEEDED}', {NOW}, succeeded_at) FROM want \
             WHERE lease_name = want.name AND owner_token = want.owner AND leased_until > 0",
            rows.collect::<Vec<_>>().join(","),
            tables.leases()
        );
        short(conn, &[vec![sql], transitions::after_release::<Self>(tables, ended)].concat())
            .await?;
        Ok(vec![true; ended.len()])
    }

    async fn select(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: Option<&LeaseName>,
    ) -> Result<Vec<LeaseRow>, sqlx::Error> {
        let sql = match name {
            Some(name) => select_row(tables, name),
            None => format!("SELECT {COLUMNS} FROM {} l ORDER BY l.lease_name", tables.leases()),
        };
        conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql)))
            .await?
            .into_iter()
            .map(lease_row)
            .collect()
    }

    async fn set_progress(
        conn: &mut SqliteConnection,
        tables: &Tables,
        id: &Identity,
        note: &str,
    ) -> Result<bool, sqlx::Error> {
        let (t, held, note) = (tables.leases(), is_held(id), text(note));
        let sql = format!(
            "UPDATE {t} SET progress = {note} WHERE {held} AND leased_until > {NOW} \
             RETURNING 1"
        );
        Ok(!short(conn, &[sql]).await?.is_empty())
    }

    async fn create(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<(), sqlx::Error> {
        let sql = format!(
            "INSERT INTO {} (lease_name, owner_token, fence_token, leased_until) \
             VALUES ({}, '', 1, 0) ON CONFLICT DO NOTHING",
            tables.leases(),
            text(name.as_str())
        );
        short(conn, &[sql]).await.map(drop)
    }

    async fn pause(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
        reason: Option<&str>,
    ) -> Result<bool, sqlx::Error> {
        let (t, n, reason) = (tables.leases(), text(name.as_str()), or_null(reason, text));
        let sql = format!("UPDATE {t} SET paused = {reason} WHERE lease_name = {n} RETURNING 1");
        Ok(!short(conn, &[sql]).await?.is_empty())
    }

    async fn expire(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<Option<LeaseRow>, sqlx::Error> {
        let sql = expire(tables, &text(name.as_str()), REVOKED);
        short(conn, &[sql, select_row(tables, name)]).await?.pop().map(lease_row).transpose()
    }

    async fn raise(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
        from: i64,
        floor: i64,
        _limit: Duration,
    ) -> Result<Option<LeaseRow>, sqlx::Error> {
        let (t, n) = (tables.leases(), text(name.as_str()));
        let sql = format!(
            "UPDATE {t} SET owner_token = '', holder = '', \
                fence_token = max(fence_token + 1, {floor}), leased_until = 0, progress = NULL \
                WHERE lease_name = {n} AND fence_token = {from}"
        );
        match short(conn, &[sql, select_row(tables, name)]).await {
            Ok(mut rows) => rows.pop().map(lease_row).transpose(),
            // A COMMIT that met a reader leaves its transaction open.
            Err(error) if is_busy(&error) => Depth::rollback(conn).await.map(|()| None),
            Err(error) => Err(error),
        }
    }
}

/// Finds the holders that were superseded or revoked, by reading: a successor's transaction can
/// block renewals for long. `None` if there are none.
async fn find_ended(
    conn: &mut SqliteConnection,
    select: String,
    terms: &[(Identity, Duration)],
) -> Result<Option<Vec<Renewal>>, sqlx::Error> {
    let mut found = Vec::with_capacity(terms.len());
    for (row, (id, _)) in short(conn, &[select]).await?.into_iter().zip(terms) {
        let name: Option<String> = row.try_get("lease_name")?;
        found.push(match name.map(|_| lease_row(row)).transpose()? {
            Some(row) if row.is_of(id) && row.leased_until_us > 0 => Renewal::Blocked,
            row => Renewal::Unchanged(row),
        });
    }
    Ok(found.iter().any(|it| matches!(it, Renewal::Unchanged(_))).then_some(found))
}

/// The statement that expires a lease and records a live holder's `outcome`. `name` is in SQL.
pub(super) fn expire(tables: &Tables, name: &str, outcome: &str) -> String {
    format!(
        "UPDATE {} SET leased_until = 0, ended_at = min(leased_until, {NOW}), \
            outcome = iif(leased_until > {NOW}, '{outcome}', '{LOST}') \
         WHERE lease_name = {name} AND leased_until > 0",
        tables.leases()
    )
}

// With explicit names, because pragmas decide what a column is called otherwise.
const COLUMNS: &str = "lease_name AS lease_name, owner_token AS owner_token, \
    fence_token AS fence_token, holder AS holder, progress AS progress, \
    leased_until - (CAST(round((julianday('now') - 2440587.5) * 86400000) AS INTEGER) * 1000) \
    AS remaining_us, leased_until AS leased_until_us, acquired_at AS acquired_at_us, \
    renewed_at AS renewed_at_us, \
    ended_at AS ended_at_us, outcome AS outcome, succeeded_at AS succeeded_at_us, \
    paused AS paused";

fn select_row(tables: &Tables, name: &LeaseName) -> String {
    format!(
        "SELECT {COLUMNS} FROM {} l WHERE l.lease_name = {}",
        tables.leases(),
        text(name.as_str())
    )
}

fn want<'a>(terms: impl Iterator<Item = (&'a Identity, Duration)>) -> String {
    let rows = terms.enumerate().map(|(place, (id, ttl))| {
        let (name, owner) = (text(id.name.as_str()), text(&id.owner.to_string()));
        format!("({place},{name},{owner},{},{})", id.token, ttl.as_micros())
    });
    format!(
        "WITH want (place, name, owner, token, ttl_us) AS (VALUES {})",
        rows.collect::<Vec<_>>().join(",")
    )
}

pub(super) fn is_held(id: &Identity) -> String {
    let (name, owner) = (text(id.name.as_str()), id.owner);
    format!("lease_name = {name} AND owner_token = '{owner}' AND fence_token = {}", id.token)
}

fn asked(row: SqliteRow) -> Result<Asked, sqlx::Error> {
    Ok(Asked {
        attempt: None,
        work: row.try_get("work_key")?,
        done_token: row.try_get("done_token")?,
        done_at_us: row.try_get("done_at_us")?,
        row: lease_row(row)?,
    })
}

fn lease_row(row: SqliteRow) -> Result<LeaseRow, sqlx::Error> {
    Ok(LeaseRow {
        name: row.try_get("lease_name")?,
        owner: row.try_get("owner_token")?,
        token: row.try_get("fence_token")?,
        holder: row.try_get("holder")?,
        remaining_us: row.try_get("remaining_us")?,
        leased_until_us: row.try_get("leased_until_us")?,
        acquired_at_us: row.try_get("acquired_at_us")?,
        renewed_at_us: row.try_get("renewed_at_us")?,
        progress: row.try_get("progress")?,
        outcome: row.try_get("outcome")?,
        ended_at_us: row.try_get("ended_at_us")?,
        succeeded_at_us: row.try_get("succeeded_at_us")?,
        paused: row.try_get("paused")?,
    })
}
