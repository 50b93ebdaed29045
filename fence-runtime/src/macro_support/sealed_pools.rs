//! Rejects a driver's pool or connection as a parameter, if another parameter seals that driver's
//! pool. Otherwise only a job with a guard or with `#[allow(deprecated)]` may take it.
//!
//! As in [`raw_handle`](super::raw_handle), method lookup decides: the compiler dereferences a
//! value until it finds a method whose bounds hold.

use std::{
    marker::PhantomData,
    ops::{BitOr, Deref},
};

/// A `Fenced` of `Pool`, or one of its transactions.
pub trait Seals {
    type Pool;
}

/// `Pool` itself, or one of its connections or transactions.
pub trait Bypasses {
    type Pool;
}

#[cfg(any(feature = "postgres", feature = "sqlx08-mysql"))]
impl<D> Seals for crate::lease::sealed::Fenced<D> {
    type Pool = D;
}

#[cfg(feature = "postgres")]
impl<D: crate::lease::driver::Driver, L> Seals for crate::lease::tx::on_driver::DriverTx<'_, D, L> {
    type Pool = D;
}

/// A pooled connection needs no entry, because it dereferences to a listed type.
macro_rules! handles {
    ($feature:literal, $pool:ty $(, $handle:ty)+) => {
        #[cfg(feature = $feature)]
        impl Bypasses for $pool {
            type Pool = $pool;
        }
        $(
            #[cfg(feature = $feature)]
            impl Bypasses for $handle {
                type Pool = $pool;
            }
        )+
    };
}

handles!(
    "diesel-async",
    diesel_async::pooled_connection::deadpool::Pool<diesel_async::AsyncPgConnection>,
    diesel_async::AsyncPgConnection
);
handles!(
    "deadpool-postgres",
    deadpool_postgres::Pool,
    deadpool_postgres::ClientWrapper,
    deadpool_postgres::tokio_postgres::Client,
    deadpool_postgres::tokio_postgres::Transaction<'_>
);
handles!("sqlx08", sqlx08::PgPool, sqlx08::PgConnection);
handles!("sqlx08-mysql", sqlx08::MySqlPool, sqlx08::MySqlConnection);

/// The role of a parameter that seals the pool `P`.
pub struct Sealed<P>(PhantomData<P>);
/// The role of a parameter that can write to the pool `P` without the fence.
pub struct Unsealed<P>(PhantomData<P>);
/// The role of any other parameter.
pub struct Unrelated;

/// Carries a role as a value.
pub struct Role<R>(PhantomData<R>);

impl<P> Role<Unsealed<P>> {
    /// Does not compile, because no type implements [`FencesWrites`].
    pub fn plain_pool(&self)
    where
        Self: FencesWrites,
    {
    }
}

#[diagnostic::on_unimplemented(
    message = "writes through this pool or connection are not fenced",
    label = "bypasses the fence",
    note = "take a `Fenced` pool, and use `ctx.fenced_pool_from(&db)` with sqlx 0.8, or \
            `ctx.on(&db)` on PostgreSQL",
    note = "if the job only reads it, or a helper runs a guard on it, add `#[allow(deprecated)]` \
            to the job"
)]
pub trait FencesWrites {}

impl<P> Role<Sealed<P>> {
    pub fn plain_pool(&self) {}
}

impl Role<Unrelated> {
    pub fn plain_pool(&self) {}
}

/// Among the types of one parameter, the outermost that has a role decides. So the `Pool` in
/// `Fenced<Pool>` does not count.
impl<R> BitOr<Role<R>> for Role<Unrelated> {
    type Output = Role<R>;

    fn bitor(self, inner: Role<R>) -> Role<R> {
        inner
    }
}

impl<P, R> BitOr<Role<R>> for Role<Sealed<P>> {
    type Output = Self;

    fn bitor(self, _: Role<R>) -> Self {
        self
    }
}

impl<P, R> BitOr<Role<R>> for Role<Unsealed<P>> {
    type Output = Self;

    fn bitor(self, _: Role<R>) -> Self {
        self
    }
}

/// `role::<T>().fence_role()` returns the `Role` of `T`.
#[must_use]
pub fn role<T: ?Sized>() -> RoleProbe<T, 0> {
    RoleProbe(PhantomData)
}

/// One test for the role of `T`. It dereferences to the next.
pub struct RoleProbe<T: ?Sized, const STAGE: usize>(PhantomData<fn(*const T)>);

macro_rules! stages {
    ($($stage:literal: [$($generics:tt)+] => $role:ty;)+) => {$(
        impl<$($generics)+> RoleProbe<T, $stage> {
            pub fn fence_role(&self) -> Role<$role> {
                Role(PhantomData)
            }
        }

        impl<T: ?Sized> Deref for RoleProbe<T, $stage> {
            type Target = RoleProbe<T, { $stage + 1 }>;

            fn deref(&self) -> &Self::Target {
                &RoleProbe(PhantomData)
            }
        }
    )+};
}

stages! {
    0: [T: ?Sized + Seals] => Sealed<T::Pool>;
    1: [T: ?Sized + Bypasses] => Unsealed<T::Pool>;
    2: [P, T: ?Sized + Deref<Target: Seals<Pool = P>>] => Sealed<P>;
    3: [P, T: ?Sized + Deref<Target: Bypasses<Pool = P>>] => Unsealed<P>;
    4: [T: ?Sized] => Unrelated;
}

/// Compares one role with `all`, which is a list of the form `(&a, (&b, ()))`. `fence_conflict()`
/// on the result tells whether they conflict.
pub fn beside<R, List>(_: &Role<R>, _all: List) -> Beside<R, List> {
    Beside(PhantomData)
}

/// It dereferences to the comparison with the rest of the list.
pub struct Beside<R, List>(PhantomData<fn(R, List)>);

impl<R, First, Rest> Deref for Beside<R, (First, Rest)> {
    type Target = Beside<R, Rest>;

    fn deref(&self) -> &Self::Target {
        &Beside(PhantomData)
    }
}

impl<P, Rest> Beside<Unsealed<P>, (&Role<Sealed<P>>, Rest)> {
    pub fn fence_conflict(&self) -> Conflict {
        Conflict
    }
}

impl<R> Beside<R, ()> {
    pub fn fence_conflict(&self) -> Unrelated {
        Unrelated
    }
}

/// A parameter is a raw handle of a pool that another one seals.
pub struct Conflict;

/// Compiles only without a `Conflict`.
pub fn admit_beside(_: impl NoConflict) {}

#[diagnostic::on_unimplemented(
    message = "a function that takes a `Fenced` pool or its transaction must not take that \
               driver's raw pool or connection",
    label = "bypasses the fence",
    note = "remove this parameter. On PostgreSQL, use `tx.connection()` inside \
            `ctx.on(&db).transaction(async |tx| …)` or `ctx.on(&db).read(async |tx| …)`",
    note = "with sqlx 0.8, add the option `fenced_pool = true`, and use the variable in \
            `let pool = ctx.fenced_pool_from(&db).await?`"
)]
pub trait NoConflict {}

#[diagnostic::do_not_recommend]
impl NoConflict for Unrelated {}
