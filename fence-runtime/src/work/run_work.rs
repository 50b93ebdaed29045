//! The work of one run, which supplies the lease with the statements for its rows.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use super::sql::{
    history::{FIND_SUCCESS, LOG_LATE_ERROR, LOG_LOST},
    steps,
    transitions::{self, FIND_GIVEN_UP, FIND_HELD_BACK, FIND_SAME_WORK, READ_ATTEMPT},
};
use crate::{
    base::model::{run_end::RunEnd, unused_steps::UnusedSteps},
    db::{
        AfterRelease, Bookkeeping, Claim, Identity, List, Response, Statement, Values, WorkStart,
        values,
    },
    work::plan::attempt::Attempt,
};

#[derive(Debug, Default)]
pub(crate) struct RunWork {
    /// What the acquire stores. `None` for a job without a work key whose attempts are not counted.
    pub(crate) attempt: Option<Arc<Attempt>>,
    /// No plan has read the row of this `once` work, so the acquire checks that it may start.
    pub(crate) checks_row: bool,
    /// If the lease is held, the acquire finds out whether that is for this work.
    pub(crate) checks_holder: bool,
    /// The run has read its steps.
    pub(crate) has_read_steps: AtomicBool,
    pub(crate) unused_steps: UnusedSteps,
}

impl RunWork {
    pub(crate) fn of(id: &Identity) -> &Self {
        (&*id.bookkeeping as &dyn Any).downcast_ref().expect("every run is acquired with its work")
    }

    /// Whether the work is known to have used steps, in this run or an earlier one.
    pub(crate) fn has_steps(&self) -> bool {
        self.has_read_steps.load(SeqCst)
            || self.attempt.as_ref().is_some_and(|it| it.row().has_steps)
    }

    /// For a rerun, this is not the key of its completion record.
    pub(super) fn work_key(&self) -> Option<&str> {
        self.attempt.as_ref()?.row().public_key()
    }

    /// Whether the work may not start, if the acquire has stored this attempt.
    fn is_outdated(&self, attempt: Option<i64>, is_held_back: bool) -> bool {
        is_held_back || (self.attempt.is_some() && attempt.is_none())
    }

    fn has_history(&self) -> bool {
        self.attempt.as_ref().is_some_and(|it| it.history.is_some())
    }
}

impl Bookkeeping for RunWork {
    fn after_take(&self, claim: &Claim, holder: &str) -> List {
        self.attempt.iter().map(|attempt| transitions::start(claim, attempt, holder)).collect()
    }

    fn after_acquire(&self, claim: &Claim, holder: &str, values: &Values) -> List {
        let mut list = self.after_take(claim, holder);
        if let Some(attempt) = &self.attempt {
            let key = &attempt.row().work_key;
            let run = values!(lease: claim.name, owner: claim.owner, work_key: key);
            list = list.and(&[READ_ATTEMPT], &run).and_if(self.has_history(), &[LOG_LOST], &run);
        }
        list = list.and_if(self.checks_row, &[FIND_HELD_BACK], values);
        list.and_if(self.checks_holder, &[FIND_SAME_WORK], values)
    }

    fn read_start(&self, response: &Response) -> sqlx::Result<WorkStart> {
        let attempt = response.int("attempts")?;
        // Only a plan can decide whether such work starts.
        let is_held_back = response.int("is_held_back")? == Some(1);
        Ok(WorkStart {
            attempt,
            has_earlier_steps: response.int("has_earlier_steps")? == Some(1),
            is_outdated: self.is_outdated(attempt, is_held_back),
            is_held_for_same_work: response.int("is_same_work")?.is_some(),
        })
    }

    fn after_record(&self, id: &Identity) -> List {
        steps::prune(id)
    }

    fn after_success(&self, id: &Identity) -> List {
        self.attempt.iter().map(|attempt| transitions::succeed(id, attempt)).collect()
    }

    fn log_success(&self, id: &Identity) -> List {
        match self.attempt.as_ref().and_then(|it| it.history) {
            Some(history) => transitions::log_success(id, history, self.unused_steps.note()),
            None => List::default(),
        }
    }

    fn find_success(&self) -> Option<Statement> {
        self.has_history().then_some(FIND_SUCCESS)
    }

    fn log_late_error(&self, values: &Values) -> List {
        List::default().and_if(self.has_history(), &[LOG_LATE_ERROR], values)
    }

    fn after_release(&self, claim: &Claim, end: Option<&RunEnd>) -> AfterRelease {
        let Some(attempt) = &self.attempt else { return AfterRelease::default() };
        let statements = transitions::after_release(claim, attempt, end);
        let find_given_up = statements.has(&[FIND_GIVEN_UP]).then_some(FIND_GIVEN_UP);
        AfterRelease { statements, find_given_up }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::plan::{
        attempt::RowState,
        rows::{WorkKind, WorkRow},
    };

    #[test]
    fn work_is_outdated_if_it_is_held_back_or_its_attempt_was_not_stored() {
        let row = WorkRow::new("lease", "job", WorkKind::Once, "key", 0);
        let attempt = Some(Attempt::unplanned(RowState::Unplanned, row, None).into());
        let counted = RunWork { attempt, ..RunWork::default() };
        assert!(!counted.is_outdated(Some(1), false));
        assert!(counted.is_outdated(None, false));
        assert!(counted.is_outdated(Some(1), true));
        assert!(!RunWork::default().is_outdated(None, false));
        assert!(RunWork::default().is_outdated(None, true));
    }
}
