//! Markers: the session locks by which a run finds the sessions of earlier runs' fenced pools.
//!
//! A session *attaches*: it takes a marker while it holds the lock of a fenced transaction. So
//! every session of an earlier run has its marker before a takeover commits, and none attaches
//! afterwards. The server releases a marker only after it has ended the session's transaction.
//!
//! Replicas of different releases must find each other's markers. Never change their names or their
//! number.

use std::time::Duration;

use super::{
    Client, Identity, LeaseRow, Leases, Link, List, Statement, Tables, Values, has_raised,
    leases::{READ_LEASE, lease_in},
    values,
};
use crate::base::model::lease::LeaseName;

/// `{lost_lease}`: the text in the error of ATTACH by which [`attach`] recognizes a lost lease.
pub(super) const LOST_LEASE: &str = "this job has lost its lease";

/// A database's SQL for markers.
pub struct MarkerSql {
    /// Checks the run's token and takes a marker, or fails.
    pub(super) attach: Statement,
    /// Precedes `attach` in the fenced pool. It may be empty.
    pub(super) begin: &'static str,
    /// Follows it, because an open transaction would keep its lock on the lease.
    pub(super) commit: &'static str,
    /// Selects `sessions`, the IDs of the markers' holders with commas between them, then `own_id`.
    pub(super) find: Statement,
    /// Selects `idle_us`: the time since one of those sessions began or ended a statement.
    pub(super) find_idle: &'static [Statement],
    /// Ends `$session`.
    pub(super) end: &'static [Statement],
    /// Ends the session that sends it.
    pub(crate) end_own: &'static str,
    /// How many sessions of one lease can have a marker.
    pub(crate) max_sessions: u32,
    /// The privilege that allows ending another login's session.
    pub(crate) grant: &'static str,
    /// What an error appends for a session that its own login may not end. It may be empty.
    pub(crate) same_login: &'static str,
}

/// What differs between the databases.
pub trait Markers: Leases {
    /// `None` if the database has no sessions that another client can end.
    fn marker_sql(&self) -> Option<MarkerSql> {
        None
    }
    /// The triggers by which the test kit finds a write whose session has no marker.
    #[cfg(feature = "testing")]
    fn recorder_sql(&self) -> Option<super::recorder::RecorderSql> {
        None
    }

    /// The parameters that name the lease's markers.
    fn marker_values(&self, _tables: &Tables, lease: &LeaseName) -> Values {
        values!(lease: lease)
    }

    /// The server has refused to end a session, for lack of a privilege.
    fn is_end_denied(&self, _error: &sqlx::Error) -> bool {
        false
    }

    /// The session that was to be ended no longer exists.
    fn is_unknown_session(&self, _error: &sqlx::Error) -> bool {
        false
    }
}

/// ATTACH as one statement, with its values written in.
pub(crate) fn attach_sql(sql: &MarkerSql, tables: &Tables, id: &Identity) -> String {
    sql.attach.inline(tables, &id.values().and(&tables.dialect.marker_values(tables, &id.name)))
}

/// Returns false if the run does not hold its lease. After that or an error, the session has no
/// marker but can write, so it must be closed.
pub(crate) async fn attach(
    conn: &mut dyn Client,
    sql: &MarkerSql,
    tables: &Tables,
    id: &Identity,
) -> sqlx::Result<bool> {
    let attach = attach_sql(sql, tables, id);
    match conn.run(&format!("{}{attach}{}", sql.begin, sql.commit)).await {
        Err(error) if has_raised(&error, LOST_LEASE) => Ok(false),
        attached => attached.map(|_| true),
    }
}

/// Whether this session holds one of the lease's markers.
pub(crate) async fn has_marker(
    conn: &mut dyn Client,
    sql: &MarkerSql,
    tables: &Tables,
    lease: &LeaseName,
) -> sqlx::Result<bool> {
    let find = sql.find.inline(tables, &tables.dialect.marker_values(tables, lease));
    let row = conn.run(&find).await?;
    let sessions = row.get(0)?.unwrap_or_default();
    let own_id = row.get(1)?;
    Ok(sessions.split(',').any(|session| Some(session) == own_id))
}

/// For each lease, whether a session holds one of its markers.
pub(crate) async fn are_held(link: &mut Link<'_>, leases: &[LeaseName]) -> sqlx::Result<Vec<bool>> {
    let dialect = link.dialect();
    let Some(sql) = dialect.marker_sql() else { return Ok(vec![false; leases.len()]) };
    let find = |lease| List::of(&[sql.find], &dialect.marker_values(link.tables, lease));
    let list = List::from_iter(leases.iter().map(find));
    let response = link.read_primary(list).await?;
    let found = response.rows_with("sessions").map(|row| session_ids(row.opt_text("sessions")?));
    found.map(|sessions| Ok(!sessions?.is_empty())).collect()
}

/// How long the lease's sessions have at least been silent. `None` if this login sees none.
pub(crate) async fn idle_time(
    link: &mut Link<'_>,
    lease: &LeaseName,
) -> sqlx::Result<Option<Duration>> {
    let dialect = link.dialect();
    let Some(sql) = dialect.marker_sql() else { return Ok(None) };
    let find = List::of(sql.find_idle, &dialect.marker_values(link.tables, lease));
    let idle = link.read_primary(find).await?.int("idle_us")?;
    Ok(idle.map(|micros| Duration::from_micros(micros.try_into().unwrap_or(0))))
}

/// One round of a drain.
#[derive(Clone)]
pub(crate) struct Round {
    pub(crate) lease: LeaseName,
    /// The owner token that the lease's row must have. It is empty after a revocation.
    pub(crate) owner: String,
    /// Without this, the round only looks for sessions.
    pub(crate) ends_sessions: bool,
}

/// The result of a [`Round`].
pub(crate) enum RoundResult {
    /// The lease has another owner, whose sessions must be left alone. This is its row.
    OtherOwner(Option<LeaseRow>),
    /// The sessions that held a marker when the round began.
    Sessions(Vec<Session>),
}

/// A server session of an earlier run.
#[derive(Clone, Copy)]
pub(crate) struct Session {
    pub(crate) id: i64,
    /// This login may not end it.
    pub(crate) is_denied: bool,
}

/// Finds the sessions that hold a marker, and tells the server to end them.
///
/// The lease's row is read after the markers. If it still has the expected owner, no successor had
/// attached a session when the markers were read. No lock is held between two messages, so a caller
/// that freezes delays no takeover.
pub(crate) async fn drain_round(link: &mut Link<'_>, round: &Round) -> sqlx::Result<RoundResult> {
    let dialect = link.dialect();
    let Some(sql) = dialect.marker_sql() else { return Ok(RoundResult::Sessions(Vec::new())) };
    let marker = dialect.marker_values(link.tables, &round.lease);
    let values = values!(..marker, lease: round.lease, owner: round.owner);
    let response = link.read_primary(List::of(&[sql.find, READ_LEASE], &values)).await?;
    let row = lease_in(&response)?;
    if row.as_ref().is_none_or(|row| row.owner != round.owner) {
        return Ok(RoundResult::OtherOwner(row));
    }

    let mut sessions = Vec::new();
    for id in session_ids(response.text("sessions")?)? {
        let mut session = Session { id, is_denied: false };
        if round.ends_sessions {
            let end = List::of(sql.end, &values!(..values, session: id));
            match link.write(end.durable(false)).await {
                Ok(_) => {}
                Err(error) if dialect.is_unknown_session(&error) => {}
                Err(error) if dialect.is_end_denied(&error) => session.is_denied = true,
                Err(error) => return Err(error),
            }
        }
        sessions.push(session);
    }
    Ok(RoundResult::Sessions(sessions))
}

fn session_ids(list: Option<String>) -> sqlx::Result<Vec<i64>> {
    let list = list.unwrap_or_default();
    let ids = list.split_terminator(',').map(str::parse);
    ids.collect::<Result<_, _>>().map_err(|error| sqlx::Error::Decode(Box::new(error)))
}
