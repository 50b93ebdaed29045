//! The dashboard, through HTTP requests and in a browser.

mod actions;
#[cfg(all(unix, feature = "servers"))]
mod browser;
mod client;
mod failures;
mod jobs;
mod long_history;
mod pages;
