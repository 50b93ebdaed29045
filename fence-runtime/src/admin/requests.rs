//! Triggers and reruns: stored requests that one replica's scheduler carries out.

use std::time::SystemTime;

use tracing::info;
use uuid::Uuid;

use super::{
    Admin, HistoryOutcome, HistoryQuery, Request, RequestKind,
    actions::{TARGET, TRIES, check_reason, keeps_changing, list, rejected, unknown_job},
    occurrences::{self, SUGGESTIONS},
    queries::check_filters,
    values::{at, clean},
};
use crate::{
    backend::{
        Backend,
        admin::{requests, retire, work},
    },
    compiled,
    error::Error,
    model::{lease::LeaseName, schedule::Schedule},
    plan::{
        amend::Amendment,
        lookup::{Found, Ledger},
        request::{NO_EXTRA_RUN, request_key},
        rows::{JobState, NEW, ScheduleRow, WorkKind, WorkRow, WorkState},
        snapshot::{Snapshot, Target},
        unit::dismissed_with_steps,
    },
};

const NOT_CONFIRMED: &str = "the request was not confirmed; check the history before repeating it";

/// The result of [`Admin::occurrence`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct PastOccurrence {
    /// The job's name.
    pub job: String,
    /// The full key.
    pub work_key: String,
    /// Where its period starts.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub period_start: SystemTime,
    /// Where its period ends, which is when it became due.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub period_end: SystemTime,
    /// A completion record or the history shows a success. Both are pruned in time.
    pub has_succeeded: bool,
    /// What is known of it, for an operator to read.
    pub last_outcome: String,
}

/// The job that a request is for.
struct Job {
    row: ScheduleRow,
    schedule: Schedule,
    snapshot: Snapshot,
}

/// What an operator asks for.
#[derive(Clone, Copy)]
struct Wish<'a> {
    lease: &'a LeaseName,
    kind: RequestKind,
    reason: &'a str,
    is_afresh: bool,
}

impl<DB: Backend> Admin<DB> {
    /// Requests a run of a scheduled job now. `job` may be `None` if the lease has one.
    ///
    /// If the latest occurrence is unfinished, the run retries it. Otherwise it is an extra run
    /// without a period, or an error if the job has `required = true`. If a request for that
    /// work is pending, that one is returned.
    pub async fn trigger(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        reason: &str,
    ) -> Result<Request, Error> {
        compiled::admin_trigger(self, lease, job, reason).await
    }

    pub(crate) async fn trigger_inner(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        reason: &str,
    ) -> Result<Request, Error> {
        check_reason(lease, "a trigger", reason)?;
        let wish = Wish { lease, kind: RequestKind::Trigger, reason, is_afresh: false };
        for _ in 0..TRIES {
            let Job { row, schedule, snapshot } = self.job(lease, job, "a trigger").await?;
            if row.first_unassigned(&schedule).is_some_and(|it| it.at <= snapshot.now) {
                self.amend(vec![(Target::new(lease, &row.job, None), Amendment::Assign)]).await?;
                continue;
            }
            let ledger = Ledger::new(&snapshot, &row, &[]);
            let is_dismissed = |key: &String| {
                snapshot
                    .work
                    .iter()
                    .any(|it| it.work_key == *key && it.state == WorkState::Dismissed)
            };
            let latest = row
                .last_key
                .as_ref()
                .filter(|key| snapshot.completion(key).is_none() && !is_dismissed(key));
            let pending = snapshot
                .own_work()
                .find(|it| it.kind == WorkKind::Extra && it.request_id.is_some());
            let new = match (latest.map(|key| (key, ledger.find(key, None))), pending) {
                (Some((key, Found::Assigned(times))), _) => ledger.row(key, times),
                (_, Some(pending)) => return Ok(Request::read(pending)),
                _ if row.allows_extra_runs => {
                    let key = request_key(&Uuid::new_v4().to_string());
                    WorkRow {
                        first_due_at: Some(snapshot.now),
                        ..row.work(WorkKind::Extra, &key, snapshot.now)
                    }
                }
                _ => {
                    return Err(rejected(
                        lease,
                        format!("{NO_EXTRA_RUN}: to repeat a period, use `rerun`"),
                    ));
                }
            };
            if let Some(request) = self.store(wish, new).await? {
                return Ok(request);
            }
        }
        Err(keeps_changing().of_lease(lease))
    }

    /// Requests another run of a past occurrence, with its original period. `work_key` is its key,
    /// or a unique prefix such as `2027-03-02`. `job` may be `None` if the lease has one. It also
    /// repeats work that is done; [`retry`](Self::retry) does not.
    ///
    /// An occurrence that was never due, or is waiting for its first run, is an error. So is one
    /// that was dismissed after it had committed steps. If a request for it is pending, that one is
    /// returned.
    pub async fn rerun(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
        reason: &str,
    ) -> Result<Request, Error> {
        compiled::admin_rerun(self, lease, job, work_key, reason).await
    }

    pub(crate) async fn rerun_inner(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
        reason: &str,
    ) -> Result<Request, Error> {
        let wish = Wish { lease, kind: RequestKind::Rerun, reason, is_afresh: false };
        self.request_rerun(wish, job, work_key).await
    }

    /// As [`rerun`](Self::rerun), but deletes the records of the work's steps, so that **its
    /// committed steps run again**. Undo them first. `work_key` may also be the whole key of `once`
    /// work that is not done; unless a scheduler has that, the service's own `run` starts it.
    ///
    /// Work that is running is an error.
    pub async fn rerun_afresh(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
        reason: &str,
    ) -> Result<Request, Error> {
        compiled::admin_rerun_afresh(self, lease, job, work_key, reason).await
    }

    pub(crate) async fn rerun_afresh_inner(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
        reason: &str,
    ) -> Result<Request, Error> {
        let wish = Wish { lease, kind: RequestKind::Rerun, reason, is_afresh: true };
        self.request_rerun(wish, job, work_key).await
    }

    async fn request_rerun(
        &self,
        wish: Wish<'_>,
        job: Option<&str>,
        text: &str,
    ) -> Result<Request, Error> {
        let lease = wish.lease;
        check_reason(lease, "a rerun", wish.reason)?;
        check_filters([text])?;
        self.require_schedules("a rerun").await?;
        for _ in 0..TRIES {
            let unit = self.snapshot(Target::new(lease, "", Some(text))).await?;
            let once = unit.work.iter().find(|it| it.kind == WorkKind::Once && !unit.is_done(it));
            let once = once.filter(|it| job.is_none_or(|job| job == it.job));
            let new = match once {
                Some(row) if wish.is_afresh => row.clone(),
                Some(_) if unit.has_dismissed_steps() => {
                    return Err(dismissed_with_steps(text).of_lease(lease));
                }
                _ => {
                    let (_, new, stored) = self.resolve(lease, job, text).await?;
                    if let Some(range) = stored.filter(|it| it.units > 1) {
                        let parts = range.split(range.with_key(&new.work_key).as_slice());
                        self.write(NOT_CONFIRMED, lease, work::split(&self.tables, &[parts]))
                            .await?;
                        continue;
                    }
                    new
                }
            };
            if let Some(request) = self.store(wish, new).await? {
                return Ok(request);
            }
        }
        Err(keeps_changing().of_lease(lease))
    }

    /// Returns the occurrence that [`rerun`](Self::rerun) would run, or its error.
    pub async fn occurrence(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
    ) -> Result<PastOccurrence, Error> {
        compiled::admin_occurrence(self, lease, job, work_key).await
    }

    pub(crate) async fn occurrence_inner(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
    ) -> Result<PastOccurrence, Error> {
        let (Job { row: job, .. }, new, stored) = self.resolve(lease, job, work_key).await?;
        let entries = HistoryQuery::new().lease(lease).work_key(&new.work_key);
        let entries = self.history(&entries).await?.entries;
        let has_succeeded = self.is_done(lease, &new.work_key).await?
            || entries.iter().any(|it| it.outcome == HistoryOutcome::Succeeded);
        let recorded = entries
            .into_iter()
            .find(|it| !it.outcome.is_action() || it.outcome == HistoryOutcome::Dismiss);
        let with = |what: String, detail: Option<String>| {
            detail.map_or(what.clone(), |it| format!("{what}: {it}"))
        };
        let listed = stored.as_ref().filter(|it| it.required && it.state != WorkState::Dismissed);
        let (cause, error) =
            (listed.and_then(|it| it.cause), stored.and_then(|it| it.outcome).map(clean));
        let last_outcome = match (cause, recorded, error) {
            _ if has_succeeded => HistoryOutcome::Succeeded.to_string(),
            (Some(cause), _, error) => with(format!("unfinished, {cause}"), error),
            (_, Some(entry), _) => with(entry.outcome.to_string(), entry.detail),
            (.., Some(error)) => error,
            _ if job.required => {
                "unknown; it is not listed as unfinished, so it may have succeeded".into()
            }
            _ => HistoryOutcome::Unknown.to_string(),
        };
        let [period_start, period_end] =
            [new.period_start, new.period_end].map(|it| at(it.unwrap_or(0)));
        let (job, work_key) = (job.job, new.work_key);
        Ok(PastOccurrence { job, work_key, period_start, period_end, has_succeeded, last_outcome })
    }

    /// Returns a new row for the occurrence that an operator means, and the stored row or range
    /// that has it.
    async fn resolve(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        text: &str,
    ) -> Result<(Job, WorkRow, Option<WorkRow>), Error> {
        check_filters([text])?;
        let job = self.job(lease, job, "a rerun").await?;
        let of_job = (lease, job.row.schedule_id);
        let recorded =
            self.read(requests::recorded(&self.tables, of_job, text, SUGGESTIONS)).await?;
        let rows =
            self.read(requests::rows_with_prefix(&self.tables, of_job, text, SUGGESTIONS)).await?;
        let ledger = Ledger::new(&job.snapshot, &job.row, &rows);
        let (key, mut found) =
            occurrences::resolve(&job.schedule, &ledger, &recorded, text, job.snapshot.now)
                .map_err(|why| rejected(lease, why))?;
        // A release without these tables may have run it.
        let is_done = self.is_done(lease, &key).await?;
        if is_done && found == Found::BeforeRegistration {
            found = ledger.find(&key, ledger.assumed(&key, true));
        }
        let why = match found {
            Found::Waiting(_) if !is_done => {
                "is still waiting for its first run: check that the lease is not paused and that a \
                 replica runs the job"
            }
            Found::Waiting(times) | Found::Assigned(times) => {
                let new = ledger.row(&key, times);
                return Ok((job, new, rows.into_iter().find(|row| row.with_key(&key).is_some())));
            }
            Found::Replaced => {
                "has no period, because the schedule changed: rerun the one before or after it"
            }
            Found::BeforeRegistration | Found::NeverDue => {
                "is from before the job was scheduled: check the date"
            }
        };
        Err(rejected(lease, format!("{key} {why}")))
    }

    async fn job(
        &self,
        lease: &LeaseName,
        name: Option<&str>,
        feature: &str,
    ) -> Result<Job, Error> {
        let clock = &self.require_schedules(feature).await?;
        let rows = self.read(retire::schedules(&self.tables, &[lease.as_str().to_owned()])).await?;
        if rows.is_empty() {
            self.known(clock, lease).await?;
        }
        let name = name.filter(|_| !rows.is_empty()).map_or_else(|| only_job(lease, &rows), Ok)?;
        let snapshot = self.snapshot(Target::new(lease, name, None)).await?;
        let Some(row) = snapshot.schedule.clone() else {
            return Err(unknown_job(lease, name, rows.iter().map(|row| &*row.job)));
        };
        let why = match (row.state, &row.error, &row.schedule) {
            _ if row.is_retired() => "is retired: start a replica that schedules it".to_owned(),
            _ if row.is_continuous() => "is continuous: to restart it, revoke its lease".to_owned(),
            (JobState::Active, _, Some(text)) => {
                let schedule = Schedule::parse(text).map_err(|error| error.of_lease(lease))?;
                return Ok(Job { row, schedule, snapshot });
            }
            (_, error, _) => format!("is rejected: {}", clean(error.clone().unwrap_or_default())),
        };
        Err(rejected(lease, format!("job {:?} {why}", row.job)))
    }

    async fn is_done(&self, lease: &LeaseName, key: &str) -> Result<bool, Error> {
        Ok(self.snapshot(Target::new(lease, "", Some(key))).await?.completion(key).is_some())
    }

    /// Stores a request for the key of `new`, in that row unless there is one. `None`: the key's
    /// row has changed, so the caller must decide again.
    async fn store(&self, wish: Wish<'_>, new: WorkRow) -> Result<Option<Request>, Error> {
        let Wish { lease, kind, reason, is_afresh } = wish;
        let unit = self.snapshot(Target::new(lease, "", Some(&new.work_key))).await?;
        let id = match new.kind {
            WorkKind::Extra => new.work_key.trim_start_matches(&request_key("")).to_owned(),
            _ => Uuid::new_v4().to_string(),
        };
        let row = match (unit.work.first(), unit.completion(&new.work_key)) {
            (Some(stored), _) if unit.is_done(stored) => {
                return self
                    .write(NOT_CONFIRMED, lease, work::remove(&self.tables, stored))
                    .await
                    .map(|_| None);
            }
            (Some(stored), _) if stored.units > 1 => return Ok(None),
            (Some(stored), _) if is_afresh && unit.is_unreleased(stored) => {
                return Err(rejected(
                    lease,
                    format!(
                        "{} is running or has crashed: revoke the lease first",
                        stored.work_key
                    ),
                ));
            }
            (Some(stored), _) if !is_afresh && stored.request_id.is_some() => {
                return Ok(Some(Request::read(stored)));
            }
            (Some(stored), _) if !is_afresh && unit.has_dismissed_steps() => {
                return Err(dismissed_with_steps(&stored.work_key).of_lease(lease));
            }
            (Some(stored), _) => stored.clone(),
            (None, _) if new.version != NEW => return Ok(None),
            (None, None) => WorkRow { retry_at: Some(unit.now), ..new },
            (None, Some(_)) if kind == RequestKind::Trigger => return Ok(None),
            (None, Some(_)) => {
                WorkRow { retry_at: Some(unit.now), completion_key: request_key(&id), ..new }
            }
        };
        let has_scheduler = row.schedule_id.is_some() || row.has_scheduler;
        let rows =
            [row.requested(Some(id.clone()).filter(|_| has_scheduler), kind, reason, unit.now)];
        let entry = if kind == RequestKind::Trigger {
            HistoryOutcome::Trigger
        } else {
            HistoryOutcome::Rerun
        };
        let actions = [self.action_on(&rows[0], entry, reason)?];
        let write = work::request(&self.tables, &rows, &actions, is_afresh);
        if !self.write(NOT_CONFIRMED, lease, write).await?.contains(&actions[0].id) {
            return Ok(None);
        }
        let request = Request { id, ..Request::read(&rows[0]) };
        let Request { id, job, work_key, .. } = &request;
        info!(target: TARGET, %lease, job, %kind, work_key, id, reason, "run requested");
        Ok(Some(request))
    }
}

/// The job that a request without a name is for.
fn only_job<'r>(lease: &LeaseName, rows: &'r [ScheduleRow]) -> Result<&'r str, Error> {
    let live = Vec::from_iter(rows.iter().filter(|row| !row.is_retired()).map(|row| &*row.job));
    match (&live[..], rows.last()) {
        ([job], _) => Ok(job),
        ([], Some(retired)) => Ok(&retired.job),
        ([], None) => Err(rejected(
            lease,
            "it has no stored schedule: run its `cron` or `every` job with the scheduler. \
             `once` work that is done runs again only under a new key",
        )),
        _ => Err(rejected(
            lease,
            format!("it has several jobs: name one of {}", list(live.into_iter())),
        )),
    }
}

impl Request {
    pub(super) fn read(row: &WorkRow) -> Self {
        let requested_at = row.requested_at.unwrap_or(row.updated_at);
        Self {
            id: row.request_id.clone().unwrap_or_default(),
            lease: row.lease_name.clone(),
            job: row.job.clone(),
            kind: row.request_kind.unwrap_or(RequestKind::Trigger),
            work_key: row.work_key.clone(),
            due_at: at(row.period_end.unwrap_or(requested_at)),
            reason: clean(row.request_reason.clone().unwrap_or_default()),
            requested_at: at(requested_at),
        }
    }
}
