//! Stored procedures for the sequences of statements that every job sends.
//!
//! The server parses each statement of a message and responds to it separately, which costs more
//! than running it. So a list is sent with a CALL in place of each such sequence, if this login can
//! call them. Without the procedures, a scheduled job on MySQL needed 30 % more CPU time.
//!
//! The statements remain the only source: a test generates `migrations/routines/` from them.

use std::sync::atomic::Ordering::Relaxed;

use sqlx::{MySqlConnection, mysql::MySqlDatabaseError};

use super::{
    My,
    errors::{ROUTINE_DENIED, number_of},
    leases::TAKE,
    sql::IF_PRIMARY,
    transaction::{CHECK_SESSION, COMMIT_PROOF, GUARD, IDENTIFY, LEAVE_PROOF, RESUME},
};
use crate::db::{
    Errors, Sql, Statement, Tables, UnusableRoutine, fetch,
    named::Item,
    statements,
    store::{done::RECORD_DONE, leases::RELEASE},
};

#[cfg(test)]
pub(crate) mod source;

const NO_SUCH_ROUTINE: u16 = 1305;
const WRONG_ARGUMENTS: u16 = 1318;

statements! {
    /// This and the next match the same text in a list.
    BEGIN = "START TRANSACTION READ WRITE";
    COMMIT = "COMMIT";
}

// The layer `work` has the text of these. A list is matched by their names alone.
const ADVANCE: Statement = named("ADVANCE");
const START_NEW: Statement = named("START_NEW");
const COMPLETE: Statement = named("COMPLETE");
const LOG_SUCCESS: Statement = named("LOG_SUCCESS");

const fn named(name: &'static str) -> Statement {
    Statement { name, sql: "", fragments: Vec::new, set_name: None }
}

/// Its parameters are those of its statements, one statement after the other.
pub(super) struct Routine {
    /// A routine that has been released never changes. Changed statements need a new version.
    pub(super) name: &'static str,
    pub(super) statements: &'static [Statement],
    /// Those whose results it returns. For a write, that is a row with the column `rows_changed`.
    pub(super) results: &'static [Statement],
}

pub(super) const ROUTINES: [Routine; 6] = [
    Routine {
        name: "fence_start_v1",
        statements: &[TAKE, ADVANCE, START_NEW],
        results: &[TAKE, START_NEW],
    },
    Routine {
        name: "fence_begin_v1",
        statements: &[IDENTIFY, BEGIN, GUARD, LEAVE_PROOF],
        results: &[GUARD],
    },
    Routine {
        name: "fence_resume_v1",
        statements: &[RESUME, BEGIN, GUARD, LEAVE_PROOF],
        results: &[GUARD],
    },
    Routine {
        name: "fence_commit_v1",
        statements: &[COMMIT_PROOF, COMMIT, CHECK_SESSION],
        results: &[CHECK_SESSION],
    },
    Routine {
        name: "fence_commit_done_v1",
        statements: &[COMMIT_PROOF, RECORD_DONE, RELEASE, COMPLETE, COMMIT, CHECK_SESSION],
        results: &[CHECK_SESSION],
    },
    Routine {
        name: "fence_commit_logged_v1",
        statements: &[
            COMMIT_PROOF,
            RECORD_DONE,
            RELEASE,
            COMPLETE,
            LOG_SUCCESS,
            COMMIT,
            CHECK_SESSION,
        ],
        results: &[CHECK_SESSION],
    },
];

impl Routine {
    /// The routine that replaces the first of these items.
    pub(super) fn for_start_of(items: &[Item]) -> Option<&'static Self> {
        let is_same = |(item, statement): (&Item, &Statement)| match item {
            Item::Named(named, _) => named.name == statement.name,
            Item::Text(sql) => sql == statement.sql,
        };
        ROUTINES.iter().find(|it| {
            it.statements.len() <= items.len() && items.iter().zip(it.statements).all(is_same)
        })
    }

    pub(super) fn call(&self, items: &[Item], tables: &Tables) -> String {
        let mut arguments = Vec::new();
        for item in items {
            if let Item::Named(statement, values) = item {
                let template = statement.template(tables);
                arguments.extend(template.distinct.iter().map(|it| My.literal(&values[it])));
            }
        }
        format!("CALL {}({})", tables.name(self.name), arguments.join(", "))
    }

    /// The released routine has `TAKE` without `{no_wait}`, which MariaDB needs. Before the CALL,
    /// that prefix would also apply to the routine's `SKIP LOCKED`.
    pub(super) fn suits_server(&self, tables: &Tables) -> bool {
        !(tables.is_mariadb.load(Relaxed) && self.statements.contains(&TAKE))
    }

    /// Whether the server has rejected its CALL before running any part of it.
    pub(super) fn is_unavailable(&self, error: &sqlx::Error) -> bool {
        // A missing savepoint has the number of a missing routine.
        let error = error.as_database_error().and_then(|it| it.try_downcast_ref());
        error.is_some_and(|error: &MySqlDatabaseError| {
            matches!(error.number(), NO_SUCH_ROUTINE | ROUTINE_DENIED | WRONG_ARGUMENTS)
                && error.message().contains(self.name)
        })
    }
}

/// Calls each routine without arguments. The server rejects that for their number only if the
/// routine exists and this login may call it.
pub(super) async fn first_unusable(
    conn: &mut MySqlConnection,
    tables: &Tables,
) -> sqlx::Result<Option<UnusableRoutine>> {
    for routine in &ROUTINES {
        match fetch(conn, &routine.call(&[], tables)).await.err() {
            Some(error) if number_of(&error) == Some(WRONG_ARGUMENTS) => {}
            Some(error) if number_of(&error).is_none() || My.is_disconnect(&error) => {
                return Err(error);
            }
            error => {
                // Without EXECUTE on the database, the server does not tell the two apart.
                let may_be_missing = error.as_ref().is_some_and(|it| routine.is_unavailable(it));
                // A privileged user could create it on a replica, and so break the replication.
                let on_primary = format!("SELECT 1 FROM DUAL WHERE {IF_PRIMARY} = 'NO_CHAIN'");
                let may_create = may_be_missing && !fetch(conn, &on_primary).await?.is_empty();
                let cause = error.map_or("it is not fence's".to_owned(), |it| it.to_string());
                let name = tables.name(routine.name);
                return Ok(Some(UnusableRoutine { name, cause, may_create }));
            }
        }
    }
    Ok(None)
}
