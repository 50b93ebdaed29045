//! Runs the `fence` command against real databases:
//! `cargo test --workspace --features servers --test cli`.

// Some functions and imports serve only the tests that need a server, a shell or a terminal.
#![cfg_attr(not(all(target_os = "linux", feature = "servers")), allow(dead_code, unused_imports))]

mod actions;
mod advice;
mod cancel;
mod causes;
#[cfg(feature = "servers")]
mod certificates;
mod clock;
mod cron;
mod dashboard;
mod disabled;
mod dismissal;
mod doctor;
#[cfg(all(target_os = "linux", feature = "servers"))]
mod dumps;
mod failing;
mod incident;
mod jobs;
mod lost_commits;
mod on_call;
mod optional_job;
mod protection;
mod raise_floor;
mod raise_floor_races;
mod reading;
mod running;
mod scale;
mod second_fence;
mod setup;
mod slow_reports;
mod support;
mod uninstall;
mod verdict;
mod wording;
