//! The databases' answers, in one form for all of them.

use std::fmt;

use futures_util::{TryStreamExt, stream::BoxStream};
use sqlx::{
    AssertSqlSafe, Database, Either, Executor, MySql, MySqlConnection, PgConnection, Postgres, Row,
    Sqlite, SqliteConnection, ValueRef,
    error::DatabaseError,
    mysql::{MySqlDatabaseError, MySqlQueryResult, MySqlRow},
    postgres::{PgQueryResult, PgRow},
    sqlite::{SqliteQueryResult, SqliteRow},
};

/// What a statement did, or the error of the database.
pub type Answer = Result<Done, Refused>;

/// The result of statements that the database accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// The rows that the *last* statement affected (PostgreSQL: or returned).
    pub rows: u64,
    /// The rows that all of them returned, as text.
    pub values: Vec<Vec<Option<String>>>,
}

impl Done {
    /// The only value, as text.
    #[track_caller]
    pub fn text(&self) -> Option<String> {
        match &self.values[..] {
            [row] if row.len() == 1 => row[0].clone(),
            other => panic!("one value expected, there are {other:?}"),
        }
    }

    /// The only value, as a number.
    #[track_caller]
    pub fn int(&self) -> i64 {
        let text = self.text();
        text.as_deref()
            .and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("a number expected, got {text:?}"))
    }
}

/// The error that the database answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// SQLSTATE, or the number of MySQL's and MariaDB's error, or SQLite's extended result code;
    /// empty for an error that is not the database's.
    pub code: String,
    /// The error message.
    pub message: String,
}

impl Refused {
    /// SQLite: another connection holds the lock that this statement needs (`SQLITE_BUSY` in all
    /// its forms).
    pub fn is_busy(&self) -> bool {
        self.code.parse::<i32>().is_ok_and(|code| self.code.len() < 5 && code & 0xff == 5)
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.code, self.message)
    }
}

impl std::error::Error for Refused {}

impl From<sqlx::Error> for Refused {
    fn from(error: sqlx::Error) -> Self {
        let code = error.as_database_error().map(code_of).unwrap_or_default();
        Self { code, message: error.to_string() }
    }
}

/// What [`Refused::code`] says. On MySQL and MariaDB a number, since they have one SQLSTATE for
/// many errors.
pub(crate) fn code_of(error: &dyn DatabaseError) -> String {
    match error.try_downcast_ref::<MySqlDatabaseError>() {
        Some(error) => error.number().to_string(),
        None => error.code().unwrap_or_default().into_owned(),
    }
}

/// The stream that [`Executor::fetch_many`] returns.
pub type Answers<'a, DB> = BoxStream<
    'a,
    Result<Either<<DB as Database>::QueryResult, <DB as Database>::Row>, sqlx::Error>,
>;

/// Runs SQL on PostgreSQL as one simple message.
pub(crate) async fn run_postgres(connection: &mut PgConnection, sql: &str) -> Answer {
    read_postgres(connection.fetch_many(sqlx::raw_sql(AssertSqlSafe(sql.to_owned())))).await
}

pub(crate) async fn read_postgres(answers: Answers<'_, Postgres>) -> Answer {
    // The simple protocol answers in text: every type is readable.
    let text = |row: &PgRow, at| {
        row.try_get_raw(at)?.as_str().map(str::to_owned).map_err(sqlx::Error::Decode)
    };
    read::<Postgres>(answers, text, PgQueryResult::rows_affected).await
}

/// Runs SQL on MySQL or MariaDB as one text message.
pub(crate) async fn run_mysql(connection: &mut MySqlConnection, sql: &str) -> Answer {
    read_mysql(connection.fetch_many(sqlx::raw_sql(AssertSqlSafe(sql.to_owned())))).await
}

pub(crate) async fn read_mysql(answers: Answers<'_, MySql>) -> Answer {
    // The text protocol: every type is readable, if not always as UTF-8.
    let text = |row: &MySqlRow, at| {
        row.try_get_unchecked::<Vec<u8>, _>(at)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    };
    read::<MySql>(answers, text, MySqlQueryResult::rows_affected).await
}

/// Runs SQL on SQLite.
pub(crate) async fn run_sqlite(connection: &mut SqliteConnection, sql: &str) -> Answer {
    read_sqlite(connection.fetch_many(sqlx::raw_sql(AssertSqlSafe(sql.to_owned())))).await
}

pub(crate) async fn read_sqlite(answers: Answers<'_, Sqlite>) -> Answer {
    let text = |row: &SqliteRow, at| row.try_get_unchecked::<String, _>(at);
    read::<Sqlite>(answers, text, SqliteQueryResult::rows_affected).await
}

async fn read<DB: Database>(
    mut answers: Answers<'_, DB>,
    text: impl Fn(&DB::Row, usize) -> Result<String, sqlx::Error>,
    affected: impl Fn(&DB::QueryResult) -> u64,
) -> Answer
where
    usize: sqlx::ColumnIndex<DB::Row>,
{
    let mut done = Done::default();
    while let Some(answer) = answers.try_next().await? {
        match answer {
            Either::Left(result) => done.rows = affected(&result),
            Either::Right(row) => done.values.push(
                (0..row.len())
                    .map(|at| {
                        if row.try_get_raw(at)?.is_null() {
                            Ok(None)
                        } else {
                            text(&row, at).map(Some)
                        }
                    })
                    .collect::<Result<_, sqlx::Error>>()?,
            ),
        }
    }
    Ok(done)
}
