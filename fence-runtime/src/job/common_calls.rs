//! The calls that most jobs need.

use super::context::FenceCtx;
use crate::{
    backend::Backend,
    compiled,
    error::{Error, ErrorKind, FromFenceError},
    model::period::Period,
    state::shared::Advice,
    tx::{
        fenced::{FencedTx, TxOptions},
        read::ReadTx,
    },
};

/// # Common calls
impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Runs the job's last [`transaction`](Self::transaction). Its commit atomically releases the
    /// lease and writes the completion record of the job's [work](crate::Work), so the next run can
    /// start at once. Above READ COMMITTED, the release follows that commit.
    ///
    /// Call it last. After the commit other runs can start, and [`lost`](Self::lost) does not
    /// report them. If the transaction rolls back, the job still holds the lease and can continue.
    ///
    /// ```no_run
    /// # use fence_runtime::{Error, FenceCtx};
    /// # async fn example(ctx: &FenceCtx<sqlx::Postgres>, run: i64) -> Result<(), Error> {
    /// let done = "UPDATE runs SET status = 'done'
    ///             WHERE run_id = $1 AND fence_token = $2 AND status <> 'done'";
    /// let done = sqlx::query(done).bind(run).bind(ctx.fence_token());
    /// ctx.complete(async |tx| tx.terminal(done).await).await?;
    /// Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`transaction`](Self::transaction). Later transactions, [`check`](Self::check) and
    /// [`progress`](Self::progress) fail with [`ErrorKind::Completed`].
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn complete<T, E: FromFenceError>(
        &self,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.complete_with(TxOptions::new(), body)
    }

    #[doc = include_str!("transaction.md")]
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
        compiled::begin_read(&self.shared, self.run()).await
    }

    /// The occurrence that this run is for, with the one before and the one after it. Select rows
    /// by these times instead of the clock, so that a late run or a rerun covers the right period.
    ///
    /// It logs one warning if the job leaves [`required`](crate::Work::required) off by default.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the job has neither `cron` nor `every`, or was triggered while no
    /// occurrence was due. Any period would then overlap that of another run.
    pub fn period(&self) -> Result<Period, Error> {
        let message =
            match self.run().id.attempt.as_ref().is_some_and(|it| it.row().request_id.is_some()) {
                true => {
                    "this extra run has no period, because other runs cover all that is due. To \
                 repeat one of them, use `rerun`"
                }
                false => "the job has no period: give it the option `cron` or `every`",
            };
        let info = &self.run().info;
        if info.may_need_required && self.shared.warns_of(Advice::SetRequired, &info.job) {
            tracing::warn!(
                target: "fence_runtime::schedule", job = &*info.job,
                "the job uses `ctx.period()`, but a missed or given-up period is forgotten at its \
                 next success. Set `required = true` if each period counts, or `required = false`"
            );
        }
        info.period.clone().ok_or_else(|| self.run().id.error(ErrorKind::Config, message))
    }
}
