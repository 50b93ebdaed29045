//! The span of a run, the metrics, and the manual's alert rules. They have a process of their own,
//! because the recorder is global.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

#[cfg(feature = "servers")]
mod alerts;
mod events;
mod label;
mod lifetime;
mod lost_work;
mod paging;
mod promtool;
mod span_status;

use std::{
    fs,
    sync::{Arc, LazyLock, Once},
};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tracing_subscriber::prelude::*;

const MANUAL: &str = include_str!("../../../fence-runtime/docs/monitoring.md");
const RULES: &str = include_str!("../../../examples/alerts.yml");

/// The first call installs the recorder.
fn scrape() -> String {
    static RECORDER: LazyLock<PrometheusHandle> =
        LazyLock::new(|| PrometheusBuilder::new().install_recorder().unwrap());
    RECORDER.render()
}

/// The warnings and errors of all tests so far. The first call installs the subscriber.
fn warnings() -> String {
    const LOG: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/telemetry.log");
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let writer = Arc::new(fs::File::create(LOG).unwrap());
        let log =
            tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(writer);
        log.finish().with(span_status::Statuses).init();
    });
    String::from_utf8_lossy(&fs::read(LOG).unwrap()).into_owned()
}
