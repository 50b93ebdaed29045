//! What a job and its telemetry know about their run.

use std::sync::Arc;

use super::period::Period;

#[derive(Clone, Debug, Default)]
pub(crate) struct RunInfo {
    /// The option `name`, or the function's name.
    pub(crate) job: Arc<str>,
    /// A pause of one of these also stops the run.
    pub(crate) other_names: Vec<Arc<str>>,
    pub(crate) work_key: Option<Arc<str>>,
    /// `None` if attempts are not counted.
    pub(crate) attempt: Option<u32>,
    pub(crate) period: Option<Period>,
    pub(crate) rerun_id: Option<String>,
    pub(crate) is_continuous: bool,
    /// The backoff once the run has recorded a step. `None` if there is no earlier failure or
    /// postponement to clear then.
    #[cfg_attr(not(feature = "steps"), allow(dead_code))]
    pub(crate) backoff_after_progress: Option<i64>,
}
