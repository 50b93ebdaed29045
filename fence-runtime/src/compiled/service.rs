//! The compiled functions of a fence: start, stop, lease queries, pruning and the scheduler.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    error::Error,
    fence::{Fence, builder::FenceBuilder, read_only, shutdown::Unfinished, startup},
    prune,
    scheduler::{self, Scheduler, event_loop::EventLoop},
    state::{
        lease_query::{AnyOutput, LeaseQuery},
        shared::Shared,
    },
    telemetry::reporting::DueRuns,
};

compile_once! {
    trait ServiceFunctions;

    fn start_fence(builder: FenceBuilder<DB>) -> Result<Arc<Shared<DB>>, Error>
        = startup::start;

    fn protection_sql(builder: FenceBuilder<DB>) -> Result<Vec<String>, Error>
        = startup::protection_sql;

    #[cfg(feature = "migrate")]
    fn migrate(
        conn: &'a mut <DB as sqlx::Database>::Connection,
        tables: &'a crate::backend::Tables,
        create_schema: bool,
        is_pooled: bool,
    ) -> Result<(), Error>
        = crate::migrate::run::<DB>;

    fn lease_query(request: LeaseQuery<'a, DB>) -> Result<AnyOutput, Error>
        = LeaseQuery::send;

    fn shutdown(fence: &'a Fence<DB>, grace_period: Duration) -> Vec<Unfinished>
        = Fence::shutdown_inner;

    fn follow_service_pool(fence: Weak<Shared<DB>>, closed: sqlx::pool::CloseEvent) -> ()
        = read_only::follow_service_pool;

    fn prune_everything(shared: &'a Shared<DB>) -> Result<(), Error>
        = prune::everything;

    fn sweep_after_delay(fence: Weak<Shared<DB>>, wake: Arc<Notify>, activity: Arc<Notify>) -> ()
        = prune::background::sweep_after_delay;

    fn run_scheduler(scheduler: Scheduler<'a, DB>) -> ()
        = Scheduler::run_inner;

    fn run_scheduler_with_tasks(event_loop: EventLoop<'static, DB>) -> ()
        = scheduler::run_with_tasks;

    fn run_due(scheduler: Scheduler<'a, DB>) -> Result<DueRuns, Error>
        = scheduler::pass::run_due;

    #[cfg(feature = "testing")]
    fn step_scheduler(event_loop: &'a mut EventLoop<'_, DB>) -> ()
        = EventLoop::step;
}
