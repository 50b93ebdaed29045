//! The dashboard, through HTTP requests and in a browser.

mod actions;
#[cfg(all(unix, feature = "servers"))]
mod browser;
#[cfg(all(unix, feature = "servers"))]
mod chromium;
mod client;
mod effects;
mod facts;
mod failures;
mod incidents;
mod jobs;
mod long_history;
mod pages;
mod stale_forms;
