//! What a running job holds: its lease, its token, and the only way to a connection.

use std::{fmt, marker::PhantomData, pin::pin, sync::Arc, time::Duration};

use futures_util::future::select;
use sqlx::Execute;

use crate::{
    backend::{Backend, LeaseAfter},
    compiled,
    error::{Error, ErrorKind, FromFenceError},
    model::{
        lease::{FenceToken, LeaseName, OwnerToken, Untyped},
        period::Period,
    },
    run_state::{RunState, Stage},
    state::{
        active_run::Run,
        shared::{Advice, Shared},
        ticket::Ticket,
    },
    tx::{
        fenced::{FencedTx, TxOptions},
        read::ReadTx,
        terminal_write::Written,
    },
};

/// The context of a running job, and its only access to the database. It lives as long as the run.
/// You cannot construct it, clone it or move it out of the job.
pub struct FenceCtx<DB: Backend, L = Untyped> {
    pub(super) shared: Arc<Shared<DB>>,
    run: Arc<Run>,
    lease: L,
    #[cfg(feature = "steps")]
    pub(super) records: super::records::Records,
    /// Invariant, so that a subtype of a lease type counts as another lease.
    invariant: PhantomData<fn(L) -> L>,
}

impl<DB: Backend, L> FenceCtx<DB, L> {
    pub(crate) fn new(shared: Arc<Shared<DB>>, run: Arc<Run>, lease: L) -> Self {
        Self {
            shared,
            run,
            lease,
            #[cfg(feature = "steps")]
            records: Default::default(),
            invariant: PhantomData,
        }
    }

    /// The typed lease.
    #[must_use]
    pub fn lease(&self) -> &L {
        &self.lease
    }

    /// The lease's name.
    #[must_use]
    pub fn lease_name(&self) -> &LeaseName {
        &self.run.id.name
    }

    /// The fencing token of this run. Pass it to external systems that can reject lower tokens.
    #[must_use]
    pub fn fence_token(&self) -> FenceToken {
        self.run.id.token
    }

    /// The owner token of this run.
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.run.id.owner
    }

    /// The key of this run's unit of work, if it has one: the value of `once`, the period of
    /// `every` (`2026-11-30T03:00:00Z/P1D`), or the local time of `cron` (`2026-11-30T02:30:00`).
    #[must_use]
    pub fn work_key(&self) -> Option<&str> {
        self.run.info.work_key.as_deref()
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
            match self.run.id.attempt.as_ref().is_some_and(|it| it.row().request_id.is_some()) {
                true => {
                    "this extra run has no period, because other runs cover all that is due. To \
                 repeat one of them, use `rerun`"
                }
                false => "the job has no period: give it the option `cron` or `every`",
            };
        let info = &self.run.info;
        if info.may_need_required && self.shared.warns_of(Advice::SetRequired, &info.job) {
            tracing::warn!(
                target: "fence_runtime::schedule", job = &*info.job,
                "the job uses `ctx.period()`, but a missed or given-up period is forgotten at its \
                 next success. Set `required = true` if each period counts, or `required = false`"
            );
        }
        info.period.clone().ok_or_else(|| self.run.id.error(ErrorKind::Config, message))
    }

    /// Which attempt at its work this run is, from 1, across all replicas. `None` if attempts are
    /// not counted: the job has no schedule and no retry option, and the history is off.
    #[must_use]
    pub fn attempt(&self) -> Option<u32> {
        self.run.info.attempt
    }

    /// The ID of the rerun request that this run carries out. Add it to the name of an
    /// [idempotency key](Self::work_idempotency_key) to repeat an external effect on purpose.
    #[must_use]
    pub fn rerun_id(&self) -> Option<&str> {
        self.run.info.rerun_id.as_deref()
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
        compiled::begin_read(&self.shared, &self.run).await
    }

    /// Runs `body` in a fenced transaction. Commits if it returns `Ok`, and rolls back otherwise.
    ///
    /// A closure that ends with `Ok(())` must name its error type, because the compiler cannot
    /// infer it from `?`.
    ///
    /// ```no_run
    /// # use fence_runtime::{Error, FenceCtx};
    /// # async fn example(ctx: &FenceCtx<sqlx::Postgres>, run: i64) -> Result<(), Error> {
    /// ctx.transaction(async |tx| {
    ///     let old = sqlx::query("DELETE FROM differences WHERE run_id = $1").bind(run);
    ///     old.execute(tx.executor()).await?;
    ///     Ok::<_, Error>(()) // or `anyhow::Ok(())`
    /// })
    /// .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `body` or of [`FencedTx::commit`]. [`ErrorKind::Lost`], without running `body`,
    /// if this run no longer holds the lease.
    ///
    /// # Cancel safety
    /// If the future is dropped before `body` ends, or is never awaited, the transaction rolls
    /// back. A job that then returns `Ok` fails with [`Uncommitted`](crate::RunError::Uncommitted),
    /// unless it has committed a later transaction or its completion. A commit that has started
    /// continues in the background, and [`Fence::run`](crate::Fence::run) waits for its outcome.
    pub fn transaction<T, E: FromFenceError>(
        &self,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.transaction_with(TxOptions::new(), body)
    }

    /// Like [`transaction`](Self::transaction), with another isolation level or other timeouts.
    pub fn transaction_with<T, E: FromFenceError>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.committed(options, body, LeaseAfter::Held(self.run.lease.settings.ttl, None))
    }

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

    /// Like [`complete`](Self::complete), with another isolation level or other timeouts. For
    /// example, raise [`idle_limit`](TxOptions::idle_limit) if `body` waits for an HTTP call.
    pub fn complete_with<T, E: FromFenceError>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
    ) -> impl Future<Output = Result<T, E>> {
        self.committed(options, body, LeaseAfter::Released)
    }

    fn committed<T, E: From<Error>>(
        &self,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
        lease: LeaseAfter,
    ) -> impl Future<Output = Result<T, E>> {
        self.transact(self.write_ticket(), options, body, |value| Ok((value, lease)))
    }

    /// Begins a fenced transaction that you must commit. Prefer [`transaction`](Self::transaction),
    /// which commits for you.
    ///
    /// # Errors
    /// * [`ErrorKind::Lost`] if the database reports, or has reported before, that this run no
    ///   longer holds the lease.
    /// * [`ErrorKind::Completed`] after [`complete`](Self::complete).
    /// * [`ErrorKind::Database`].
    ///
    /// # Cancel safety
    /// If cancelled, it finishes and rolls back in the background.
    pub async fn begin(&self) -> Result<FencedTx<'_, DB, L>, Error> {
        self.begin_with(TxOptions::new()).await
    }

    /// Like [`begin`](Self::begin), with another isolation level or other timeouts.
    ///
    /// ```no_run
    /// # use fence_runtime::{Backend, Error, FenceCtx};
    /// # async fn example<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    /// use fence_runtime::{Isolation, TxOptions};
    ///
    /// let tx = ctx.begin_with(TxOptions::new().isolation(Isolation::Serializable)).await?;
    /// // …
    /// tx.commit().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`begin`](Self::begin).
    pub async fn begin_with(&self, options: TxOptions) -> Result<FencedTx<'_, DB, L>, Error> {
        let ticket = Ticket::new(&self.run, Stage::Optional);
        FencedTx::begin(&self.shared, ticket, &self.lease, options).await
    }

    /// Runs one terminal write in its own fenced transaction.
    ///
    /// # Errors
    /// As for [`begin`](Self::begin), [`FencedTx::terminal`] and [`FencedTx::commit`].
    ///
    /// # Cancel safety
    /// As for [`transaction`](Self::transaction).
    pub fn execute<'q>(
        &self,
        query: impl Execute<'q, DB>,
    ) -> impl Future<Output = Result<Written, Error>> {
        self.transaction(async |tx| tx.terminal(query).await)
    }

    /// Checks in the database that this run still holds the lease, and returns the time until the
    /// lease expires.
    ///
    /// The result can be stale when it arrives. Only a fenced transaction protects a write.
    ///
    /// # Errors
    /// [`ErrorKind::Lost`], [`ErrorKind::Completed`] or [`ErrorKind::Database`].
    /// [`ErrorKind::Unknown`] while the commit of [`complete`](Self::complete) is pending.
    pub async fn check(&self) -> Result<Duration, Error> {
        compiled::check_lease(&self.shared, &self.run).await
    }

    /// Resolves when the lease is lost. Use it with `on_lost = "signal"`; other jobs are dropped at
    /// that moment.
    ///
    /// ```no_run
    /// # use fence_runtime::{Backend, FenceCtx};
    /// # async fn example<DB: Backend>(ctx: &FenceCtx<DB>, work: impl Future<Output = ()>) {
    /// tokio::select! {
    ///     () = ctx.lost() => println!("{} is lost: clean up", ctx.lease_name()),
    ///     () = work => {}
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn lost(&self) {
        self.run.state.lost().await;
    }

    /// Returns whether the lease is known to be lost.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.run.lease.loss().is_some()
    }

    /// Resolves when a [shutdown](crate::Fence::shutdown) begins, or the run learns of a
    /// [pause](crate::manual::stopping#pause-a-running-job). An error that the job then returns
    /// costs no attempt. A shutdown drops the job after its grace period; a pause never does.
    /// For a continuous job, it also resolves when the fence's pool is closed.
    ///
    /// A job with `once`, `every` or `cron` must return an error if it stops early, because `Ok`
    /// records its [work](crate::Work) as done. [Steps](crate::manual::steps) do that for you.
    ///
    /// ```no_run
    /// # use fence_runtime::{Backend, Error, FenceCtx};
    /// # async fn bill<DB: Backend>(_: &FenceCtx<DB>, _: i64) -> Result<(), Error> { Ok(()) }
    /// # type AnyError = Box<dyn std::error::Error + Send + Sync>;
    /// # async fn each<DB: Backend>(ctx: &FenceCtx<DB>, tenants: &[i64]) -> Result<(), AnyError> {
    /// for tenant in tenants {
    ///     if ctx.is_stopping() {
    ///         return Err("stopped: the next run continues from here".into());
    ///     }
    ///     bill(ctx, *tenant).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stopping(&self) {
        let paused = pin!(self.run.state.paused());
        if self.run.info.is_continuous {
            select(pin!(self.shared.closing()), paused).await;
        } else {
            select(pin!(self.shared.stopping.begun()), paused).await;
        }
    }

    /// Returns whether [`stopping`](Self::stopping) has resolved.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.shared.shuts_down(&self.run) || self.run.state.read(RunState::is_paused)
    }

    /// How long the job can rely on the lease without another renewal, by the local clock. Zero
    /// once the lease is lost or released.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.run.lease.remaining()
    }

    /// Stores a progress note in the lease row, where [`Fence::leases`](crate::Fence::leases) and
    /// SQL can read it. Fails after a takeover.
    ///
    /// The note is the first non-blank line of `text`, cut to 500 characters. Control characters
    /// become spaces.
    ///
    /// On SQLite, call it outside fenced transactions, because it waits for them.
    ///
    /// # Errors
    /// As for [`check`](Self::check).
    pub async fn progress(&self, text: &str) -> Result<(), Error> {
        compiled::store_progress(&self.shared, &self.run, text).await
    }

    /// Derives an idempotency key for an external service, such as a payment provider, from the
    /// lease name, the [work key](Self::work_key) and `name`.
    ///
    /// Every attempt at one unit of work gets the same key, and so does a rerun. The next period
    /// gets another. If staging and production share an account, put the environment into `name`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the job has no `once`, `every` or `cron`.
    pub fn work_idempotency_key(&self, name: &str) -> Result<String, Error> {
        let (lease, work) = (self.lease_name().as_str(), self.required_work_key()?);
        Ok(uuid_of(&format!("fence-work/{}/{lease}/{}/{work}/{name}", lease.len(), work.len())))
    }

    /// Derives an idempotency key from the lease name and `step` alone, for a job without a work
    /// key. Other jobs need [`work_idempotency_key`](Self::work_idempotency_key).
    ///
    /// All runs get the same key, so `step` must identify the unit of work: `"invoice:4711"`, not
    /// `"invoice"`. In a `cron` or `every` job, a literal causes a warning at compile time.
    #[must_use]
    pub fn idempotency_key(&self, step: &str) -> String {
        #[cfg(feature = "testing")]
        self.shared.injectors.note_key(&self.run, step);
        let name = self.lease_name().as_str();
        // The length keeps ("a", "bc") and ("ab", "c") apart.
        uuid_of(&format!("fence/{}/{name}/{step}", name.len()))
    }

    pub(super) fn required_work_key(&self) -> Result<&str, Error> {
        let message = "the job has no work key: give it the option `once`, `every` or `cron`";
        self.work_key().ok_or_else(|| self.run.id.error(ErrorKind::Config, message))
    }

    pub(crate) fn run(&self) -> &Arc<Run> {
        &self.run
    }
}

fn uuid_of(text: &str) -> String {
    uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_URL, text.as_bytes()).to_string()
}

impl<DB: Backend, L> fmt::Debug for FenceCtx<DB, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FenceCtx")
            .field("lease", self.lease_name())
            .field("fence_token", &self.fence_token())
            .finish_non_exhaustive()
    }
}
