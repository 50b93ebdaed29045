//! Status and unfinished work are the same before and after the import.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{
    protocol::Command,
    service::Service,
    world::{TREE, World, rows, seconds, text},
};

/// What an operator sees.
pub struct Reports {
    leases: Vec<Value>,
    unfinished: Vec<Value>,
}

/// The list, the lease, and the job's name or the work key.
type Path = (&'static str, String, String);

/// The fields of a job's status that describe its current attempt.
const OF_AN_ATTEMPT: [&str; 14] = [
    "accepts_trigger",
    "attempts",
    "backlog",
    "cause",
    "given_up",
    "health",
    "last_error",
    "last_step",
    "max_attempts",
    "next_retry",
    "next_run",
    "request_id",
    "running",
    "work_key",
];

/// The working tree adds this to the cause of a run that no replica has started.
const LOG_ADVICE: &str = ". Check the replicas' log";

fn is_billing_schedule(job: &Value) -> bool {
    !job["schedule"].is_null() && job["job"] != "report"
}

impl Reports {
    pub fn read(service: &mut Service) -> Self {
        let leases = rows(service.call(Command::Status));
        Self { leases, unfinished: rows(service.call(Command::Unfinished)) }
    }

    /// Format 7 has one row for a renamed job, under the name that `new` shows.
    fn drop_former_names(&mut self, new: &Self) {
        for (lease, new) in self.leases.iter_mut().zip(&new.leases) {
            let schedules = rows(new["jobs"].clone()).into_iter().filter(is_billing_schedule);
            let [schedule] = &Vec::from_iter(schedules)[..] else { continue };
            let (latest, mut jobs) = (&schedule["job"], rows(lease["jobs"].take()));
            let is_former = |job: &mut Value| is_billing_schedule(job) && job["job"] != *latest;
            let former = Vec::from_iter(jobs.extract_if(.., is_former));
            if former.iter().any(|job| job["health"] != "ok") {
                lease["health"] = new["health"].clone();
            }
            let listed = self.unfinished.iter_mut().filter(|it| it["lease"] == lease["name"]);
            for row in jobs.iter_mut().chain(listed) {
                if former.iter().any(|job| job["job"] == row["job"]) {
                    row["job"] = latest.clone();
                }
            }
            lease["jobs"] = jobs.into();
        }
    }

    fn by_path(&self) -> BTreeMap<Path, Value> {
        let mut paths = BTreeMap::new();
        for row in &self.unfinished {
            paths.insert(("unfinished", text(&row["lease"]), text(&row["work_key"])), row.clone());
        }
        for mut lease in self.leases.iter().cloned() {
            let name = text(&lease["name"]);
            for job in rows(lease["jobs"].take()) {
                let path = match (&job["schedule"], &job["work_key"]) {
                    (Value::Null, Value::Null) => ("work", name.clone(), text(&job["given_up"])),
                    (Value::Null, key) => ("work", name.clone(), text(key)),
                    _ => ("schedule", name.clone(), text(&job["job"])),
                };
                paths.insert(path, job);
            }
            paths.insert(("lease", name, String::new()), lease);
        }
        paths
    }

    /// Returns the lease and a description of each difference.
    fn changes(mut self, new: &Self, merged: &[String]) -> Vec<(String, String)> {
        self.drop_former_names(new);
        let (old_rows, new_rows, mut changes) = (self.by_path(), new.by_path(), Vec::new());
        for path @ (list, name, _) in BTreeSet::from_iter(old_rows.keys().chain(new_rows.keys())) {
            let [old, new] = [&old_rows, &new_rows].map(|it| it.get(path).unwrap_or_default());
            let of_lease =
                |(path, row): (&Path, &Value)| (path.1 == *name).then(|| (path.0, row.clone()));
            let lease = Lease {
                old: old_rows.iter().filter_map(of_lease).collect(),
                new: new_rows.iter().filter_map(of_lease).collect(),
                is_merged: merged.contains(name),
            };
            let fields = match old.as_object().filter(|_| !new.is_null()) {
                Some(fields) => {
                    Vec::from_iter(fields.iter().map(|(field, was)| (&**field, was, &new[field])))
                }
                None => vec![("row", old, new)],
            };
            for (field, was, is) in fields {
                if was != is && !lease.is_intended(list, field, old, new) {
                    changes.push((name.clone(), format!("{path:?} {field}: {was} => {is}")));
                }
            }
        }
        changes
    }
}

/// The rows of one lease, each with its list.
struct Lease {
    old: Vec<(&'static str, Value)>,
    new: Vec<(&'static str, Value)>,
    /// It has a request or a renamed job. Format 6 had attempts for each request and each name, and
    /// format 7 has one row for the work.
    is_merged: bool,
}

/// Format 6 shows optional work as given up that has since been done or made up for.
fn is_outdated(schedule: &Value) -> bool {
    schedule["given_up"].is_string() && schedule["attempts"] == 0
}

impl Lease {
    fn lists(&self, key: &Value) -> bool {
        self.new.iter().any(|(list, row)| *list == "unfinished" && row["work_key"] == *key)
    }

    /// Format 6 does not list `once` work during a pause, or a lost last attempt before a replica
    /// has seen it.
    fn was_hidden(&self, key: &Value) -> bool {
        let is_listed =
            |(list, row): &&(_, Value)| *list == "unfinished" && row["work_key"] == *key;
        let is_hidden = |(_, row): &(_, Value)| {
            (row["cause"] == "not_retried" && row["obstacle"] == "paused")
                || (row["cause"] == "given_up" && row["last_error"] == "lost")
        };
        self.old.iter().find(is_listed).is_none()
            && self.new.iter().filter(is_listed).any(is_hidden)
    }

    /// The differences that the working tree has on purpose.
    fn is_intended(&self, list: &str, field: &str, old: &Value, new: &Value) -> bool {
        let without_advice = new[field].as_str().and_then(|it| it.strip_suffix(LOG_ADVICE));
        // The cause of a range now has its last key too.
        let range_start = new[field].as_str().and_then(|it| it.split_once(" through "));
        match (list, field) {
            ("work", "cause") if range_start.is_some_and(|(start, _)| old[field] == start) => true,
            (_, "cause") if without_advice.is_some_and(|cause| old[field] == cause) => true,
            // Format 6 does not say why a job is overdue if it has also given work up.
            ("schedule", "cause") if old[field].is_null() && new["given_up"].is_string() => true,
            ("unfinished", "row") | ("work", _) if self.was_hidden(&new["work_key"]) => true,
            ("unfinished", "cause" | "attempts" | "last_error" | "updated_at" | "obstacle") => {
                self.is_merged
            }
            // A rerun that stopped between its steps was listed without its period.
            ("unfinished", "period_start" | "period_end") => self.is_merged && old[field].is_null(),
            ("unfinished", _)
            | ("schedule", "row" | "job" | "schedule" | "retired" | "obstacle") => false,
            // A trigger now starts a continuous job that is not running.
            ("schedule", "accepts_trigger") if new["schedule"] == "continuous" => {
                new["running"] == false
            }
            // Format 6 offers a required job an extra run.
            ("schedule", "accepts_trigger") if is_billing_schedule(new) && new[field] == false => {
                true
            }
            // The schedule runs a triggered occurrence that it has not yet reached.
            ("schedule", "requests") => rows(old[field].clone()).iter().all(|request| {
                let is_extra = text(&request["work_key"]).starts_with("request/");
                rows(new[field].clone()).iter().any(|it| it["work_key"] == request["work_key"])
                    || (request["kind"] == "trigger" && !is_extra)
            }),
            ("lease", "health") => {
                self.old.iter().any(|(list, row)| *list == "schedule" && is_outdated(row))
                    || self.new.iter().any(|(_, row)| self.was_hidden(&row["work_key"]))
            }
            // Format 6 shows a request's attempts apart, and format 7 with the request's work.
            ("work", "row") if old["request_id"].is_string() => true,
            ("work", "obstacle") if old["request_id"].is_string() => true,
            ("lease", "omitted_jobs") => self.is_merged,
            _ if self.is_merged && OF_AN_ATTEMPT.contains(&field) => true,
            // Of equally urgent work, the status may leave out other entries.
            ("work", "row") => self.old.iter().any(|(_, it)| it["omitted_jobs"].as_u64() > Some(0)),
            ("work", "request_id" | "next_retry") => new["request_id"].is_string(),
            ("work", "max_attempts") => new["request_id"].is_string() || old[field].is_null(),
            // A schedule repeats listed work only if that is its latest period.
            ("schedule", "health" | "cause" | "given_up") => {
                self.lists(&old["given_up"]) || self.lists(&new["given_up"]) || is_outdated(old)
            }
            ("schedule", "attempts" | "backlog" | "last_error" | "last_step" | "work_key")
                if old["retired"] == true || self.lists(&old["work_key"]) =>
            {
                true
            }
            // Without an open attempt, format 6 has these from an earlier one.
            ("schedule", "work_key" | "last_error") => old["attempts"] == 0 && new["attempts"] == 0,
            // After a crash, format 6 leaves out the retries of the backlog.
            ("schedule", "next_run") => {
                new["backlog"] != 0 && seconds(&new[field]) < seconds(&old[field])
            }
            _ => false,
        }
    }
}

impl World {
    /// Format 6 also reads the tables of format 5.
    pub fn old_reports(&self) -> Reports {
        let mut reader = self.spawn(6);
        reader.call(Command::Start { migrate: false });
        Reports::read(&mut reader)
    }

    #[track_caller]
    pub fn assert_reports(&mut self, old: Reports, new: &mut Service) {
        let merged = self.sql(
            "SELECT lease_name FROM fenced_job_requests
             UNION SELECT lease_name FROM fenced_job_state
             WHERE unit LIKE 'request/%' OR checkpoint LIKE '%\nalias %'",
        );
        let changes = old.changes(&Reports::read(new), &merged.concat());
        for of_lease in changes.chunk_by(|a, b| a.0 == b.0) {
            of_lease.iter().for_each(|(_, change)| eprintln!("{change}"));
            let query =
                format!("SELECT * FROM fenced_job_state WHERE lease_name = '{}'", of_lease[0].0);
            self.sql(&query).iter().for_each(|row| eprintln!("  old row: {row:?}"));
        }
        assert!(changes.is_empty(), "the import changed the reports");
    }

    #[track_caller]
    pub fn upgrade(&mut self) -> Service {
        let (before, mut new) = (self.old_reports(), self.start(TREE));
        self.assert_reports(before, &mut new);
        new
    }
}
