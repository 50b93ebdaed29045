//! The dialect of MySQL and MariaDB. A list is one message, with the values written in.
//!
//! There is no conditional SIGNAL outside a routine. To fail with a message, a statement assigns
//! that message to `completion_type`, and otherwise the value that fence requires anyway.

use async_trait::async_trait;
use std::{io, sync::atomic::Ordering::Relaxed, time::Duration};

use sqlx::{AssertSqlSafe, MySqlConnection};
use tracing::warn;

use super::{
    My,
    gap_locks::{NO_WAIT, SHORT_WAIT},
    markers,
    routines::Routine,
    session::{MARK, RESTORE, STATEMENT_TIMEOUT_SETTING},
};
use crate::db::{
    Driver, Link, List, Response, Sql, TypedLink, Values, WrongServer, has_raised, hex,
    named::Item, new_tx_id, statement::Syntax, statements, values,
};

const TARGET: &str = "fence_runtime::migrate";

/// `{if_primary}`. A privileged user can write despite `read_only`. Aurora's readers set only
/// `innodb_read_only`. As text, because MariaDB 12 has more values than on and off.
pub(super) const IF_PRIMARY: &str = "IF(CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF') \
    AND NOT @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only')";

statements! {
    pub(super) CHECK_PRIMARY = "SET completion_type = {if_primary}";

    /// If the job has dropped a query while sqlx prepared it, sqlx can take that query for
    /// [`bind_secret`]'s. The variable would then hold the value of an earlier step.
    CHECK_SECRET = "
        SET completion_type = IF(@fence_secret_id <=> $id, 'NO_CHAIN', 'fence: no value is bound')";
}

pub(super) const DEMOTED: &str =
    "the server became read-only during COMMIT, so the new primary may lack it";

const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

#[async_trait]
impl Sql for My {
    fn name(&self) -> &'static str {
        "MySQL or MariaDB"
    }

    fn quote(&self) -> char {
        '`'
    }

    fn syntax(&self) -> Syntax {
        <Self as Driver>::SYNTAX
    }

    fn now(&self) -> &'static str {
        NOW
    }

    fn words(&self) -> &'static [(&'static str, &'static str)] {
        &[
            ("now", NOW),
            ("if_primary", IF_PRIMARY),
            ("restore_session", RESTORE),
            ("mark_session", MARK),
            ("marker", markers::MARKER),
            ("marker_holders", markers::HOLDERS),
            ("take_marker", markers::TAKE),
            ("clock", NOW),
            ("microsecond", "1"),
            ("moment", NOW),
            ("released", "0"),
            ("primary", " FORCE INDEX (PRIMARY)"),
            ("fence_index", " FORCE INDEX (uq_fence)"),
            ("fence_lock", " LOCK IN SHARE MODE"),
            ("no_wait", NO_WAIT),
            ("short_wait", SHORT_WAIT),
            ("ignore", " IGNORE"),
            ("or_skip", ""),
            ("or_update", "ON DUPLICATE KEY UPDATE"),
        ]
    }

    fn secret(&self) -> &'static str {
        "@fence_secret"
    }

    fn key(&self, value: &str) -> String {
        bytes(value)
    }

    /// The connection's character set may have fewer characters than the table's.
    fn bytewise(&self, column: &str) -> String {
        format!("CAST({column} AS BINARY)")
    }

    fn to_integer(&self, number: &str) -> String {
        format!("CAST({number} AS SIGNED)")
    }

    fn concat(&self, first: &str, second: &str) -> String {
        format!("CONCAT({first}, {second})")
    }

    fn contains(&self, column: &str, part: &str) -> String {
        let lower = |bytes: &str| format!("CAST(LOWER(CONVERT({bytes} USING utf8mb4)) AS BINARY)");
        format!("LOCATE({}, {}) > 0", lower(&bytes(part)), lower(column))
    }

    fn force_index(&self, index: &str) -> String {
        format!(" FORCE INDEX ({index})")
    }

    async fn run(&self, link: &mut Link<'_>, list: List, writes: bool) -> sqlx::Result<Response> {
        let link = &mut link.typed::<Self>();
        let list = match writes {
            true => commit(List::text("START TRANSACTION READ WRITE").then(list)),
            false => list.and(&[CHECK_PRIMARY], &Values::default()),
        };
        match send(link, &list).await {
            // As after a lost response, the caller must allow for both outcomes.
            (found, Err(error)) if is_demoted_in_commit(&found, &error) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, DEMOTED).into())
            }
            (response, result) => result.map(|()| response),
        }
    }

    async fn report(
        &self,
        link: &mut Link<'_>,
        select: &str,
        timeout: Duration,
    ) -> sqlx::Result<Response> {
        let ms = timeout.as_micros().div_ceil(1000);
        let timeout = format!("/*!80000 CAST({ms} AS UNSIGNED)*//*M!100600 {ms} / 1000*/");
        let set_timeout = format!(
            "SET @fence_before_report = @@SESSION.{STATEMENT_TIMEOUT_SETTING}; \
             SET SESSION {STATEMENT_TIMEOUT_SETTING} = \
                IF(@fence_before_report > 0 AND @fence_before_report < {timeout}, \
                    @fence_before_report, {timeout})"
        );
        let restore = format!("SET SESSION {STATEMENT_TIMEOUT_SETTING} = @fence_before_report");
        link.read(List::text(set_timeout).and_text(select).and_text(restore)).await
    }
}

/// A COMMIT can wait behind `SET GLOBAL read_only` and then succeed, so a second check follows it.
fn commit(list: List) -> List {
    let none = Values::default();
    list.and(&[CHECK_PRIMARY], &none).and_text("COMMIT").and(&[CHECK_PRIMARY], &none)
}

/// Whether the second check of [`commit`] has failed.
fn is_demoted_in_commit(found: &Response, error: &sqlx::Error) -> bool {
    WrongServer::is(error) && found.of(&[CHECK_PRIMARY]).next().is_some()
}

/// Sends a list. If a routine was dropped or its privilege revoked, this continues at that CALL
/// with the routine's statements, and no later list calls one.
pub(super) async fn send(
    link: &mut TypedLink<'_, My>,
    list: &List,
) -> (Response, sqlx::Result<()>) {
    let checked;
    let list = match list.secret() {
        None => list,
        Some(secret) => match bind_secret(link.conn, secret).await {
            Ok(check) => {
                checked = check.then(list.clone());
                &checked
            }
            Err(error) => return (Response::new(), Err(error)),
        },
    };
    let (mut response, mut rest) = (Response::new(), &list.items[..]);
    loop {
        let (message, calls) = compose(rest, link, &mut response);
        let result = response.receive::<My>(link.conn, sqlx::raw_sql(AssertSqlSafe(message))).await;
        let finished = response.results.len();
        let failed = calls.iter().find(|call| call.first_result == finished);
        match (failed, result) {
            (Some(call), Err(error)) if call.routine.is_unavailable(&error) => {
                if link.tables.has_routines.swap(false, Relaxed) {
                    warn!(target: TARGET, %error, "continuing without the stored procedures");
                }
                response.names.truncate(finished);
                rest = call.items;
            }
            (_, result) => {
                let result = result.and_then(|()| count_changes(&mut response));
                return (response, result.map_err(explain));
            }
        }
    }
}

/// Returns the statement that proves that the server has received the value.
async fn bind_secret(conn: &mut MySqlConnection, secret: &str) -> sqlx::Result<List> {
    // The secret gets a random ID, as a transaction does.
    let (bind, id) = (sqlx::query("SET @fence_secret = ?, @fence_secret_id = ?"), new_tx_id());
    bind.bind(secret.as_bytes()).bind(id.as_bytes()).execute(conn).await?;
    Ok(List::of(&[CHECK_SECRET], &values!(id: id)))
}

/// A CALL in a message.
struct Call<'l> {
    routine: &'static Routine,
    /// From the first item that it replaces to the end of the list.
    items: &'l [Item],
    first_result: usize,
}

fn compose<'l>(
    mut items: &'l [Item],
    TypedLink { tables, session, .. }: &TypedLink<'_, My>,
    response: &mut Response,
) -> (String, Vec<Call<'l>>) {
    let (mut message, mut calls) = (String::new(), Vec::new());
    // MariaDB would apply a job's statement timeout to a whole CALL, and so to its COMMIT.
    let may_call = tables.has_routines.load(Relaxed) && !session.of_job;
    while let Some(item) = items.first() {
        let routine = Routine::for_start_of(items).filter(|it| may_call && it.suits_server(tables));
        let (sent, rest) = items.split_at(routine.map_or(1, |it| it.statements.len()));
        match (routine, item) {
            (Some(routine), _) => {
                calls.push(Call { routine, items, first_result: response.names.len() });
                // The CALL's own result follows those of its statements.
                response.names.extend(routine.results.iter().map(|it| it.name));
                response.append(&mut message, "", &routine.call(sent, tables));
            }
            (None, Item::Text(sql)) => response.append(&mut message, "", sql),
            (None, Item::Named(it, values)) => {
                response.append(&mut message, it.name, &it.inline(tables, values));
            }
        }
        items = rest;
    }
    (message, calls)
}

/// A routine reports the rows that a write has matched in a column.
fn count_changes(response: &mut Response) -> sqlx::Result<()> {
    for result in &mut response.results {
        if let Some(row) = result.rows.first().filter(|row| row.has("rows_changed")) {
            result.changed = row.count("rows_changed")?;
        }
    }
    Ok(())
}

/// Turns the error of [`CHECK_PRIMARY`] into a [`WrongServer`].
pub(super) fn explain(error: sqlx::Error) -> sqlx::Error {
    let is_read_only = has_raised(&error, "fence: the server is read-only");
    WrongServer::check(is_read_only, false).err().unwrap_or(error)
}

/// Bytes, whatever the connection's character set is.
pub(super) fn bytes(value: &str) -> String {
    format!("X'{}'", hex(value))
}
