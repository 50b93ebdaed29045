//! Passes a run's verdict to its release and its metrics, also if the caller drops the run.

use std::{fmt::Display, sync::atomic::Ordering::SeqCst};

use tokio::time::Instant;
use tracing::{Span, warn};

use super::{
    ending::{Judged, error_text, message_of},
    log,
};
use crate::{
    base::{
        limits::LONGEST_NOTE,
        model::run_end::{RunEnd, WorkEnd, outcome},
        telemetry::mark_failed,
    },
    lease::{
        keeper::Ending,
        run_state::{JobEnd, Report, Verdict, loss::Loss},
        state::active_run::{Holding, Run},
    },
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::run";
/// What the column has room for after the longest word.
const LONGEST_CAUSE: usize = LONGEST_NOTE - "panicked: ".len();

/// A run whose job has started.
pub(super) struct Started<'h> {
    holding: &'h mut Holding,
    pub(super) span: Span,
    since: Instant,
}

impl<'h> Started<'h> {
    pub(super) fn new(holding: &'h mut Holding) -> Self {
        let run = holding.run();
        let Run { id, info, reporting, .. } = &**run;
        let work_key = info.work_key.as_deref();
        let span = run.telemetry().run_span(
            &info.job,
            &id.name,
            id.token,
            work_key,
            info.attempt,
            reporting,
        );
        Self { holding, span, since: Instant::now() }
    }

    pub(super) fn finish<T, E: Display>(self, verdict: &Verdict, judged: &Judged<T, E>) {
        match judged {
            Ok(Ok(_)) => self.report(verdict, &""),
            Ok(Err(error)) => self.report(verdict, error),
            Err(panic) => self.report(verdict, &message_of(panic)),
        }
    }

    fn report(mut self, verdict: &Verdict, error: &dyn Display) {
        let ending = self.ending(verdict, error);
        let run = self.holding.run();
        self.span.in_scope(|| log::end(run, verdict, error, ending.given_up.is_some()));
        let has_failed = match verdict.work {
            WorkEnd::Failed | WorkEnd::GivenUp(_) => true,
            WorkEnd::Lost => {
                !matches!(&verdict.report, Report::Lost(loss) if loss.is_by_newer_generation())
            }
            WorkEnd::Succeeded | WorkEnd::Postponed(_) | WorkEnd::Interrupted => false,
        };
        // Given-up work has one more line to log, and marks the span afterwards.
        if has_failed && ending.given_up.is_none() {
            mark_failed(&self.span);
        }
        run.reporting.count_run(verdict.work);
        self.store(ending);
    }

    fn ending(&self, verdict: &Verdict, error: &dyn Display) -> Ending {
        let outcome = match (verdict.outcome, &verdict.report) {
            (word @ (outcome::FAILED | outcome::PANICKED | outcome::UNKNOWN), _) => {
                format!("{word}: {}", error_text(self.holding.run(), error, LONGEST_CAUSE))
            }
            // Any other loss looks like a crash, because the database has ended the run.
            (word, Report::Lost(loss)) if loss.is_deliberate() => format!("{word}: {loss}"),
            (word, _) => word.to_owned(),
        };
        let end = RunEnd { outcome, work: verdict.work };
        Ending { given_up: log::given_up(self.holding.run(), &end, error, &self.span), end }
    }

    fn store(&mut self, ending: Ending) {
        let run = self.holding.run();
        let outcome = match ending.end.outcome.as_str() {
            outcome::LOST if run.lease.loss() == Some(Loss::Outdated) => outcome::SUPERSEDED,
            outcome => outcome,
        };
        run.telemetry().run_ended(&run.info.job, outcome, self.since.elapsed());
        self.holding.ending = Some(Box::new(ending));
    }
}

impl Drop for Started<'_> {
    fn drop(&mut self) {
        if self.holding.ending.is_some() {
            return;
        }
        let verdict = self.holding.run().state.read(|state| state.verdict(JobEnd::Cancelled));
        self.store(self.ending(&verdict, &"the run was dropped"));
        let run = self.holding.run();
        if run.is_under_test.load(SeqCst) {
            return;
        }
        let _entered = run.telemetry().fence_span().entered();
        warn!(
            target: TARGET, lease = %run.id.name, token = %run.id.token, job = &*run.info.job,
            "the run was dropped, which cancels its job. Use `Fence::start` for a run that must \
             outlive its caller, and await `Fence::shutdown` before `main` returns"
        );
    }
}
