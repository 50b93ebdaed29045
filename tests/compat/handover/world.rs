//! A database, its clock, the service's jobs, and what operators have done.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::Value;

use crate::{
    protocol::{Action, Command, End, Job, Kind},
    service::Service,
};

/// The `service` of the last release. Those of formats 5 and 6 have their format's number.
pub const RELEASE: u8 = 10;
/// The `service` of the working tree.
pub const TREE: u8 = 11;

pub const MINUTE: i64 = 60;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;
/// Wednesday, 2027-03-17 06:30 UTC. Berlin's clocks change 11 days later.
const START: i64 = 1_805_265_000;

pub struct World {
    programs: String,
    url: String,
    title: String,
    now: Rc<Cell<i64>>,
    /// Only executes SQL.
    database: Service,
    pub jobs: Vec<Job>,
    /// How often an operator has had a lease's key, or its step, repeated.
    pub repeats: BTreeMap<(String, String), usize>,
    /// The leases and periods of dismissed or cancelled work.
    pub dismissed: Vec<(String, i64, i64)>,
    /// The leases whose periods may have gaps.
    pub retired: BTreeSet<String>,
}

fn kind(url: &str) -> &str {
    url.split(':').next().unwrap()
}

pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub fn seconds(time: &Value) -> Option<i64> {
    Some(time.as_str()?.parse::<Timestamp>().unwrap().as_second())
}

pub fn rows(value: Value) -> Vec<Value> {
    serde_json::from_value(value).unwrap()
}

pub fn daily() -> Kind {
    Kind::Cron("0 4 * * *".into())
}

/// The key of the daily occurrence on a day of March.
pub fn march(day: u8) -> String {
    format!("2027-03-{day}T04:00:00")
}

/// Required, and with a step.
pub fn job(lease: &str, kind: Kind) -> Job {
    let (lease, name) = (lease.to_owned(), "bill".to_owned());
    let catch_up = if matches!(kind, Kind::Cron(_) | Kind::EveryHours(_)) { 2 } else { 0 };
    let has_step = kind != Kind::Continuous;
    Job {
        lease,
        name,
        kind,
        delay_hours: 0,
        catch_up,
        max_attempts: 2,
        has_step,
        has_pool: false,
        is_enabled: true,
        end: End::Succeeds,
    }
}

#[track_caller]
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < Duration::from_secs(60), "timed out: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

impl World {
    pub fn new(programs: &str, url: &str, title: &str) -> Self {
        let now = Rc::new(Cell::new(START));
        let database = Service::spawn(programs, url, 5, now.clone());
        let [programs, url, title] = [programs, url, title].map(str::to_owned);
        let (jobs, repeats, dismissed, retired) = Default::default();
        let mut world =
            Self { programs, url, title, now, database, jobs, repeats, dismissed, retired };
        world.empty_database();
        world.pass(0);
        world
    }

    fn empty_database(&mut self) {
        let tables = "leases receipts done generations state requests history steps migrations \
                      live_names delays period_readers schedules names spans work import";
        match kind(&self.url) {
            "sqlite" => self.sql(
                "PRAGMA journal_mode = WAL; DROP VIEW IF EXISTS fenced_job_leases_readable;
                 DROP VIEW IF EXISTS fenced_job_format",
            ),
            "postgres" => self.sql(
                "DROP SCHEMA public CASCADE; CREATE SCHEMA public;
                 CREATE TABLE clock AS SELECT 0::bigint AS now;
                 CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz LANGUAGE plpgsql
                   AS 'BEGIN RETURN (SELECT to_timestamp(now) FROM public.clock); END';
                 CREATE FUNCTION public.statement_timestamp() RETURNS timestamptz LANGUAGE sql
                   AS 'SELECT public.clock_timestamp()';
                 DO $$ BEGIN
                   EXECUTE format('ALTER DATABASE %1$I SET search_path = public, pg_catalog;
                     ALTER DATABASE %1$I SET jit = off', current_database());
                 END $$",
            ),
            // For stored procedures. In other queries, the service's processes replace the clock.
            _ => self.sql(
                "DROP TABLE IF EXISTS clock; DROP FUNCTION IF EXISTS simulated_time;
                 CREATE TABLE clock (now bigint); INSERT INTO clock VALUES (0);
                 CREATE FUNCTION simulated_time() RETURNS datetime READS SQL DATA
                   RETURN (SELECT TIMESTAMPADD(SECOND, now, '1970-01-01') FROM clock)",
            ),
        };
        let drop = |table| format!("DROP TABLE IF EXISTS fenced_job_{table};");
        self.sql(&String::from_iter(tables.split(' ').map(drop)));
        // No unique key: it would hide a repeated run.
        self.sql(
            "DROP TABLE IF EXISTS effects;
             CREATE TABLE effects (lease VARCHAR(40), job VARCHAR(20), work_key VARCHAR(80),
               step VARCHAR(5), format INT, attempt INT, period_start BIGINT, period_end BIGINT)",
        );
    }

    /// NULL is empty.
    #[track_caller]
    pub fn sql(&mut self, sql: &str) -> Vec<Vec<String>> {
        let rows = self.database.call(Command::Sql(sql.into()));
        let rows: Vec<Vec<Option<String>>> = serde_json::from_value(rows).unwrap();
        Vec::from_iter(
            rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()),
        )
    }

    #[track_caller]
    pub fn count(&mut self, from: &str) -> usize {
        self.sql(&format!("SELECT count(*) FROM {from}"))[0][0].parse().unwrap()
    }

    pub fn now(&self) -> i64 {
        self.now.get()
    }

    pub fn pass(&mut self, seconds: i64) {
        self.now.set(self.now() + seconds);
        if kind(&self.url) != "sqlite" {
            self.sql(&format!("UPDATE clock SET now = {}", self.now()));
        }
    }

    pub fn edit(&mut self, leases: &[&str], change: impl Fn(&mut Job)) {
        self.jobs.iter_mut().filter(|job| leases.contains(&&*job.lease)).for_each(change);
    }

    pub fn spawn(&self, format: u8) -> Service {
        Service::spawn(&self.programs, &self.url, format, self.now.clone())
    }

    /// A replica with `.migrate()`.
    pub fn start(&self, format: u8) -> Service {
        let mut service = self.spawn(format);
        service.call(Command::Start { migrate: true });
        service
    }

    /// Runs what is due. If a run holds, its process crashes and restarts.
    pub fn work(&mut self, service: &mut Service) {
        service.call(Command::List(self.jobs.clone()));
        if service.call(Command::Work) == "holding" {
            *service = self.start(service.format);
        }
        self.pass(1);
    }

    /// Works until no request is left that can start. A scheduler takes a few at a time.
    pub fn work_off(&mut self, service: &mut Service) {
        let mut runs = [usize::MAX; 2];
        loop {
            self.work(service);
            let latest = self.count("fenced_job_history");
            if runs[0] == latest {
                return;
            }
            runs = [runs[1], latest];
        }
    }

    /// Notes the repeats and gaps that the action allows.
    pub fn try_act(
        &mut self,
        service: &mut Service,
        lease: &str,
        action: Action,
    ) -> Result<(), String> {
        let listed = match action {
            Action::Dismiss { .. } => rows(service.call(Command::Unfinished)),
            _ => Vec::new(),
        };
        let reply = service.try_call(&Command::Act(lease.into(), action.clone()))?;
        let mut allow = |key| *self.repeats.entry((lease.into(), key)).or_default() += 1;
        match action {
            Action::Rerun { .. } => {
                let key = text(&reply["work_key"]);
                let done = format!(
                    "effects WHERE lease = '{lease}' AND work_key = '{key}' AND step = 'done'"
                );
                if self.count(&done) > 0 {
                    *self.repeats.entry((lease.into(), key)).or_default() += 1;
                }
            }
            Action::Dismiss { key } => {
                for row in listed.iter().filter(|it| it["lease"] == lease && it["work_key"] == key)
                {
                    let period = seconds(&row["period_start"]).zip(seconds(&row["period_end"]));
                    self.dismissed.extend(period.map(|(start, end)| (lease.into(), start, end)));
                }
                // A dismissal in format 6 deletes the step records.
                if service.format == 6 {
                    allow(format!("{key} debit"));
                }
            }
            // Running work is not listed, so the period comes from the row of its step.
            Action::Cancel { key } => {
                for row in self.sql(&format!(
                    "SELECT period_start, period_end FROM effects
                     WHERE lease = '{lease}' AND work_key = '{key}' AND period_start < period_end"
                )) {
                    let start = row[0].parse().unwrap();
                    let end = row[1].parse().unwrap();
                    self.dismissed.push((lease.into(), start, end));
                }
            }
            Action::Retire => _ = self.retired.insert(lease.into()),
            _ => {}
        }
        self.pass(1);
        Ok(())
    }

    #[track_caller]
    pub fn act(&mut self, service: &mut Service, lease: &str, action: Action) {
        assert_eq!(self.try_act(service, lease, action.clone()), Ok(()), "{lease}: {action:?}");
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("-- {} FAILED", self.title);
        }
    }
}
