//! Plain values: lease names, tokens, options, schedules and units of work.

pub(crate) mod completion;
#[cfg(feature = "cron")]
mod cron;
#[cfg(feature = "cron")]
pub(crate) mod cron_schedule;
#[cfg(all(test, feature = "cron"))]
mod cron_schedule_tests;
mod date_time;
pub(crate) mod delay;
#[cfg(feature = "testing")]
pub(crate) mod fault;
pub(crate) mod lease;
pub(crate) mod micros;
pub(crate) mod name_rules;
pub(crate) mod pauses;
pub(crate) mod period;
pub(crate) mod protect;
pub(crate) mod retry;
pub(crate) mod run_end;
pub(crate) mod run_info;
pub(crate) mod schedule;
#[cfg(all(test, feature = "cron"))]
mod schedule_tests;
#[cfg(feature = "cron")]
mod searches;
pub(crate) mod start;
pub(crate) mod status_names;
pub(crate) mod unused_steps;
pub(crate) mod work;
#[cfg(feature = "cron")]
mod zones;
