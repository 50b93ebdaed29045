//! Shows the library's warnings on standard error.

use std::{
    fmt,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

use crate::output::log;

static SKIPPED_MIGRATION: AtomicBool = AtomicBool::new(false);

pub(crate) fn show() {
    let _ = tracing::subscriber::set_global_default(Warnings);
}

/// `build` only warns about a migration that a service can start without.
pub(crate) fn skipped_migration() -> bool {
    SKIPPED_MIGRATION.load(Relaxed)
}

struct Warnings;

impl Subscriber for Warnings {
    /// Not sqlx's: it logs unknown URL parameters with their values, which may be passwords.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN && metadata.target().starts_with("fence_runtime")
    }

    fn event(&self, event: &Event<'_>) {
        SKIPPED_MIGRATION.fetch_or(event.metadata().target() == "fence_runtime::migrate", Relaxed);
        let mut line = "warning:".to_owned();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => line += &format!(" {value:?}"),
            name => line += &format!("; {name}: {value:?}"),
        });
        log(&line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
