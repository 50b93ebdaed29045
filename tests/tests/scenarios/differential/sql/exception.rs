//! The documented differences from plain sqlx.

use super::{
    case::{ALL, Databases, MARIADB, MYSQL_MARIADB, POSTGRES, POSTGRES_SQLITE},
    cases,
    runner::Way,
};

const MANUAL: &str = include_str!("../../../../../fence-runtime/docs/transactions.md");

/// A row of the manual's table of exceptions.
#[derive(Clone, Copy, Debug)]
pub enum Exception {
    ImplicitCommit,
    TransactionControl,
    ProcedureTransaction,
    ProcedureDdl,
    SetTransaction,
    IgnoredError,
    ResetAll,
    DeferredConstraint,
    InsertIdExpression,
    ReplaceCount,
    CallCount,
    RenamedTable,
    NamedColumn,
}

/// What happens where an exception applies.
#[derive(Clone, Copy, Debug)]
pub enum Instead {
    /// The job fails with an error that contains this text, and commits nothing.
    Error(&'static str),
    /// The same, and the error is not a `sqlx::Error::Database`.
    WrappedError(&'static str),
    /// fence does not send the statement that starts with this keyword, and commits nothing.
    Refused(&'static str),
    /// The final rows are those of plain sqlx, but the run ends as unknown.
    Unknown,
    /// The job fails with an error that contains this text, but its earlier writes are committed.
    PartlyCommitted(&'static str),
    /// The only difference is that the last statement reports this ID.
    InsertId(i64),
    /// The only difference is that the last statement reports this count.
    RowsAffected(u64),
    /// The migration or the next `build` fails with an error that contains this text.
    MigrationError(&'static str),
}

struct Scope {
    /// A part of the first cell of the manual's row.
    row: &'static str,
    databases: Databases,
    ways: &'static [Way],
}

const JOBS: &[Way] = &[Way::Job, Way::ProtectedJob];
const PROTECTED: &[Way] = &[Way::ProtectedJob, Way::Handler];

impl Exception {
    pub fn applies(self, database: &str, way: Way) -> bool {
        let scope = self.scope();
        scope.databases.contains(&database) && scope.ways.contains(&way)
    }

    fn scope(self) -> Scope {
        let scope = |row, databases, ways| Scope { row, databases, ways };
        match self {
            Self::ImplicitCommit => scope("TRUNCATE, DDL", MYSQL_MARIADB, JOBS),
            Self::TransactionControl => scope("COMMIT or ROLLBACK", ALL, JOBS),
            Self::ProcedureTransaction => scope("a procedure's own", MYSQL_MARIADB, JOBS),
            Self::ProcedureDdl => scope("DDL inside a procedure", MYSQL_MARIADB, JOBS),
            Self::SetTransaction => scope("SET TRANSACTION", POSTGRES, JOBS),
            Self::IgnoredError => scope("after a failed statement", POSTGRES, JOBS),
            Self::ResetAll => scope("RESET ALL", POSTGRES, &[Way::ProtectedJob]),
            Self::DeferredConstraint => scope("deferred constraint", POSTGRES_SQLITE, JOBS),
            Self::InsertIdExpression => scope("LAST_INSERT_ID(expr)", MYSQL_MARIADB, PROTECTED),
            Self::ReplaceCount => scope("REPLACE", MYSQL_MARIADB, &[Way::ProtectedJob]),
            Self::CallCount => scope("a CALL", MARIADB, &[Way::ProtectedJob]),
            Self::RenamedTable => {
                scope("reusing its name", &["mysql", "mariadb", "sqlite"], PROTECTED)
            }
            Self::NamedColumn => scope("column that a protection names", ALL, &[Way::Handler]),
        }
    }
}

/// A variant that no case uses is dead code, so this covers all of them.
#[test]
fn the_manual_lists_every_sql_exception() {
    let (_, section) = MANUAL.split_once("# Differences from sqlx").unwrap();
    assert_eq!(section.matches("\n|---").count(), 1, "the section has one table");
    for (exception, _) in cases::all().iter().filter_map(|case| case.exception) {
        let scope = exception.scope();
        let rows: Vec<Vec<&str>> = section
            .lines()
            .filter_map(|line| line.strip_prefix('|'))
            .map(|line| line.split('|').map(str::trim).collect::<Vec<_>>())
            .filter(|cells| cells[0].contains(scope.row))
            .collect();
        assert_eq!(rows.len(), 1, "{exception:?} needs one row with {:?}", scope.row);
        let listed = rows[0][1].to_lowercase();
        for database in ALL {
            let is_listed = listed == "all" || listed.contains(database);
            assert_eq!(is_listed, scope.databases.contains(database), "{exception:?}, {database}");
        }
    }
}
