//! How far a schedule has come, and the text in which the state row stores that.
//!
//! The text has one item on each line, with fields separated by a space:
//!
//! ```text
//! settled <at> <key>
//! gap <after> <before>
//! early <from> <through>
//! open|done|given_up|moved <previous> <at> <next> <attempts> <time> <token> <key> <schedule>
//! ```
//!
//! Readers ignore other lines, so that a later release can add some.

use std::fmt;

use super::{Times, Update};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Checkpoint {
    /// No occurrence up to this time starts any more.
    pub(super) settled_at: i64,
    /// The occurrence at that time, which another zone database may place later. May be empty.
    pub(super) settled_key: String,
    /// Occurrences after `settled_at` that something is known of, and the latest ones before it.
    pub(super) entries: Vec<Entry>,
    /// Settled times in which nothing ran.
    pub(super) gaps: Vec<(i64, i64)>,
    /// Times that were settled while the clock was ahead.
    pub(super) early: Vec<(i64, i64)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) status: Status,
    pub(super) key: String,
    pub(super) schedule: String,
    pub(super) previous: i64,
    pub(super) at: i64,
    pub(super) next: i64,
    pub(super) attempts: i64,
    /// Of the next retry, or of the completion.
    pub(super) time: i64,
    /// Of the run that completed it.
    pub(super) token: i64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Status {
    Open,
    Done,
    /// Without attempts, it was missed.
    GivenUp,
    /// An occurrence of another schedule covers its period.
    Moved,
}

impl Status {
    fn word(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Done => "done",
            Self::GivenUp => "given_up",
            Self::Moved => "moved",
        }
    }
}

impl Entry {
    pub(super) fn times(&self) -> Times {
        [self.previous, self.at, self.next]
    }
}

/// Leaves room to add and subtract times without overflow.
const LARGEST_NUMBER: u64 = 1 << 60;

impl Checkpoint {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parsed = Self::default();
        for line in text.lines() {
            let fields: Vec<&str> = line.splitn(9, ' ').collect();
            let word = |at: usize| fields.get(at).map(|field| (*field).to_owned());
            let int = |at: usize| {
                fields.get(at)?.parse::<i64>().ok().filter(|n| n.unsigned_abs() < LARGEST_NUMBER)
            };
            match *fields.first()? {
                "settled" => (parsed.settled_at, parsed.settled_key) = (int(1)?, word(2)?),
                "gap" => parsed.gaps.push((int(1)?, int(2)?)),
                "early" => parsed.early.push((int(1)?, int(2)?)),
                other => {
                    let all = [Status::Open, Status::Done, Status::GivenUp, Status::Moved];
                    let Some(status) = all.into_iter().find(|it| it.word() == other) else {
                        continue;
                    };
                    parsed.entries.push(Entry {
                        status,
                        previous: int(1)?,
                        at: int(2)?,
                        next: int(3)?,
                        attempts: int(4)?,
                        time: int(5)?,
                        token: fields.get(6)?.parse().ok()?,
                        key: word(7)?,
                        schedule: word(8)?,
                    });
                }
            }
        }
        text.starts_with("settled ").then_some(parsed)
    }

    /// The first state of a job. It is due until a plan says otherwise.
    pub(super) fn registration(&self, schedule: &str, now: i64) -> Update {
        Update {
            schedule: Some(schedule.to_owned()),
            checkpoint: Some(self.to_string()),
            settled_at: Some(self.settled_at),
            next_at: Some(now),
            ..Update::default()
        }
    }

    pub(super) fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }

    pub(super) fn key_at(&self, at: i64) -> Option<String> {
        let entry = self.entries.iter().find(|it| it.at == at && it.status != Status::Moved);
        entry.map(|entry| entry.key.clone())
    }

    pub(super) fn settle(&mut self, at: i64, key: &str) {
        if at > self.settled_at {
            (self.settled_at, self.settled_key) = (at, key.to_owned());
        }
    }

    /// Drops settled entries, except the latest of each status: a schedule edit refers to those.
    pub(super) fn compact(&mut self) {
        self.entries.sort_by_key(|entry| -entry.at);
        let mut seen = vec![Status::Open];
        self.entries.retain(|entry| {
            if entry.at > self.settled_at {
                return true;
            }
            let is_latest = !seen.contains(&entry.status);
            seen.push(entry.status);
            is_latest
        });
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
        for entry in &self.entries {
            let Entry { status, key, schedule, previous, at, next, attempts, time, token } = entry;
            let status = status.word();
            writeln!(
                f,
                "{status} {previous} {at} {next} {attempts} {time} {token} {key} {schedule}"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_stays_readable() {
        let text = "settled 10 \ngap 0 11\nearly 50 60\n\
                    given_up 10 20 30 2 25 0 2027-10-31T02:00:00+2 0 * * * * Europe/Berlin\n";
        let parsed = Checkpoint::parse(&format!("{text}later 1 2\n")).unwrap();
        assert_eq!(parsed.to_string(), text);
        assert_eq!(parsed.entry("2027-10-31T02:00:00+2").unwrap().times(), [10, 20, 30]);
        for damaged in ["", "settled x ", "settled 1 \ndone 1", "settled 9223372036854775807 "] {
            assert_eq!(Checkpoint::parse(damaged), None);
        }
    }
}
