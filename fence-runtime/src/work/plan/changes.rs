//! The rows that a plan writes, apart from the attempt that it starts.

use super::{
    conflict::Sighting,
    phase::Phase,
    retirement::Absence,
    rows::{NEW, NameRow, ScheduleRow, Span, WorkKind, WorkRow, WorkState, new_version},
    snapshot::Snapshot,
};
use crate::base::model::{period::Times, status_names::UnfinishedCause};

#[derive(Clone, Debug)]
pub(crate) struct Changes {
    /// The new version of every row that is written.
    pub(crate) version: i64,
    /// If there is one, the other changes apply only if it does.
    pub(crate) schedule: Option<ScheduleChange>,
    /// The names to bind, all to one schedule row.
    pub(crate) names: Vec<NameRow>,
    /// The `schedule_id` of a row that has only shown an error, and is no longer needed.
    pub(crate) placeholder: Option<i64>,
    /// The row that the job had before a late `renamed_from`. It has no period.
    pub(crate) abandoned: Option<ScheduleRow>,
    /// Each row has its new values, and the version that was read.
    pub(crate) work: Vec<(Transition, WorkRow)>,
    pub(crate) skips: Vec<Skip>,
    /// The schedule has given up a period since its last success. It only affects the log.
    pub(crate) follows_failure: bool,
    /// The name that the job's row had with another schedule, unless `renamed_from` has that name.
    /// It is only logged.
    pub(crate) undeclared_name: Option<String>,
    /// A name in `renamed_from` that stays another job, because this one has periods of its own. It
    /// is only logged.
    pub(crate) late_former_name: Option<String>,
    /// These are stored apart from the rest, because a failure to store them must stop no job.
    pub(crate) sightings: Vec<Sighting>,
}

#[derive(Clone, Debug)]
pub(crate) struct ScheduleChange {
    /// `None` registers the job.
    pub(crate) read: Option<ScheduleRow>,
    pub(crate) row: ScheduleRow,
    pub(crate) removed_spans: Vec<Span>,
    pub(crate) added_spans: Vec<Span>,
    /// The missed work between these times is due again, because the clock has gone back.
    pub(crate) reopened: Option<(i64, i64)>,
    /// The untried periods that this retirement has listed need a retry with their key.
    pub(crate) absence: Option<Absence>,
    /// A row for each new period whose key another job may have. The database adds it only if that
    /// is so, because both jobs may be storing that key at this moment.
    pub(crate) conflicts: Vec<WorkRow>,
}

/// The transitions of a work row that need no lease. See
/// [`transitions`](crate::work::sql::transitions).
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Transition {
    Add,
    Lose,
    PassOver,
    Reopen,
    /// With the reason, for the log and the history.
    CancelRequest(String),
    Adopt,
    Remove,
}

/// Work that will not run, for the log and the history.
#[derive(Clone, Debug)]
pub(crate) struct Skip {
    pub(crate) key: String,
    pub(crate) times: Option<Times>,
    /// It has run, so it is not merely skipped.
    pub(crate) is_given_up: bool,
    pub(crate) why: String,
}

impl Skip {
    pub(crate) fn of(row: &WorkRow, why: &str) -> Self {
        let (key, why) = (row.work_key.clone(), why.to_owned());
        Self { key, times: row.times(), is_given_up: row.attempts > 0, why }
    }
}

/// Why work is given up after `max_attempts`.
pub(crate) fn exhausted(row: &WorkRow) -> String {
    format!("attempt {} was the last one allowed", row.attempts)
}

impl ScheduleChange {
    /// Changes only the row itself.
    pub(super) fn of_row(read: ScheduleRow, row: ScheduleRow) -> Self {
        Self {
            read: Some(read),
            row,
            removed_spans: Vec::new(),
            added_spans: Vec::new(),
            reopened: None,
            absence: None,
            conflicts: Vec::new(),
        }
    }

    /// Whether more changes than the columns that a run on time moves.
    pub(crate) fn is_revision(&self) -> bool {
        let Some(read) = &self.read else { return false };
        *read
            != ScheduleRow {
                assigned_until: read.assigned_until,
                last_key: read.last_key.clone(),
                ordinal: read.ordinal,
                next_due_at: read.next_due_at,
                succeeded_at: read.succeeded_at,
                on_track_at: read.on_track_at,
                overdue_at: read.overdue_at,
                ..self.row.clone()
            }
    }

    /// A plan can repeat what it learns of successes, so that alone is not worth a write.
    fn is_empty(&self) -> bool {
        self.read.as_ref().is_some_and(|read| {
            let (succeeded_at, on_track_at) = (read.succeeded_at, read.on_track_at);
            *read == ScheduleRow { succeeded_at, on_track_at, ..self.row.clone() }
        })
    }
}

impl Changes {
    pub(crate) fn new() -> Self {
        Self {
            version: new_version(),
            schedule: None,
            names: Vec::new(),
            placeholder: None,
            abandoned: None,
            work: Vec::new(),
            skips: Vec::new(),
            follows_failure: false,
            undeclared_name: None,
            late_former_name: None,
            sightings: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.schedule.as_ref().is_none_or(ScheduleChange::is_empty)
            && self.names.is_empty()
            && self.work.is_empty()
            && self.skips.is_empty()
    }

    /// Whether they end the attempts at some work.
    pub(crate) fn gives_up(&self) -> bool {
        self.skips.iter().any(|skip| skip.is_given_up)
    }

    /// Stops trying an open row that is not running. A pending request goes on, unless it has used
    /// up its attempts.
    pub(super) fn pass_over(&mut self, of: &Snapshot, mut row: WorkRow, cause: UnfinishedCause) {
        row.outcome = of.outcome(&row);
        // A failed extra run does not make its job unhealthy.
        row.cause = (row.required || row.kind != WorkKind::Extra).then_some(cause);
        row.state = if row.request_id.is_some() { WorkState::Waiting } else { row.closed_state() };
        let is_pruned = row.state == WorkState::Dropped
            && row.attempts == 0
            && cause != UnfinishedCause::Retired;
        self.work.extend(match (row.version == NEW, is_pruned) {
            (true, true) => None,
            (true, false) => Some((Transition::Add, row)),
            (false, true) => Some((Transition::Remove, row)),
            (false, false) => Some((Transition::PassOver, row)),
        });
    }

    /// Takes an untried period off the list of unfinished work, because its job has returned before
    /// the period's delay has passed.
    pub(super) fn reopen(&mut self, row: WorkRow) {
        let row = WorkRow { state: WorkState::Waiting, cause: None, ..row };
        self.work.push((Transition::Reopen, row));
    }

    pub(super) fn give_up(&mut self, snapshot: &Snapshot, row: WorkRow) {
        self.skips.push(Skip::of(&row, &exhausted(&row)));
        self.pass_over(snapshot, WorkRow { request_id: None, ..row }, UnfinishedCause::GivenUp);
    }

    /// Stores an open row that does not start now, if it is new or changed, or its attempt is
    /// certainly lost.
    pub(super) fn keep_waiting(&mut self, snapshot: &Snapshot, row: WorkRow) {
        if row.version == NEW {
            self.work.push((Transition::Add, row));
        } else if matches!(row.phase(), Phase::Lost(_)) && !snapshot.may_still_commit(&row) {
            self.work.push((Transition::Lose, WorkRow { outcome: snapshot.outcome(&row), ..row }));
        } else if !snapshot.work.contains(&row) {
            self.work.push((Transition::Adopt, row));
        }
    }
}
