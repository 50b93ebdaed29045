//! SQLite's dialect. A list runs as bound, cached statements.

use async_trait::async_trait;
use std::{
    fs,
    time::{Duration, Instant},
};

use sqlx::{Arguments, AssertSqlSafe, sqlite::SqliteArguments};

use super::{Lite, writers};
use crate::db::{
    Conn, Driver, Link, List, Response, Sql, Tables, TypedLink, Values, fetch, hex, is_plain,
    named::Item, statement::Syntax, statements, values::Value,
};

/// How many statements go to the connection's thread at once. They are cached together.
const CHUNK: usize = 12;
/// After this many of SQLite's instructions, a report checks its deadline.
const DEADLINE_INTERVAL: i32 = 100_000;

statements! {
    BEGIN = "BEGIN IMMEDIATE";
    COMMIT = "COMMIT";
}

/// `unixepoch('subsec')` is NULL before SQLite 3.42.
const NOW: &str = "(CAST(round((julianday('now') - 2440587.5) * 86400000) AS INTEGER) * 1000)";

#[async_trait]
impl Sql for Lite {
    fn name(&self) -> &'static str {
        "SQLite"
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
            ("clock", NOW),
            ("microsecond", "1"),
            ("moment", NOW),
            ("released", "0"),
            ("primary", ""),
            ("fence_index", ""),
            ("fence_lock", ""),
            ("short_wait", ""),
            ("ignore", ""),
            ("or_skip", " ON CONFLICT DO NOTHING"),
            ("or_update", "ON CONFLICT (lease_name) DO UPDATE SET"),
        ]
    }

    fn key(&self, value: &str) -> String {
        match value.chars().all(is_plain) {
            true => format!("'{value}'"),
            false => format!("CAST(X'{}' AS TEXT)", hex(value)),
        }
    }

    fn contains(&self, column: &str, part: &str) -> String {
        format!("instr(lower({column}), lower({})) > 0", self.key(part))
    }

    async fn run(&self, link: &mut Link<'_>, list: List, writes: bool) -> sqlx::Result<Response> {
        let link = &mut link.typed::<Self>();
        if !writes {
            return send(link, list).await;
        }
        let (_turn, none) = (writers::await_turn(link).await?, Values::default());
        let list = List::of(&[BEGIN], &none).then(list).and(&[COMMIT], &none);
        send(link, list).await.inspect(|_| link.tables.writers.advance())
    }

    /// An open connection still reads a deleted file.
    async fn hidden_rows(&self, conn: &mut Conn, _: &Tables) -> sqlx::Result<Option<String>> {
        for row in fetch(conn, "PRAGMA database_list").await? {
            let file = row.text("file")?;
            if !file.is_empty() && matches!(fs::exists(&file), Ok(false)) {
                return Ok(Some(format!("the database file {file:?} was deleted or moved")));
            }
        }
        Ok(None)
    }

    async fn report(
        &self,
        link: &mut Link<'_>,
        select: &str,
        timeout: Duration,
    ) -> sqlx::Result<Response> {
        let link = &mut link.typed::<Self>();
        let deadline = Instant::now() + timeout;
        let may_continue = move || Instant::now() < deadline;
        link.conn.lock_handle().await?.set_progress_handler(DEADLINE_INTERVAL, may_continue);
        let response = link.erased().read(List::text(select)).await?;
        link.conn.lock_handle().await?.remove_progress_handler();
        Ok(response)
    }
}

pub(super) async fn send(link: &mut TypedLink<'_, Lite>, list: List) -> sqlx::Result<Response> {
    let mut response = Response::new();
    for chunk in list.items.chunks(CHUNK) {
        let (mut sql, mut arguments) = (String::new(), SqliteArguments::default());
        for item in chunk {
            match item {
                Item::Text(text) => response.append(&mut sql, "", text),
                Item::Named(statement, values) => {
                    let template = statement.template(link.tables);
                    response.append(&mut sql, statement.name, &template.text.join("?"));
                    let bind = |name: &String| match &values[name.as_str()] {
                        Value::Int(number) => arguments.add(number),
                        Value::Key(text) | Value::Note(text) => arguments.add(text.clone()),
                        Value::Secret(text) => arguments.add(text.clone()),
                    };
                    template.parameters.iter().try_for_each(bind).map_err(sqlx::Error::Encode)?;
                }
            }
        }
        let is_constant = chunk.iter().all(|item| matches!(item, Item::Named(..)));
        let query = sqlx::query_with(AssertSqlSafe(sql), arguments).persistent(is_constant);
        response.receive::<Lite>(link.conn, query).await?;
    }
    Ok(response)
}
