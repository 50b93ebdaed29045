//! The compiled functions of a run: its lease, its transactions and its steps.

use std::{convert::Infallible, sync::Arc, time::Duration};

#[cfg(feature = "postgres")]
use crate::tx::{fenced::TxOptions, guard::LentGuard};
#[cfg(feature = "steps")]
use crate::{backend::steps::Record, job::records};
use crate::{
    backend::{LeaseAfter, Opening},
    error::Error,
    job::lease_queries,
    keeper::{Holding, held_lease::Term},
    run::{
        self,
        error::{NotStarted, RunError},
        prepared::Prepared,
    },
    state::shared::Shared,
    tx::{
        lifecycle::FencedTransaction,
        read::ReadTx,
        silence::{Traffic, Watch},
        terminal_write::{PendingWrite, Statement, Terminal, Written},
    },
};

compile_once! {
    trait RunFunctions;

    fn acquire(shared: &'a Arc<Shared<DB>>, job: &'a Prepared) -> Result<Holding, NotStarted>
        = run::acquire::acquire;

    fn interruption(shared: &'a Shared<DB>, term: &'a Arc<Term>) -> ()
        = run::interruption;

    fn settle(shared: &'a Shared<DB>, term: &'a Term) -> ()
        = run::settle;

    fn mark_done(shared: &'a Shared<DB>, term: &'a Arc<Term>) -> Result<(), RunError<Infallible>>
        = run::completion::mark_done;

    fn read_step_names(shared: &'a Shared<DB>, term: &'a Term) -> ()
        = run::completion::read_step_names;

    fn store_late_attempt(shared: &'a Shared<DB>, term: &'a Term) -> ()
        = run::store_late_attempt;

    fn release(shared: &'a Shared<DB>, holding: Holding) -> ()
        = run::release;

    fn prune_records(shared: &'a Shared<DB>, job: &'a Prepared, has_run: bool) -> ()
        = run::completion::prune_records;

    fn check_lease(shared: &'a Shared<DB>, term: &'a Term) -> Result<Duration, Error>
        = lease_queries::check;

    fn store_progress(shared: &'a Shared<DB>, term: &'a Term, text: &'a str) -> Result<(), Error>
        = lease_queries::store_progress;

    fn begin(
        shared: &'a Arc<Shared<DB>>,
        term: &'a Arc<Term>,
        opening: Opening,
    ) -> Result<FencedTransaction<DB>, Error>
        = FencedTransaction::begin;

    fn commit(tx: FencedTransaction<DB>, lease: LeaseAfter) -> Result<(), Error>
        = FencedTransaction::commit;

    fn roll_back(tx: FencedTransaction<DB>) -> ()
        = FencedTransaction::roll_back;

    fn begin_read(shared: &'a Arc<Shared<DB>>, term: &'a Arc<Term>) -> Result<ReadTx<'a, DB>, Error>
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
        shared: &'a Shared<DB>,
        term: &'a Term,
        key: &'a str,
    ) -> Result<std::sync::Mutex<records::Slots>, Error>
        = records::load;

    #[cfg(feature = "steps")]
    fn read_step(
        shared: &'a Shared<DB>,
        term: &'a Term,
        name: &'a Arc<str>,
    ) -> Result<Option<Record>, Error>
        = records::read;

    #[cfg(feature = "steps")]
    fn locate_step(
        shared: &'a Shared<DB>,
        term: &'a Term,
        name: &'a Arc<str>,
    ) -> Result<Option<String>, Error>
        = records::locate;
}

/// Guards exist only on PostgreSQL, so this function needs no entry above.
#[cfg(feature = "postgres")]
#[inline(never)]
pub(crate) fn lend_guard<'a>(
    shared: &'a Arc<Shared<sqlx::Postgres>>,
    term: &'a Arc<Term>,
    options: TxOptions,
    completes: bool,
) -> BoxFuture<'a, Result<LentGuard, Error>> {
    Box::pin(LentGuard::new(shared, term, options, completes))
}
