//! Decides which schema holds the lease table.
//!
//! A service must never move to a new, empty table by accident: tokens would restart and finished
//! work would repeat. Where two tables are plausible, `build` fails and names both. Only `fence
//! migrate` creates tables beside a lease table in use, unless a hook selects a tenant's schema.

use tracing::warn;

use super::config::Config;
use crate::{
    base::error::{Error, ErrorKind, Refusal},
    db::{
        Conn, Dialect, Pooler, Purpose, Tables,
        connection::connector::{Connector, close},
        doctor::other_lease_tables,
        probe::{Place, is_used, mark_home},
    },
    lease::state::shared::database_error,
};

/// Where the tables are.
pub(super) struct Home {
    pub(super) tables: Tables,
    /// A connection without the `after_connect` hook, if the tables belong to its role.
    pub(super) owner: Option<Box<Conn>>,
}

/// `conn` has run the pool's `after_connect` hook.
pub(super) async fn find(
    connector: &Connector,
    conn: &mut Conn,
    config: &Config,
    migrates: bool,
) -> Result<Home, Error> {
    let dialect = conn.dialect();
    let (schema, prefix) = (config.schema.as_deref(), &*config.table_prefix);
    let checks_others = migrates && !config.allows_second_fence;
    if let Some(tables) = dialect.only_place(conn, schema, prefix).await? {
        if checks_others {
            refuse_second_fence(conn, &tables, None).await?;
        }
        return Ok(Home { tables, owner: None });
    }
    let is_pooled = connector.pooler == Some(Pooler::Transaction);
    let path =
        dialect.places(conn, is_pooled, schema, prefix).await.map_err(|it| failed(dialect, it))?;
    if let Some(place) = path.first().filter(|place| place.is_marked && place.has_leases)
        && (schema.is_some() || used(conn, place, prefix).await.unwrap_or(false))
    {
        return Ok(Home { tables: tables(dialect, place, prefix)?, owner: None });
    }
    let plain = connector.retry(|timeout| connector.connect_plain(Purpose::Setup, timeout)).await;
    let mut plain = plain.map_err(|error| failed(dialect, error.into()))?;
    let plain_path = dialect
        .places(&mut *plain, is_pooled, None, prefix)
        .await
        .map_err(|it| failed(dialect, it))?;
    let is_moved = schema.is_none() && current(&path) != current(&plain_path);
    let place = match plain_path.iter().find(|place| place.has_leases) {
        Some(old) if is_moved && !old.is_marked && current(&path) != Some(&old.schema) => {
            old_or_new((&mut *plain, old), (conn, path.first()), prefix).await?
        }
        _ => first_on(&path)?,
    };
    let tables = tables(dialect, place, prefix)?;
    if checks_others && !place.has_leases {
        // Each tenant's hook may select a schema of its own.
        refuse_second_fence(conn, &tables, is_moved.then_some(&*place.schema)).await?;
        // On MySQL, a hook may have left the database in which the service has run so far.
        if schema.is_some() {
            refuse_second_fence(&mut *plain, &tables, None).await?;
        }
    }
    let mut is_marked = place.is_marked;
    if migrates && !place.has_leases {
        // If the hook's role may not create tables, the login role does.
        mark_home(conn, &tables, schema.is_some()).await;
        let now = dialect.places(conn, is_pooled, Some(&place.schema), prefix).await;
        is_marked = now.map_err(|it| failed(dialect, it))?.iter().any(|place| place.is_marked);
    }
    if migrates && !is_marked && !plain_path.is_empty() {
        return Ok(Home { tables, owner: Some(plain) });
    }
    close(plain).await;
    Ok(Home { tables, owner: None })
}

/// Fails if `tables` do not exist, and another lease table is in use: the service may have run its
/// jobs there. A table that this login may not read is another service's.
async fn refuse_second_fence(
    conn: &mut Conn,
    tables: &Tables,
    only_schema: Option<&str>,
) -> Result<(), Error> {
    const LEASES: &str = "fenced_job_leases";
    let dialect = conn.dialect();
    for other in other_lease_tables(conn, tables).await.map_err(|it| failed(dialect, it))? {
        let (schema, name) = other.rsplit_once('.').unzip();
        let prefix = name.unwrap_or(&other).trim_end_matches(LEASES);
        let Ok(others) = Tables::new(dialect, schema, prefix) else { continue };
        if only_schema.is_some_and(|only| Some(only) != schema) {
            continue;
        }
        match is_used(conn, &others).await {
            Ok(true) => {}
            Err(error) if !dialect.is_denied(&error) => return Err(failed(dialect, error)),
            Ok(false) | Err(_) => continue,
        }
        let own = dialect.relations(conn, tables).await.map_err(|it| failed(dialect, it))?;
        if own.iter().any(|name| name == LEASES) {
            break;
        }
        let message = format!(
            "the lease table {other} is in use, and new tables at {} would repeat its finished \
             work. Restore the schema and table prefix, or move the rows as in fence's \
             `migrations/moving.md`. For a separate fence, create the tables with `fence migrate`",
            tables.leases()
        );
        return Err(Error::refused(Refusal::SecondFence, message));
    }
    Ok(())
}

/// The current schema, unless a new table there would hide one later on the search path.
fn first_on(path: &[Place]) -> Result<&Place, Error> {
    let Some((first, rest)) = path.split_first() else {
        let message = "the session has no current schema: none on its search path exists and \
                       grants USAGE to its role. Fix that, or name one with `.schema(\"…\")`";
        return Err(Error::new(ErrorKind::Schema, message));
    };
    let Some(other) = rest.iter().find(|place| place.has_leases) else { return Ok(first) };
    let (schema, other) = (&first.schema, &other.schema);
    if !first.has_leases {
        let message = format!(
            "the current schema {schema:?} has no lease table, but {other:?} on the search path \
             has one. Use `.schema({other:?})` to keep its tokens and completed work, or \
             `.schema({schema:?})` for separate leases"
        );
        return Err(Error::new(ErrorKind::Config, message));
    }
    warn!(
        schema,
        other,
        "two lease tables are on the search path; using the first. Name one with `.schema()`"
    );
    Ok(first)
}

/// Chooses between tables that were placed without the hook and the schema that the hook selects.
async fn old_or_new<'p>(
    (plain, old): (&mut Conn, &'p Place),
    (conn, new): (&mut Conn, Option<&'p Place>),
    prefix: &str,
) -> Result<&'p Place, Error> {
    let is_new_used = match new {
        Some(new) => new.has_leases && used(conn, new, prefix).await?,
        None => false,
    };
    if let Some(new) = new.filter(|new| new.is_marked || is_new_used)
        && !used(plain, old, prefix).await?
    {
        return Ok(new);
    }
    if let Some(new) = new.filter(|_| is_new_used) {
        let message = format!(
            "both the login's default schema {:?} and {:?}, which `after_connect` selects, have a \
             lease table in use. Name this service's with `.schema(\"…\")`",
            old.schema, new.schema
        );
        return Err(Error::new(ErrorKind::Config, message));
    }
    warn!(
        schema = old.schema,
        hook_schema = new.map(|new| &*new.schema),
        "keeping the existing lease table although `after_connect` selects another schema, so \
         tenants may share leases and completed work. If this is the only tenant, confirm it \
         with `.schema({:?})`. Otherwise follow \"Moving to another schema\" in fence's \
         `migrations/moving.md`",
        old.schema
    );
    Ok(old)
}

async fn used(conn: &mut Conn, place: &Place, prefix: &str) -> Result<bool, Error> {
    let dialect = conn.dialect();
    is_used(conn, &tables(dialect, place, prefix)?).await.map_err(|it| failed(dialect, it))
}

fn current(path: &[Place]) -> Option<&String> {
    path.first().map(|place| &place.schema)
}

fn tables(dialect: Dialect, place: &Place, prefix: &str) -> Result<Tables, Error> {
    Tables::new(dialect, Some(&place.schema), prefix)
}

fn failed(dialect: Dialect, error: sqlx::Error) -> Error {
    database_error(dialect, "could not locate the lease table", error)
}
