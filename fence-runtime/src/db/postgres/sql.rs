//! PostgreSQL's dialect. A list is one message of `EXECUTE name(values)`, with a `PREPARE` before
//! the first use of a statement on a connection.

use async_trait::async_trait;
use std::{
    fmt::{NumBuffer, Write},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use sqlx::{AssertSqlSafe, Connection, Executor};

use super::{Pg, errors::is_unprepared};
use crate::db::{
    Conn, Driver, Link, List, Response, Sql, Tables, TypedLink, Values, fetch, hex, is_plain,
    named::{Item, Template},
    objects,
    protect::joined,
    statement::Syntax,
    statements, values,
    values::Value,
};

statements! {
    /// A takeover that a crash undid would give its token out twice.
    pub(super) MAKE_DURABLE = "
        SELECT set_config('synchronous_commit', 'on', true)
        WHERE current_setting('synchronous_commit') = 'off'";

    /// Returns no row.
    LIMIT_REPORT = "
        SELECT 1 WHERE CASE WHEN current_setting('statement_timeout')::interval
                NOT BETWEEN {microsecond} AND $timeout * {microsecond}
            THEN set_config('statement_timeout', (($timeout + 999) / 1000)::text, true) = '' END";
}

/// A cached plan must use an index even if it is made while its table is empty.
const PLAN_ONCE: &str = "SET LOCAL enable_seqscan = off; SET LOCAL jit = off; \
    SET LOCAL plan_cache_mode = force_generic_plan";

/// Stores a [`Value::Secret`] for the rest of the transaction.
pub(crate) const BIND_SECRET: &str = "SELECT set_config('fence.secret', $1, true) IS NULL";

const NOW: &str = "(date_part('epoch', clock_timestamp()) * 1000000)::bigint";

#[async_trait]
impl Sql for Pg {
    fn name(&self) -> &'static str {
        "PostgreSQL"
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
            ("clock", "clock_timestamp()"),
            ("microsecond", "interval '1 microsecond'"),
            ("moment", "statement_timestamp()"),
            ("released", "'epoch'"),
            // A cached plan must use an index even if it is made while its table is empty. The
            // job's own statements and deferred triggers get the previous setting back.
            (
                "use_indexes",
                "set_config('fence.seqscan', current_setting('enable_seqscan'), true), \
             set_config('enable_seqscan', 'off', true)",
            ),
            (
                "restore_planner",
                "set_config('enable_seqscan', current_setting('fence.seqscan'), true)",
            ),
            // At SERIALIZABLE, a bitmap scan locks whole pages, which hold the rows of other
            // leases.
            (
                "no_bitmaps",
                "set_config('fence.bitmapscan', current_setting('enable_bitmapscan'), true), \
             set_config('enable_bitmapscan', 'off', true)",
            ),
            (
                "restore_bitmaps",
                "set_config('enable_bitmapscan', current_setting('fence.bitmapscan'), true)",
            ),
            // The sessions of this database with their advisory locks.
            (
                "advisory_locks",
                "(SELECT pid, (classid::bigint << 32) | objid::bigint AS key FROM pg_locks \
              WHERE locktype = 'advisory' AND objsubid = 1 AND pid IS NOT NULL AND database = \
                (SELECT oid FROM pg_database WHERE datname = current_database()))",
            ),
            // What `Session::restore` sets.
            (
                "session_settings",
                "concat_ws(' ', current_setting('default_transaction_read_only'), \
             current_setting('idle_in_transaction_session_timeout'), \
             current_setting('client_connection_check_interval', true), \
             current_setting('tcp_user_timeout', true))",
            ),
            ("primary", ""),
            ("fence_index", ""),
            ("fence_lock", " FOR KEY SHARE"),
            ("short_wait", ""),
            ("ignore", ""),
            ("or_skip", " ON CONFLICT DO NOTHING"),
            ("or_update", "ON CONFLICT (lease_name) DO UPDATE SET"),
        ]
    }

    fn lease_key(&self) -> &'static str {
        "l.lease_name COLLATE \"C\""
    }

    // The time to plan a `UNION ALL` grows with the square of its rows.
    fn has_values_table(&self) -> bool {
        true
    }

    fn secret(&self) -> &'static str {
        "current_setting('fence.secret')"
    }

    fn key(&self, value: &str) -> String {
        text(value)
    }

    /// A database whose encoding lacks a character of an error must still release the lease.
    fn note(&self, value: &str) -> String {
        if value.is_ascii() {
            return text(value);
        }
        let (whole, ascii) = (text(value), text(&value.replace(|c: char| !c.is_ascii(), "?")));
        format!(
            "CASE WHEN current_setting('server_encoding') IN ('UTF8', 'SQL_ASCII') \
             THEN {whole} ELSE {ascii} END"
        )
    }

    fn null(&self, kind: &Value) -> &'static str {
        if let Value::Int(_) = kind { "NULL::bigint" } else { "NULL::text" }
    }

    fn micros(&self, column: &str) -> String {
        format!("(date_part('epoch', {column}) * 1000000)::bigint")
    }

    fn contains(&self, column: &str, part: &str) -> String {
        format!("strpos(lower({column}), {}) > 0", text(&part.to_ascii_lowercase()))
    }

    async fn hidden_rows(&self, conn: &mut Conn, tables: &Tables) -> sqlx::Result<Option<String>> {
        let names = joined(objects::in_use(), ", ", |name| self.key(&tables.name(name)));
        let sql = format!(
            "SELECT name FROM unnest(ARRAY[{names}]) name \
             WHERE row_security_active(to_regclass(name)) LIMIT 1"
        );
        let found = fetch(conn, &sql).await?;
        found.first().map(|row| Ok(hides_rows(&row.text("name")?))).transpose()
    }

    async fn run(&self, link: &mut Link<'_>, list: List, writes: bool) -> sqlx::Result<Response> {
        let link = &mut link.typed::<Self>();
        let (mode, end) = if writes { ("WRITE", "COMMIT") } else { ("ONLY", "END") };
        let mut begin = List::text(format!("BEGIN ISOLATION LEVEL READ COMMITTED READ {mode}"));
        if list.items.iter().any(|item| matches!(item, Item::Named(..))) {
            begin = begin.and_text(PLAN_ONCE);
        }
        begin = match list.is_durable {
            Some(true) => begin.and(&[MAKE_DURABLE], &Values::default()),
            Some(false) => begin.and_text("SET LOCAL synchronous_commit = off"),
            None => begin,
        };
        let (response, result) = send(link, &begin.then(list).and_text(end), "ROLLBACK").await;
        result.map(|()| response)
    }

    async fn report(
        &self,
        link: &mut Link<'_>,
        select: &str,
        timeout: Duration,
    ) -> sqlx::Result<Response> {
        let link = &mut link.typed::<Self>();
        // The planner charges every row for subqueries that few rows run, and would compile them.
        let mut begin =
            List::text("BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL jit = off")
                .and_text(LIMIT_REPORT.inline(link.tables, &values!(timeout: timeout)));
        // PostgreSQL 12 applies a new `statement_timeout` only to the next message.
        if link.conn.server_version_num() < Some(130_000) {
            send(link, &std::mem::take(&mut begin), "ROLLBACK").await.1?;
        }
        let (response, result) =
            send(link, &begin.and_text(select).and_text("END"), "ROLLBACK").await;
        result.map(|()| response)
    }
}

/// Sends a list. If a hook or a job has deallocated its statements, this runs `undo` and sends the
/// list again. The connection then writes its values in, because that would happen again.
pub(super) fn send<'a>(
    link: &'a mut TypedLink<'_, Pg>,
    list: &'a List,
    undo: &'static str,
) -> BoxFuture<'a, (Response, sqlx::Result<()>)> {
    bind_and_send(link, list, undo).boxed()
}

async fn bind_and_send(
    link: &mut TypedLink<'_, Pg>,
    list: &List,
    undo: &'static str,
) -> (Response, sqlx::Result<()>) {
    if let Some(secret) = list.secret() {
        let bind = sqlx::query(BIND_SECRET).bind(secret);
        let may_prepare = link.session.prepared.is_some() || link.session.is_pooled();
        if let Err(error) = bind.persistent(may_prepare).execute(&mut *link.conn).await {
            return (Response::new(), Err(error));
        }
    }
    let sent = send_once(link, list).await;
    if sent.1.as_ref().is_err_and(is_unprepared)
        && link.session.prepared.take().is_some()
        && link.conn.execute(undo).await.is_ok()
        && link.conn.clear_cached_statements().await.is_ok()
    {
        return send_once(link, list).await;
    }
    sent
}

async fn send_once(link: &mut TypedLink<'_, Pg>, list: &List) -> (Response, sqlx::Result<()>) {
    let (mut response, mut message, mut new) = (Response::new(), String::new(), Vec::new());
    let mut execute = String::new();
    for item in &list.items {
        match (item, &mut link.session.prepared) {
            (Item::Text(sql), _) => response.append(&mut message, "", sql),
            (Item::Named(it, values), None) => {
                response.append(&mut message, it.name, &it.inline(link.tables, values));
            }
            (Item::Named(it, values), Some(prepared)) => {
                let template = it.template(link.tables);
                if prepared.insert(it.name) {
                    new.push((response.names.len(), it.name));
                    response.append(&mut message, "", &prepare(&template, values));
                }
                execute.clear();
                push_call(&mut execute, "EXECUTE", &template, values, push_argument);
                response.append(&mut message, it.name, &execute);
            }
        }
    }
    let result = response.receive::<Pg>(link.conn, sqlx::raw_sql(AssertSqlSafe(message))).await;
    // A PREPARE survives a rollback, but one that follows an error does not run.
    for (_, name) in new.iter().filter(|(at, _)| *at >= response.results.len()) {
        link.session.prepared.as_mut().map(|prepared| prepared.remove(name));
    }
    (response, result)
}

/// Without a type, so that the server reads it as the parameter's type and need not convert it.
fn push_argument(sql: &mut String, value: &Value) {
    match value {
        Value::Int(Some(number)) => {
            sql.extend(["'", number.format_into(&mut NumBuffer::new()), "'"])
        }
        Value::Int(None) | Value::Key(None) | Value::Note(None) => sql.push_str("NULL"),
        Value::Key(Some(key)) => push_text(sql, key),
        other => sql.push_str(&Pg.literal(other)),
    }
}

fn prepare(template: &Template, values: &Values) -> String {
    let mut sql = String::new();
    push_call(&mut sql, "PREPARE", template, values, |sql, value| {
        sql.push_str(if let Value::Int(_) = value { "bigint" } else { "text" });
    });
    let number = |name: &str| template.distinct.iter().take_while(|it| *it != name).count() + 1;
    sql + " AS " + &template.fill(|name| format!("${}", number(name)))
}

/// `VERB name(…)`, with what `push` writes for each parameter.
fn push_call(
    sql: &mut String,
    verb: &str,
    template: &Template,
    values: &Values,
    push: impl Fn(&mut String, &Value),
) {
    sql.extend([verb, " ", &template.name]);
    for (at, name) in template.distinct.iter().enumerate() {
        sql.push_str(if at == 0 { "(" } else { ", " });
        push(sql, &values[name]);
    }
    if !template.distinct.is_empty() {
        sql.push(')');
    }
}

pub(super) fn text(value: &str) -> String {
    let mut literal = String::new();
    push_text(&mut literal, value);
    literal
}

/// A hex escape is a byte in the database's encoding, so it serves only for ASCII.
fn push_text(sql: &mut String, value: &str) {
    let is_plain = |c: char| is_plain(c) || matches!(c, '{' | '}' | ',' | '"');
    if value.chars().all(is_plain) {
        return sql.extend(["'", value, "'"]);
    }
    if !value.is_ascii() {
        return sql.extend([
            "convert_from(decode('",
            &hex(value),
            "','hex'),'UTF8') COLLATE \"C\"",
        ]);
    }
    sql.push_str("E'");
    for c in value.chars() {
        let _ = if is_plain(c) { sql.write_char(c) } else { write!(sql, "\\x{:02x}", c as u8) };
    }
    sql.push('\'');
}

fn hides_rows(table: &str) -> String {
    format!(
        "row-level security may hide rows of table {table} from this role: run `ALTER TABLE \
         {table} DISABLE ROW LEVEL SECURITY`, or give the role BYPASSRLS"
    )
}
