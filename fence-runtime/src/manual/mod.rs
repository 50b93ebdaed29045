//! The manual. Read the tutorial in order, and the other pages when you need them.
//!
//! **Tutorial**
//!
//! * [Your first job](crate::manual::first_job): run a job, and see a stale write rejected
//! * [Concepts](crate::manual::concepts): leases, tokens, units of work, and how to run a job
//! * [Add it to a service](crate::manual::service): dependencies, the scheduler, and shutdown
//! * [Go to production](crate::manual::production): a checklist, an alert, and a first incident
//!
//! **Write jobs**
//!
//! * [Transactions](crate::manual::transactions): sqlx and SeaORM, timeouts, VACUUM
//! * [Other drivers](crate::manual::other_drivers): Diesel, tokio-postgres and sqlx 0.8
//! * [Methods and handlers](crate::manual::methods): jobs as methods, from requests, and their
//!   errors
//! * [Schedules](crate::manual::schedules): cron, periods, catch-up, retries, tenants, continuous
//!   jobs
//! * [Platform cron](crate::manual::platform_cron): jobs without a process that always runs
//! * [Change or remove a job](crate::manual::changing_jobs): schedule edits, renames, and tenants
//!   that leave
//! * [Steps](crate::manual::steps): long jobs that continue after a crash
//! * [Give up, postpone and stop](crate::manual::stopping): end retries, pause or cancel a run
//! * [Side effects](crate::manual::side_effects): payments, mailings, and unknown commits
//! * [Generations](crate::manual::generations): let a newer plan supersede an older one
//! * [Protected tables](crate::manual::protected_tables): make the database reject unfenced writes
//! * [Testing](crate::manual::testing): test your jobs against takeovers and crashes
//!
//! **Operate**
//!
//! * [Hosting](crate::manual::hosting): poolers, tested versions, SQLite
//! * [Clusters](crate::manual::clusters): failover, Citus, and a database for each shard
//! * [Connections](crate::manual::connections): pool hooks, tenant schemas, failover, connection
//!   limits
//! * [Monitoring](crate::manual::monitoring): metrics, alert rules, logs
//! * [Dashboard](crate::manual::dashboard): a web interface for your service
//! * [Incidents](crate::manual::incidents): did it run, why did it fail; retry, rerun or pause
//! * [Backups](crate::manual::backups): dump, restore, and move to another schema
//! * [Upgrading](crate::manual::upgrading): what to do for each release
//!
//! **Reference**
//!
//! * [Guarantee](crate::manual::guarantee): what holds on each database
//! * [Differences from sqlx](crate::manual::differences): code that behaves differently with fence
//! * [Unfinished work](crate::manual::unfinished): required work that was given up or missed
//! * [Actions](crate::manual::actions): what each command does to work in each phase
//! * [What still compiles](crate::manual::still_compiles): unfenced writes that the compiler cannot
//!   see
//! * [MySQL and MariaDB](crate::manual::mysql): server settings, upserts, generated IDs
//! * [Tables and privileges](crate::manual::operations): migrations, grants and retention
//! * [Stored state](crate::manual::stored_state): fence's tables and columns, and queries on them
//! * [Health and history](crate::manual::history): each health value, and the API of `Admin`
//! * [Command line](crate::manual::command_line): the `fence` command and its exit codes
//! * [Failures](crate::manual::hazards): each failure, its result and its tests
//! * [Cost](crate::manual::cost): round trips and benchmarks
//! * [Alternatives](crate::manual::alternatives): an advisory lock, ShedLock or a queue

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
    first_job concepts service production
    transactions other_drivers methods schedules platform_cron changing_jobs steps stopping
    side_effects generations protected_tables testing
    hosting clusters connections monitoring dashboard incidents backups upgrading
    guarantee differences unfinished actions still_compiles mysql operations stored_state history
    command_line hazards cost alternatives
}

/// See [`operations`](crate::manual::operations#retention).
pub mod retention {}

/// See [`transactions`](crate::manual::transactions#returning-rows).
pub mod returning {}
