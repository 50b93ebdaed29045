//! The lease table on PostgreSQL.

use std::time::Duration;

use sqlx::{Executor, PgConnection, Row, postgres::PgRow};

use super::{
    super::{
        Asked, Claim, Identity, LeaseRow, LeaseRows, Renewal, Tables, or_null,
        run_outcome::{LOST, REVOKED, SUCCEEDED},
        transitions,
    },
    Pg, done,
    errors::{CANCELED, LOCKED, NOT_A_NUMBER, code_of},
    generations, name_of, short, text,
};
use crate::model::{
    lease::{LeaseName, OwnerToken, Settings},
    work::WorkQuery,
};

impl LeaseRows for Pg {
    const BATCH: usize = 2000;

    async fn acquire(
        conn: &mut PgConnection,
        tables: &Tables,
        claim @ Claim { name, owner, .. }: &Claim,
        floor: i64,
        &Settings { ttl, generation, .. }: &Settings,
        holder: &str,
        work: Option<&WorkQuery>,
    ) -> Result<Option<Asked>, sqlx::Error> {
        let generations::InAcquire { lock, lease, settle } =
            generations::in_acquire(tables, name, *owner, generation);
        // The routine takes no floor, so a cast that fails undoes its work.
        let body = format!(
            "SELECT *, CASE WHEN fence_token <= {floor} AND owner_token = '{owner}' \
                THEN 'fence: the token was set back' END::int \
             FROM {lock}{}({lease}, '{owner}', '{} s', {}, {}){settle}",
            tables.name("fence_acquire_v1"),
            // Before PostgreSQL 15 each number in an interval has 32 bits.
            ttl.as_secs_f64(),
            text(holder),
            done::arguments(work)
        ) + &transitions::after_acquire::<Self>(tables, claim, holder);
        match short(conn, &body).await {
            Err(error) if code_of(&error).as_deref() == Some(NOT_A_NUMBER) => {
                conn.execute("ROLLBACK").await?;
                match Self::select(conn, tables, Some(name)).await?.pop() {
                    Some(row) if row.token >= floor => Err(error),
                    row => Ok(row.map(Asked::row)),
                }
            }
            rows => {
                let mut rows = rows?;
                let attempt = transitions::take_number::<Self>(&mut rows)?;
                rows.pop().map(|row| Ok(Asked { attempt, ..asked(row)? })).transpose()
            }
        }
    }

    async fn await_replication(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<(), sqlx::Error> {
        let body = format!("{DURABLE}; {}", lock_row(tables, name));
        last_row(short(conn, &body).await?)?.map(drop).ok_or(sqlx::Error::RowNotFound)
    }

    async fn renew(
        conn: &mut PgConnection,
        tables: &Tables,
        terms: &[(Identity, Duration)],
    ) -> Result<Vec<Renewal>, sqlx::Error> {
        let t = tables.leases();
        let names = array(terms, "text", |(id, _)| text(id.name.as_str()));
        let owners = array(terms, "text", |(id, _)| text(&id.owner.to_string()));
        let tokens = array(terms, "bigint", |(id, _)| id.token.to_string());
        let ttls = array(terms, "bigint", |(_, ttl)| ttl.as_micros().to_string());
        // One locked row must not delay a thousand others: it is skipped, and the answer says so.
        let body = format!(
            "WITH want AS (SELECT * FROM unnest({names}, {owners}, {tokens}, {ttls}) \
                WITH ORDINALITY AS w (name, owner, token, ttl_us, place)), \
             held AS MATERIALIZED (SELECT l.lease_name, w.ttl_us, w.place FROM want w \
                JOIN {t} l ON l.lease_name = w.name COLLATE \"C\" \
                 AND l.owner_token = w.owner COLLATE \"C\" AND l.fence_token = w.token \
                WHERE l.leased_until > clock_timestamp() \
                ORDER BY l.lease_name FOR NO KEY UPDATE OF l SKIP LOCKED), \
             done AS (UPDATE {t} l SET leased_until = GREATEST(l.leased_until, \
                clock_timestamp() + h.ttl_us * interval '1 microsecond'), \
                renewed_at = clock_timestamp() FROM held h \
                WHERE l.lease_name = h.lease_name AND l.leased_until > clock_timestamp() \
                RETURNING h.place, {REMAINING} AS renewed_us) \
             SELECT d.renewed_us, {COLUMNS} FROM want w \
             LEFT JOIN done d ON d.place = w.place \
             LEFT JOIN {t} l ON l.lease_name = w.name COLLATE \"C\" ORDER BY w.place"
        );
        let rows = short(conn, &body).await?;
        let mut found = Vec::with_capacity(terms.len());
        for row in rows {
            found.push(match row.try_get::<Option<i64>, _>("renewed_us")? {
                Some(us) => Renewal::Renewed(Duration::from_micros(us.try_into().unwrap_or(0))),
                None => match row.try_get::<Option<String>, _>("lease_name")? {
                    None => Renewal::Unchanged(None),
                    Some(_) => Renewal::Unchanged(Some(lease_row(row)?)),
                },
            });
        }
        Ok(found)
    }

    async fn release(
        conn: &mut PgConnection,
        tables: &Tables,
        ended: &[(Claim, Option<String>)],
    ) -> Result<Vec<bool>, sqlx::Error> {
        let tracked = transitions::appended(&transitions::after_release::<Self>(tables, ended));
        if let [(claim, outcome)] = ended {
            // The most frequent case, without a plan to be made. It may wait for the row's lock. A
            // crash of the server may bring a released lease back until it expires, but no token:
            // the next takeover is durable, and with it all that came before.
            let release = release(tables, &claim.name, claim.owner, outcome.as_deref());
            let body = format!("SET LOCAL synchronous_commit = off; {release}{tracked}");
            return short(conn, &body).await.map(|_| vec![true]);
        }
        let t = tables.leases();
        let names = array(ended, "text", |(claim, _)| text(claim.name.as_str()));
        let owners = array(ended, "text", |(claim, _)| text(&claim.owner.to_string()));
        let outcomes = array(ended, "text", |(_, outcome)| outcome_or_null(outcome.as_deref()));
        let ours = "l.lease_name = w.name COLLATE \"C\" AND l.owner_token = w.owner COLLATE \"C\" \
                    AND l.leased_until > 'epoch'";
        // As in a renewal, locked rows are skipped.
        let body = format!(
            "WITH want AS (SELECT * FROM unnest({names}, {owners}, {outcomes}) \
                WITH ORDINALITY AS w (name, owner, ended, place)), \
             held AS MATERIALIZED (SELECT w.*, clock_timestamp() AS now \
                FROM want w JOIN {t} l ON {ours} \
                ORDER BY l.lease_name FOR NO KEY UPDATE OF l SKIP LOCKED), \
             done AS (UPDATE {t} l SET leased_until = 'epoch', \
                outcome = coalesce(w.ended, l.outcome), \
                ended_at = CASE WHEN w.ended IS NULL THEN l.ended_at ELSE w.now END, \
                succeeded_at = \
                   CASE WHEN w.ended = '{SUCCEEDED}' THEN w.now ELSE l.succeeded_at END \
                FROM held w WHERE {ours} RETURNING w.place) \
             SELECT d.place IS NOT NULL OR l.lease_name IS NULL AS released FROM want w \
             LEFT JOIN done d ON d.place = w.place LEFT JOIN {t} l ON {ours} ORDER BY w.place"
        ) + &tracked;
        short(conn, &body).await?.iter().map(|row| row.try_get("released")).collect()
    }

    async fn select(
        conn: &mut PgConnection,
        tables: &Tables,
        name: Option<&LeaseName>,
    ) -> Result<Vec<LeaseRow>, sqlx::Error> {
        let body = match name {
            Some(name) => select_row(tables, name),
            None => format!("SELECT {COLUMNS} FROM {} l ORDER BY l.lease_name", tables.leases()),
        };
        short(conn, &body).await?.into_iter().map(lease_row).collect()
    }

    async fn set_progress(
        conn: &mut PgConnection,
        tables: &Tables,
        id: &Identity,
        note: &str,
    ) -> Result<bool, sqlx::Error> {
        let (t, held, note) = (tables.leases(), is_held(id), text(note));
        let body = format!(
            "UPDATE {t} SET progress = {note} \
             WHERE {held} AND leased_until > clock_timestamp() RETURNING 1"
        );
        Ok(!short(conn, &body).await?.is_empty())
    }

    async fn create(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<(), sqlx::Error> {
        let body = format!(
            "INSERT INTO {} (lease_name, owner_token, fence_token, leased_until) \
             VALUES ({}, '', 1, 'epoch') ON CONFLICT DO NOTHING",
            tables.leases(),
            text(name.as_str())
        );
        short(conn, &body).await.map(drop)
    }

    async fn pause(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
        reason: Option<&str>,
    ) -> Result<bool, sqlx::Error> {
        let (t, n, reason) = (tables.leases(), name_of(name), or_null(reason, text));
        let body = format!(
            "{DURABLE}; UPDATE {t} l SET paused = {reason} WHERE lease_name = {n} \
             RETURNING {COLUMNS}"
        );
        Ok(last_row(short(conn, &body).await?)?.is_some())
    }

    async fn expire(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<Option<LeaseRow>, sqlx::Error> {
        let expire = expire(tables, &name_of(name), REVOKED);
        let body = format!("{DURABLE}; {expire}; {}", select_row(tables, name));
        last_row(short(conn, &body).await?)
    }

    async fn raise(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
        from: i64,
        floor: i64,
        limit: Duration,
    ) -> Result<Option<LeaseRow>, sqlx::Error> {
        let (t, n, ms) = (tables.leases(), name_of(name), limit.as_millis().max(1));
        // `lock_timeout` alone begins anew for each transaction that has the row locked. But
        // PostgreSQL 12 keeps the session's statement timer running for the whole message, so
        // `lock_timeout` covers that case. It also replaces a shorter one of the session.
        let body = format!(
            "SET LOCAL statement_timeout = {ms}; SET LOCAL lock_timeout = {ms}; {DURABLE}; \
             WITH cur AS MATERIALIZED (SELECT lease_name FROM {t} \
                WHERE lease_name = {n} AND fence_token = {from} FOR UPDATE) \
             UPDATE {t} l SET owner_token = '', holder = '', \
                fence_token = GREATEST(l.fence_token + 1, {floor}), leased_until = 'epoch', \
                progress = NULL FROM cur WHERE l.lease_name = cur.lease_name; {}",
            lock_row(tables, name)
        );
        match short(conn, &body).await {
            Ok(rows) => last_row(rows),
            Err(error)
                if code_of(&error).is_some_and(|code| [CANCELED, LOCKED].contains(&&*code)) =>
            {
                conn.execute("ROLLBACK").await?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// A takeover that a crash of the server loses would give its token out twice: it is durable even
/// where other commits are not.
pub(super) const DURABLE: &str = "SELECT set_config('synchronous_commit', 'on', true) \
    WHERE current_setting('synchronous_commit') = 'off'";

/// The statement that expires a lease and records a live holder's `outcome`. `name` is in SQL.
pub(super) fn expire(tables: &Tables, name: &str, outcome: &str) -> String {
    format!(
        "UPDATE {} SET leased_until = 'epoch', ended_at = LEAST(leased_until, clock_timestamp()), \
            outcome = CASE WHEN leased_until > clock_timestamp() \
                THEN '{outcome}' ELSE '{LOST}' END \
         WHERE lease_name = {name} AND leased_until > 'epoch'",
        tables.leases()
    )
}

/// The statement that ends the term of one run.
pub(super) fn release(
    tables: &Tables,
    name: &LeaseName,
    owner: OwnerToken,
    outcome: Option<&str>,
) -> String {
    let (routine, name) = (tables.name("fence_release_v1"), text(name.as_str()));
    format!("CALL {routine}({name}, '{owner}', {})", outcome_or_null(outcome))
}

/// A database whose encoding has no place for what an error says must still release the lease.
pub(super) fn outcome_or_null(outcome: Option<&str>) -> String {
    match outcome {
        Some(outcome) if !outcome.is_ascii() => {
            let ascii = outcome.replace(|c: char| !c.is_ascii(), "?");
            format!(
                "CASE WHEN current_setting('server_encoding') IN ('UTF8', 'SQL_ASCII') \
                 THEN {} ELSE {} END",
                text(outcome),
                text(&ascii)
            )
        }
        _ => or_null(outcome, text),
    }
}

const REMAINING: &str =
    "(extract(epoch FROM l.leased_until - clock_timestamp()) * 1000000)::bigint";

const COLUMNS: &str = "l.lease_name, l.owner_token, l.fence_token, l.holder, l.progress, \
    (extract(epoch FROM l.leased_until - clock_timestamp()) * 1000000)::bigint AS remaining_us, \
    (extract(epoch FROM l.leased_until) * 1000000)::bigint AS leased_until_us, \
    (extract(epoch FROM l.acquired_at) * 1000000)::bigint AS acquired_at_us, \
    (extract(epoch FROM l.renewed_at) * 1000000)::bigint AS renewed_at_us, \
    (extract(epoch FROM l.ended_at) * 1000000)::bigint AS ended_at_us, l.outcome, \
    (extract(epoch FROM l.succeeded_at) * 1000000)::bigint AS succeeded_at_us, l.paused";

fn select_row(tables: &Tables, name: &LeaseName) -> String {
    format!("SELECT {COLUMNS} FROM {} l WHERE l.lease_name = {}", tables.leases(), name_of(name))
}

/// Reads the row with a lock. The lock is written to the WAL, so COMMIT waits for the synchronous
/// standbys even in a retry that finds nothing left to change.
pub(super) fn lock_row(tables: &Tables, name: &LeaseName) -> String {
    format!("{} FOR KEY SHARE", select_row(tables, name))
}

fn array<T>(items: &[T], of: &str, item: impl Fn(&T) -> String) -> String {
    format!("ARRAY[{}]::{of}[]", items.iter().map(item).collect::<Vec<_>>().join(","))
}

pub(super) fn is_held(id: &Identity) -> String {
    format!(
        "lease_name = {} AND owner_token = '{}' AND fence_token = {}",
        name_of(&id.name),
        id.owner,
        id.token
    )
}

/// The lease's row, which the message asks for last. Where the lease has none, the last row is that
/// of another statement.
fn last_row(mut rows: Vec<PgRow>) -> Result<Option<LeaseRow>, sqlx::Error> {
    rows.pop().filter(|row| row.try_column("lease_name").is_ok()).map(lease_row).transpose()
}

fn asked(row: PgRow) -> Result<Asked, sqlx::Error> {
    Ok(Asked {
        attempt: None,
        work: row.try_get("work_key")?,
        done_token: row.try_get("done_token")?,
        done_at_us: row.try_get("done_at_us")?,
        row: lease_row(row)?,
    })
}

fn lease_row(row: PgRow) -> Result<LeaseRow, sqlx::Error> {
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
