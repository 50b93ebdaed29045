//! The span of a run, the metrics, and the manual's alert rules. They have a process of their own,
//! because the recorder is global.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

#[cfg(feature = "servers")]
mod alerts;
mod events;
mod lifetime;

use std::sync::LazyLock;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

const MANUAL: &str = include_str!("../../../fence-runtime/docs/monitoring.md");

/// The first call installs the recorder.
fn scrape() -> String {
    static RECORDER: LazyLock<PrometheusHandle> =
        LazyLock::new(|| PrometheusBuilder::new().install_recorder().unwrap());
    RECORDER.render()
}
