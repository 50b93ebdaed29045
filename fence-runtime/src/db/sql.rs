//! What differs between the SQL dialects, and how a list of statements is sent.

use async_trait::async_trait;
use std::{fmt, time::Duration};

use futures_util::future::BoxFuture;

use super::{
    Conn, Dialect, Driver, List, Response, SessionState, Tables, TypedConn, fetch,
    statement::Syntax, values::Value,
};

/// The dialect of a database.
#[async_trait]
pub trait Sql: fmt::Debug + Send + Sync {
    /// The database in messages.
    fn name(&self) -> &'static str;
    /// How its statements are read.
    fn syntax(&self) -> Syntax;
    /// The quotes around a schema's name.
    fn quote(&self) -> char {
        '"'
    }
    /// One connection at a time writes. While a fenced transaction is open, no other connection can
    /// take over or renew, so that its guard renews the lease itself.
    fn has_one_writer(&self) -> bool {
        self.syntax() == Syntax::Sqlite
    }

    /// The live clock, in microseconds since 1970.
    fn now(&self) -> &'static str;
    /// The SQL for the words in a statement's braces.
    ///
    /// | word | meaning |
    /// |---|---|
    /// | `now` | [`Self::now`] |
    /// | `clock`, `microsecond` | the live clock and its unit, in the type of `leased_until` |
    /// | `moment` | as `clock`, but constant within a statement |
    /// | `released` | `leased_until` after a release |
    /// | `primary` | pins an update of a lease to the primary key |
    /// | `fence_index`, `fence_lock` | take the lock of a fenced transaction |
    /// | `ignore`, `or_skip` | surround an INSERT that skips duplicates |
    /// | `or_update` | follows an INSERT that updates a duplicate `lease_name` |
    fn words(&self) -> &'static [(&'static str, &'static str)];
    /// The lease table's key in byte order, in a form that can use its index.
    fn lease_key(&self) -> &'static str {
        "l.lease_name"
    }
    /// Whether a table of constants is written with `VALUES`, and not with `UNION ALL`.
    fn has_values_table(&self) -> bool {
        false
    }

    /// Reads the [`Value::Secret`] that was bound before the message. SQLite binds every value.
    fn secret(&self) -> &'static str {
        ""
    }

    /// The literal for a [`Value::Key`].
    fn key(&self, value: &str) -> String;
    /// The literal for a [`Value::Note`].
    fn note(&self, value: &str) -> String {
        self.key(value)
    }
    /// The literal for a NULL of this kind.
    fn null(&self, _kind: &Value) -> &'static str {
        "NULL"
    }
    /// A value as SQL.
    fn literal(&self, value: &Value) -> String {
        match value {
            Value::Int(Some(number)) => number.to_string(),
            Value::Key(Some(key)) => self.key(key),
            Value::Note(Some(note)) => self.note(note),
            Value::Secret(_) => self.secret().to_owned(),
            null => self.null(null).to_owned(),
        }
    }
    /// A time column of the lease or completion table, in microseconds since 1970.
    fn micros(&self, column: &str) -> String {
        column.to_owned()
    }
    /// A text column of the lease table, read and compared as bytes.
    fn bytewise(&self, column: &str) -> String {
        column.to_owned()
    }
    /// A sum, which servers return as a decimal.
    fn to_integer(&self, number: &str) -> String {
        format!("CAST({number} AS BIGINT)")
    }
    /// Two texts as one.
    fn concat(&self, first: &str, second: &str) -> String {
        format!("({first} || {second})")
    }
    /// Whether a name contains the text, ignoring ASCII case.
    fn contains(&self, column: &str, text: &str) -> String;
    /// A hint that follows a table's name.
    fn force_index(&self, _index: &str) -> String {
        String::new()
    }
    /// Why this connection may not see the real rows: a policy hides some from this user, or the
    /// database's file was deleted.
    async fn hidden_rows(&self, _: &mut Conn, _: &Tables) -> sqlx::Result<Option<String>> {
        Ok(None)
    }
    /// Runs a list at READ COMMITTED in one round trip; if it `writes`, as one transaction.
    async fn run(&self, link: &mut Link<'_>, list: List, writes: bool) -> sqlx::Result<Response>;
    /// Runs a SELECT that the database itself ends after `timeout`, so that it does not outlive its
    /// client. A shorter timeout of the session stays. After an error, close the connection.
    async fn report(
        &self,
        link: &mut Link<'_>,
        select: &str,
        timeout: Duration,
    ) -> sqlx::Result<Response>;
}

/// A connection to the tables of one fence.
pub struct Link<'c> {
    pub(crate) conn: &'c mut Conn,
    pub(crate) session: &'c mut dyn SessionState,
    pub(crate) tables: &'c Tables,
}

/// A [`Link`] as its own dialect sees it.
pub(super) struct TypedLink<'c, P: Driver> {
    pub(super) conn: &'c mut TypedConn<P>,
    pub(super) session: &'c mut P::Session,
    pub(super) tables: &'c Tables,
}

impl<P: Driver> TypedLink<'_, P> {
    pub(super) fn erased(&mut self) -> Link<'_> {
        Link { conn: P::conn(self.conn), session: self.session, tables: self.tables }
    }
}

impl Link<'_> {
    pub(crate) fn dialect(&self) -> Dialect {
        self.tables.dialect
    }

    pub(super) fn typed<P: Driver>(&mut self) -> TypedLink<'_, P> {
        let session = self.session.typed::<P>();
        TypedLink { conn: self.conn.typed::<P>(), session, tables: self.tables }
    }

    /// Needs no write access. After an error the connection must be closed.
    pub(crate) fn read(&mut self, list: List) -> BoxFuture<'_, sqlx::Result<Response>> {
        self.run(list, false)
    }

    /// Fails on a standby, whose rows may be stale.
    pub(crate) fn read_primary(&mut self, list: List) -> BoxFuture<'_, sqlx::Result<Response>> {
        self.run(list, !self.dialect().has_one_writer())
    }

    /// Rolls back if the server rejects a statement, so that the caller can continue.
    pub(crate) async fn write(&mut self, list: List) -> sqlx::Result<Response> {
        let response = self.run(list, true).await;
        if let Err(sqlx::Error::Database(_)) = response {
            self.roll_back().await;
        }
        response
    }

    fn run(&mut self, list: List, writes: bool) -> BoxFuture<'_, sqlx::Result<Response>> {
        self.dialect().run(self, list, writes)
    }

    /// Follows an error, which may have ended the transaction, or the connection.
    pub(crate) async fn roll_back(&mut self) {
        let _ = fetch(self.conn, "ROLLBACK").await;
    }
}

/// The database's clock, in microseconds since 1970.
pub(crate) async fn now(conn: &mut Conn) -> sqlx::Result<i64> {
    let sql = format!("SELECT {} AS now_us", conn.dialect().now());
    let rows = fetch(conn, &sql).await?;
    rows.first().ok_or(sqlx::Error::RowNotFound)?.int("now_us")
}

/// Whether a statement has failed on purpose, with this text.
pub(super) fn has_raised(error: &sqlx::Error, text: &str) -> bool {
    error.as_database_error().is_some_and(|error| error.message().contains(text))
}

/// Bytes in hexadecimal, which no setting of the server can reinterpret.
pub(crate) fn hex(text: &str) -> String {
    let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
    text.bytes().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// Whether a character is safe between quotes, whatever the server's settings are.
pub(super) fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | ':' | '/' | '-')
}
