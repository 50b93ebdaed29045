//! Checks what jobs and operators have seen. It knows nothing of schedules or of fence's tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fence_runtime::admin::Health;

use crate::{
    ages::random::Signals,
    history::{End, Setup, TENANTS},
};

pub const TTL: Duration = Duration::from_secs(3600);
pub const POSTPONEMENT: Duration = Duration::from_secs(1800);
/// In seconds: how long the step records of a dismissed period are kept at least.
const RETENTION: i64 = 7 * 86_400;

/// Its start and its end, in seconds since 1970.
pub type Period = (i64, i64);

#[derive(Clone, Debug)]
pub struct Run {
    pub tenant: usize,
    pub key: String,
    /// `None` in an extra run.
    pub period: Option<Period>,
    pub attempt: u32,
    pub at: i64,
    /// The option `delay` of the replica that has started it.
    pub delay: Duration,
    pub end: End,
    /// It has committed the step, instead of finding its record.
    pub has_debited: bool,
}

/// A row of the list of unfinished work.
#[derive(Clone, Debug, PartialEq)]
pub struct Listed {
    pub tenant: usize,
    pub key: String,
    /// Empty for an extra run.
    pub period: Period,
    pub count: u64,
    /// With the number of attempts.
    pub cause: String,
}

impl Listed {
    /// The key of its period, if another job has used that.
    pub fn taken_key(&self) -> Option<&str> {
        self.key.split_once("/conflict").map(|(key, _)| key)
    }

    pub fn needs_key(&self) -> bool {
        self.cause.starts_with("while_retired")
    }
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub runs: Vec<Run>,
    /// The list as it is now, and each row that it has ever had.
    pub listed: Vec<Listed>,
    pub ever_listed: Vec<Listed>,
    pub dismissed: Vec<Listed>,
    pub health: [Option<Health>; TENANTS],
    /// Empty unless the world notes them.
    pub signals: Vec<Signals>,
    /// The tenant and key of each accepted request, and whether it is meant to repeat work.
    pub requests: Vec<(usize, String, bool)>,
    /// The tenant, and the times between which a gap may start.
    pub excuses: Vec<(usize, Period)>,
    /// The tenant, and the times between which periods may start that are not required.
    pub optional: Vec<(usize, Period)>,
    /// The tenant and key of all work that the second service has run or stored.
    pub exports: Vec<(usize, String)>,
    /// How often the status has shown two live names.
    pub conflicts: u32,
    /// When each newer generation was deployed.
    pub generations: Vec<i64>,
    /// The tenant, key and time of each accepted rerun, and whether it was `rerun_afresh`.
    pub reruns: Vec<(usize, String, i64, bool)>,
    /// For each operation: its runs and requests, and the list and health afterwards.
    pub effects: Vec<BTreeSet<String>>,
    /// `effects` has ended early. Either a run has hung, and chance decides which tenant's, or
    /// `retire` has met a lease on which that name was the latest.
    pub is_incomparable: bool,
}

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(format!($($message)+));
        }
    };
}
pub(crate) use ensure;

impl Facts {
    fn of(&self, tenant: usize, key: &str) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.tenant == tenant && run.key == key)
    }

    pub fn is_done(&self, tenant: usize, key: &str) -> bool {
        self.of(tenant, key).any(|run| run.end == End::Succeeds)
    }

    /// Whether an attempt has failed, and its work is not done, dismissed or postponed.
    pub fn owes(&self, tenant: usize) -> bool {
        self.runs.iter().any(|run| {
            // An empty period overlaps nothing, so only its key identifies it.
            let is_inside = |it: &Listed| {
                it.key == run.key || run.period.is_some_and(|own| overlap(own, it.period))
            };
            run.tenant == tenant
                && run.period.is_some_and(|(start, _)| !has_time(&self.optional, tenant, start))
                && matches!(run.end, End::Fails | End::GivesUp)
                && self.of(tenant, &run.key).last().is_some_and(|it| it.end != End::Postpones)
                && !self.is_done(tenant, &run.key)
                && !self.dismissed.iter().any(|it| it.tenant == tenant && is_inside(it))
        })
    }

    /// What must hold at every moment.
    pub fn check(&self, setup: Setup) -> Result<(), String> {
        let mut periods = BTreeMap::new();
        let attempted = self.runs.iter().filter_map(|it| Some((it.tenant, &it.key, it.period?)));
        let listed = self.ever_listed.iter().filter(|it| it.count == 1 && it.taken_key().is_none());
        for (tenant, key, period) in
            attempted.chain(listed.map(|it| (it.tenant, &it.key, it.period)))
        {
            let first = *periods.entry((tenant, key)).or_insert(period);
            ensure!(first == period, "{key} had the periods {} and {}", show(first), show(period));
        }
        let mut sorted = Vec::from_iter(periods.into_iter().filter(|(_, it)| it.0 != it.1));
        sorted.sort_by_key(|((tenant, _), period)| (*tenant, *period));
        for pair in sorted.windows(2).filter(|pair| pair[0].0.0 == pair[1].0.0) {
            let [((_, one), a), ((_, other), b)] = [pair[0], pair[1]];
            ensure!(!overlap(a, b), "{one} ({}) overlaps {other} ({})", show(a), show(b));
        }
        for (at, run) in self.runs.iter().enumerate() {
            self.check_run(setup, run, &self.runs[..at])?;
            if setup.has_steps {
                self.check_step(run, &self.runs[..at])?;
            }
        }
        for listed @ Listed { tenant, key, period, .. } in &self.listed {
            if let Some(taken) = listed.taken_key() {
                let is_taken = self.exports.iter().any(|it| (it.0, &*it.1) == (*tenant, taken));
                ensure!(is_taken, "{key} is listed, but no other job has used that key");
                continue;
            }
            // A rerun of completed work is listed if it stops after its step.
            let last = self.of(*tenant, key).last();
            if setup.has_steps && last.is_some_and(|it| it.end != End::Succeeds) {
                continue;
            }
            let done =
                self.runs.iter().filter(|it| it.tenant == *tenant && it.end == End::Succeeds);
            let mut done = done.filter_map(|run| run.period);
            ensure!(!done.any(|it| overlap(it, *period)), "{key} is listed, and done");
        }
        Ok(())
    }

    fn check_run(&self, setup: Setup, run: &Run, earlier: &[Run]) -> Result<(), String> {
        let Run { tenant, key, period, attempt, at, .. } = run;
        let same = || earlier.iter().filter(|it| (&it.tenant, &it.key) == (tenant, key));
        let count = |ends: &[End]| same().filter(|it| ends.contains(&it.end)).count() as u32;
        let requests = || self.requests.iter().filter(|it| (&it.0, &it.1) == (tenant, key));
        let failures = count(&[End::Fails, End::Crashes, End::GivesUp]);
        let repeats = requests().filter(|it| it.2).count() as u32;
        ensure!(count(&[End::Succeeds]) <= repeats, "{key} ran again after its success");
        let earlier = failures + count(&[End::IsCancelled]);
        ensure!(*attempt <= earlier + 1, "{key} had attempt {attempt} after {earlier} attempts");
        let most = setup.max_attempts * (requests().count() as u32 + 1);
        // Until its lease expires, a crashed run looks alive, so a newer generation interrupts it.
        let is_interrupted = |run: &&Run| {
            let held = run.at..=run.at + TTL.as_secs().cast_signed();
            run.end == End::Crashes && self.generations.iter().any(|at| held.contains(at))
        };
        let counted = failures - same().filter(is_interrupted).count() as u32;
        ensure!(counted < most && *attempt <= most, "{key} had too many attempts");
        let closed = count(&[End::GivesUp, End::IsCancelled]) as usize;
        ensure!(closed <= requests().count(), "{key} ran after it was given up or cancelled");
        let delay = POSTPONEMENT.as_secs().cast_signed();
        let is_early =
            same().next_back().is_some_and(|it| it.end == End::Postpones && *at < it.at + delay);
        ensure!(!is_early || requests().count() > 0, "{key} ran while it was postponed");
        // A new delay does not hold up work that has failed or used steps.
        let is_retry = failures + count(&[End::IsCancelled]) > 0
            || (setup.has_steps && !run.has_debited)
            || self.reruns.iter().any(|it| (&it.0, &it.1, it.3) == (tenant, key, true));
        let earliest = period.map(|(_, end)| end + run.delay.as_secs().cast_signed());
        ensure!(is_retry || earliest <= Some(*at), "{key} ran before its delay had passed");
        match period {
            Some((start, end)) => ensure!(start <= end && end <= at, "{key} ran before it was due"),
            None => ensure!(key.starts_with("request/"), "{key} ran without a period"),
        }
        ensure!(
            period.is_some() || !setup.is_required() || !self.optional.is_empty(),
            "a required job had an extra run"
        );
        let is_dismissed = self.dismissed.iter().any(|it| (&it.tenant, &it.key) == (tenant, key));
        let is_wanted = !is_dismissed || run.end != End::Succeeds || requests().count() > 0;
        ensure!(is_wanted, "{key} ran after it was dismissed");
        let needs_key = |it: &Listed| (&it.tenant, &it.key) == (tenant, key) && it.needs_key();
        let is_wanted = !self.ever_listed.iter().any(needs_key) || requests().count() > 0;
        ensure!(is_wanted || run.end != End::Succeeds, "{key} ran without a retry with its key");
        Ok(())
    }

    /// A run commits the step exactly if its work has no record. Only a success and `rerun_afresh`
    /// delete one, and pruning may, long after a dismissal.
    fn check_step(&self, run: &Run, earlier: &[Run]) -> Result<(), String> {
        let Run { tenant, key, at, has_debited, .. } = run;
        let last = earlier.iter().rfind(|it| (&it.tenant, &it.key) == (tenant, key));
        let Some(last) = last.filter(|it| it.end != End::Succeeds) else {
            ensure!(*has_debited, "{key} has skipped its step");
            return Ok(());
        };
        let is_between = |time: &i64| last.at < *time && time <= at;
        let reruns =
            || self.reruns.iter().filter(|it| (&it.0, &it.1) == (tenant, key) && is_between(&it.2));
        let is_afresh = reruns().any(|it| it.3);
        let is_dismissed = self.dismissed.iter().any(|it| (&it.tenant, &it.key) == (tenant, key));
        let may_be_pruned = is_dismissed && reruns().any(|it| it.2 >= last.at + RETENTION);
        ensure!(*has_debited || !is_afresh, "{key} has skipped its step after `rerun_afresh`");
        ensure!(!has_debited || is_afresh || may_be_pruned, "{key} has repeated its step");
        Ok(())
    }

    /// Once nothing is being tried: every moment of `time` is in a period that is done, listed or
    /// dismissed.
    pub fn check_coverage(&self, time: Period) -> Result<(), String> {
        for tenant in 0..TENANTS {
            let done = self.runs.iter().filter(|it| it.tenant == tenant && it.end == End::Succeeds);
            let others = self.listed.iter().chain(&self.dismissed).filter(|it| it.tenant == tenant);
            let mut periods: Vec<Period> =
                done.filter_map(|run| run.period).chain(others.map(|it| it.period)).collect();
            ensure!(!periods.is_empty(), "tenant {tenant} has no period");
            periods.sort_unstable();
            let mut reached = time.0;
            for (start, end) in periods.into_iter().chain([(time.1, i64::MAX)]) {
                let is_excused = has_time(&self.excuses, tenant, reached)
                    || has_time(&self.optional, tenant, reached);
                ensure!(start <= reached || is_excused, "nobody gets {}", show((reached, start)));
                reached = reached.max(end);
            }
        }
        Ok(())
    }
}

pub fn has_time(spans: &[(usize, Period)], tenant: usize, time: i64) -> bool {
    spans.iter().any(|(of, (from, to))| *of == tenant && (*from..*to).contains(&time))
}

fn overlap(a: Period, b: Period) -> bool {
    a.0.max(b.0) < a.1.min(b.1)
}

pub fn show((start, end): Period) -> String {
    let time = |it| jiff::Timestamp::from_second(it).unwrap().strftime("%m-%d %H:%M").to_string();
    format!("{}..{}", time(start), time(end))
}

#[test]
fn a_history_without_runs_fails() {
    assert_eq!(Facts::default().check_coverage((0, 0)), Err("tenant 0 has no period".into()));
}
