//! Where a run is reported, apart from the log and the metrics.

use std::sync::Arc;

use tracing::{Id, Span};

use super::given_up::{GivenUp, Hook};

/// The default is that of `Fence::run`, whose span is a child of its caller's.
#[derive(Clone, Default)]
pub(crate) struct Reporting {
    /// The run can outlive its caller, so its span is a root.
    pub(crate) is_detached: bool,
    /// The caller's span. Only its ID is kept, so that it can close.
    pub(crate) follows_from: Option<Id>,
    /// A scheduler or `repeat` starts the job again after a failure.
    pub(crate) is_retried: bool,
    pub(crate) hook: Option<Arc<Hook>>,
}

impl Reporting {
    /// For runs that the current span starts and does not wait for.
    pub(crate) fn detached(is_retried: bool) -> Self {
        let follows_from = Span::current().id();
        Self { is_detached: true, follows_from, is_retried, ..Self::default() }
    }

    /// Call it once the database has stored that the work is given up.
    pub(crate) fn given_up(&self, event: GivenUp) {
        if let Some(hook) = &self.hook {
            hook.send(event);
        }
    }
}
