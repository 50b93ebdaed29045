//! Triggers and reruns: stored requests that one replica's scheduler carries out.

use std::time::SystemTime;

use tracing::info;
use uuid::Uuid;

use super::{
    Admin, HistoryOutcome, HistoryQuery, Request, RequestKind, Selector, UnfinishedQuery,
    actions::{TARGET, check_reason, list, rejected, unknown_job},
    occurrences::{self, SUGGESTIONS},
    queries::check_filters,
    values::{at, clean},
};
use crate::{
    backend::{
        Backend,
        admin::{
            actions::Action,
            requests::{self, RequestRow, ScheduleRow},
        },
    },
    error::Error,
    model::{lease::LeaseName, period::Times, schedule::Schedule},
    plan::{
        CONTINUOUS,
        lookup::{Found, Ledger},
        request::NO_EXTRA_RUN,
        snapshot::{Snapshot, StateKey, Unit},
        unfinished::Owed,
    },
};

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
struct Target<'a> {
    lease: &'a LeaseName,
    row: ScheduleRow,
    schedule: Schedule,
    snapshot: Snapshot,
}

impl<DB: Backend> Admin<DB> {
    /// Requests a run of a scheduled job now. `job` may be `None` if the lease has one.
    ///
    /// If the latest occurrence is unfinished, the run retries it. Otherwise it is an extra run
    /// without a period, or an error if the job has `required = true`. If an equal request is
    /// pending, that one is returned.
    pub async fn trigger(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        reason: &str,
    ) -> Result<Request, Error> {
        check_reason(lease, "a trigger", reason)?;
        let target = self.target(lease, job, "a trigger").await?;
        let ledger = Ledger::new(&target.snapshot, &[]).map_err(|error| error.of_lease(lease))?;
        let mut work = None;
        if let Some(key) = ledger.latest_unfinished()
            && !self.is_done(lease, &key).await?
        {
            work = ledger.find(&key, None).times().map(|times| (key, times));
        }
        if work.is_none() && !ledger.allows_extra_runs() {
            return Err(rejected(
                lease,
                format!("{NO_EXTRA_RUN}: to repeat a period, use `rerun`"),
            ));
        }
        self.store(target, RequestKind::Trigger, work, reason).await
    }

    /// Requests another run of a past occurrence, with its original period. `work_key` is its key,
    /// or a unique prefix such as `2027-03-02`. `job` may be `None` if the lease has one. It also
    /// repeats work that is done; [`retry`](Self::retry) does not.
    ///
    /// An occurrence that was never due, or is waiting for its first run, is an error. If an equal
    /// request is pending, that one is returned.
    pub async fn rerun(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
        reason: &str,
    ) -> Result<Request, Error> {
        check_reason(lease, "a rerun", reason)?;
        let (target, key, times) = self.resolve(lease, job, work_key).await?;
        self.store(target, RequestKind::Rerun, Some((key, times)), reason).await
    }

    /// Returns the occurrence that [`rerun`](Self::rerun) would run, or its error.
    pub async fn occurrence(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
    ) -> Result<PastOccurrence, Error> {
        let (Target { row, snapshot, .. }, key, times) = self.resolve(lease, job, work_key).await?;
        let entries = HistoryQuery::new().lease(lease).work_key(&key);
        let entries = self.history(&entries).await?.entries;
        let has_succeeded = self.is_done(lease, &key).await?
            || entries.iter().any(|it| it.outcome == HistoryOutcome::Succeeded);
        let listed = UnfinishedQuery::from(Selector::all().lease(lease).key(&key));
        let listed = self.unfinished(&listed).await?.work.pop();
        let latest = snapshot.state.as_ref().filter(|it| it.work_key.as_ref() == Some(&key));
        let recorded = entries
            .into_iter()
            .find(|it| !it.outcome.is_action() || it.outcome == HistoryOutcome::Dismiss);
        let with = |what: String, detail: Option<String>| {
            detail.map_or(what.clone(), |it| format!("{what}: {it}"))
        };
        let last_outcome = match (listed, recorded, latest.and_then(|it| it.outcome.clone())) {
            _ if has_succeeded => HistoryOutcome::Succeeded.to_string(),
            (Some(work), ..) => with(format!("unfinished, {}", work.cause), work.last_error),
            (_, Some(entry), _) => with(entry.outcome.to_string(), entry.detail),
            (.., Some(outcome)) => clean(outcome),
            _ if Ledger::new(&snapshot, &[])?.is_required() => {
                "unknown; it is not listed as unfinished, so it may have succeeded".into()
            }
            _ => HistoryOutcome::Unknown.to_string(),
        };
        let (period_start, period_end) = (at(times.previous), at(times.at));
        let (job, work_key) = (row.job, key);
        Ok(PastOccurrence { job, work_key, period_start, period_end, has_succeeded, last_outcome })
    }

    async fn resolve<'a>(
        &self,
        lease: &'a LeaseName,
        job: Option<&str>,
        work_key: &str,
    ) -> Result<(Target<'a>, String, Times), Error> {
        check_filters([work_key])?;
        let target = self.target(lease, job, "a rerun").await?;
        let select =
            requests::recorded(&self.tables, lease, &target.row.job, work_key, SUGGESTIONS);
        let recorded = self.read(select).await?;
        let listed = self.listed(lease, Some(&target.row.job), work_key).await?;
        let owed: Vec<Owed> = listed.into_iter().filter_map(|row| row.owed).collect();
        let ledger = Ledger::new(&target.snapshot, &owed).map_err(|error| error.of_lease(lease))?;
        let (listed, now) = (owed.iter().map(|it| it.key.clone()), target.snapshot.now);
        let (key, mut found) =
            occurrences::resolve(&target.schedule, &ledger, &recorded, listed, work_key, now)
                .map_err(|why| rejected(lease, why))?;
        // An older release, or the job under another name, may have run it.
        let is_done = self.is_done(lease, &key).await?;
        if is_done && found == Found::BeforeRegistration {
            found = ledger.find(&key, ledger.assumed(&key, true));
        }
        let why = match (&found, found.times()) {
            (Found::Waiting(_), _) if !is_done => {
                "is still waiting for its first run: check that the lease is not paused and that a \
                 replica runs the job"
            }
            (_, Some(times)) => return Ok((target, key, times)),
            (Found::Replaced, _) => {
                "has no period, because the schedule changed: rerun the one before or after it"
            }
            _ => "is from before the job was scheduled: check the date",
        };
        Err(rejected(lease, format!("{key} {why}")))
    }

    async fn target<'a>(
        &self,
        lease: &'a LeaseName,
        job: Option<&str>,
        feature: &str,
    ) -> Result<Target<'a>, Error> {
        let clock = &self.require_schedules(feature).await?;
        let rows = self.read(requests::schedules(&self.tables, lease)).await?;
        if rows.is_empty() {
            self.known(clock, lease).await?;
        }
        let row = choose(lease, rows, job)?;
        if row.schedule == CONTINUOUS {
            let why = format!("job {:?} is continuous: to restart it, revoke its lease", row.job);
            return Err(rejected(lease, why));
        }
        let schedule = Schedule::parse(&row.schedule).map_err(|error| error.of_lease(lease))?;
        let snapshot = self.snapshot(&StateKey::schedule(lease, &row.job.as_str().into())).await?;
        Ok(Target { lease, row, schedule, snapshot })
    }

    async fn is_done(&self, lease: &LeaseName, key: &str) -> Result<bool, Error> {
        Ok(!self.read(requests::completion(&self.tables, lease, key)).await?.is_empty())
    }

    /// Without `work`, the request is for an extra run. The scheduler looks the key up again; the
    /// stored period is for release 549b891, and for times that only the history knows.
    async fn store(
        &self,
        Target { lease, row, schedule, snapshot: Snapshot { now, .. } }: Target<'_>,
        kind: RequestKind,
        work: Option<(String, Times)>,
        reason: &str,
    ) -> Result<Request, Error> {
        let id = Uuid::new_v4().to_string();
        let (work_key, times) = work.unwrap_or_else(|| {
            (Unit::Request(id.clone()).to_string(), Times { previous: now, ..schedule.times(now) })
        });
        let entry = match kind {
            RequestKind::Trigger => HistoryOutcome::Trigger,
            RequestKind::Rerun => HistoryOutcome::Rerun,
            RequestKind::Retry => HistoryOutcome::Retry,
        };
        let action = Action { job: Some(row.job.clone()), ..self.action(lease, entry, reason) };
        let new = RequestRow {
            id,
            lease: lease.as_str().to_owned(),
            job: row.job,
            kind,
            work_key,
            times,
            reason: reason.to_owned(),
            requested_at: now,
        };
        let failed = "the request was not confirmed; check the history before repeating it";
        let stored = self.write(failed, lease, requests::store(&self.tables, &action, &new));
        let request = Request::read(stored.await?.pop().unwrap_or(new));
        let Request { id, job, work_key, .. } = &request;
        info!(target: TARGET, %lease, job, %kind, work_key, id, reason, "run requested");
        Ok(request)
    }
}

fn choose(
    lease: &LeaseName,
    mut rows: Vec<ScheduleRow>,
    job: Option<&str>,
) -> Result<ScheduleRow, Error> {
    match job {
        Some(job) if !rows.is_empty() && rows.iter().all(|row| row.job != job) => {
            return Err(unknown_job(lease, job, rows.iter().map(|row| &*row.job)));
        }
        Some(job) => rows.retain(|row| row.job == job),
        None if rows.iter().all(|row| row.is_retired) => {}
        None => rows.retain(|row| !row.is_retired),
    }
    let jobs = list(rows.iter().map(|row| &*row.job));
    let message = match rows.pop() {
        None => {
            "it has no stored schedule: run its `cron` or `every` job with the scheduler".into()
        }
        Some(row) if row.is_retired => {
            format!("job {:?} is retired: start a replica that schedules it", row.job)
        }
        Some(row) if rows.is_empty() => return Ok(row),
        Some(_) => format!("it has several jobs: name one of {jobs}"),
    };
    Err(rejected(lease, message))
}

impl Request {
    pub(super) fn read(row: RequestRow) -> Self {
        Self {
            id: row.id,
            lease: row.lease,
            job: row.job,
            kind: row.kind,
            work_key: row.work_key,
            due_at: at(row.times.at),
            reason: clean(row.reason),
            requested_at: at(row.requested_at),
        }
    }
}
