//! What must be true of the table `effects`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    protocol::{Action, Command, End, Kind},
    service::Service,
    world::{DAY, World, rows, seconds, text},
};

impl World {
    /// No step or completion repeats unless an operator asked for it, and no periods overlap.
    #[track_caller]
    pub fn assert_nothing_repeats(&mut self) {
        let repeated = self.sql(
            "SELECT lease, work_key, step, count(*), min(format), max(format) FROM effects
             GROUP BY lease, work_key, step HAVING count(*) > 1",
        );
        for row in repeated {
            let allowed = |key| self.repeats.get(&(row[0].clone(), key)).copied().unwrap_or(0);
            let allowed = allowed(row[1].clone()) + allowed(format!("{} {}", row[1], row[2]));
            assert!(row[3].parse::<usize>().unwrap() <= 1 + allowed, "repeated: {row:?}");
        }
        for (lease, periods) in self.billed() {
            for (one, next) in periods.iter().zip(periods.iter().skip(1)) {
                assert!(one.1 <= next.0, "{lease}: {one:?} and {next:?} overlap");
            }
        }
    }

    /// The completed periods of each lease, with their keys.
    fn billed(&mut self) -> BTreeMap<String, BTreeSet<(i64, i64, String)>> {
        let mut billed = BTreeMap::<_, BTreeSet<_>>::new();
        for row in self.sql(
            "SELECT lease, period_start, period_end, work_key FROM effects
             WHERE step = 'done' AND job <> 'report' AND period_start < period_end",
        ) {
            let period = (row[1].parse().unwrap(), row[2].parse().unwrap(), row[3].clone());
            billed.entry(row[0].clone()).or_default().insert(period);
        }
        billed
    }

    /// From `since` to the last day, each period starts where the previous one has ended, and is
    /// exactly one of done, listed and dismissed.
    #[track_caller]
    pub fn assert_periods_tile(&mut self, since: i64, service: &mut Service) {
        let billed = self.billed();
        let listed = rows(service.call(Command::Unfinished));
        for job in &self.jobs {
            if !matches!(job.kind, Kind::Cron(_) | Kind::EveryHours(_)) {
                continue;
            }
            let lease = &job.lease;
            let mut periods = Vec::new();
            for (start, end, _) in billed.get(lease).into_iter().flatten() {
                periods.push((*start, *end, "done"));
            }
            for row in listed.iter().filter(|row| row["lease"] == *lease) {
                let start = seconds(&row["period_start"]).unwrap();
                let end = seconds(&row["period_end"]).unwrap();
                periods.push((start, end, "listed"));
            }
            for (_, start, end) in self.dismissed.iter().filter(|it| it.0 == *lease) {
                periods.push((*start, *end, "dismissed"));
            }
            periods.sort();

            let starts_in_time = periods.first().is_some_and(|(start, ..)| *start <= since);
            assert!(starts_in_time, "{lease}: the first period is missing from {periods:?}");
            let mut until = periods[0].0;
            for (start, end, _) in &periods {
                assert_eq!(*start, until, "{lease}: a gap or an overlap in {periods:?}");
                until = *end;
            }
            assert!(until > self.now() - DAY, "{lease} stopped at {until}");
        }
    }

    /// Lets the service recover. Then each period is done, dismissed or in a listed range.
    #[track_caller]
    pub fn assert_recovers(&mut self, new: &mut Service) {
        for at in 0..self.jobs.len() {
            self.jobs[at].end = End::Succeeds;
            _ = self.try_act(new, &self.jobs[at].lease.clone(), Action::Resume);
        }
        self.work(new);
        self.pass(2 * DAY);
        self.work_off(new);
        let is_scheduled = |world: &Self, row: &serde_json::Value| {
            world.jobs.iter().any(|job| row["lease"] == job.lease) && row["obstacle"].is_null()
        };
        // Hundreds of retries would take too long.
        let mut retried = BTreeMap::<String, Vec<String>>::new();
        for row in rows(new.call(Command::Unfinished)).iter().filter(|it| is_scheduled(self, it)) {
            let keys = retried.entry(text(&row["lease"])).or_default();
            keys.extend((keys.len() < 3).then(|| text(&row["work_key"])));
        }
        for (lease, keys) in &retried {
            for key in keys.iter().cloned() {
                // A required job has no extra runs, so one that has failed can only be dismissed.
                let is_extra = key.starts_with("request/");
                let action = if is_extra { Action::Dismiss { key } } else { Action::Retry { key } };
                self.act(new, lease, action);
            }
        }
        self.work_off(new);
        self.assert_nothing_repeats();

        let mut covered = self.billed();
        for row in rows(new.call(Command::Unfinished)) {
            let (lease, key) = (text(&row["lease"]), text(&row["work_key"]));
            assert!(retried.get(&lease).is_none_or(|it| !it.contains(&key)), "not retried: {row}");
            let period = seconds(&row["period_start"]).zip(seconds(&row["period_end"]));
            let period = period.filter(|_| row["job"] != "report");
            covered.entry(lease).or_default().extend(period.map(|it| (it.0, it.1, key)));
        }
        for (lease, start, end) in self.dismissed.clone() {
            covered.entry(lease).or_default().insert((start, end, "dismissed".into()));
        }
        for job in &self.jobs {
            let is_periodic = matches!(job.kind, Kind::Cron(_) | Kind::EveryHours(_));
            if !is_periodic || job.catch_up == 0 {
                continue;
            }
            let (lease, periods) = (&job.lease, &covered[&job.lease]);
            let mut until = periods.first().unwrap().0;
            for (start, end, key) in periods {
                let is_excused = self.retired.contains(lease);
                assert!(*start <= until || is_excused, "{lease}: a gap from {until} to {key}");
                until = until.max(*end);
            }
            assert!(until > self.now() - 2 * DAY, "{lease} stopped at {until}");
        }
    }
}
