//! Decides which schema holds the lease table.
//!
//! A service must never move to a new, empty table by accident: tokens would restart and finished
//! work would repeat. Where two tables are plausible, `build` fails and names both.

use tracing::warn;

use crate::{
    backend::{
        Backend, Driver, Pooler, Probe, Purpose, Tables,
        probe::{Place, is_used, mark_home},
    },
    connection::connector::{Connector, close},
    error::{Error, ErrorKind},
    state::shared::database_error,
};

/// Where the tables are.
pub(super) struct Home<DB: Backend> {
    pub(super) tables: Tables,
    /// A connection without the `after_connect` hook, if the tables belong to its role.
    pub(super) owner: Option<DB::Connection>,
}

/// `conn` has run the pool's `after_connect` hook.
pub(super) async fn find<DB: Backend>(
    connector: &Connector<DB>,
    conn: &mut DB::Connection,
    schema: Option<&str>,
    prefix: &str,
    migrates: bool,
) -> Result<Home<DB>, Error> {
    if let Some(tables) = DB::Protocol::only_place(conn, schema, prefix).await? {
        return Ok(Home { tables, owner: None });
    }
    let is_pooled = connector.pooler == Some(Pooler::Transaction);
    let path = DB::Protocol::places(conn, is_pooled, schema, prefix).await.map_err(failed::<DB>)?;
    if let Some(place) = path.first().filter(|place| place.is_marked && place.has_leases)
        && (schema.is_some() || used::<DB>(conn, place, prefix).await.unwrap_or(false))
    {
        return Ok(Home { tables: tables::<DB>(place, prefix)?, owner: None });
    }
    let plain = connector.retry(|timeout| connector.connect_plain(Purpose::Setup, timeout)).await;
    let mut plain = plain.map_err(|error| failed::<DB>(error.into()))?;
    let plain_path =
        DB::Protocol::places(&mut plain, is_pooled, None, prefix).await.map_err(failed::<DB>)?;
    let is_moved = schema.is_none() && current(&path) != current(&plain_path);
    let place = match plain_path.iter().find(|place| place.has_leases) {
        Some(old) if is_moved && !old.is_marked && current(&path) != Some(&old.schema) => {
            old_or_new::<DB>((&mut plain, old), (conn, path.first()), prefix).await?
        }
        other => {
            let place = first_on(&path)?;
            if let Some(other) = other.filter(|_| migrates && !place.has_leases)
                && other.schema != place.schema
            {
                warn!(
                    schema = place.schema,
                    other = other.schema,
                    "creating a separate lease table beside the one in the login's default schema. \
                     If this service has run jobs there, finished work will repeat: see \"Moving \
                     to another schema\" in fence's `migrations/moving.md`"
                );
            }
            place
        }
    };
    let tables = tables::<DB>(place, prefix)?;
    let mut is_marked = place.is_marked;
    if migrates && !place.has_leases {
        // If the hook's role may not create tables, the login role does.
        mark_home::<DB::Protocol>(conn, &tables, schema.is_some()).await;
        let now = DB::Protocol::places(conn, is_pooled, Some(&place.schema), prefix).await;
        is_marked = now.map_err(failed::<DB>)?.iter().any(|place| place.is_marked);
    }
    if migrates && !is_marked && !plain_path.is_empty() {
        return Ok(Home { tables, owner: Some(plain) });
    }
    close(plain).await;
    Ok(Home { tables, owner: None })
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
async fn old_or_new<'p, DB: Backend>(
    (plain, old): (&mut DB::Connection, &'p Place),
    (conn, new): (&mut DB::Connection, Option<&'p Place>),
    prefix: &str,
) -> Result<&'p Place, Error> {
    let is_new_used = match new {
        Some(new) => new.has_leases && used::<DB>(conn, new, prefix).await?,
        None => false,
    };
    if let Some(new) = new.filter(|new| new.is_marked || is_new_used)
        && !used::<DB>(plain, old, prefix).await?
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

async fn used<DB: Backend>(
    conn: &mut DB::Connection,
    place: &Place,
    prefix: &str,
) -> Result<bool, Error> {
    is_used::<DB::Protocol>(conn, &tables::<DB>(place, prefix)?).await.map_err(failed::<DB>)
}

fn current(path: &[Place]) -> Option<&String> {
    path.first().map(|place| &place.schema)
}

fn tables<DB: Backend>(place: &Place, prefix: &str) -> Result<Tables, Error> {
    Tables::new(DB::Protocol::QUOTE, Some(&place.schema), prefix)
}

fn failed<DB: Backend>(error: sqlx::Error) -> Error {
    database_error::<DB>("could not locate the lease table", error)
}
