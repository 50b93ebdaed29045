//! The lease table on MySQL and MariaDB.

use std::time::Duration;

use sqlx::{MySqlConnection, Row, mysql::MySqlRow};

use super::{
    super::{
        Asked, Claim, Identity, LeaseRow, LeaseRows, Renewal, Tables, hex, or_null,
        run_outcome::{LOST, REVOKED, SUCCEEDED},
        transitions,
    },
    My, NOW, bytes, done, generations, short,
};
use crate::model::{
    lease::{LeaseName, OwnerToken, Settings},
    work::WorkQuery,
};

impl LeaseRows for My {
    // For each row, `FIND_IN_SET` searches the list of all rows of the batch.
    const BATCH: usize = 1000;

    async fn acquire(
        conn: &mut MySqlConnection,
        tables: &Tables,
        claim @ Claim { name, owner, .. }: &Claim,
        floor: i64,
        &Settings { ttl, generation, .. }: &Settings,
        holder: &str,
        work: Option<&WorkQuery>,
    ) -> Result<Option<Asked>, sqlx::Error> {
        let (t, n, ttl) = (tables.leases(), bytes(name.as_str()), ttl.as_micros());
        // Lock first, then read the clock. SKIP LOCKED: a contender never queues behind a fenced
        // transaction of the old holder. The UPDATE does not queue either: it looks for the name
        // that was locked, and where none was, it looks at no row. It sets one column after the
        // other, and `leased_until` after what depends on it: a lease that was not released has
        // expired under its job.
        let done::InAcquire { look, if_not_done, if_still_not_done, columns } =
            work.map(|work| done::in_acquire(tables, &n, work)).unwrap_or_default();
        let generations::InAcquire { lock, if_current, settle } = generation
            .map(|generation| generations::in_acquire(tables, &n, *owner, generation))
            .unwrap_or_default();
        let body = format!(
            "{lock}{look}SET @fence_lease = NULL; \
             SELECT lease_name, fence_token INTO @fence_lease, @fence_token \
                FROM {t} FORCE INDEX (uq_fence) \
                WHERE lease_name = {n} AND leased_until <= {NOW} AND paused IS NULL{if_not_done} \
                AND fence_token + 1 > {floor}{if_current} FOR UPDATE SKIP LOCKED; \
             UPDATE {t} FORCE INDEX (PRIMARY) SET owner_token = {}, fence_token = fence_token + 1, \
                outcome = IF(leased_until > 0, '{LOST}', outcome), \
                ended_at = IF(leased_until > 0, leased_until, ended_at), \
                leased_until = {NOW} + {ttl}, holder = {}, acquired_at = {NOW}, \
                renewed_at = {NOW}, progress = NULL \
                WHERE lease_name = @fence_lease AND fence_token = @fence_token \
                AND leased_until <= {NOW}{if_still_not_done}; \
             {settle}SELECT {COLUMNS}{columns} FROM {t} l WHERE l.lease_name = {n}{if_current}",
            bytes(&owner.to_string()),
            text(holder)
        ) + &transitions::after_acquire::<Self>(tables, claim, holder);
        let mut made = false;
        loop {
            let mut rows = short(conn, &body).await?;
            let attempt = transitions::take_number::<Self>(&mut rows)?;
            let Some(row) = rows.pop() else {
                if made || floor > 0 {
                    return Ok(None);
                }
                // The lease was never held. The insert is a transaction of its own: with a locking
                // read in the same one, contenders would deadlock.
                made = true;
                short(conn, &format!("INSERT IGNORE INTO {t} (lease_name) VALUES ({n})")).await?;
                continue;
            };
            let asked = match work {
                None => Asked::row(lease_row(&row)?),
                Some(_) => asked(&row)?,
            };
            return Ok(Some(Asked { attempt, ..asked }));
        }
    }

    async fn renew(
        conn: &mut MySqlConnection,
        tables: &Tables,
        terms: &[(Identity, Duration)],
    ) -> Result<Vec<Renewal>, sqlx::Error> {
        let want = terms.iter().map(|(id, ttl)| {
            wanted(&id.name, id.owner, &format!(",{},{}", id.token, ttl.as_micros()))
        });
        let ours = format!("{OWNERS} AND l.fence_token = w.token");
        let live = format!("AND l.leased_until > {NOW}");
        let set = format!(
            "l.leased_until = GREATEST(l.leased_until + 1, {NOW} + w.ttl_us), \
             l.renewed_at = {NOW}"
        );
        let rows = short(conn, &change(tables, want, Find::AndLock, &ours, &live, &set)).await?;
        let mut found = Vec::with_capacity(terms.len());
        for row in &rows {
            let changed: bool = row.try_get::<i64, _>("changed")? != 0;
            found.push(match row.try_get::<Option<Vec<u8>>, _>("lease_name")? {
                None => Renewal::Unchanged(None),
                Some(_) => match lease_row(row)? {
                    row if changed => Renewal::Renewed(row.remaining()),
                    row => Renewal::Unchanged(Some(row)),
                },
            });
        }
        Ok(found)
    }

    async fn release(
        conn: &mut MySqlConnection,
        tables: &Tables,
        ended: &[(Claim, Option<String>)],
    ) -> Result<Vec<bool>, sqlx::Error> {
        let tracked = transitions::appended(&transitions::after_release::<Self>(tables, ended));
        if let [(claim, outcome)] = ended {
            // The most frequent case, without what many need. It may wait for the lock of its own
            // row, but not of another run's: InnoDB locks a row before it compares the owner.
            let (t, name) = (tables.leases(), bytes(claim.name.as_str()));
            let body = format!(
                "SET @fence_lease = NULL; SELECT lease_name INTO @fence_lease FROM {t} \
                    WHERE lease_name = {name} AND owner_token = {} AND leased_until > 0; \
                 {}{tracked}",
                bytes(&claim.owner.to_string()),
                release(tables, "@fence_lease", claim.owner, outcome.as_deref())
            );
            return short(conn, &body).await.map(|_| vec![true]);
        }
        let want = ended.iter().map(|(claim, outcome)| {
            // No JSON `null`: `JSON_TABLE` cannot convert it before MySQL 8.0.21.
            let more = outcome.as_ref().map(|outcome| format!(",0,0,\"{}\"", hex(outcome)));
            wanted(&claim.name, claim.owner, &more.unwrap_or_default())
        });
        // A lease that is released already is not locked: a contender in that moment would have to
        // ask again.
        let body = change(
            tables,
            want,
            Find::First,
            OWNERS,
            "AND l.leased_until > 0",
            &format!("l.leased_until = 0{}", noted("w.ended", "l.")),
        );
        let rows = short(conn, &(body + &tracked)).await?;
        rows.iter()
            .map(|row| {
                Ok(row.try_get::<i64, _>("changed")? != 0 || row.try_get::<i64, _>("found")? == 0)
            })
            .collect()
    }

    async fn select(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: Option<&LeaseName>,
    ) -> Result<Vec<LeaseRow>, sqlx::Error> {
        let body = match name {
            Some(name) => select_row(tables, name),
            // Token 0: a lease that was asked for and never held.
            None => {
                format!(
                    "SELECT {COLUMNS} FROM {} l WHERE l.fence_token > 0 OR l.paused IS NOT NULL \
                     ORDER BY l.lease_name",
                    tables.leases()
                )
            }
        };
        short(conn, &body).await?.iter().map(lease_row).collect()
    }

    async fn set_progress(
        conn: &mut MySqlConnection,
        tables: &Tables,
        id: &Identity,
        note: &str,
    ) -> Result<bool, sqlx::Error> {
        let (t, held, note) = (tables.leases(), is_held(id), text(note));
        let body = format!(
            "UPDATE {t} FORCE INDEX (PRIMARY) SET progress = {note} WHERE {held} \
             AND leased_until > {NOW}; \
             SELECT 1 FROM {t} WHERE {held} AND leased_until > {NOW}"
        );
        Ok(!short(conn, &body).await?.is_empty())
    }

    async fn create(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<(), sqlx::Error> {
        let (t, n) = (tables.leases(), bytes(name.as_str()));
        let insert = format!("INSERT IGNORE INTO {t} (lease_name, fence_token) VALUES ({n}, 1)");
        short(conn, &insert).await.map(drop)
    }

    async fn pause(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
        reason: Option<&str>,
    ) -> Result<bool, sqlx::Error> {
        let (t, n) = (tables.leases(), bytes(name.as_str()));
        // The row may be missing for the first statement and there for the second.
        let body = format!(
            "UPDATE {t} FORCE INDEX (PRIMARY) SET paused = {} WHERE lease_name = {n}; \
             SELECT 1 FROM {t} WHERE lease_name = {n} AND (paused IS NULL) = {}",
            or_null(reason, text),
            reason.is_none()
        );
        Ok(!short(conn, &body).await?.is_empty())
    }

    async fn expire(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<Option<LeaseRow>, sqlx::Error> {
        let expire = expire(tables, &bytes(name.as_str()), REVOKED);
        let body = format!("{expire}; {}", select_row(tables, name));
        short(conn, &body).await?.iter().map(lease_row).next().transpose()
    }

    async fn raise(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
        from: i64,
        floor: i64,
        _limit: Duration,
    ) -> Result<Option<LeaseRow>, sqlx::Error> {
        let (t, n) = (tables.leases(), bytes(name.as_str()));
        // SKIP LOCKED, and the caller asks again: a lock wait can only be limited for a whole
        // session, and in seconds.
        let body = format!(
            "SET @fence_lease = NULL; \
             SELECT lease_name INTO @fence_lease FROM {t} FORCE INDEX (uq_fence) \
                WHERE lease_name = {n} AND fence_token = {from} FOR UPDATE SKIP LOCKED; \
             UPDATE {t} FORCE INDEX (PRIMARY) SET owner_token = '', holder = '', \
                fence_token = GREATEST(fence_token + 1, {floor}), leased_until = 0, \
                progress = NULL WHERE lease_name = @fence_lease AND fence_token = {from}; {}",
            select_row(tables, name)
        );
        let row = short(conn, &body).await?.iter().map(lease_row).next().transpose()?;
        Ok(row.filter(|row| row.token != from))
    }
}

/// The statement that expires a lease and records a live holder's `outcome`. `name` is in SQL.
pub(super) fn expire(tables: &Tables, name: &str, outcome: &str) -> String {
    format!(
        "UPDATE {} FORCE INDEX (PRIMARY) SET ended_at = LEAST(leased_until, {NOW}), \
            outcome = IF(leased_until > {NOW}, '{outcome}', '{LOST}'), leased_until = 0 \
         WHERE lease_name = {name} AND leased_until > 0",
        tables.leases()
    )
}

/// The statement that ends the term of one run. `name`: in SQL.
pub(super) fn release(
    tables: &Tables,
    name: &str,
    owner: OwnerToken,
    outcome: Option<&str>,
) -> String {
    format!(
        "UPDATE {} FORCE INDEX (PRIMARY) SET leased_until = 0{} \
         WHERE lease_name = {name} AND owner_token = {} AND leased_until > 0",
        tables.leases(),
        noted(&or_null(outcome, text), ""),
        bytes(&owner.to_string())
    )
}

/// How a run ended, as the last part of a SET; nothing changes where `outcome` is null.
fn noted(outcome: &str, l: &str) -> String {
    format!(
        ", {l}outcome = COALESCE({outcome}, {l}outcome), \
         {l}ended_at = IF({outcome} IS NULL, {l}ended_at, {NOW}), \
         {l}succeeded_at = IF({outcome} = '{SUCCEEDED}', {NOW}, {l}succeeded_at)"
    )
}

/// Texts are read as the bytes that the table has: the connection's character set may know fewer
/// characters.
const COLUMNS: &str = "l.lease_name, l.owner_token, l.fence_token, \
    CAST(l.holder AS BINARY) AS holder, CAST(l.progress AS BINARY) AS progress, \
    CAST(l.leased_until - TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS SIGNED) \
    AS remaining_us, l.leased_until AS leased_until_us, l.acquired_at AS acquired_at_us, \
    l.renewed_at AS renewed_at_us, \
    l.ended_at AS ended_at_us, CAST(l.outcome AS BINARY) AS outcome, \
    l.succeeded_at AS succeeded_at_us, CAST(l.paused AS BINARY) AS paused";

fn asked(row: &MySqlRow) -> Result<Asked, sqlx::Error> {
    Ok(Asked {
        attempt: None,
        work: utf8(row.try_get("work_key")?)?,
        done_token: row.try_get("done_token")?,
        done_at_us: row.try_get("done_at_us")?,
        row: lease_row(row)?,
    })
}

fn utf8(bytes: Option<Vec<u8>>) -> Result<Option<String>, sqlx::Error> {
    let text = bytes.map(String::from_utf8).transpose();
    text.map_err(|error| sqlx::Error::Decode(error.into()))
}

fn select_row(tables: &Tables, name: &LeaseName) -> String {
    format!(
        "SELECT {COLUMNS} FROM {} l WHERE l.lease_name = {}",
        tables.leases(),
        bytes(name.as_str())
    )
}

pub(super) fn text(value: &str) -> String {
    format!("CONVERT(X'{}' USING utf8mb4)", hex(value))
}

fn is_held(id: &Identity) -> String {
    let (name, owner) = (bytes(id.name.as_str()), bytes(&id.owner.to_string()));
    format!("lease_name = {name} AND owner_token = {owner} AND fence_token = {}", id.token)
}

fn lease_row(row: &MySqlRow) -> Result<LeaseRow, sqlx::Error> {
    let may_be_null = |column| utf8(row.try_get(column)?);
    let text = |column| may_be_null(column)?.ok_or(sqlx::Error::RowNotFound);
    Ok(LeaseRow {
        name: text("lease_name")?,
        owner: text("owner_token")?,
        token: row.try_get("fence_token")?,
        holder: text("holder")?,
        remaining_us: row.try_get("remaining_us")?,
        leased_until_us: row.try_get("leased_until_us")?,
        acquired_at_us: row.try_get("acquired_at_us")?,
        renewed_at_us: row.try_get("renewed_at_us")?,
        progress: may_be_null("progress")?,
        outcome: may_be_null("outcome")?,
        ended_at_us: row.try_get("ended_at_us")?,
        succeeded_at_us: row.try_get("succeeded_at_us")?,
        paused: may_be_null("paused")?,
    })
}

/// The row belongs to the term that is asked for.
const OWNERS: &str = "l.lease_name = w.name AND l.owner_token = w.owner";

/// One lease that [`change`] is asked for. `more`: the token, the time to live in microseconds, and
/// how the run ended, as far as they matter.
fn wanted(name: &LeaseName, owner: OwnerToken, more: &str) -> String {
    format!("[\"{}\",\"{}\"{more}]", hex(name.as_str()), hex(&owner.to_string()))
}

/// How the rows to change are looked for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Find {
    /// In one step: InnoDB locks every row that it looks at, for a moment also those that do not
    /// fit.
    AndLock,
    /// First without a lock; then only the rows that were `found` are locked.
    First,
}

/// Changes the rows of many terms, as far as they are `ours`, and tells of each in the order of the
/// question whether it was `changed` and what its row is now. One locked row must not delay a
/// thousand others: it is skipped.
fn change(
    tables: &Tables,
    want: impl Iterator<Item = String>,
    find: Find,
    ours: &str,
    only: &str,
    set: &str,
) -> String {
    let (t, want) = (tables.leases(), want.collect::<Vec<_>>().join(","));
    let w = "(SELECT place, UNHEX(name) AS name, UNHEX(owner) AS owner, token, ttl_us, \
        CONVERT(UNHEX(ended) USING utf8mb4) AS ended \
        FROM JSON_TABLE(@fence_want, '$[*]' COLUMNS (place FOR ORDINALITY, \
        name VARCHAR(400) PATH '$[0]', owner VARCHAR(80) PATH '$[1]', \
        token BIGINT PATH '$[2]', ttl_us BIGINT PATH '$[3]', \
        ended VARCHAR(4000) PATH '$[4]')) j) w";
    let rows = format!("{w} STRAIGHT_JOIN {t} l FORCE INDEX (PRIMARY) ON {ours} {only}");
    let (first, found) = match find {
        Find::AndLock => (String::new(), ""),
        Find::First => (
            format!("SELECT GROUP_CONCAT(w.place) INTO @fence_found FROM {rows}; "),
            "AND FIND_IN_SET(w.place, @fence_found)",
        ),
    };
    format!(
        "SET @fence_want = '[{want}]', @fence_found = NULL, @fence_held = NULL, \
            SESSION group_concat_max_len = 1000000; \
         {first}SELECT GROUP_CONCAT(place) INTO @fence_held \
            FROM (SELECT w.place FROM {rows} {found} FOR UPDATE SKIP LOCKED) held; \
         UPDATE {w} STRAIGHT_JOIN {t} l FORCE INDEX (PRIMARY) ON {ours} SET {set} \
            WHERE FIND_IN_SET(w.place, @fence_held); \
         SELECT CAST(COALESCE(FIND_IN_SET(w.place, @fence_held), 0) AS SIGNED) AS changed, \
            CAST(COALESCE(FIND_IN_SET(w.place, @fence_found), 0) AS SIGNED) AS found, {COLUMNS} \
            FROM {w} LEFT JOIN {t} l ON l.lease_name = w.name ORDER BY w.place"
    )
}
