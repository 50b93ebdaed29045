//! The dashboard, through HTTP requests and in a browser.

mod actions;
#[cfg(unix)]
mod browser;
mod client;
mod jobs;
mod pages;
