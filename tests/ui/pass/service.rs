//! A service for the cases `spellings-*`: its pools, and types whose methods have the names of
//! sqlx's and SeaORM's.

#![allow(clippy::all, reason = "the signatures are there to compile")]

use std::{
    convert::Infallible,
    ops::Deref,
    str::FromStr,
    sync::{Arc, Mutex},
};

pub use fence_runtime::{FenceCtx, fenced_job};
pub use futures_util::TryStreamExt;
pub use sea_orm::{ConnectionTrait, TransactionTrait};
use sea_orm::{DatabaseConnection, DbErr, sea_query::DeleteStatement};
pub use sqlx::{Acquire, Executor, PgConnection, PgPool, Postgres, QueryBuilder};
use sqlx::{PgTransaction, pool::PoolConnection, postgres::PgArguments};
use tokio::sync::Semaphore;

pub type Res<T = ()> = anyhow::Result<T>;
pub type Row = (i64,);

/// Makes each body a job, as a free function.
#[macro_export]
macro_rules! functions {
    (|$ctx:ident, $app:ident| $($(#[$lint:meta])? $name:ident { $($body:tt)* })*) => {$(
        #[fenced_job(lease = "ui:spellings")]
        $(#[$lint])?
        async fn $name($ctx: &FenceCtx<Postgres>, $app: &App) -> Res {
            $($body)*
            Ok(())
        }
    )*};
}

/// Makes each body a job twice: as a free function, and as a method.
#[macro_export]
macro_rules! functions_and_methods {
    (|$ctx:ident, $app:ident| $($(#[$lint:meta])? $name:ident { $($body:tt)* })*) => {
        $crate::functions!(|$ctx, $app| $($(#[$lint])? $name { $($body)* })*);

        struct Service;

        impl Service {$(
            #[fenced_job(lease = "ui:spellings")]
            $(#[$lint])?
            async fn $name(&self, $ctx: &FenceCtx<Postgres>, $app: &App) -> Res {
                $($body)*
                Ok(())
            }
        )*}
    };
}

/// Macros in place of sqlx's, which need a database to compile.
#[macro_export]
macro_rules! joined_query {
    ($($row:ident,)? $($sql:literal),+) => {
        sqlx::query(concat!($($sql),+))
    };
}

/// A query with a label for the service's metrics.
#[macro_export]
macro_rules! labelled {
    ($label:literal, $sql:expr) => {
        sqlx::query($sql)
    };
}

pub use crate::{
    joined_query, joined_query as query, joined_query as query_as, joined_query as query_file,
    labelled,
};

// With a glob, the macros above hide those of sqlx, and its functions remain.
pub use query_functions::*;
mod query_functions {
    pub use sqlx::{query, query_as};
}

pub struct App {
    pub pool: PgPool,
    pub data: Data<PgPool>,
    pub own: OwnPool,
    pub db: DatabaseConnection,
    pub orm: Data<DatabaseConnection>,
    pub http: Http,
    pub permits: Semaphore,
    pub name: String,
    pub timer: Mutex<Timer>,
}

impl App {
    pub fn pool(&self) -> &PgPool {
        &self.pool
    }

    pub fn http(&self) -> &Http {
        &self.http
    }
}

/// Like actix's `Data`.
#[derive(Clone)]
pub struct Data<T>(Arc<T>);

impl<T> Data<T> {
    pub fn get_ref(&self) -> &T {
        &self.0
    }
}

impl<T> Deref for Data<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        &self.0
    }
}

/// A pool whose connections do not dereference to sqlx's `PoolConnection`.
pub struct OwnPool(PgPool);

impl OwnPool {
    pub async fn get(&self) -> Res<Box<PgConnection>> {
        Ok(Box::new(PoolConnection::detach(self.0.acquire().await?)))
    }
}

pub mod db {
    use std::sync::LazyLock;

    use super::{PgPool, Phase};

    pub const DAY: Phase = Phase(2);
    pub static POOL: LazyLock<PgPool> = LazyLock::new(|| PgPool::connect_lazy("").unwrap());

    pub fn pool() -> &'static PgPool {
        &POOL
    }
}

pub const LIST: &str = "SELECT id FROM t";

pub fn purge() -> sqlx::query::Query<'static, Postgres, PgArguments> {
    query("DELETE FROM t")
}

pub async fn finish(tx: PgTransaction<'_>) -> Res {
    Ok(tx.commit().await?)
}

pub async fn helper(pool: &PgPool) -> Res {
    purge().execute(pool).await?;
    Ok(())
}

pub async fn pause() {}

/// Has the signatures of SeaORM's entities, models and statements.
pub struct Entity;

pub fn model() -> Entity {
    Entity
}

impl Entity {
    pub fn delete_many() -> Self {
        Self
    }

    pub fn find() -> Self {
        Self
    }

    pub fn into_query(self) -> DeleteStatement {
        DeleteStatement::new()
    }

    pub async fn exec<C: ConnectionTrait>(self, _: &C) -> Result<(), DbErr> {
        Ok(())
    }

    pub async fn all<C: ConnectionTrait>(self, _: &C) -> Result<(), DbErr> {
        Ok(())
    }

    pub async fn insert<C: ConnectionTrait>(self, _: &C) -> Result<(), DbErr> {
        Ok(())
    }

    pub async fn update<C: ConnectionTrait>(self, _: &C) -> Result<(), DbErr> {
        Ok(())
    }
}

#[derive(Default)]
pub struct Request;

impl Request {
    pub fn new() -> Self {
        Self
    }
}

impl FromStr for Request {
    type Err = Infallible;

    fn from_str(_: &str) -> Result<Self, Infallible> {
        Ok(Self)
    }
}

pub struct Http;

impl Http {
    pub async fn execute(&self, _: Request) -> Res {
        Ok(())
    }
}

pub struct Bus;

impl Bus {
    pub fn execute<T>(&self, _: T) {}
}

pub struct Cache;

impl Cache {
    pub async fn save(&self, _: Option<u8>) {}
}

pub struct Batch<T>(Vec<T>);

impl<T> Batch<T> {
    pub fn new() -> Self {
        Self(Vec::new())
    }

    pub fn begin(self) -> Vec<T> {
        self.0
    }
}

pub struct Workers;

impl Workers {
    pub fn execute(&self, _: Box<dyn Fn(&str) -> usize>) {}
}

pub struct Phase(pub u8);
pub const NIGHT: Phase = Phase(1);

impl Phase {
    pub const fn begin(&self) -> u8 {
        self.0
    }
}

pub struct Shell;

impl Shell {
    pub fn execute<'a>(&self, command: &'a str) -> &'a str {
        command
    }
}

#[derive(Default)]
pub struct Timer(pub u8);

impl Timer {
    pub fn execute(&mut self, _: u8) {}

    pub fn begin(&mut self) -> &mut u8 {
        &mut self.0
    }
}

/// `Send`, but not `Sync`.
#[derive(Default)]
pub struct Mailer(std::cell::Cell<u8>);

impl Mailer {
    pub async fn execute(&mut self, (): ()) {}
}

/// Not `Send`, although its future is.
#[derive(Default)]
pub struct Draft(std::rc::Rc<u8>);

impl Draft {
    pub fn execute(self, _: u8) -> std::future::Ready<()> {
        std::future::ready(())
    }
}

pub struct Step;

impl Step {
    pub async fn execute(&self, _: &mut PgConnection) -> Res<i64> {
        Ok(1)
    }
}

/// The caller's use of the result decides its type.
pub fn generic_conn<T: Default>() -> T {
    T::default()
}

pub struct Ping;

impl Ping {
    pub fn new() -> Self {
        Self
    }

    pub async fn execute(&self, _: &Request) {}
}

pub struct Tool;

impl Tool {
    pub async fn execute(&self, _: &std::path::Path) {}
}
