//! Asks for confirmation, and shows progress, on standard error.

use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::{
    exit::{Exit, Result},
    output::log,
};

/// How often progress is logged without a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn confirm(effect: &str) -> Result<()> {
    confirm_or(effect, "add --yes").await
}

/// `alternative` is the advice for a script.
pub(crate) async fn confirm_or(effect: &str, alternative: &str) -> Result<()> {
    log(effect);
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let message = format!(
            "nothing was changed, because there is no terminal to confirm on: {alternative}"
        );
        return Err(Exit::NotConfirmed.because(message));
    }
    let _ = write!(io::stderr(), "Continue? [y/N] ");
    match tokio::task::spawn_blocking(|| io::stdin().lines().next()).await {
        Ok(Some(Ok(line))) if matches!(&*line.trim().to_lowercase(), "y" | "yes") => Ok(()),
        _ => Err(Exit::NotConfirmed.because("not confirmed; nothing was changed")),
    }
}

/// A bar on a terminal, and otherwise a line now and then.
pub(crate) struct Progress {
    bar: ProgressBar,
    logged: Instant,
}

impl Progress {
    pub(crate) fn new(doing: &'static str, total: u64) -> Self {
        let style = ProgressStyle::with_template("{msg} {bar:40} {pos}/{len}, {elapsed}");
        let bar = ProgressBar::new(total).with_message(doing);
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        Self { bar: bar.with_finish(ProgressFinish::AndClear), logged: Instant::now() }
    }

    pub(crate) fn set(&mut self, done: u64) {
        self.bar.set_position(done);
        self.bar.tick();
        if self.bar.is_hidden() && self.logged.elapsed() >= LOG_INTERVAL {
            self.logged = Instant::now();
            let total = self.bar.length().unwrap_or(0);
            log(&format!("{}: {done} of {total} done", self.bar.message()));
        }
    }

    pub(crate) fn log(&self, message: &str) {
        self.bar.suspend(|| log(message));
    }
}
