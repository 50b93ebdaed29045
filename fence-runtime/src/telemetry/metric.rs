//! The three kinds of metric, each with a name and a description. Without the feature `metrics`
//! they do nothing.
#![cfg_attr(not(feature = "metrics"), allow(dead_code, unused_variables))]

use std::{sync::Arc, time::Duration};

/// Prometheus uses `job` for the scrape target, and would rename that label.
const JOB: &str = "job_name";

pub(super) struct Counter(pub(super) &'static str, pub(super) &'static str);

impl Counter {
    pub(super) fn describe(&self) {
        #[cfg(feature = "metrics")]
        metrics::describe_counter!(self.0, self.1);
    }

    pub(super) fn add(&self, job: &Arc<str>, count: u64) {
        #[cfg(feature = "metrics")]
        metrics::counter!(self.0, JOB => job.clone()).increment(count);
    }

    pub(super) fn add_outcome(&self, job: &Arc<str>, outcome: &'static str, count: u64) {
        #[cfg(feature = "metrics")]
        metrics::counter!(self.0, JOB => job.clone(), "outcome" => outcome).increment(count);
    }
}

pub(super) struct Gauge(pub(super) &'static str, pub(super) &'static str);

impl Gauge {
    pub(super) fn describe(&self) {
        #[cfg(feature = "metrics")]
        metrics::describe_gauge!(self.0, self.1);
    }

    pub(super) fn set(&self, job: &Arc<str>, value: Duration) {
        #[cfg(feature = "metrics")]
        metrics::gauge!(self.0, JOB => job.clone()).set(value);
    }
}

pub(super) struct Histogram(pub(super) &'static str, pub(super) &'static str);

impl Histogram {
    pub(super) fn describe(&self) {
        #[cfg(feature = "metrics")]
        metrics::describe_histogram!(self.0, self.1);
    }

    pub(super) fn record(&self, job: &Arc<str>, value: Duration) {
        #[cfg(feature = "metrics")]
        metrics::histogram!(self.0, JOB => job.clone()).record(value);
    }
}
