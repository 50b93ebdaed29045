//! Shows the library's warnings, and the progress of its import, on standard error.

use std::{
    fmt,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

use crate::output::{count, log};

const MIGRATE: &str = "fence_runtime::migrate";

static SKIPPED_MIGRATION: AtomicBool = AtomicBool::new(false);
static IMPORTED_ROWS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn show() {
    let _ = tracing::subscriber::set_global_default(Warnings);
}

/// `build` only warns about a migration that a service can start without.
pub(crate) fn skipped_migration() -> bool {
    SKIPPED_MIGRATION.load(Relaxed)
}

/// Shows each number once, although `Admin::import` both logs it and passes it to its callback.
pub(crate) fn show_import(rows: u64) {
    if IMPORTED_ROWS.fetch_max(rows, Relaxed) < rows {
        log(&format!("importing: {} so far", count(rows as usize, "row")));
    }
}

fn is_progress(metadata: &Metadata<'_>) -> bool {
    *metadata.level() == Level::INFO
        && metadata.target() == MIGRATE
        && metadata.fields().field("rows").is_some()
}

struct Warnings;

impl Subscriber for Warnings {
    /// Not sqlx's: it logs unknown URL parameters with their values, which may be passwords.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_ours = metadata.target().starts_with("fence_runtime");
        is_ours && *metadata.level() <= Level::WARN || is_progress(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if is_progress(event.metadata()) {
            return event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
                if let ("rows", Ok(rows)) = (field.name(), format!("{value:?}").parse()) {
                    show_import(rows);
                }
            });
        }
        SKIPPED_MIGRATION.fetch_or(event.metadata().target() == MIGRATE, Relaxed);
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
