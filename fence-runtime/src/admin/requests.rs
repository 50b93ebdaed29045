//! Triggers and reruns: stored requests that one replica's scheduler carries out.

use tracing::info;
use uuid::Uuid;

use super::{
    Admin, HistoryOutcome, Request, RequestKind,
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
        run_outcome::SUCCEEDED,
    },
    error::Error,
    model::{lease::LeaseName, schedule::Schedule},
    plan::{
        Times,
        request::{period_of, predates_job},
        snapshot::{Snapshot, State},
    },
};

/// The job that a request is for.
struct Target<'a> {
    lease: &'a LeaseName,
    row: ScheduleRow,
    schedule: Schedule,
    now: i64,
}

impl<DB: Backend> Admin<DB> {
    /// Requests a run of a scheduled job now. `job` may be `None` if the lease has one.
    ///
    /// If the latest occurrence is unfinished, the run retries it. Otherwise it is an extra run
    /// without a period. If an equal request is pending, that one is returned.
    pub async fn trigger(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        reason: &str,
    ) -> Result<Request, Error> {
        check_reason(lease, "a trigger", reason)?;
        let target = self.target(lease, job, "a trigger").await?;
        let mut work = None;
        if let Some(latest) = target.schedule.latest(target.now)
            && (target.was_attempted(&latest.key) || target.is_open(&latest.key, latest.at))
            && !self.is_done(&target, &latest.key).await?
        {
            work = Some((latest.key, occurrences::times(&target.schedule, latest.at)));
        }
        self.store(target, RequestKind::Trigger, work, reason).await
    }

    /// Requests another run of a past occurrence, with its original period. `work_key` is its key,
    /// or a unique prefix such as `2027-03-02`. `job` may be `None` if the lease has one.
    ///
    /// An occurrence that is unknown, in the future, or waiting for its first run is an error. If
    /// an equal request is pending, that one is returned.
    pub async fn rerun(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: &str,
        reason: &str,
    ) -> Result<Request, Error> {
        check_reason(lease, "a rerun", reason)?;
        check_filters([work_key])?;
        let target = self.target(lease, job, "a rerun").await?;
        let select =
            requests::recorded(&self.tables, lease, &target.row.job, work_key, SUGGESTIONS);
        let recorded = self.read(select).await?;
        let (key, times) = occurrences::resolve(&target.schedule, &recorded, work_key, target.now)
            .map_err(|why| rejected(lease, why))?;
        if times[0] == times[1] {
            let message = format!(
                "{key} has no period, because the schedule changed: rerun the occurrence before or \
                 after it"
            );
            return Err(rejected(lease, message));
        }
        if target.row.checkpoint.as_ref().is_some_and(|it| predates_job(it, times[1]))
            && recorded.is_empty()
            && !self.is_done(&target, &key).await?
        {
            let message = format!("{key} is from before the job was scheduled: check the date");
            return Err(rejected(lease, message));
        }
        if target.is_open(&key, times[1])
            && !target.was_attempted(&key)
            && !recorded.iter().any(|(known, _)| *known == key)
            && !self.is_done(&target, &key).await?
        {
            let message = format!(
                "{key} is still waiting for its first run: check that the lease is not paused and \
                 that a replica runs the job"
            );
            return Err(rejected(lease, message));
        }
        self.store(target, RequestKind::Rerun, Some((key, times)), reason).await
    }

    async fn target<'a>(
        &self,
        lease: &'a LeaseName,
        job: Option<&str>,
        feature: &str,
    ) -> Result<Target<'a>, Error> {
        let clock = self.require_schedules(feature).await?;
        let rows = self.read(requests::schedules(&self.tables, lease)).await?;
        if rows.is_empty() {
            self.known(clock, lease).await?;
        }
        let row = choose(lease, rows, job)?;
        let schedule = Schedule::parse(&row.schedule).map_err(|error| error.of_lease(lease))?;
        Ok(Target { lease, row, schedule, now: clock.now })
    }

    async fn is_done(&self, target: &Target<'_>, key: &str) -> Result<bool, Error> {
        let Target { lease, row, .. } = target;
        Ok((row.work_key.as_deref(), row.outcome.as_deref()) == (Some(key), Some(SUCCEEDED))
            || !self.read(requests::completion(&self.tables, lease, key)).await?.is_empty())
    }

    /// Without `work`, the request is for an extra run.
    async fn store(
        &self,
        Target { lease, row, schedule, now }: Target<'_>,
        kind: RequestKind,
        work: Option<(String, Times)>,
        reason: &str,
    ) -> Result<Request, Error> {
        let id = Uuid::new_v4().to_string();
        let (work_key, times) = work.unwrap_or_else(|| {
            (format!("request/{id}"), [now, now, schedule.after(now).map_or(now, |it| it.at)])
        });
        let entry = match kind {
            RequestKind::Trigger => HistoryOutcome::Trigger,
            RequestKind::Rerun => HistoryOutcome::Rerun,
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

impl Target<'_> {
    fn was_attempted(&self, key: &str) -> bool {
        let state = State { checkpoint: self.row.checkpoint.clone(), ..State::default() };
        period_of(&Snapshot { state: Some(state), ..Snapshot::default() }, key).is_some()
            || [&self.row.work_key, &self.row.given_up]
                .into_iter()
                .flatten()
                .any(|known| known == key)
    }

    /// The scheduler may still start this occurrence by itself.
    fn is_open(&self, key: &str, at: i64) -> bool {
        Some(at) > self.row.settled_at && self.row.skipped.as_deref() != Some(key)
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
            due_at: at(row.times[1]),
            reason: clean(row.reason),
            requested_at: at(row.requested_at),
        }
    }
}
