//! The type check that the macros put around a value in a body: is it a pool?

/// What a body writes through: `ask(executor).pass()` is the executor, if it is no pool.
pub fn ask<E>(executor: E) -> Asked<E> {
    Asked(executor)
}

/// [`ask`] inside a method chain.
pub trait Ask: Sized {
    /// Calls [`ask`].
    fn fence_ask(self) -> Asked<Self> {
        Asked(self)
    }
}

impl<E> Ask for E {}

/// Something that may be a pool.
pub struct Asked<E>(E);

/// The answer for everything that is none.
pub trait Pass: Sized {
    /// What was asked about.
    type Executor;

    /// Returns it.
    fn pass(self) -> Self::Executor;

    /// Returns nothing, so that nothing is kept across an await.
    fn pass_by(self) {}

    /// As `pass`, where a pool is only a warning.
    fn warn(self) -> Self::Executor {
        self.pass()
    }

    /// As `pass_by`, where a pool is only a warning.
    fn warn_by(self) {}
}

impl<E> Pass for Asked<E> {
    type Executor = E;

    fn pass(self) -> E {
        self.0
    }
}

/// The compiler prefers these methods to those of [`Pass`]. A call of `pass` does not compile,
/// because no pool implements [`Lends`].
impl<P: Pooled> Asked<P> {
    /// Refuses the pool.
    pub fn pass(self) -> P
    where
        P::Pool: Lends,
    {
        self.0
    }

    /// Refuses the pool.
    pub fn pass_by(self)
    where
        P::Pool: Lends,
    {
    }

    /// Warns about the pool. Deprecation is the only warning that a library can cause by type.
    #[deprecated = "this write goes through a pool and bypasses the fence: use `tx.executor()` \
                    or `tx.terminal(query)` in a fenced transaction"]
    pub fn warn(self) -> P {
        self.0
    }

    /// Warns about the pool.
    #[deprecated = "this write goes through a pool and bypasses the fence: use `tx.executor()` \
                    or `tx.terminal(query)` in a fenced transaction"]
    pub fn warn_by(self) {}
}

/// A pool, or what a method of one can be called on.
pub trait Pooled {
    /// The pool.
    type Pool;
}

impl<DB: sqlx::Database> Pooled for sqlx::Pool<DB> {
    type Pool = Self;
}

#[cfg(feature = "sea-orm")]
impl Pooled for sea_orm::DatabaseConnection {
    type Pool = Self;
}

impl<P: Pooled + ?Sized> Pooled for &P {
    type Pool = P::Pool;
}

impl<P: Pooled + ?Sized> Pooled for Box<P> {
    type Pool = P::Pool;
}

impl<P: Pooled + ?Sized> Pooled for std::sync::Arc<P> {
    type Pool = P::Pool;
}

impl<P: Pooled, F> Pooled for std::sync::LazyLock<P, F> {
    type Pool = P::Pool;
}

/// What lends fenced connections. No pool does.
#[diagnostic::on_unimplemented(
    message = "a fenced function must not write through a pool, found `{Self}`",
    label = "bypasses the fence",
    note = "in a job, use `tx.executor()` inside `ctx.transaction(async |tx| …)`; in a terminal \
            write, use `tx.terminal(query)`",
    note = "to write to another database, move the write to a separate function; to bypass the \
            fence on purpose, use `fence.unfenced(\"reason\")`"
)]
#[cfg_attr(
    feature = "sea-orm",
    diagnostic::on_unimplemented(note = "with SeaORM, use `tx.orm()` or `read.orm()`")
)]
pub trait Lends {}
