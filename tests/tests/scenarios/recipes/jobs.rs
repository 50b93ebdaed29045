//! Compiles the source files of the jobs for each database.
//!
//! The files are written for SQLite. Each is included beside a module named `sqlx`, in which
//! `Sqlite` is the database under test, and whose query functions translate their SQL.

use std::num::NonZeroUsize;

use fence_runtime::FencedJob;
use fence_tests::{
    parked::HOUR,
    servers::{InnoDb, PostgresDb, SqliteDb},
};
use serde::{Deserialize, Serialize};

use crate::recipes::{clock::Settable, provider::Provider};

pub trait Jobs: Settable {
    const BILLING_TABLES: &str;
    const OUTBOX_TABLES: &str;
    const MAILING_TABLES: &str;

    fn close_books() -> impl FencedJob<Db = Self::Db>;
    fn bill(tenant: &str) -> impl FencedJob<Db = Self::Db>;
    fn backfill_by_integer() -> impl FencedJob<Db = Self::Db>;
    fn backfill_by_text() -> impl FencedJob<Db = Self::Db>;
    fn backfill_by_uuid() -> impl FencedJob<Db = Self::Db>;
    fn naive_backfill_by_integer() -> impl FencedJob<Db = Self::Db>;
    fn naive_backfill_by_text() -> impl FencedJob<Db = Self::Db>;
    fn relay(provider: &Provider) -> impl FencedJob<Db = Self::Db>;
    fn deliver(provider: &Provider) -> impl FencedJob<Db = Self::Db>;
}

/// Sent as sqlx sends a `Uuid`. On the other databases, that is a plain string of 16 bytes.
#[derive(Deserialize, Serialize, sqlx::Type)]
#[sqlx(type_name = "uuid")]
struct PostgresUuid([u8; 16]);

/// Includes a file as `$name::job`. The items are those that it imports from `super`.
macro_rules! include_job {
    ($name:ident, $file:literal $(, $item:item)*) => {
        mod $name {
            $($item)*

            #[allow(dead_code, reason = "some items serve only the example's program")]
            pub mod job {
                use super::super::translating_sqlx as sqlx;
                include!($file);
            }
        }
    };
}

macro_rules! translating_sqlx {
    ($db:ty) => {
        mod translating_sqlx {
            use sqlx::{
                AssertSqlSafe, Database, FromRow,
                query::{Query, QueryAs, QueryScalar},
            };

            pub type Sqlite = $db;
            type Arguments = <$db as Database>::Arguments;
            type Row = <$db as Database>::Row;

            fn statement(sql: &str) -> AssertSqlSafe<String> {
                crate::recipes::interruption::count_statement();
                AssertSqlSafe(crate::recipes::dialect::translate::<$db>(sql))
            }

            pub fn query<'q>(sql: &str) -> Query<'q, $db, Arguments> {
                sqlx::query(statement(sql))
            }

            pub fn query_as<'q, T>(sql: &str) -> QueryAs<'q, $db, T, Arguments>
            where
                T: for<'r> FromRow<'r, Row>,
            {
                sqlx::query_as(statement(sql))
            }

            pub fn query_scalar<'q, T>(sql: &str) -> QueryScalar<'q, $db, T, Arguments>
            where
                (T,): for<'r> FromRow<'r, Row>,
            {
                sqlx::query_scalar(statement(sql))
            }
        }
    };
}

macro_rules! jobs_for {
    ($test_db:ty, $db:ty, uuid = $uuid:ty) => {
        translating_sqlx!($db);

        include_job!(closing, "../../simulation/documented/daily_closing.rs");
        include_job!(billing, "../../../../examples/service/job.rs");
        include_job!(by_integer, "../../../../examples/backfill/job.rs", type Id = i64;);
        include_job!(by_text, "../../../../examples/backfill/job.rs", type Id = String;);
        include_job!(by_uuid, "../../../../examples/backfill/job.rs", type Id = $uuid;);
        include_job!(naive_by_integer, "naive_backfill.rs", type Id = i64;);
        include_job!(naive_by_text, "naive_backfill.rs", type Id = String;);
        include_job!(
            outbox,
            "../../../../examples/outbox/job.rs",
            use crate::recipes::provider::{Provider as Broker, PublishError};
        );
        include_job!(
            mailing,
            "../../../../examples/mailing/job.rs",
            use crate::recipes::provider as mailer;
        );

        impl Jobs for $test_db {
            const BILLING_TABLES: &str = billing::job::TABLES;
            const OUTBOX_TABLES: &str = outbox::job::TABLES;
            const MAILING_TABLES: &str = mailing::job::TABLES;

            fn close_books() -> impl FencedJob<Db = $db> {
                closing::job::close_books()
            }

            fn bill(tenant: &str) -> impl FencedJob<Db = $db> {
                billing::job::bill(tenant.to_owned(), "test")
            }

            fn backfill_by_integer() -> impl FencedJob<Db = $db> {
                by_integer::job::convert_prices()
            }

            fn backfill_by_text() -> impl FencedJob<Db = $db> {
                by_text::job::convert_prices()
            }

            fn backfill_by_uuid() -> impl FencedJob<Db = $db> {
                by_uuid::job::convert_prices()
            }

            fn naive_backfill_by_integer() -> impl FencedJob<Db = $db> {
                naive_by_integer::job::convert_prices()
            }

            fn naive_backfill_by_text() -> impl FencedJob<Db = $db> {
                naive_by_text::job::convert_prices()
            }

            fn relay(provider: &Provider) -> impl FencedJob<Db = $db> {
                outbox::job::relay(provider)
            }

            fn deliver(provider: &Provider) -> impl FencedJob<Db = $db> {
                let config = &mailing::job::Config {
                    ttl: HOUR,
                    at_once: NonZeroUsize::MIN,
                    timeout: HOUR,
                    retry_seconds: 0,
                    attempts: 2,
                };
                mailing::job::deliver(provider, config)
            }
        }
    };
}

mod sqlite {
    use super::*;
    jobs_for!(SqliteDb, sqlx::Sqlite, uuid = Vec<u8>);
}

#[cfg(feature = "servers")]
mod postgres {
    use super::*;
    jobs_for!(PostgresDb, sqlx::Postgres, uuid = crate::recipes::jobs::PostgresUuid);
}

#[cfg(feature = "servers")]
mod mysql {
    use super::*;
    jobs_for!(InnoDb, sqlx::MySql, uuid = Vec<u8>);
}
