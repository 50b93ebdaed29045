//! The boundary between the code that a user's crate compiles and the code that this crate does.
//!
//! Rust compiles a generic function in each crate that uses it, and most of fence is generic over
//! the database. If `Fence::run` called `acquire` directly, every service and every test binary
//! would compile the lease protocol and its SQL again. So the public API calls `compiled::acquire`,
//! which forwards to a copy that is compiled here, once for each enabled database.
//!
//! The files beside this one list those functions. A call costs one allocation, for its future.
//! The user's crate still compiles what depends on its own types, such as a job or a closure, and
//! the adapter for SeaORM.
//!
//! `Admin` has no entries, because most services call few of its methods or none. Their crates
//! compile the methods that they call. The dashboard calls most of them, so it has one entry.

#[cfg(feature = "dashboard")]
use std::sync::Arc;

use crate::backend::Backend;
#[cfg(feature = "dashboard")]
use crate::{admin::Admin, dashboard::source::Source};

/// Compiles generic `async fn`s for each enabled database.
///
/// The entry `fn name(parameters) -> Output = path;` defines `compiled::name`, which behaves like
/// the `async fn` at `path`. In its types, `DB` is the database, and `'a` is the lifetime of the
/// future. The trait has a method for each entry, and selects the database's copy.
macro_rules! compile_once {
    (trait $trait:ident; $($entries:tt)+) => {
        compile_once!(@declare $trait $($entries)+);
        #[cfg(feature = "mysql")]
        compile_once!(@implement $trait MySql $($entries)+);
        #[cfg(feature = "postgres")]
        compile_once!(@implement $trait Postgres $($entries)+);
        #[cfg(feature = "sqlite")]
        compile_once!(@implement $trait Sqlite $($entries)+);
    };
    (@declare $trait:ident $(
        $(#[$cfg:meta])?
        fn $name:ident($($parameter:ident: $type:ty),+ $(,)?) -> $output:ty = $path:path;
    )+) => {
        use futures_util::future::BoxFuture;

        use crate::backend::Backend;

        pub(crate) trait $trait<DB: Backend> {
            $(
                $(#[$cfg])?
                fn $name<'a>($($parameter: $type),+) -> BoxFuture<'a, $output>;
            )+
        }

        $(
            $(#[$cfg])?
            pub(crate) fn $name<'a, DB: Backend>($($parameter: $type),+) -> BoxFuture<'a, $output> {
                <DB::Compiled as $trait<DB>>::$name($($parameter),+)
            }
        )+
    };
    (@implement $trait:ident $database:ident $(
        $(#[$cfg:meta])?
        fn $name:ident($($parameter:ident: $type:ty),+ $(,)?) -> $output:ty = $path:path;
    )+) => {
        // The block limits the scope of the alias.
        const _: () = {
            type DB = sqlx::$database;

            impl $trait<DB> for super::Copies {
                $(
                    $(#[$cfg])?
                    // Inlining would move the future's code back into the caller's crate.
                    #[inline(never)]
                    fn $name<'a>($($parameter: $type),+) -> BoxFuture<'a, $output> {
                        Box::pin($path($($parameter),+))
                    }
                )+
            }
        };
    };
}

mod run;
mod service;

pub(crate) use self::{run::*, service::*};

/// All functions that are compiled for a database.
pub(crate) trait Functions<DB: Backend>: RunFunctions<DB> + ServiceFunctions<DB> {
    /// The dashboard's queries and actions.
    #[cfg(feature = "dashboard")]
    fn dashboard_source(admin: Admin<DB>) -> Arc<dyn Source>;
}

/// Implements the traits of [`Functions`] for each enabled database.
pub enum Copies {}

macro_rules! implement_functions {
    ($feature:literal, $database:ty) => {
        #[cfg(feature = $feature)]
        impl Functions<$database> for Copies {
            #[cfg(feature = "dashboard")]
            #[inline(never)]
            fn dashboard_source(admin: Admin<$database>) -> Arc<dyn Source> {
                Arc::new(admin)
            }
        }
    };
}

implement_functions!("mysql", sqlx::MySql);
implement_functions!("postgres", sqlx::Postgres);
implement_functions!("sqlite", sqlx::Sqlite);
