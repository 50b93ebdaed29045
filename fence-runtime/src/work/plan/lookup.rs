//! Finds the period that a key was given. `Admin` computes none itself.

use super::{
    rows::{ScheduleRow, Span, SpanKind, WorkRow},
    snapshot::Snapshot,
};
use crate::base::model::{period::Times, schedule::Schedule};

/// What a schedule's rows know about a key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum OccurrenceState {
    /// It can run with this period.
    Assigned(Times),
    /// It is due, and its first run is still to come. The period may be only a forecast.
    Waiting(Times),
    /// Since a schedule edit, other occurrences cover its time.
    Replaced,
    BeforeRegistration,
    NeverDue,
}

impl Span {
    fn parsed(&self) -> Option<Schedule> {
        Schedule::parse(self.schedule.as_ref()?).ok()
    }

    pub(super) fn period_of(&self, key: &str) -> Option<Times> {
        let (schedule, first) = (self.parsed()?, self.first_due_at?);
        let at = schedule.find(key).filter(|it| (first..=self.ends_at).contains(&it.at))?.at;
        let times = schedule.times(at);
        Some(if at == first { Times { previous: self.starts_at, ..times } } else { times })
    }
}

impl ScheduleRow {
    /// The assigned spans among the job's `stored` ones, and its open one. Oldest first.
    fn assigned(&self, stored: &[Span]) -> Vec<Span> {
        let assigned = stored.iter().filter(|it| it.kind == SpanKind::Assigned);
        assigned.cloned().chain(self.open_span()).collect()
    }

    pub(crate) fn period_of(&self, spans: &[Span], key: &str) -> Option<Times> {
        self.assigned(spans).iter().rev().find_map(|span| span.period_of(key))
    }

    /// The key of the occurrence whose period ends at this time.
    pub(crate) fn key_at(&self, spans: &[Span], at: i64) -> Option<String> {
        let span =
            self.assigned(spans).into_iter().rfind(|it| it.starts_at < at && at <= it.ends_at)?;
        if span.ends_at == at { span.last_key } else { Some(span.parsed()?.latest(at)?.key) }
    }
}

/// The periods of one job.
pub(crate) struct Ledger<'a> {
    job: &'a ScheduleRow,
    now: i64,
    /// The assigned ones, oldest first.
    spans: Vec<Span>,
    work: &'a [WorkRow],
}

impl<'a> Ledger<'a> {
    /// The snapshot needs its details. `work` must include the rows of the keys that are looked up.
    pub(crate) fn new(snapshot: &Snapshot, job: &'a ScheduleRow, work: &'a [WorkRow]) -> Self {
        let stored = snapshot.details.as_ref().map_or(&[][..], |it| &it.spans);
        Self { job, now: snapshot.now, spans: job.assigned(stored), work }
    }

    /// `recorded` is the key's period by the history or by [`assumed`](Self::assumed). It counts
    /// only for a time that the spans do not have.
    pub(crate) fn find(&self, key: &str, recorded: Option<Times>) -> OccurrenceState {
        let row = self.work.iter().find_map(|row| Some((row, row.period_of(key)?)));
        if let Some((row, times)) = row
            && (row.is_open() && row.attempts == 0 && row.cause.is_none() && row.ordinal.is_some())
        {
            return OccurrenceState::Waiting(times);
        }
        let assigned = || self.spans.iter().rev().find_map(|span| span.period_of(key));
        let recorded = recorded.filter(|it| it.is_empty() || self.has_pruned(it.at));
        // Work that has started can be half done, even if its period is empty.
        let has_started = row.is_some_and(|(row, _)| row.attempts > 0);
        match row.map(|it| it.1).or_else(assigned).or(recorded) {
            Some(times) if times.is_empty() && !has_started => OccurrenceState::Replaced,
            Some(times) => OccurrenceState::Assigned(times),
            None => self.unassigned(key).unwrap_or(OccurrenceState::NeverDue),
        }
    }

    /// Where the oldest known period starts.
    fn known_from(&self) -> Option<i64> {
        self.spans.first().map(|it| it.starts_at).or(self.job.registered_at).or(self.job.due_after)
    }

    /// Whether the spans lack this time: it is from before an upgrade, or many edits ago.
    fn has_pruned(&self, at: i64) -> bool {
        let is_inside = |span: &Span| span.starts_at < at && at <= span.ends_at;
        Some(at) <= self.known_from()
            || self.spans.iter().any(|span| span.schedule.is_none() && is_inside(span))
    }

    fn unassigned(&self, key: &str) -> Option<OccurrenceState> {
        let schedule = self.job.parsed()?;
        let at = schedule.find(key)?.at;
        match self.job.first_unassigned(&schedule)?.at {
            _ if at > self.now => None,
            first if at == first => {
                Some(OccurrenceState::Waiting(self.job.next_period(&schedule, at)))
            }
            first if at > first => Some(OccurrenceState::Waiting(schedule.times(at))),
            _ if self.job.skipped_key.as_deref() == Some(key) => Some(OccurrenceState::Replaced),
            _ => {
                (Some(at) <= self.job.registered_at).then_some(OccurrenceState::BeforeRegistration)
            }
        }
    }

    /// The period of a key from before the oldest span, if that span's schedule applied then too.
    pub(crate) fn assumed(&self, key: &str, is_done: bool) -> Option<Times> {
        let schedule = self.spans.first().map_or_else(|| self.job.parsed(), Span::parsed)?;
        let at = schedule.find(key)?.at;
        let has_existed = is_done || Some(at) > self.job.registered_at;
        (Some(at) <= self.known_from() && has_existed).then(|| schedule.times(at))
    }

    /// The current schedule, and the earlier ones with the first occurrence of each.
    pub(crate) fn schedules(&self) -> impl Iterator<Item = (Schedule, i64)> {
        let spans = self.spans.iter().filter_map(|it| it.parsed().zip(it.first_due_at));
        let ranges = self.work.iter().filter_map(|it| it.range_schedule().zip(it.first_due_at));
        self.job.parsed().map(|it| (it, self.now)).into_iter().chain(spans).chain(ranges)
    }

    /// The keys that the rows name.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        let occurrences = self.work.iter().filter(|row| row.times().is_some());
        occurrences.map(|row| &row.work_key).chain(&self.job.last_key).chain(&self.job.skipped_key)
    }

    /// A new work row for a past occurrence.
    pub(crate) fn row(&self, key: &str, times: Times) -> WorkRow {
        let span = self.spans.iter().rfind(|it| it.starts_at < times.at && times.at <= it.ends_at);
        WorkRow {
            previous_key: self.job.key_at(&self.spans, times.previous),
            schedule: span.and_then(|span| span.schedule.clone()),
            ..self.job.occurrence(key, times, self.now)
        }
    }
}
