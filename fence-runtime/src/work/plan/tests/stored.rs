//! The rows of one lease, in memory. The tests on databases check the SQL that this stands in for.

use super::table::show;
use crate::{
    base::model::{completion::Completion, period::Times},
    work::plan::{
        changes::{Changes, Transition},
        rows::{NameRow, ScheduleRow, Span, WorkRow, WorkState},
        snapshot::{Details, LeaseState, Snapshot},
    },
};

pub(super) const LEASE: &str = "tenant";

#[derive(Default)]
pub(super) struct Stored {
    pub(super) now: i64,
    pub(super) lease: LeaseState,
    pub(super) schedules: Vec<ScheduleRow>,
    pub(super) work: Vec<WorkRow>,
    pub(super) completions: Vec<Completion>,
    pub(super) names: Vec<NameRow>,
    pub(super) spans: Vec<Span>,
}

impl Stored {
    pub(super) fn read(&self, job: &str, with_details: bool) -> Snapshot {
        let name = self.names.iter().find(|it| it.job == job).cloned();
        let id = name.as_ref().map(|it| it.schedule_id);
        let names = self.names.iter().filter(|it| Some(it.schedule_id) == id && it.job != job);
        let spans = self.spans.iter().filter(|it| Some(it.schedule_id) == id);
        Snapshot {
            now: self.now,
            lease_name: LEASE.into(),
            lease: Some(self.lease.clone()),
            name,
            other_names: names.map(|it| it.job.as_str().into()).collect(),
            schedule: self.schedules.iter().find(|it| Some(it.schedule_id) == id).cloned(),
            has_other_jobs: self.schedules.iter().any(|it| Some(it.schedule_id) != id),
            work: self.work.iter().filter(|it| it.schedule_id == id).cloned().collect(),
            completions: self.completions.clone(),
            details: with_details.then(|| Details {
                spans: spans.cloned().collect(),
                jobs: self.schedules.clone(),
                names: self.names.clone(),
                has_dismissed_steps: self.work.iter().any(|it| it.has_steps),
                ..Details::default()
            }),
            ..Snapshot::default()
        }
    }

    /// Stores the changes, and describes the work that they pass over or reopen.
    pub(super) fn apply(&mut self, mut changes: Changes) -> Vec<String> {
        let mut events = Vec::new();
        self.names.retain(|old| changes.names.iter().all(|new| new.job != old.job));
        self.names.extend(changes.names);
        if let Some(change) = changes.schedule {
            self.schedules.retain(|it| it.schedule_id != change.row.schedule_id);
            self.schedules.push(ScheduleRow { version: changes.version, ..change.row });
            self.spans.retain(|it| !change.removed_spans.contains(it));
            self.spans.extend(change.added_spans);
            self.spans.sort_by_key(|it| it.ends_at);
            if let Some((from, to)) = change.reopened {
                let is_inside =
                    |row: &WorkRow| row.period_end.is_some_and(|at| from < at && at <= to);
                let reopened = self.work.extract_if(.., |row| row.attempts == 0 && is_inside(row));
                events.extend(reopened.map(|row| format!("unlists {}", unit(&row))));
            }
            let is_taken = |row: &WorkRow| {
                self.completions.iter().any(|it| Some(&it.key) == row.last_key.as_ref())
            };
            let conflicts = change.conflicts.into_iter().filter(is_taken);
            changes.work.extend(conflicts.map(|row| (Transition::Add, row)));
        }
        for (transition, mut row) in changes.work {
            if let Transition::CancelRequest(_) = transition {
                events.push("cancels the request".into());
                row.request_id = None;
            } else if row.state == WorkState::Unfinished && transition != Transition::Remove {
                events.push(format!("lists {} as {}", unit(&row), row.cause.unwrap().as_str()));
                // The log has such work too, and one event is enough.
                changes.skips.retain(|skip| {
                    row.with_key(&skip.key).is_none() && row.last_key.as_ref() != Some(&skip.key)
                });
            }
            self.work.retain(|it| it.work_key != row.work_key);
            if transition != Transition::Remove {
                self.work.push(WorkRow { version: changes.version, ..row });
            }
        }
        for skip in changes.skips {
            let verb = if skip.is_given_up { "gives up" } else { "skips" };
            events.push(format!("{verb} {}", skip.times.map_or(skip.key, period)));
        }
        events
    }
}

/// The row's period, or else its key.
pub(super) fn unit(row: &WorkRow) -> String {
    row.times().map_or_else(|| row.work_key.clone(), period)
}

fn period(times: Times) -> String {
    format!("{}..{}", show(times.previous), show(times.at))
}
