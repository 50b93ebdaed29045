//! Is everything in place on MySQL or MariaDB? Each error names what is wrong, and the statement
//! that fixes it.

use async_trait::async_trait;
use std::sync::atomic::Ordering::Relaxed;

use sqlx::{AssertSqlSafe, Executor, MySqlConnection, Row, mysql::MySqlRow};

use super::{
    super::{
        Conn, Errors, Problems, Sessions, Setup, Tables, fetch,
        format::Format,
        objects::LEASES,
        protect::identifier,
        schema_errors::{
            Column, MIGRATE, column, invalid_table, missing_column, missing_table, not_verified,
            wrong, wrong_column,
        },
        setup::records,
        tables::{is_table, quoted_parts},
    },
    My, READ_ONLY,
    errors::{NO_SUCH_KEY, number_of},
    protect::texts,
};
use crate::base::error::Error;

#[async_trait]
impl Setup for My {
    async fn verify(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        // The connection is closed afterwards, so that no one else gets the setting.
        let long = conn.execute("SET SESSION group_concat_max_len = 1000000").await;
        long.map_err(not_verified)?;
        let is_mariadb = server(conn, problems).await?;
        tables.is_mariadb.store(is_mariadb, Relaxed);
        Format::read(conn, tables).await.map_err(not_verified)?.verify(tables)?;
        let name = tables.leases();
        let visible = self.relations(conn, tables).await.map_err(not_verified)?;
        if !visible.iter().any(|it| it == LEASES) {
            return Ok(());
        }
        engine(conn, &name, problems).await?;
        columns(conn, &name, problems).await?;
        keys(conn, &name, is_mariadb, problems).await?;
        // This precedes the check of privileges, whose EXPLAIN INSERT into a view fails with an
        // internal error on MySQL 9.7.
        for (record, ..) in records(tables) {
            if visible.iter().any(|it| tables.name(it) == record) {
                engine(conn, &record, problems).await?;
            }
        }
        Ok(())
    }

    async fn verify_use(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        for (table, columns, _) in records(tables) {
            problems.check(writable(conn, &table, columns).await)?;
        }
        Ok(())
    }

    async fn relations(&self, conn: &mut Conn, tables: &Tables) -> sqlx::Result<Vec<String>> {
        let (schema, _) = quoted_parts(&tables.leases());
        let sql = format!(
            "SELECT TABLE_NAME AS name FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME LIKE '%fence%'"
        );
        tables.without_prefix(&fetch(conn, &sql).await?)
    }

    async fn login(&self, conn: &mut Conn) -> sqlx::Result<String> {
        let conn = conn.typed::<Self>();
        let [account] = texts(&conn.fetch_one("SELECT CURRENT_USER()").await?)?;
        let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
        Ok(format!("{}@{}", identifier('`', user), identifier('`', host)))
    }
}

const COLUMNS: [Column; 12] = [
    column("lease_name", &["varbinary(190)"]),
    column("owner_token", &["varbinary(64)"]),
    column("fence_token", &["bigint"]),
    column("leased_until", &["bigint"]),
    column("holder", &["varchar(255)", "text", "mediumtext", "longtext"]),
    column("acquired_at", &["bigint"]),
    column("renewed_at", &["bigint"]),
    column("progress", &["mediumtext", "longtext"]),
    column("ended_at", &["bigint"]),
    column("outcome", &["varchar(500)", "text", "mediumtext", "longtext"]),
    column("succeeded_at", &["bigint"]),
    column("paused", &["varchar(500)", "text", "mediumtext", "longtext"]),
];

/// True: it is MariaDB.
async fn server(conn: &mut MySqlConnection, problems: &mut Problems<'_>) -> Result<bool, Error> {
    let sql = format!(
        "SELECT VERSION(), @@GLOBAL.read_only, @@SESSION.{READ_ONLY}, COALESCE(DATABASE(), '')"
    );
    let row = settings(conn, &sql).await?;
    if text(&row, 3)?.is_empty() {
        return Err(wrong("the connection has no current database: add one to its URL"));
    }
    let version = text(&row, 0)?;
    let (is_mariadb, needed) = match version.contains("MariaDB") {
        true => (true, (10, 6, 0)),
        false => (false, (8, 0, 19)),
    };
    let mut parts = version.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    let mut part = || parts.next().unwrap_or(0);
    if (part(), part(), part()) < needed {
        let product = if is_mariadb { "MariaDB" } else { "MySQL" };
        let (major, minor, patch) = needed;
        return Err(wrong(format!(
            "{product} {version} is too old: use {major}.{minor}.{patch} or later"
        )));
    }
    // Queried, because a user with the right to ignore it would not notice it in a statement.
    if number(&row, 1)? != 0 {
        problems.add(wrong("the server is read-only: connect to the primary"))?;
    }
    if number(&row, 2)? != 0 {
        problems.add(wrong(
            "the pool's sessions are read-only: fenced transactions must be able to \
             write",
        ))?;
    }
    let completion = settings(conn, "SELECT @@SESSION.completion_type").await?;
    let completion = text(&completion, 0)?;
    if !["NO_CHAIN", "0"].contains(&completion.as_str()) {
        problems.add(wrong(format!(
            "completion_type = {completion} makes every COMMIT begin another transaction or \
             close the connection: run `SET GLOBAL completion_type = 'NO_CHAIN'` and connect again"
        )))?;
    }
    let binlog = settings(conn, "SELECT @@GLOBAL.log_bin, @@SESSION.binlog_format").await?;
    if number(&binlog, 0)? != 0 && text(&binlog, 1)?.eq_ignore_ascii_case("STATEMENT") {
        problems.add(wrong(
            "binlog_format = STATEMENT rejects every write at READ COMMITTED (error 1665): run \
             `SET GLOBAL binlog_format = 'ROW'` and connect again",
        ))?;
    }
    problems.check(one_writer(conn).await)?;
    Ok(is_mariadb)
}

/// In a cluster where several servers write, only its own server knows the lock of a guard.
async fn one_writer(conn: &mut MySqlConnection) -> Result<(), Error> {
    let several = "SHOW GLOBAL VARIABLES WHERE (Variable_name = 'wsrep_on' AND Value = 'ON') \
                   OR (Variable_name = 'group_replication_single_primary_mode' AND Value = 'OFF')";
    let Some(row) = rows(conn, several).await?.pop() else { return Ok(()) };
    let (name, value) = (text(&row, 0)?, text(&row, 1)?);
    Err(wrong(format!(
        "{name} = {value}: the cluster has several writers, so a takeover on another node would \
         bypass a fenced transaction's lock. Use a server that is the only one to write, such as \
         Group Replication with group_replication_single_primary_mode = ON; Galera is unsupported"
    )))
}

async fn columns(
    conn: &mut MySqlConnection,
    name: &str,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let sql = format!(
        "SELECT COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE, COALESCE(CHARACTER_SET_NAME, '') \
         FROM information_schema.COLUMNS WHERE {}",
        is_table(name)
    );
    let found = rows(conn, &sql).await?;
    for wanted in &COLUMNS {
        let (column, wants) = (wanted.name, wanted.types[0]);
        let row = found.iter().find(|row| text(row, 0).is_ok_and(|c| c == column));
        let Some(row) = row else {
            problems.add(missing_column(name, column, &full(column, wants)))?;
            continue;
        };
        // Display widths (`bigint(20)`) say nothing.
        let is = text(row, 1)?.to_ascii_lowercase();
        let is = if is.starts_with("bigint(") {
            is.replace(|c: char| c.is_ascii_digit() || "()".contains(c), "")
        } else {
            is
        };
        let fix = format!("ALTER TABLE {name} MODIFY COLUMN {column} {}", full(column, wants));
        if !wanted.accepts(&is) {
            problems.add(wrong_column(name, column, &is, wants, &fix))?;
            continue;
        }
        let charset = text(row, 3)?;
        if !charset.is_empty() && charset != "utf8mb4" {
            problems.add(wrong_column(
                name,
                column,
                &format!("in character set {charset}"),
                "utf8mb4",
                &fix,
            ))?;
            continue;
        }
        if full(column, wants).contains("NOT NULL") && text(row, 2)? == "YES" {
            problems.add(wrong_column(name, column, "nullable", "NOT NULL", &fix))?;
        }
    }
    Ok(())
}

fn full(column: &str, wants: &str) -> String {
    match column {
        "progress" | "outcome" | "paused" => {
            format!("{} CHARACTER SET utf8mb4", wants.to_ascii_uppercase())
        }
        "ended_at" | "succeeded_at" => wants.to_owned(),
        "holder" => "VARCHAR(255) CHARACTER SET utf8mb4 NOT NULL DEFAULT ''".to_owned(),
        "lease_name" => format!("{wants} NOT NULL"),
        "owner_token" => format!("{wants} NOT NULL DEFAULT ''"),
        _ => format!("{wants} NOT NULL DEFAULT 0"),
    }
}

/// There are two keys: one for renewals, one for guards.
async fn keys(
    conn: &mut MySqlConnection,
    name: &str,
    is_mariadb: bool,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let sql = format!(
        "SELECT INDEX_NAME, GROUP_CONCAT(COLUMN_NAME \
         ORDER BY SEQ_IN_INDEX), MAX(NON_UNIQUE), MAX(SUB_PART IS NOT NULL) \
         FROM information_schema.STATISTICS WHERE {} GROUP BY INDEX_NAME",
        is_table(name)
    );
    let found = rows(conn, &sql).await?;
    for (key, columns, drop, add) in [
        ("PRIMARY", "lease_name", "DROP PRIMARY KEY", "ADD PRIMARY KEY (lease_name)"),
        (
            "uq_fence",
            "lease_name,fence_token,owner_token",
            "DROP INDEX uq_fence",
            "ADD UNIQUE KEY uq_fence (lease_name, fence_token, owner_token)",
        ),
    ] {
        let row = found.iter().find(|row| text(row, 0).is_ok_and(|k| k == key));
        let Some(row) = row else {
            problems.add(wrong(format!(
                "table {name} has no key {key} ({columns}): run `ALTER TABLE {name} {add}`"
            )))?;
            continue;
        };
        let (is, loose) = (text(row, 1)?, number(row, 2)? != 0 || number(row, 3)? != 0);
        if is != columns || loose {
            problems.add(wrong(format!(
                "key {key} of table {name} must be unique over ({columns}) in this order, found \
                 ({is}): run `ALTER TABLE {name} {drop}, {add}`"
            )))?;
            continue;
        }
        // No statement can use a key that is invisible (MySQL) or ignored (MariaDB).
        let usable = format!("SELECT 1 FROM {name} FORCE INDEX ({key}) WHERE FALSE");
        if let Err(error) = conn.execute(AssertSqlSafe(usable)).await
            && number_of(&error) == Some(NO_SUCH_KEY)
        {
            let show = if is_mariadb { "NOT IGNORED" } else { "VISIBLE" };
            let fix = format!("ALTER TABLE {name} ALTER INDEX {key} {show}");
            problems.add(
                wrong(format!("key {key} of table {name} is hidden from statements: run `{fix}`"))
                    .because(error),
            )?;
        }
    }
    Ok(())
}

/// Any other engine would keep what a transaction has rolled back, or has no row locks.
async fn engine(
    conn: &mut MySqlConnection,
    name: &str,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let sql = format!(
        "SELECT COALESCE(ENGINE, ''), TABLE_TYPE FROM information_schema.TABLES WHERE {}",
        is_table(name)
    );
    let found = rows(conn, &sql).await?;
    let found = found.first().ok_or_else(|| missing_table(name, MIGRATE))?;
    let (engine, kind) = (text(found, 0)?, text(found, 1)?);
    if kind != "BASE TABLE" {
        return Err(wrong(format!(
            "{name} must be a table, found a {}",
            kind.to_ascii_lowercase()
        )));
    }
    if !engine.eq_ignore_ascii_case("InnoDB") {
        problems.add(wrong(format!(
            "table {name} uses engine {engine}, which has no row locks: run `ALTER TABLE {name} \
             ENGINE = InnoDB`"
        )))?;
    }
    Ok(())
}

/// Checks a table that fenced transactions write into, by writing nothing. With
/// `sql_safe_updates`, MariaDB rejects a DELETE whose condition names no column.
async fn writable(conn: &mut MySqlConnection, table: &str, columns: &str) -> Result<(), Error> {
    for statement in [
        format!("INSERT INTO {table} ({columns}) SELECT {columns} FROM {table} WHERE FALSE"),
        format!("DELETE FROM {table} WHERE lease_name = '' AND FALSE LIMIT 1"),
        format!("SELECT 1 FROM {table} FORCE INDEX (PRIMARY) WHERE FALSE FOR UPDATE"),
        "ROLLBACK".to_owned(),
    ] {
        conn.execute(AssertSqlSafe(statement)).await.map_err(|error| match number_of(&error) {
            _ if My.is_contention(&error) || My.is_disconnect(&error) => not_verified(error),
            None => not_verified(error),
            Some(_) if My.is_read_only(&error) => {
                wrong(format!("a test write to table {table} failed")).because(error)
            }
            Some(_) => invalid_table(table, error),
        })?;
    }
    Ok(())
}

async fn rows(conn: &mut MySqlConnection, sql: &str) -> Result<Vec<MySqlRow>, Error> {
    let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await;
    rows.map_err(not_verified)
}

async fn settings(conn: &mut MySqlConnection, sql: &str) -> Result<MySqlRow, Error> {
    let row = rows(conn, sql).await?.into_iter().next();
    row.ok_or_else(|| wrong("the query for the server's settings returned no row"))
}

/// A text of whatever type: each version of the server has its own for it.
fn text(row: &MySqlRow, at: usize) -> Result<String, Error> {
    let value = row.try_get_unchecked::<Vec<u8>, _>(at);
    let value = value.map_err(not_verified)?;
    Ok(String::from_utf8_lossy(&value).into_owned())
}

fn number(row: &MySqlRow, at: usize) -> Result<i64, Error> {
    let value = text(row, at)?;
    Ok(value.parse().unwrap_or(i64::from(value.eq_ignore_ascii_case("ON"))))
}
