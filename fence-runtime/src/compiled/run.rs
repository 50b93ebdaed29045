//! The compiled functions of a run: its lease, its transactions and its steps.

use std::{sync::Arc, time::Duration};

#[cfg(feature = "steps")]
use crate::{backend::steps::Record, job::records};
use crate::{
    backend::{LeaseAfter, Opening},
    error::Error,
    fenced_pool::{
        self,
        run::NotDrained,
        slot::{PoolSlot, RunPools},
    },
    job::lease_queries,
    run::{self, error::NotStarted, prepared::Prepared},
    run_state::{JobEnd, Verdict},
    state::{
        active_run::{Holding, Run},
        shared::Shared,
        ticket::Ticket,
    },
    tx::{
        lifecycle::FencedTransaction,
        read::ReadTx,
        silence::{Traffic, Watch},
        terminal_write::{PendingWrite, Statement, Terminal, Written},
    },
};
#[cfg(feature = "postgres")]
use crate::{
    run_state::Progress,
    tx::{fenced::TxOptions, guard::LentGuard},
};

compile_once! {
    trait RunFunctions;

    fn acquire(shared: &'a Arc<Shared<DB>>, job: &'a Prepared) -> Result<Holding, NotStarted>
        = run::acquire::acquire;

    fn interruption(shared: &'a Shared<DB>, run: &'a Arc<Run>) -> ()
        = run::interruption;

    fn conclude(
        shared: &'a Arc<Shared<DB>>,
        run: &'a Arc<Run>,
        end: JobEnd,
    ) -> (Verdict, Option<Error>)
        = run::conclude;

    fn read_step_names(shared: &'a Shared<DB>, run: &'a Run) -> ()
        = run::completion::read_step_names;

    fn release(shared: &'a Shared<DB>, holding: Holding) -> ()
        = run::release;

    fn prune_records(shared: &'a Shared<DB>, job: &'a Prepared, has_run: bool) -> ()
        = run::completion::prune_records;

    fn drain(shared: &'a Shared<DB>, run: &'a Run) -> Result<(), NotDrained>
        = fenced_pool::run::drain;

    fn fenced_pool(
        shared: &'a Arc<Shared<DB>>,
        run: &'a Arc<Run>,
        slot: &'a PoolSlot<DB>,
    ) -> Result<sqlx::Pool<DB>, Error>
        = fenced_pool::own_sqlx::get;

    fn before_completion(pool: &'a RunPools<DB>) -> ()
        = fenced_pool::ending::before_completion;

    fn close_pool(slot: &'a PoolSlot<DB>, end: JobEnd) -> ()
        = fenced_pool::ending::close;

    fn drain_own(
        shared: &'a Shared<DB>,
        run: &'a Run,
        slot: &'a PoolSlot<DB>,
        verdict: &'a Verdict,
    ) -> ()
        = fenced_pool::ending::drain_own;

    fn check_lease(shared: &'a Shared<DB>, run: &'a Run) -> Result<Duration, Error>
        = lease_queries::check;

    fn store_progress(shared: &'a Shared<DB>, run: &'a Run, text: &'a str) -> Result<(), Error>
        = lease_queries::store_progress;

    fn begin(
        shared: &'a Arc<Shared<DB>>,
        ticket: Ticket,
        opening: Opening,
    ) -> Result<FencedTransaction<DB>, Error>
        = FencedTransaction::begin;

    fn commit(tx: FencedTransaction<DB>, lease: LeaseAfter) -> Result<(), Error>
        = FencedTransaction::commit;

    fn roll_back(tx: FencedTransaction<DB>) -> ()
        = FencedTransaction::roll_back;

    fn begin_read(shared: &'a Arc<Shared<DB>>, run: &'a Arc<Run>) -> Result<ReadTx<'a, DB>, Error>
        = ReadTx::begin;

    fn close_read(read: ReadTx<'a, DB>) -> Result<(), Error>
        = ReadTx::close_inner;

    fn terminal_write(write: Terminal<'a, DB>) -> Result<Written, Error>
        = Terminal::write;

    fn run_write(
        write: &'a mut PendingWrite<'_, DB>,
        statement: Result<Statement<DB>, Error>,
        fetch: bool,
    ) -> Result<(Vec<<DB as sqlx::Database>::Row>, Written), Error>
        = PendingWrite::run;

    fn silence(watch: Arc<Watch<DB>>, statement: Option<Arc<Traffic>>) -> ()
        = Watch::silence;

    #[cfg(feature = "steps")]
    fn load_steps(
        shared: &'a Arc<Shared<DB>>,
        run: &'a Arc<Run>,
        key: &'a str,
        records: &'a records::Records,
    ) -> Result<&'a std::sync::Mutex<records::Slots>, Error>
        = records::load_once;

    #[cfg(feature = "steps")]
    fn read_step(
        shared: &'a Shared<DB>,
        run: &'a Run,
        name: &'a Arc<str>,
    ) -> Result<Option<Record>, Error>
        = records::read;

    #[cfg(feature = "steps")]
    fn locate_step(
        shared: &'a Shared<DB>,
        run: &'a Run,
        name: &'a Arc<str>,
    ) -> Result<Option<String>, Error>
        = records::locate;
}

/// Guards exist only on PostgreSQL, so this function needs no entry above.
#[cfg(feature = "postgres")]
#[inline(never)]
pub(crate) fn lend_guard(
    shared: &Arc<Shared<sqlx::Postgres>>,
    ticket: Ticket,
    options: TxOptions,
    progress: Progress,
) -> BoxFuture<'_, Result<LentGuard, Error>> {
    Box::pin(LentGuard::new(shared, ticket, options, progress))
}
