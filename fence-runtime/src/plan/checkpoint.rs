//! How far a schedule has come, and the text in which the state row stores that.
//!
//! The text has one item on each line, with fields separated by a space:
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
//! former <schedule>
//! listed <at>
//! newer <schedule>
//! waiting <text>
//! bounded
//! direct
//! alias <job name in hex> <schedule>
//! rollback <job name in hex>
//! since <at>
//! left <at>
//! retired <at>
//! succeeded <at>
//! ```
//!
//! Readers ignore other lines. Release 549b891 knows only the first four, and drops the rest when
//! it writes. So those four have all that prevents lost or repeated work.

use std::fmt;

use super::aliases::Alias;
use crate::model::{period::Times, work::Required};

/// Precedes each other name that the job has had.
pub(crate) const ALIAS: &str = "\nalias ";
/// Occurs in the checkpoint of a job with `max_runtime`.
pub(crate) const BOUNDED: &str = "\nbounded\n";
/// Occurs in the checkpoint of a job that no scheduler has.
pub(crate) const DIRECT: &str = "\ndirect\n";
/// Occurs in the checkpoint of a job whose edit an outdated replica has undone.
pub(crate) const NEWER: &str = "\nnewer ";
/// Occurs in the checkpoint of a job that has left a scheduler's list.
pub(crate) const LEFT: &str = "\nleft ";
/// Occurs in the checkpoint of a job that an operator has retired.
pub(crate) const RETIRED: &str = "\nretired ";
/// Precedes the time of the latest success before the current attempt. Only reports read it.
pub(crate) const SUCCEEDED_AT: &str = "\nsucceeded ";
/// Occurs in a checkpoint unless release 549b891 wrote it.
pub(crate) const RULES: &str = "\nrules ";

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Checkpoint {
    /// No occurrence up to this time starts any more.
    pub(super) settled_at: i64,
    /// The occurrence at that time, which another zone database may place later. May be empty.
    pub(super) settled_key: String,
    /// The occurrences after `settled_at`, and the latest ones before it. Oldest first.
    pub(super) entries: Vec<Entry>,
    /// Settled times in which nothing ran.
    pub(super) gaps: Vec<(i64, i64)>,
    /// Times that were settled while the clock was ahead. Behind the frontier, times whose
    /// occurrences release 549b891 must not run, because a longer period covers them.
    pub(super) early: Vec<(i64, i64)>,
    /// The periods that were assigned, oldest first. The next starts where the last one ends.
    pub(super) spans: Vec<Span>,
    /// The job's schedule makes nothing due up to this time.
    pub(super) edited_at: i64,
    /// The option `starts`.
    pub(super) starts: i64,
    /// The same for a job that has returned after an operator's `retire`.
    pub(super) resumed_at: i64,
    /// The job is overdue at the second occurrence after this time.
    pub(super) on_track_at: i64,
    pub(super) required: Required,
    /// The last valid schedule, while the job is rejected.
    pub(super) former: Option<String>,
    /// Since when the replica that made the latest edit has had its schedule.
    pub(super) listed_at: Option<i64>,
    /// That schedule, if a replica that had its own earlier has replaced it.
    pub(super) newer: Option<String>,
    /// Why a due occurrence has not started.
    pub(super) waiting: Option<String>,
    pub(super) has_max_runtime: bool,
    /// A run has used steps, for any occurrence.
    pub(super) uses_steps: bool,
    /// The service starts the job with `run` or `repeat`.
    pub(super) is_direct: bool,
    /// Oldest first.
    pub(super) aliases: Vec<Alias>,
    /// The names, in hex, from which this one has taken the job back after an operator's `retire`.
    pub(super) rollbacks: Vec<String>,
    /// The latest time at which a replica got the job under this name.
    pub(super) since: Option<i64>,
    /// When the job left a scheduler's list, until it returns.
    pub(super) left_at: Option<i64>,
    /// When an operator retired the job.
    pub(super) retired_at: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) status: Status,
    pub(super) key: String,
    pub(super) schedule: String,
    pub(super) times: Times,
    pub(super) attempts: i64,
    /// Of the next retry, or of the completion.
    pub(super) time: i64,
    /// Of the run that completed it. Until then 0, [`LISTED`] or [`DISMISSED`].
    pub(super) token: i64,
    /// How its latest attempt ended.
    pub(super) error: Option<String>,
    /// A run has used steps for it, which makes it required.
    pub(super) has_steps: bool,
}

pub(super) const LISTED: i64 = -1;
pub(super) const DISMISSED: i64 = -2;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Status {
    Open,
    Done,
    /// Without attempts, it was missed.
    GivenUp,
    /// An occurrence of another schedule covers its period.
    Moved,
}

/// Consecutive occurrences of one schedule. Each period starts at the occurrence before it, and the
/// first at `previous`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Span {
    pub(crate) previous: i64,
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) last_key: String,
    /// Empty if the occurrences are no longer known.
    pub(crate) schedule: String,
}

impl Status {
    const ALL: [Self; 4] = [Self::Open, Self::Done, Self::GivenUp, Self::Moved];

    fn word(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Done => "done",
            Self::GivenUp => "given_up",
            Self::Moved => "moved",
        }
    }
}

/// Leaves room to add and subtract times without overflow.
pub(super) fn number(text: &str) -> Option<i64> {
    text.parse::<i64>().ok().filter(|number| number.unsigned_abs() < 1 << 60)
}

/// What a run inserts before [`RULES`] when it uses steps for this occurrence.
pub(crate) fn steps_line(key: &str) -> String {
    format!("\nsteps {key}")
}

/// Whether the job of a stored checkpoint has ever used steps.
pub(crate) fn uses_steps(checkpoint: &str) -> bool {
    Checkpoint::parse(checkpoint).is_some_and(|it| it.uses_steps)
}

/// The note that a scheduler has left in a stored checkpoint.
pub(crate) fn waiting_note(checkpoint: &str) -> Option<String> {
    Checkpoint::parse(checkpoint)?.waiting
}

impl Checkpoint {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parsed = Self::default();
        for line in text.lines() {
            let rest = |at: usize| line.splitn(at + 1, ' ').nth(at).map(str::to_owned);
            let fields: Vec<&str> = line.splitn(9, ' ').collect();
            let word = |at: usize| fields.get(at).map(|field| (*field).to_owned());
            let int = |at: usize| number(fields.get(at)?);
            match *fields.first()? {
                "settled" => (parsed.settled_at, parsed.settled_key) = (int(1)?, word(2)?),
                "gap" => parsed.gaps.push((int(1)?, int(2)?)),
                "early" => parsed.early.push((int(1)?, int(2)?)),
                "error" => parsed.entry_mut(fields.get(1)?)?.error = rest(2),
                "steps" => {
                    parsed.uses_steps = true;
                    let entry = fields.get(1).and_then(|key| parsed.entry_mut(key));
                    entry.into_iter().for_each(|it| it.has_steps = true);
                }
                "span" => parsed.spans.push(Span {
                    previous: int(1)?,
                    first: int(2)?,
                    last: int(3)?,
                    last_key: word(4)?,
                    schedule: rest(5)?,
                }),
                "rules" => {
                    (parsed.edited_at, parsed.starts) = (int(1)?, int(2)?);
                    (parsed.resumed_at, parsed.on_track_at) = (int(3)?, int(4)?);
                    parsed.required = match int(5)? {
                        0 => Required::No,
                        1 => Required::ByDefault,
                        _ => Required::Explicitly,
                    };
                }
                "former" => parsed.former = rest(1),
                "listed" => parsed.listed_at = int(1),
                "newer" => parsed.newer = rest(1),
                "waiting" => parsed.waiting = rest(1),
                "bounded" => parsed.has_max_runtime = true,
                "direct" => parsed.is_direct = true,
                "alias" => parsed.aliases.push(Alias { job: word(1)?, schedule: rest(2)? }),
                "rollback" => parsed.rollbacks.push(word(1)?),
                "since" => parsed.since = int(1),
                "left" => parsed.left_at = int(1),
                "retired" => parsed.retired_at = Some(int(1).unwrap_or(0)),
                other => {
                    let Some(status) = Status::ALL.into_iter().find(|it| it.word() == other) else {
                        continue;
                    };
                    parsed.entries.push(Entry {
                        status,
                        times: Times { previous: int(1)?, at: int(2)?, next: int(3)? },
                        attempts: int(4)?,
                        time: int(5)?,
                        token: fields.get(6)?.parse().ok()?,
                        key: word(7)?,
                        schedule: word(8)?,
                        error: None,
                        has_steps: false,
                    });
                }
            }
        }
        parsed.entries.sort_by_key(|entry| entry.times.at);
        text.starts_with("settled ").then_some(parsed)
    }

    pub(super) fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }

    pub(super) fn entry_mut(&mut self, key: &str) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.key == key)
    }

    /// Replaces an entry with the same key. Returns the index.
    pub(super) fn insert(&mut self, entry: Entry) -> usize {
        self.entries.retain(|known| known.key != entry.key);
        let at = self.entries.partition_point(|known| known.times.at <= entry.times.at);
        self.entries.insert(at, entry);
        at
    }

    pub(super) fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.status == Status::Open)
    }

    /// Settles the occurrences before the first open one, and drops their entries. The latest one
    /// stays unsettled, so that `run` can repeat it.
    pub(super) fn settle(&mut self, now: i64) {
        let frontier = self.frontier().unwrap_or(i64::MIN);
        for entry in self.entries.iter().filter(|entry| !entry.times.is_empty()) {
            if entry.status == Status::Open || entry.times.at >= frontier {
                self.settled_at = self.settled_at.max(entry.times.at - 1);
                break;
            } else if entry.times.at > self.settled_at {
                (self.settled_at, self.settled_key) = (entry.times.at, entry.key.clone());
            }
        }
        self.early.retain(|(_, through)| *through > self.settled_at);
        // Release 549b891 needs the latest of each status. An empty period is in no span, so its
        // entry stays while it could be assigned again.
        let mut seen = Vec::new();
        self.entries.reverse();
        self.entries.retain(|entry| {
            let kind = (entry.status, entry.times.is_empty());
            let is_current = entry.times.is_empty() && entry.times.next > now;
            if entry.status == Status::Open || entry.times.at > self.settled_at || is_current {
                return true;
            }
            let is_latest = !seen.contains(&kind);
            seen.push(kind);
            is_latest
        });
        self.entries.reverse();
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "settled {} {}", self.settled_at, self.settled_key)?;
        for (word, ranges) in [("gap", &self.gaps), ("early", &self.early)] {
            for (from, to) in ranges {
                writeln!(f, "{word} {from} {to}")?;
            }
        }
        for Entry { status, key, schedule, times, attempts, time, token, error, has_steps } in
            &self.entries
        {
            let (Times { previous, at, next }, word) = (times, status.word());
            writeln!(
                f,
                "{word} {previous} {at} {next} {attempts} {time} {token} {key} {schedule}"
            )?;
            if let Some(error) = error.as_ref().filter(|_| *status == Status::Open) {
                writeln!(f, "error {key} {error}")?;
            }
            if *has_steps && *status != Status::Done {
                writeln!(f, "steps {key}")?;
            }
        }
        for Span { previous, first, last, last_key, schedule } in &self.spans {
            writeln!(f, "span {previous} {first} {last} {last_key} {schedule}")?;
        }
        let Self { edited_at, starts, resumed_at, on_track_at, required, .. } = *self;
        let required = u8::from(required.is_on()) + u8::from(required == Required::Explicitly);
        writeln!(f, "rules {edited_at} {starts} {resumed_at} {on_track_at} {required}")?;
        self.former.iter().try_for_each(|schedule| writeln!(f, "former {schedule}"))?;
        self.listed_at.iter().try_for_each(|at| writeln!(f, "listed {at}"))?;
        self.newer.iter().try_for_each(|schedule| writeln!(f, "newer {schedule}"))?;
        self.waiting.iter().try_for_each(|note| writeln!(f, "waiting {note}"))?;
        if self.uses_steps {
            writeln!(f, "steps")?;
        }
        if self.has_max_runtime {
            writeln!(f, "bounded")?;
        }
        if self.is_direct {
            writeln!(f, "direct")?;
        }
        self.aliases.iter().try_for_each(|it| writeln!(f, "alias {} {}", it.job, it.schedule))?;
        self.rollbacks.iter().try_for_each(|job| writeln!(f, "rollback {job}"))?;
        self.since.iter().try_for_each(|at| writeln!(f, "since {at}"))?;
        self.left_at.iter().try_for_each(|at| writeln!(f, "left {at}"))?;
        self.retired_at.iter().try_for_each(|at| writeln!(f, "retired {at}"))?;
        let done = self.entries.iter().filter(|entry| entry.status == Status::Done);
        done.map(|entry| entry.time).max().iter().try_for_each(|at| writeln!(f, "succeeded {at}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{alias_line, rollback_line};

    #[test]
    fn the_stored_text_stays_readable() {
        let text = "settled 10 \ngap 0 11\nearly 50 60\n\
                    open 10 20 30 2 25 -1 2027-10-31T02:00:00+2 0 * * * * Europe/Berlin\n\
                    error 2027-10-31T02:00:00+2 failed: no rates\nsteps 2027-10-31T02:00:00+2\n\
                    span 1 5 20 2027-10-31T02:00:00+2 0 * * * * Europe/Berlin\nspan 20 40 40  \n\
                    rules 1 2 3 4 2\nformer every 1d\nlisted 6\nnewer every 2d\n\
                    waiting for a slot\nsteps\nbounded\ndirect\n\
                    alias 6125 every 3d\nrollback 6125\nsince 3\nleft 4\nretired 5\n";
        let parsed = Checkpoint::parse(&format!("{text}later 1 2\n")).unwrap();
        assert_eq!(parsed.to_string(), text);
        assert!(
            [BOUNDED, DIRECT, NEWER, RULES, LEFT, RETIRED, &alias_line("a%"), &rollback_line("a%")]
                .iter()
                .all(|line| text.contains(line))
        );
        let times = parsed.entry("2027-10-31T02:00:00+2").unwrap().times;
        assert_eq!(times, Times { previous: 10, at: 20, next: 30 });
        for damaged in ["", "settled x ", "settled 1 \ndone 1", "settled 9223372036854775807 "] {
            assert_eq!(Checkpoint::parse(damaged), None);
        }
    }
}
