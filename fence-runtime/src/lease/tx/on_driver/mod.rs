//! The job's handles on transactions that fence runs on another driver's connection.

use std::{fmt, marker::PhantomData};

use super::terminal_write::Written;
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::lease::{FenceToken, LeaseName, OwnerToken, Untyped},
    },
    db::Identity,
    lease::driver::Driver,
};

mod channel;
pub(crate) mod early_commit;
pub(crate) mod lifecycle;
pub(crate) mod read;

/// A fenced transaction on a connection of the pool `D`. The closures of
/// [`ctx.on(&db)`](crate::FenceCtx::on) borrow it, and fence commits it. Needs the feature
/// `postgres`.
///
/// It can be the first parameter of a [`#[terminal_write]`](macro@crate::terminal_write) function.
pub struct DriverTx<'t, D: Driver, L = Untyped> {
    open: D::Transaction<'t>,
    id: &'t Identity,
    lease: &'t L,
    /// Why the transaction can only be rolled back.
    poison: Option<&'static str>,
    /// Invariant, so that a subtype of a lease type counts as another lease.
    invariant: PhantomData<fn(L) -> L>,
}

impl<'t, D: Driver, L> DriverTx<'t, D, L> {
    pub(crate) fn new(open: D::Transaction<'t>, id: &'t Identity, lease: &'t L) -> Self {
        Self { open, id, lease, poison: None, invariant: PhantomData }
    }

    /// The driver's own connection, for its queries and for your existing functions. A transaction
    /// that they begin on it is a savepoint.
    ///
    /// Do not send
    /// [COMMIT or ROLLBACK as SQL](crate::manual::transactions#ending-the-transaction-with-sql).
    pub fn connection(&mut self) -> &mut D::Connection<'t> {
        D::connection(&mut self.open)
    }

    /// Takes the number of rows that a write has changed, and requires at least one. fence cannot
    /// verify the number, so pass the count that your driver has returned.
    ///
    /// # Errors
    /// [`ErrorKind::Unwritten`] otherwise. The transaction can then only be rolled back.
    pub fn written(&mut self, rows: impl TryInto<u64>) -> Result<Written, Error> {
        if let Ok(rows @ 1..) = rows.try_into() {
            return Ok(Written { rows, last_insert_id: None });
        }
        self.poison = Some("a terminal write changed no row");
        let message = "the terminal write changed no row: none matches its condition; this \
                       transaction can only be rolled back";
        Err(self.id.error(ErrorKind::Unwritten, message))
    }

    /// The typed lease.
    #[must_use]
    pub fn lease(&self) -> &'t L {
        self.lease
    }

    /// The name of the lease that fences this transaction.
    #[must_use]
    pub fn lease_name(&self) -> &LeaseName {
        &self.id.name
    }

    /// The fencing token of this run.
    #[must_use]
    pub fn fence_token(&self) -> FenceToken {
        self.id.token
    }

    /// The owner token of this run.
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.id.owner
    }
}

impl<D: Driver, L> fmt::Debug for DriverTx<'_, D, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DriverTx")
            .field("lease", self.lease_name())
            .field("fence_token", &self.fence_token())
            .finish_non_exhaustive()
    }
}

/// A read-only transaction on a connection of the pool `D`. All its queries see one snapshot. Needs
/// the feature `postgres`.
pub struct DriverRead<'t, D: Driver> {
    open: D::Transaction<'t>,
}

impl<'t, D: Driver> DriverRead<'t, D> {
    /// The driver's own connection. The server rejects writes on it.
    pub fn connection(&mut self) -> &mut D::Connection<'t> {
        D::connection(&mut self.open)
    }
}

impl<D: Driver> fmt::Debug for DriverRead<'_, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DriverRead").finish_non_exhaustive()
    }
}
