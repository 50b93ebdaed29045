//! Decides from a run's writes when it has run for long enough.

use std::time::Duration;

/// An unknown job is stopped after this time without a write, and never sooner.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// If it keeps writing, it is stopped when this many polls have found a write, or after this time.
const MOST_CHANGES: u32 = 100;
const LONGEST_RUN: Duration = Duration::from_secs(20);
/// The writes of such a job that get faults.
const WRITES_OF_A_BUSY_LOOP: u64 = 10;
/// A known loop gets this time for its next write, and twice its longest pause so far.
const LEAST_WAIT: Duration = Duration::from_millis(500);

/// How a loop has written in its first run. `wait` is the time that it gets for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// It has made this many writes, and then had nothing to do.
    Settles { wait: Duration, writes: u64 },
    /// It has never stopped writing, as with a heartbeat.
    Busy { wait: Duration },
}

#[derive(Clone, Copy)]
pub(super) enum Rule {
    Unknown,
    /// The run must get as far as the first one, however slow the machine is.
    Repeat(Pace),
    /// The run may have less to do than the first one.
    Brief(Pace),
}

/// What the polls of one run have found. Times count from its start.
#[derive(Default)]
pub(super) struct Progress {
    now: Duration,
    last_write: Duration,
    /// When the job first looked for a stop after that write.
    first_look: Option<Duration>,
    longest_pause: Duration,
    writes: u64,
    /// How many polls have found a write.
    changes: u32,
    /// How many faults were possible at the first poll after the last write.
    faults: Option<usize>,
}

impl Progress {
    pub(super) fn advance(&mut self, time: Duration) {
        self.now += time;
    }

    /// A table has changed since the last poll. `writes` is the run's total.
    pub(super) fn wrote(&mut self, writes: u64) {
        self.longest_pause = self.longest_pause.max(self.now - self.last_write);
        self.last_write = self.now;
        self.first_look = None;
        self.writes = writes;
        self.changes += 1;
        self.faults = None;
    }

    pub(super) fn idled(&mut self, is_looking: bool, possible_faults: usize) {
        if is_looking {
            self.first_look.get_or_insert(self.now);
        }
        self.faults.get_or_insert(possible_faults);
    }

    pub(super) fn faults_until_last_write(&self) -> usize {
        self.faults.unwrap_or(usize::MAX)
    }

    /// The job's pace, if it is time to stop it. Call it only while the job looks for a stop.
    pub(super) fn verdict(&self, rule: Rule) -> Option<Pace> {
        let idle = self.now - self.last_write;
        let (is_due, pace) = match rule {
            Rule::Unknown => return self.first_verdict(),
            Rule::Repeat(pace @ Pace::Settles { wait, writes }) => {
                (self.writes >= writes && idle >= wait, pace)
            }
            Rule::Repeat(pace @ Pace::Busy { .. }) => (self.writes >= WRITES_OF_A_BUSY_LOOP, pace),
            Rule::Brief(pace @ Pace::Settles { wait, .. }) => (idle >= wait, pace),
            Rule::Brief(pace @ Pace::Busy { wait }) => (self.now >= wait, pace),
        };
        if is_due { Some(pace) } else { self.first_verdict() }
    }

    fn first_verdict(&self) -> Option<Pace> {
        let wait = LEAST_WAIT + self.longest_pause * 2;
        let is_busy = self.now >= IDLE_TIME && self.changes >= MOST_CHANGES;
        if self.first_look.is_some_and(|look| self.now - look >= IDLE_TIME) {
            Some(Pace::Settles { wait, writes: self.writes })
        } else {
            (is_busy || self.now >= LONGEST_RUN).then_some(Pace::Busy { wait })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL: Duration = Duration::from_millis(20);

    /// When a job is stopped that writes and looks for a stop at these milliseconds, if ever.
    fn stop(rule: Rule, writes: fn(u64) -> bool, looks: fn(u64) -> bool) -> Option<(u64, Pace)> {
        let mut progress = Progress::default();
        (20..60_000).step_by(20).find_map(|now| {
            progress.advance(POLL);
            if writes(now) {
                progress.wrote(progress.writes + 1);
            } else {
                progress.idled(looks(now), 0);
            }
            Some((now, progress.verdict(rule).filter(|_| looks(now))?))
        })
    }

    fn settles(wait: u64, writes: u64) -> Pace {
        Pace::Settles { wait: Duration::from_millis(wait), writes }
    }

    fn busy(wait: u64) -> Pace {
        Pace::Busy { wait: Duration::from_millis(wait) }
    }

    #[test]
    fn a_loop_is_stopped_when_it_is_idle_or_has_written_enough() {
        let first = |writes| stop(Rule::Unknown, writes, |_| true);
        assert_eq!(first(|now| now <= 40), Some((5060, settles(540, 2))));
        assert_eq!(first(|_| true), Some((5000, busy(540))));
        assert_eq!(first(|now| now % 100 == 0), Some((10_000, busy(700))));
        assert_eq!(first(|now| now % 4000 == 0), Some((20_000, busy(8500))));
    }

    #[test]
    fn a_pause_between_two_looks_counts_only_from_the_first() {
        assert_eq!(stop(Rule::Unknown, |now| now == 20, |_| false), None);
        assert_eq!(stop(Rule::Unknown, |now| now == 20, |now| now == 15_000), None);
        let looks_twice = stop(Rule::Unknown, |now| now == 20, |now| now % 8000 == 0);
        assert_eq!(looks_twice, Some((16_000, settles(540, 1))));
    }

    #[test]
    fn a_write_after_a_long_pause_keeps_the_job_running() {
        let slow_items = |now| now % 6000 == 0 && now <= 18_000;
        assert_eq!(stop(Rule::Unknown, slow_items, |now| now % 6000 == 20 && now < 19_000), None);
    }

    #[test]
    fn only_a_repetition_waits_for_the_writes_of_the_first_run() {
        let time = |rule| stop(rule, |now| now == 2000, |_| true).map(|(now, _)| now);
        assert_eq!(time(Rule::Repeat(settles(500, 1))), Some(2500));
        assert_eq!(time(Rule::Repeat(settles(500, 2))), Some(7020));
        assert_eq!(time(Rule::Brief(settles(500, 1))), Some(500));

        let time = |rule| stop(rule, |now| now % 100 == 0, |_| true).map(|(now, _)| now);
        assert_eq!(time(Rule::Repeat(busy(700))), Some(1000));
        assert_eq!(time(Rule::Brief(busy(700))), Some(700));
    }
}
