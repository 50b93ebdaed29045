//! The calls that most jobs need.

use super::context::FenceCtx;
use crate::{
    base::{
        error::{Error, ErrorKind, FromFenceError},
        model::period::Period,
    },
    db::Backend,
    lease::tx::{
        fenced::{FencedTx, TxOptions},
        read::ReadTx,
    },
    work::run_work::RunWork,
};

/// # Common calls
impl<DB: Backend, L> FenceCtx<DB, L> {
    #[doc = page!("api/FenceCtx.complete")]
    pub fn complete<T, E: FromFenceError>(
        &self,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.complete_with(TxOptions::new(), body)
    }

    #[doc = page!("api/FenceCtx.transaction")]
    pub fn transaction<T, E: FromFenceError>(
        &self,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.transaction_with(TxOptions::new(), body)
    }

    /// Begins a read-only transaction whose queries all see one snapshot.
    ///
    /// A job can open transactions while it holds a read. Inside a fenced transaction, read through
    /// [`FencedTx::executor`]: this method takes a second connection, and times out if the holders
    /// of all connections wait for one.
    ///
    /// # Errors
    /// [`ErrorKind::Database`].
    ///
    /// # Cancel safety
    /// If cancelled, it finishes in the background and frees its connection.
    pub async fn read(&self) -> Result<ReadTx<'_, DB>, Error> {
        ReadTx::begin(&self.shared, self.run()).await
    }

    /// The occurrence that this run is for, with the one before and the one after it. Select rows
    /// by these times instead of the clock, so that a late run or a rerun covers the right period.
    ///
    /// A job whose own body calls this is [`required`](crate::Work::required) by default,
    /// and [waits](crate::Work::delay) for its period's last transactions.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the job has neither `cron` nor `every`, or was triggered while no
    /// occurrence was due. Any period would then overlap that of another run.
    pub fn period(&self) -> Result<Period, Error> {
        let message = match RunWork::of(&self.run().id)
            .attempt
            .as_ref()
            .is_some_and(|it| it.row().request_id.is_some())
        {
            true => {
                "this extra run has no period, because other runs cover all that is due. To \
                 repeat one of them, use `rerun`"
            }
            false => "the job has no period: give it the option `cron` or `every`",
        };
        let info = &self.run().info;
        info.period.clone().ok_or_else(|| self.run().id.error(ErrorKind::Config, message))
    }
}
