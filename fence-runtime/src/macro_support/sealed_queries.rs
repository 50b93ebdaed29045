//! Gives a query on a [`Fenced`] an error that names the fix.
//!
//! The compiler would only report a missing method or trait. So `Fenced` has the methods and traits
//! that such code uses, each with a bound that no type meets and that carries the message.

use std::ops::{Deref, DerefMut};

use futures_util::future::BoxFuture;

use crate::{
    base::error::Error,
    lease::{driver::Driver, sealed::Fenced},
};

/// No type implements this trait, and other crates cannot name it.
#[diagnostic::on_unimplemented(
    message = "a `Fenced` pool runs no query and lends no connection",
    label = "would bypass the fence",
    note = "use `tx.connection()` inside `ctx.on(&db).transaction(async |tx| …)` or \
            `ctx.on(&db).read(async |tx| …)`",
    note = "with sqlx 0.8, add the option `fenced_pool = true`, and use the variable in \
            `let pool = ctx.fenced_pool_from(&db).await?`"
)]
pub trait Unsealable {
    fn never() -> !;
}

macro_rules! uncallable {
    ($($method:ident),+) => {
        impl<D: Driver> Fenced<D> {$(
            #[doc(hidden)]
            pub fn $method(&self) -> BoxFuture<'_, Result<D::Lent, Error>>
            where
                D: Unsealable,
            {
                D::never()
            }
        )+}
    };
}

uncallable!(get, acquire, begin);

/// Diesel runs a query on any type that dereferences to a connection.
#[doc(hidden)]
impl<D: Driver + Unsealable> Deref for Fenced<D> {
    type Target = D::Lent;

    fn deref(&self) -> &D::Lent {
        D::never()
    }
}

#[doc(hidden)]
impl<D: Driver + Unsealable> DerefMut for Fenced<D> {
    fn deref_mut(&mut self) -> &mut D::Lent {
        D::never()
    }
}

#[cfg(feature = "sqlx08")]
mod executor {
    use futures_util::{future::BoxFuture, stream::BoxStream};
    use sqlx08::{
        Describe, Either, Execute, Executor, Postgres, Result,
        postgres::{PgQueryResult, PgRow, PgStatement, PgTypeInfo},
    };

    use super::{Driver, Fenced, Unsealable};

    #[doc(hidden)]
    impl<D: Driver + Unsealable> Executor<'_> for &Fenced<D> {
        type Database = Postgres;

        fn fetch_many<'e, 'q: 'e, E: 'q + Execute<'q, Postgres>>(
            self,
            _: E,
        ) -> BoxStream<'e, Result<Either<PgQueryResult, PgRow>>> {
            D::never()
        }

        fn fetch_optional<'e, 'q: 'e, E: 'q + Execute<'q, Postgres>>(
            self,
            _: E,
        ) -> BoxFuture<'e, Result<Option<PgRow>>> {
            D::never()
        }

        fn prepare_with<'e, 'q: 'e>(
            self,
            _: &'q str,
            _: &'e [PgTypeInfo],
        ) -> BoxFuture<'e, Result<PgStatement<'q>>> {
            D::never()
        }

        fn describe<'e, 'q: 'e>(self, _: &'q str) -> BoxFuture<'e, Result<Describe<Postgres>>> {
            D::never()
        }
    }
}
