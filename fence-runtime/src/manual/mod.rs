//! The manual, in reading order.
//!
//! **Start**
//!
//! * [Concepts](crate::manual::concepts): terms, a takeover, how to run a job, and its stored state
//! * [Service](crate::manual::service): start and stop, requests, methods, errors
//!
//! **Write jobs**
//!
//! * [Transactions](crate::manual::transactions): sqlx, SeaORM and Diesel; side effects and unknown
//!   commits
//! * [Schedules](crate::manual::schedules): cron, tenants, catch-up, retries, reruns, continuous
//!   jobs
//! * [Steps](crate::manual::steps): long jobs that continue after a crash
//! * [Give up, postpone and stop](crate::manual::stopping): end retries, wait for a provider, pause
//!   or cancel a run
//! * [Generations](crate::manual::generations): let a newer plan supersede an older one
//! * [Protected tables](crate::manual::protected_tables): make the database reject unfenced writes
//! * [Testing](crate::manual::testing): test your jobs against takeovers and crashes
//!
//! **Operate**
//!
//! * [Tables](crate::manual::operations): tables, privileges and retention
//! * [Hosting](crate::manual::hosting): poolers, tested versions, and what differs on each database
//! * [Connections](crate::manual::connections): pool hooks, tenants, failover, connection limits
//! * [Monitoring](crate::manual::monitoring): spans, metrics, alert rules
//! * [Unfinished work](crate::manual::unfinished): required work that was given up or missed
//! * [Incidents](crate::manual::incidents): did it run, why did it fail; retry, pause or retire a
//!   job
//! * [Dashboard](crate::manual::dashboard): a web interface for your service
//! * [Upgrading](crate::manual::upgrading): older formats, rolling deploys, dump and restore
//!
//! **Reference**
//!
//! * [Guarantee](crate::manual::guarantee): what holds on each database
//! * [What still compiles](crate::manual::still_compiles): unfenced writes that the compiler cannot
//!   see
//! * [Command line](crate::manual::command_line): the `fence` command and its exit codes
//! * [Status and history](crate::manual::history): health, and the actions of `Admin`
//! * [Failures](crate::manual::hazards): each failure, its result and its tests
//! * [Cost](crate::manual::cost): round trips and benchmarks

// A page's links lead to files, for readers of the repository. The first definition of a label
// counts, so rustdoc gets those of `links.md` instead.
macro_rules! pages {
    ($($page:ident)+) => {$(
        #[doc = concat!(
            include_str!("links.md"),
            "\n",
            include_str!(concat!("../../docs/", stringify!($page), ".md")),
        )]
        pub mod $page {}
    )+};
}

pages! {
    concepts service
    transactions schedules steps stopping generations protected_tables testing
    operations hosting connections monitoring unfinished incidents dashboard upgrading
    guarantee still_compiles command_line history hazards cost
}

/// See [`service`](crate::manual::service#jobs-as-methods).
pub mod methods {}

/// See [`hosting`](crate::manual::hosting#mysql-and-mariadb).
pub mod mysql {}

/// See [`operations`](crate::manual::operations#retention).
pub mod retention {}

/// See [`transactions`](crate::manual::transactions#returning-rows).
pub mod returning {}

/// See [`transactions`](crate::manual::transactions#side-effects).
pub mod side_effects {}
