//! SeaORM's inserts, updates and deletes as terminal writes.

use std::sync::OnceLock;

use async_trait::async_trait;
use futures_util::FutureExt;
use sea_orm::{
    ActiveModelTrait, ConnectionTrait, DbBackend, DbErr, DeleteMany, DeleteOne, EntityTrait,
    ExecResult, Insert, InsertMany, QueryResult, Statement, TryInsert, UpdateMany, UpdateOne,
    ValidatedDeleteOne, ValidatedUpdateOne,
    sea_query::{DeleteStatement, InsertStatement, UpdateStatement},
};

use super::{OrmBackend, backend, error::misuse, query};
use crate::{
    base::error::Error,
    lease::tx::{
        fenced::FencedTx,
        terminal_write::{PendingWrite, Terminal, statement},
    },
};

impl<DB: OrmBackend, L> FencedTx<'_, DB, L> {
    /// A [terminal write](Self::terminal) from a SeaORM insert, update or delete. Like `exec`, it
    /// does not run the hooks of `ActiveModelBehavior`. Needs the feature `sea-orm`.
    ///
    /// An insert of no models, or an update of no columns, affects no row.
    pub fn terminal_orm(&mut self, write: impl OrmWrite) -> Terminal<'_, DB> {
        let recorder = Recorder { backend: backend::<DB>(), statement: OnceLock::new() };
        let result = write.send_to(&recorder);
        let statement = match recorder.statement.into_inner() {
            Some(sent) => Some(query::<DB>(sent).map_err(Error::from).and_then(statement)),
            None => result.err().map(|error| Err(error.into())),
        };
        Terminal { write: PendingWrite::new(&mut self.inner), statement }
    }
}

/// What `Entity::insert`, `insert_many`, `update`, `update_many`, `delete`, `delete_by_id` and
/// `delete_many` return, or a SeaQuery statement. Needs the feature `sea-orm`.
///
/// Other crates cannot implement this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a SeaORM insert, update or delete",
    note = "pass a query such as `Entity::insert(active_model)` or `Entity::update_many()`"
)]
pub trait OrmWrite {
    // `Recorder` is not exported, which seals the trait.
    #[doc(hidden)]
    fn send_to(self, recorder: &Recorder) -> Result<(), DbErr>;
}

/// Takes the statement that SeaORM would send. `QueryTrait::build` would also return one where
/// SeaORM sends none, such as for an insert of no models.
pub struct Recorder {
    backend: DbBackend,
    statement: OnceLock<Statement>,
}

impl Recorder {
    fn record<T>(&self, statement: Statement) -> Result<T, DbErr> {
        self.statement.get_or_init(|| statement);
        Err(misuse("the statement was only recorded"))
    }
}

#[async_trait]
impl ConnectionTrait for Recorder {
    fn get_database_backend(&self) -> DbBackend {
        self.backend
    }

    async fn execute_raw(&self, statement: Statement) -> Result<ExecResult, DbErr> {
        self.record(statement)
    }

    async fn execute_unprepared(&self, sql: &str) -> Result<ExecResult, DbErr> {
        self.record(Statement::from_string(self.backend, sql))
    }

    async fn query_one_raw(&self, statement: Statement) -> Result<Option<QueryResult>, DbErr> {
        self.record(statement)
    }

    async fn query_all_raw(&self, statement: Statement) -> Result<Vec<QueryResult>, DbErr> {
        self.record(statement)
    }
}

macro_rules! writes {
    ($(|$write:ident, $db:ident| $send:expr => $($name:ident $(<$bound:ident>)?),+;)+) => {$($(
        impl$(<T: $bound>)? OrmWrite for writes!(@type $name T $($bound)?) {
            fn send_to(self, $db: &Recorder) -> Result<(), DbErr> {
                let $write = self;
                let waits = || Err(misuse("SeaORM did not build the statement at once"));
                $send.now_or_never().unwrap_or_else(waits).map(drop)
            }
        }
    )+)+};
    (@type $name:ident $parameter:ident) => { $name };
    (@type $name:ident $parameter:ident $bound:ident) => { $name<$parameter> };
}

writes! {
    |write, db| write.exec_without_returning(db) =>
        Insert<ActiveModelTrait>, InsertMany<ActiveModelTrait>, TryInsert<ActiveModelTrait>,
        UpdateOne<ActiveModelTrait>, ValidatedUpdateOne<ActiveModelTrait>;
    |write, db| write.exec(db) =>
        UpdateMany<EntityTrait>, DeleteOne<EntityTrait>, ValidatedDeleteOne<EntityTrait>,
        DeleteMany<EntityTrait>;
    |write, db| db.execute(&write) => InsertStatement, UpdateStatement, DeleteStatement;
    |write, db| db.execute_raw(write) => Statement;
}
