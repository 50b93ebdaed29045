//! The three kinds of metric, each with a name and a description. Without the feature `metrics`
//! they do nothing.
#![cfg_attr(not(feature = "metrics"), allow(dead_code, unused_variables))]

use std::{sync::Arc, time::Duration};

/// Prometheus uses `job` for the scrape target, and would rename that label.
const JOB: &str = "job_name";

/// Which series of a metric an event belongs to.
#[derive(Clone, Copy)]
pub(super) struct Series<'a> {
    pub(super) fence: Option<&'a Arc<str>>,
    pub(super) job: &'a Arc<str>,
}

#[cfg(feature = "metrics")]
impl Series<'_> {
    fn labels(self, outcome: Option<&'static str>) -> Vec<metrics::Label> {
        let fence = self.fence.map(|label| metrics::Label::new("fence", label.clone()));
        let job = metrics::Label::new(JOB, self.job.clone());
        let outcome = outcome.map(|outcome| metrics::Label::new("outcome", outcome));
        fence.into_iter().chain([job]).chain(outcome).collect()
    }
}

pub(super) struct Counter(pub(super) &'static str, pub(super) &'static str);

impl Counter {
    pub(super) fn describe(&self) {
        #[cfg(feature = "metrics")]
        metrics::describe_counter!(self.0, self.1);
    }

    pub(super) fn add(&self, series: Series<'_>, count: u64) {
        #[cfg(feature = "metrics")]
        metrics::counter!(self.0, series.labels(None)).increment(count);
    }

    pub(super) fn add_outcome(&self, series: Series<'_>, outcome: &'static str, count: u64) {
        #[cfg(feature = "metrics")]
        metrics::counter!(self.0, series.labels(Some(outcome))).increment(count);
    }
}

pub(super) struct Gauge(pub(super) &'static str, pub(super) &'static str);

impl Gauge {
    pub(super) fn describe(&self) {
        #[cfg(feature = "metrics")]
        metrics::describe_gauge!(self.0, self.1);
    }

    pub(super) fn set(&self, series: Series<'_>, value: Duration) {
        #[cfg(feature = "metrics")]
        metrics::gauge!(self.0, series.labels(None)).set(value);
    }
}

pub(super) struct Histogram(pub(super) &'static str, pub(super) &'static str);

impl Histogram {
    pub(super) fn describe(&self) {
        #[cfg(feature = "metrics")]
        metrics::describe_histogram!(self.0, self.1);
    }

    pub(super) fn record(&self, series: Series<'_>, value: Duration) {
        #[cfg(feature = "metrics")]
        metrics::histogram!(self.0, series.labels(None)).record(value);
    }
}
