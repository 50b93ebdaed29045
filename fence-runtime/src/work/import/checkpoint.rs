//! Reads the column `checkpoint` of a schedule's row in `fenced_job_state`.
//!
//! It has one item on each line, with fields separated by a space. Format 5 may have only the first
//! four kinds. Other lines are ignored.
//!
//! ```text
//! settled <at> <key>
//! gap <after> <before>
//! early <from> <through>
//! open|done|given_up|moved <previous> <at> <next> <attempts> <time> <token> <key> <schedule>
//! error <key> <text>
//! steps [<key>]
//! span <previous> <first> <last> <last key> <schedule>
//! rules <edited> <starts> <resumed> <on track> <required: 0, 1 by default, 2 explicitly>
//! former|newer <schedule>
//! listed|since|left|retired <at>
//! bounded|direct
//! alias <job name in hex> <schedule>
//! ```

use crate::{
    base::{
        model::{period::Times, run_end::outcome::SUCCEEDED, schedule::Schedule},
        order::Order,
    },
    work::{
        plan::rows::{Span, SpanKind, is_time},
        sql::handover::OldState,
    },
};

/// The `token` of an entry that is listed as unfinished, and of one that was dismissed.
pub(super) const LISTED: i64 = -1;
pub(super) const DISMISSED: i64 = -2;

#[derive(Default)]
pub(super) struct Checkpoint {
    /// No occurrence up to this time starts any more.
    pub(super) settled_at: i64,
    /// The open occurrences, and the latest closed ones. Oldest first.
    pub(super) entries: Vec<Entry>,
    /// Times in which nothing ran. The one that starts at 0 ends with the job's registration.
    pub(super) gaps: Vec<(i64, i64)>,
    /// Times that were assigned while the clock was ahead, if they end after the last span.
    pub(super) early: Vec<(i64, i64)>,
    /// Oldest first, without their lease and ID.
    pub(super) spans: Vec<Span>,
    pub(super) edited_at: i64,
    pub(super) starts: i64,
    pub(super) resumed_at: i64,
    pub(super) on_track_at: i64,
    pub(super) required: i64,
    /// The last valid schedule of a rejected job.
    pub(super) former: Option<String>,
    pub(super) newer: Option<String>,
    pub(super) listed_at: Option<i64>,
    /// The latest time at which a replica got the job under this name.
    pub(super) since: Option<i64>,
    pub(super) left_at: Option<i64>,
    pub(super) retired_at: Option<i64>,
    pub(super) has_max_runtime: bool,
    pub(super) is_direct: bool,
    pub(super) uses_steps: bool,
    /// The job's other names, in hex.
    pub(super) aliases: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) status: Status,
    pub(super) key: String,
    pub(super) schedule: String,
    pub(super) times: Times,
    pub(super) attempts: i64,
    /// Of the next retry, or of the completion.
    pub(super) time: i64,
    pub(super) token: i64,
    pub(super) error: Option<String>,
    pub(super) has_steps: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Status {
    Open,
    Done,
    /// Without attempts, it was missed.
    GivenUp,
    /// An occurrence of another schedule covers its period.
    Moved,
}

pub(super) fn number(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number| is_time(*number))
}

fn span(previous: i64, first: i64, last: i64, last_key: &str, schedule: &str) -> Span {
    let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Span {
        kind: SpanKind::Assigned,
        starts_at: previous,
        ends_at: last,
        first_due_at: Some(first),
        last_key: known(last_key),
        schedule: known(schedule),
        ..Span::default()
    }
}

impl Checkpoint {
    /// With the success of the row's latest attempt applied. `None` if the text is damaged.
    pub(super) fn read(state: &OldState, now: i64) -> Option<Self> {
        let settled = || format!("settled {} ", state.settled_at.unwrap_or(now));
        let text = state.checkpoint.clone().unwrap_or_else(settled);
        let mut parsed = Self::default();
        text.lines().try_for_each(|line| parsed.parse(line))?;
        parsed.entries.order_by_key(|entry| entry.times.at);
        let succeeded_at = state.retry_at.map(|at| at.saturating_sub(state.backoff));
        let succeeded_at = succeeded_at.filter(|_| state.outcome.as_deref() == Some(SUCCEEDED));
        let latest = state.work_key.as_ref().and_then(|key| parsed.entry_mut(key));
        if let Some((entry, at)) =
            latest.zip(state.done_at.or(succeeded_at).filter(|at| is_time(*at)))
        {
            (entry.status, entry.time) = (Status::Done, at);
        }
        if !text.contains("\nrules ") {
            parsed.adopt_format_5(state.schedule.as_deref(), now);
        }
        text.starts_with("settled ").then_some(parsed)
    }

    fn parse(&mut self, line: &str) -> Option<()> {
        let rest = |at: usize| line.splitn(at + 1, ' ').nth(at).map(str::to_owned);
        let word = |at: usize| line.split(' ').nth(at);
        let int = |at: usize| number(word(at)?);
        let entry = |status| {
            Some(Entry {
                status,
                times: Times { previous: int(1)?, at: int(2)?, next: int(3)? },
                attempts: int(4)?,
                time: int(5)?,
                token: word(6)?.parse().ok()?,
                key: word(7)?.to_owned(),
                schedule: rest(8)?,
                error: None,
                has_steps: false,
            })
        };
        match word(0)? {
            "settled" => self.settled_at = int(1)?,
            "gap" => self.gaps.push((int(1)?, int(2)?)),
            "early" => self.early.push((int(1)?, int(2)?)),
            "open" => self.entries.push(entry(Status::Open)?),
            "done" => self.entries.push(entry(Status::Done)?),
            "given_up" => self.entries.push(entry(Status::GivenUp)?),
            "moved" => self.entries.push(entry(Status::Moved)?),
            "error" => self.entry_mut(word(1)?)?.error = rest(2),
            "steps" => {
                self.uses_steps = true;
                word(1)
                    .and_then(|key| self.entry_mut(key))
                    .into_iter()
                    .for_each(|it| it.has_steps = true);
            }
            "span" => self.spans.push(span(int(1)?, int(2)?, int(3)?, word(4)?, &rest(5)?)),
            "rules" => {
                (self.edited_at, self.starts, self.resumed_at) = (int(1)?, int(2)?, int(3)?);
                (self.on_track_at, self.required) = (int(4)?, int(5)?);
            }
            "former" => self.former = rest(1),
            "newer" => self.newer = rest(1),
            "listed" => self.listed_at = int(1),
            "since" => self.since = int(1),
            "left" => self.left_at = int(1),
            "retired" => self.retired_at = Some(int(1).unwrap_or(0)),
            "bounded" => self.has_max_runtime = true,
            "direct" => self.is_direct = true,
            "alias" => self.aliases.push(word(1)?.to_owned()),
            _ => {}
        }
        Some(())
    }

    fn entry_mut(&mut self, key: &str) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.key == key)
    }

    /// The end of the last period.
    pub(super) fn frontier(&self) -> Option<i64> {
        self.spans.last().map(|span| span.ends_at)
    }

    /// Builds the spans of a format 5 row from its entries.
    fn adopt_format_5(&mut self, schedule: Option<&str>, now: i64) {
        // An early time starts at its first occurrence instead of that one's period, and leaves out
        // the occurrences that still have an entry.
        let schedule = schedule.and_then(|text| Schedule::parse(text).ok());
        for (from, _) in &mut self.early {
            *from =
                schedule.as_ref().and_then(|it| it.latest(*from - 1)).map_or(*from, |it| it.at + 1);
        }
        let reached = self.settled_at.max(now);
        let ahead = self
            .entries
            .extract_if(.., |it| it.status != Status::Open && it.times.previous > reached);
        let ahead = ahead.filter(|it| !it.times.is_empty());
        self.early.extend(ahead.map(|it| (it.times.previous + 1, it.times.at)));

        // A later occurrence could take over the period of an open one.
        let known = self.entries.clone();
        for entry in self.entries.iter_mut().filter(|entry| entry.status == Status::Open) {
            let Times { previous, at, .. } = entry.times;
            let took_over = |other: &Entry| {
                let overlaps = other.times.previous.max(previous) < other.times.at.min(at);
                overlaps && (other.status != Status::Open || other.times.at > at)
            };
            if known.iter().any(took_over) {
                (entry.status, entry.times.previous) = (Status::Moved, at);
            }
        }
        for Entry { key, schedule, times, .. } in
            self.entries.iter().filter(|it| !it.times.is_empty())
        {
            if self.spans.last().is_some_and(|last| last.ends_at != times.previous) {
                self.spans.clear();
            }
            self.spans.push(span(times.previous, times.at, times.at, key, schedule));
        }
        self.on_track_at = self.on_track_at.max(self.settled_at);
    }
}
