//! Finds the period that a key was given. Requests and `Admin` compute none themselves.

use super::{
    Chosen,
    checkpoint::{Checkpoint, DISMISSED, Entry, Span, Status},
    clock_jump::BEFORE_REGISTRATION,
    draft::Draft,
    snapshot::Snapshot,
    unfinished::Owed,
};
use crate::{
    error::Error,
    model::{period::Times, schedule::Schedule, work::Required},
};

/// What a schedule's state knows about a key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Found {
    /// It can run with this period.
    Assigned(Chosen),
    /// It is due, and its first run is still to come. The period is only a forecast.
    Waiting(Times),
    /// Since a schedule edit, other occurrences cover its time.
    Replaced,
    BeforeRegistration,
    NeverDue,
}

impl Found {
    pub(crate) fn times(&self) -> Option<Times> {
        match self {
            Self::Assigned(Chosen { times, .. }) | Self::Waiting(times) => Some(*times),
            Self::Replaced | Self::BeforeRegistration | Self::NeverDue => None,
        }
    }
}

/// The periods of one job.
pub(crate) struct Ledger<'a> {
    draft: Draft<'a>,
    owed: &'a [Owed],
}

impl Span {
    pub(super) fn period_of(&self, key: &str) -> Option<Times> {
        let schedule = Schedule::parse(&self.schedule).ok()?;
        let at = schedule.find(key).filter(|it| (self.first..=self.last).contains(&it.at))?.at;
        let times = schedule.times(at);
        Some(if at == self.first { Times { previous: self.previous, ..times } } else { times })
    }
}

impl Checkpoint {
    /// The key of the occurrence whose period ends at this time.
    pub(super) fn key_at(&self, at: i64) -> Option<String> {
        let span = self.spans.iter().rfind(|span| (span.first..=span.last).contains(&at))?;
        match span.last == at {
            true => Some(span.last_key.clone()),
            false => Some(Schedule::parse(&span.schedule).ok()?.latest(at)?.key),
        }
    }

    /// Whether the spans lack this time: it is from before an upgrade, or many edits ago.
    fn has_forgotten(&self, at: i64) -> bool {
        let is_inside = |span: &Span| span.previous < at && at <= span.last;
        at <= self.spans.first().map_or(self.settled_at, |span| span.previous)
            || self.spans.iter().any(|span| span.schedule.is_empty() && is_inside(span))
    }
}

impl Draft<'_> {
    pub(super) fn period_of(&self, key: &str) -> Option<Times> {
        let Checkpoint { spans, .. } = &self.checkpoint;
        let entry = self.checkpoint.entry(key).map(|entry| entry.times);
        entry.or_else(|| spans.iter().rev().find_map(|span| span.period_of(key)))
    }
}

impl<'a> Ledger<'a> {
    /// `owed` must include the rows that may list a key that is looked up.
    pub(crate) fn new(snapshot: &'a Snapshot, owed: &'a [Owed]) -> Result<Self, Error> {
        Ok(Self { draft: Draft::load(snapshot)?, owed })
    }

    /// `recorded` is the key's period by the history or by [`assumed`](Self::assumed). It counts
    /// only for a time that the state has forgotten.
    pub(crate) fn find(&self, key: &str, recorded: Option<Times>) -> Found {
        let checkpoint = &self.draft.checkpoint;
        let listed = self.owed.iter().find_map(|owed| owed.period_of(key));
        let recorded = recorded.filter(|it| it.is_empty() || checkpoint.has_forgotten(it.at));
        let is_new = |entry: &&Entry| entry.attempts == 0 && listed.is_none();
        if let Some(entry) = checkpoint.open().find(|entry| entry.key == key).filter(is_new) {
            return Found::Waiting(entry.times);
        }
        match listed.or_else(|| self.draft.period_of(key)).or(recorded) {
            Some(times) if times.is_empty() => Found::Replaced,
            Some(times) => {
                let (key, previous_key) = (key.to_owned(), checkpoint.key_at(times.previous));
                Found::Assigned(Chosen { key, times, previous_key, is_listed: true })
            }
            None => self.unassigned(key).unwrap_or(Found::NeverDue),
        }
    }

    fn unassigned(&self, key: &str) -> Option<Found> {
        let (checkpoint, schedule) = (&self.draft.checkpoint, self.draft.stored.as_ref()?);
        let at = schedule.find(key)?.at;
        match checkpoint.first_unassigned(schedule)?.at {
            _ if at > self.draft.now => None,
            first if at == first => Some(Found::Waiting(checkpoint.next_period(schedule, at))),
            first if at > first => Some(Found::Waiting(schedule.times(at))),
            _ => self.predates_job(at).then_some(Found::BeforeRegistration),
        }
    }

    fn predates_job(&self, at: i64) -> bool {
        let gaps = &self.draft.checkpoint.gaps;
        gaps.iter().any(|(after, before)| *after == BEFORE_REGISTRATION && at < *before)
    }

    /// The period of a key from before the oldest span, if that span's schedule applied then too.
    pub(crate) fn assumed(&self, key: &str, is_done: bool) -> Option<Times> {
        let Checkpoint { spans, settled_at, .. } = &self.draft.checkpoint;
        let schedule = match spans.first() {
            Some(span) => Schedule::parse(&span.schedule).ok()?,
            None => self.draft.stored.clone()?,
        };
        let at = schedule.find(key)?.at;
        let is_before = at <= spans.first().map_or(*settled_at, |span| span.previous);
        (is_before && (is_done || !self.predates_job(at))).then(|| schedule.times(at))
    }

    /// The current schedule, and the earlier ones with the first occurrence of each.
    pub(crate) fn schedules(&self) -> impl Iterator<Item = (Schedule, i64)> {
        let spans = self.draft.checkpoint.spans.iter().chain(self.owed.iter().map(|it| &it.span));
        let spans = spans.filter_map(|it| Some((Schedule::parse(&it.schedule).ok()?, it.first)));
        self.draft.stored.clone().map(|it| (it, self.draft.now)).into_iter().chain(spans)
    }

    /// The keys that have an entry.
    pub(crate) fn recent_keys(&self) -> impl Iterator<Item = &str> {
        self.draft.checkpoint.entries.iter().map(|entry| entry.key.as_str())
    }

    /// The latest occurrence that became due, unless it is known to be done or dismissed.
    pub(crate) fn latest_unfinished(&self) -> Option<String> {
        let current = self.draft.stored.as_ref().and_then(|it| it.latest(self.draft.now));
        let waiting = current.filter(|it| matches!(self.find(&it.key, None), Found::Waiting(_)));
        waiting.map(|it| it.key).or_else(|| {
            let latest = self.draft.checkpoint.latest()?;
            (latest.status != Status::Done && latest.token != DISMISSED).then(|| latest.key.clone())
        })
    }

    /// Whether a trigger would find something to run.
    pub(crate) fn accepts_trigger(&self) -> bool {
        self.allows_extra_runs() || self.latest_unfinished().is_some()
    }

    pub(crate) fn is_required(&self) -> bool {
        self.draft.checkpoint.required.is_on()
    }

    pub(crate) fn allows_extra_runs(&self) -> bool {
        self.draft.checkpoint.required != Required::Explicitly
    }
}
