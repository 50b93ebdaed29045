//! The type probe: does the signature of a job or of a terminal write, or the field of a lease,
//! hold a raw handle?
//!
//! The macros ask about *types*, not about names: an alias, a renamed import or an `Arc` hides
//! nothing, and a domain type that happens to be called `Transaction` passes. The answer comes out
//! of method lookup: [`probe`] returns the first of a chain of stages, each of which has an
//! inherent `fence_verdict` for the types that its one trait covers and dereferences to the next.
//! The compiler takes the first that applies, so nothing has to be known about types that no stage
//! covers.

use std::{marker::PhantomData, ops::BitOr, ops::Deref};

use sqlx::{Acquire, ConnectOptions, Connection, Executor};

use crate::{
    db::Backend,
    job::context::FenceCtx,
    lease::tx::{
        fenced::FencedTx,
        returning::Returning,
        terminal_write::{Terminal, Written},
    },
};

/// Marks a type that can bypass the fence: a pool, a connection, a transaction, or a type that
/// provides one.
///
/// A raw handle is a compile error as a parameter of a `#[fenced_job]` or `#[terminal_write]`, and
/// as a field of a `#[derive(Lease)]` struct. The check looks through references, `Deref`, `Box`,
/// `Rc`, `Arc`, `Option`, `Result`, `Vec`, maps, slices, arrays, tuples, and the cells and locks of
/// std and tokio. It already covers sqlx's own handles, and SeaORM's with the feature
/// `sea-orm`.
///
/// The check cannot see the fields of a struct. Implement this trait for your types that hold a
/// pool:
///
/// ```
/// struct AppState {
///     pool: sqlx::Pool<sqlx::Sqlite>,
/// }
///
/// impl fence_runtime::RawHandle for AppState {}
/// ```
///
/// A job that takes such a type no longer compiles:
///
/// ```compile_fail,E0277
/// # struct AppState;
/// # impl fence_runtime::RawHandle for AppState {}
/// use fence_runtime::{Error, FenceCtx, fenced_job};
///
/// #[fenced_job(lease = "admin:cleanup")]
/// async fn clean_up(ctx: &FenceCtx<sqlx::Sqlite>, state: &AppState) -> Result<(), Error> {
///     Ok(())
/// }
/// ```
pub trait RawHandle {}

impl<DB: sqlx::Database> RawHandle for sqlx::Pool<DB> {}
impl<DB: sqlx::Database> RawHandle for sqlx::pool::PoolOptions<DB> {}
impl<DB: sqlx::Database> RawHandle for sqlx::pool::PoolConnection<DB> {}
impl<DB: sqlx::Database> RawHandle for sqlx::pool::MaybePoolConnection<'_, DB> {}
impl<DB: sqlx::Database> RawHandle for sqlx::Transaction<'_, DB> {}

#[cfg(feature = "postgres")]
mod postgres {
    use std::ops::DerefMut;

    use sqlx::postgres::{
        PgAdvisoryLockGuard, PgConnectOptions, PgConnection, PgCopyIn, PgListener,
    };

    use super::RawHandle;

    impl RawHandle for PgConnection {}
    impl RawHandle for PgConnectOptions {}
    impl RawHandle for PgListener {}
    impl<C: AsMut<PgConnection>> RawHandle for PgAdvisoryLockGuard<C> {}
    impl<C: DerefMut<Target = PgConnection>> RawHandle for PgCopyIn<C> {}
}

#[cfg(feature = "mysql")]
mod mysql {
    use sqlx::mysql::{MySqlConnectOptions, MySqlConnection};

    use super::RawHandle;

    impl RawHandle for MySqlConnection {}
    impl RawHandle for MySqlConnectOptions {}
}

#[cfg(feature = "sqlite")]
mod sqlite {
    use sqlx::sqlite::{LockedSqliteHandle, SqliteConnectOptions, SqliteConnection};

    use super::RawHandle;

    impl RawHandle for SqliteConnection {}
    impl RawHandle for SqliteConnectOptions {}
    impl RawHandle for LockedSqliteHandle<'_> {}
}

#[cfg(feature = "sea-orm")]
mod orm {
    use super::RawHandle;

    impl RawHandle for sea_orm::ConnectOptions {}
    impl RawHandle for sea_orm::DatabaseConnection {}
    impl RawHandle for sea_orm::DatabaseConnectionType {}
    impl RawHandle for sea_orm::DatabaseExecutor<'_> {}
    impl RawHandle for sea_orm::DatabaseTransaction {}
}

/// What writes under the lease of its own run, or proves that this was done. A function has one:
/// its first parameter.
pub trait OfOneRun {}

impl<DB: Backend, L> OfOneRun for FenceCtx<DB, L> {}
impl<DB: Backend, L> OfOneRun for FencedTx<'_, DB, L> {}
impl<DB: Backend> OfOneRun for Terminal<'_, DB> {}
impl<DB: Backend, Q> OfOneRun for Returning<'_, DB, Q> {}
impl OfOneRun for Written {}
#[cfg(feature = "postgres")]
impl<D, L> OfOneRun for crate::job::on_driver::DriverCtx<'_, D, L> {}
#[cfg(feature = "postgres")]
impl<D: crate::lease::driver::Driver, L> OfOneRun
    for crate::lease::tx::on_driver::DriverTx<'_, D, L>
{
}

/// A tuple with a raw handle at position `N`, or a wrapper of one. An implementation of
/// [`RawHandle`] per position would overlap, so position 0 is `RawHandle` itself and the others
/// have a trait each.
pub trait RawAt<const N: usize> {}

/// `$wrapper` is a raw handle, or [`OfOneRun`], if `T` is.
macro_rules! see_through {
    ($([$($generics:tt)*] $wrapper:ty;)*) => {$(
        impl<T: RawHandle + ?Sized, $($generics)*> RawHandle for $wrapper {}
        impl<const N: usize, T: RawAt<N> + ?Sized, $($generics)*> RawAt<N> for $wrapper {}
        impl<T: OfOneRun + ?Sized, $($generics)*> OfOneRun for $wrapper {}
    )*};
    (sized: $([$($generics:tt)*] $wrapper:ty;)*) => {$(
        impl<T: RawHandle, $($generics)*> RawHandle for $wrapper {}
        impl<T: RawAt<N>, $($generics)* const N: usize> RawAt<N> for $wrapper {}
        impl<T: OfOneRun, $($generics)*> OfOneRun for $wrapper {}
    )*};
}

see_through! {
    [] &T;
    [] &mut T;
    [] *const T;
    [] *mut T;
    [] Box<T>;
    [] std::rc::Rc<T>;
    [] std::rc::Weak<T>;
    [] std::sync::Arc<T>;
    [] std::sync::Weak<T>;
    [] std::cell::Cell<T>;
    [] std::cell::RefCell<T>;
    [] std::cell::Ref<'_, T>;
    [] std::cell::RefMut<'_, T>;
    [] std::sync::Mutex<T>;
    [] std::sync::MutexGuard<'_, T>;
    [] std::sync::RwLock<T>;
    [] std::sync::RwLockReadGuard<'_, T>;
    [] std::sync::RwLockWriteGuard<'_, T>;
    [] tokio::sync::Mutex<T>;
    [] tokio::sync::MutexGuard<'_, T>;
    [] tokio::sync::OwnedMutexGuard<T>;
    [] tokio::sync::RwLock<T>;
    [] tokio::sync::RwLockReadGuard<'_, T>;
    [] tokio::sync::RwLockWriteGuard<'_, T>;
}

see_through! {
    sized:
    [] [T];
    [const LEN: usize,] [T; LEN];
    [] Vec<T>;
    [] std::vec::IntoIter<T>;
    [] std::collections::VecDeque<T>;
    [] std::collections::LinkedList<T>;
    [] std::sync::mpsc::Receiver<T>;
    [] std::thread::JoinHandle<T>;
    [] std::mem::ManuallyDrop<T>;
    [] tokio::sync::mpsc::Receiver<T>;
    [] tokio::sync::mpsc::UnboundedReceiver<T>;
    [] tokio::sync::oneshot::Receiver<T>;
    [] tokio::sync::watch::Receiver<T>;
    [] tokio::sync::broadcast::Receiver<T>;
    [] tokio::task::JoinHandle<T>;
    [] fn() -> T;
    [K, S,] std::collections::HashMap<K, T, S>;
    [K,] std::collections::BTreeMap<K, T>;
    [] Option<T>;
    [E,] Result<T, E>;
    [] std::pin::Pin<T>;
    [] std::cell::OnceCell<T>;
    [] std::sync::OnceLock<T>;
    [F,] std::sync::LazyLock<T, F>;
    [] tokio::sync::OnceCell<T>;
}

/// The element `T` behind `before` makes the tuple raw, whatever stands before and after it.
macro_rules! in_tuple {
    ($raw:path, [$($before:ident)*] [$($after:ident)*]) => {
        impl<$($before,)* T: RawHandle, $($after,)*> $raw for ($($before,)* T, $($after,)*) {}
        in_tuple!(@shorter $raw, [$($before)*] [$($after)*]);
    };
    (@shorter $raw:path, [$($before:ident)*] []) => {};
    (@shorter $raw:path, [$($before:ident)*] [$last:ident $($after:ident)*]) => {
        in_tuple!($raw, [$($before)*] [$($after)*]);
    };
}

in_tuple!(RawHandle, [] [A B C D E]);
in_tuple!(RawAt<1>, [A] [B C D E]);
in_tuple!(RawAt<2>, [A B] [C D E]);
in_tuple!(RawAt<3>, [A B C] [D E]);
in_tuple!(RawAt<4>, [A B C D] [E]);
in_tuple!(RawAt<5>, [A B C D E] []);

/// What the macros ask: `probe::<T>().fence_verdict()`.
#[must_use]
pub fn probe<T: ?Sized>() -> Probe<T> {
    Probe(PhantomData)
}

/// One stage of the question whether `T` is a raw handle.
pub struct Probe<T: ?Sized, const STAGE: usize = 0>(PhantomData<fn(*const T)>);

macro_rules! stages {
    ($($answer:ident $stage:literal: [$($generics:tt)*] $(where [$($bound:tt)*])?;)*) => {$(
        impl<$($generics)*> Probe<T, $stage> $(where $($bound)*)? {
            /// What it is.
            #[must_use]
            pub fn fence_verdict(&self) -> Verdict<T, $answer> {
                Verdict::new()
            }
        }

        impl<T: ?Sized> Deref for Probe<T, $stage> {
            type Target = Probe<T, { $stage + 1 }>;

            fn deref(&self) -> &Self::Target {
                &Probe(PhantomData)
            }
        }
    )*};
}

// The macros strip references before they ask, so the traits of sqlx, which are implemented for
// references, are asked about those too. Asking traits covers generic parameters by their bounds,
// `impl PgExecutor<'_>`, `DB::Connection`, and whatever handles other crates build on sqlx.
stages! {
    Raw 0: [T: RawHandle + ?Sized];
    Raw 1: ['c, T: Executor<'c>];
    Raw 2: ['c, T: 'c] where [&'c T: Executor<'c>];
    Raw 3: ['c, T: 'c] where [&'c mut T: Executor<'c>];
    Raw 4: ['c, T: Acquire<'c>];
    Raw 5: ['c, T: 'c] where [&'c T: Acquire<'c>];
    Raw 6: ['c, T: 'c] where [&'c mut T: Acquire<'c>];
    Raw 7: [T: Connection];
    Raw 8: [T: ConnectOptions];
    Raw 9: [T: RawAt<1> + ?Sized];
    Raw 10: [T: RawAt<2> + ?Sized];
    Raw 11: [T: RawAt<3> + ?Sized];
    Raw 12: [T: RawAt<4> + ?Sized];
    Raw 13: [T: RawAt<5> + ?Sized];
    Raw 14: [T: Deref<Target: RawHandle> + ?Sized];
    Raw 15: [T: Deref<Target: Deref<Target: RawHandle>> + ?Sized];
    Other 16: [T: OfOneRun + ?Sized];
    Other 17: [T: Deref<Target: OfOneRun> + ?Sized];
}

#[cfg(feature = "sea-orm")]
stages! {
    Raw 18: [T: sea_orm::ConnectionTrait + ?Sized];
    Raw 19: [T: sea_orm::TransactionTrait + ?Sized];
    Raw 20: [T: Deref<Target: sea_orm::ConnectionTrait> + ?Sized];
}

const LAST_STAGE: usize = if cfg!(feature = "sea-orm") { 21 } else { 18 };

impl<T: ?Sized> Probe<T, LAST_STAGE> {
    /// Nothing we know of.
    #[must_use]
    pub fn fence_verdict(&self) -> Verdict<T, Clean> {
        Verdict::new()
    }
}

/// The answer about `T`.
#[allow(clippy::type_complexity)]
pub struct Verdict<T: ?Sized, Answer>(PhantomData<(fn(*const T), Answer)>);

/// The answer for a raw handle.
pub struct Raw;

/// The answer for a context, a transaction or a proof beside the first parameter.
pub struct Other;

/// The answer for everything else.
pub struct Clean;

impl<T: ?Sized, Answer> Verdict<T, Answer> {
    fn new() -> Self {
        Self(PhantomData)
    }
}

/// The first raw handle is the one that the message names.
impl<T: ?Sized, U: ?Sized, Answer> BitOr<Verdict<U, Answer>> for Verdict<T, Raw> {
    type Output = Self;

    fn bitor(self, _: Verdict<U, Answer>) -> Self {
        self
    }
}

impl<T: ?Sized, U: ?Sized, Answer> BitOr<Verdict<U, Answer>> for Verdict<T, Other> {
    type Output = Self;

    fn bitor(self, _: Verdict<U, Answer>) -> Self {
        self
    }
}

impl<T: ?Sized, U: ?Sized, Answer> BitOr<Verdict<U, Answer>> for Verdict<T, Clean> {
    type Output = Verdict<U, Answer>;

    fn bitor(self, other: Verdict<U, Answer>) -> Self::Output {
        other
    }
}

/// Compiles only if `T` is no raw handle, and nothing that another run may have lent.
pub fn admit<T: ?Sized, Answer: Admissible<T> + OneLease<T>>(_: Verdict<T, Answer>) {}

/// An answer that lets `T` into a signature.
#[diagnostic::on_unimplemented(
    message = "a fenced function must not take a raw database handle, found `{T}`",
    label = "bypasses the fence",
    note = "in a job, use `ctx.transaction(async |tx| …)` or `ctx.read()`",
    note = "in a terminal write, use `tx.terminal(query)` or `tx.executor()`",
    note = "for a helper that takes a pool, add the option `fenced_pool = true`, and pass it \
            `ctx.fenced_pool().await?`",
    note = "to read through `fence.read_only_pool()`, put it into a field of the job's state"
)]
#[cfg_attr(
    feature = "sea-orm",
    diagnostic::on_unimplemented(note = "with SeaORM, use `tx.orm()` or `read.orm()`")
)]
pub trait Admissible<T: ?Sized> {}

#[diagnostic::do_not_recommend]
impl<T: ?Sized> Admissible<T> for Clean {}

#[diagnostic::do_not_recommend]
impl<T: ?Sized> Admissible<T> for Other {}

/// An answer that leaves a function with the one lease of its first parameter, and with the proofs
/// of its own writes: no type says whether two contexts are of one run.
#[diagnostic::on_unimplemented(
    message = "a fenced function must not take another context, transaction or proof of a write, \
               found `{T}`",
    label = "may belong to another lease or write",
    note = "pass only the value you need, such as `ctx.fence_token()` or `written.rows()`; to \
            write under another lease, run another job"
)]
pub trait OneLease<T: ?Sized> {}

#[diagnostic::do_not_recommend]
impl<T: ?Sized> OneLease<T> for Clean {}

#[diagnostic::do_not_recommend]
impl<T: ?Sized> OneLease<T> for Raw {}

/// Compiles only if the answer about `T`, a field's type, was that it is no raw handle.
pub fn keep<T: ?Sized, Answer: Keepable<T>>(_: Verdict<T, Answer>) {}

/// An answer that lets `T` into a lease type, which a job gets along with its context.
#[diagnostic::on_unimplemented(
    message = "a lease must not hold a raw database handle, found `{T}`",
    label = "bypasses the fence",
    note = "keep only the values that the lease name needs, such as IDs and strings"
)]
pub trait Keepable<T: ?Sized> {}

#[diagnostic::do_not_recommend]
impl<T: ?Sized> Keepable<T> for Clean {}
