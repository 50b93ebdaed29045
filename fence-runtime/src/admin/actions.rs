//! Operator actions, and their entries in the history.

use std::time::{Duration, SystemTime};

use tracing::{info, warn};
use uuid::Uuid;

use super::{
    Admin, HistoryOutcome, LeaseReport, Revocation,
    dismiss::TRIES,
    queries::check_filters,
    revoke::check_floor,
    values::{micros, since_1970},
};
use crate::{
    backend::{
        Backend,
        admin::{
            actions::{self, Action},
            health::Clock,
            requests,
        },
        leases, optional, state,
        transitions::{self, Change},
    },
    error::{Error, ErrorKind},
    limits::LONGEST_NOTE,
    model::lease::LeaseName,
    plan::{
        amend::{Amended, Amendment, amend},
        snapshot::{Snapshot, StateKey},
    },
    text::{excerpt, quoted},
};

/// Log filters name this target, so it does not follow the module path.
pub(super) const TARGET: &str = "fence_runtime::admin";
/// How long actions are kept, unless the fence has a retention.
const RETENTION: Duration = Duration::from_secs(90 * 24 * 3600);

impl<DB: Backend> Admin<DB> {
    /// As [`Fence::pause`](crate::Fence::pause), but an unknown lease is an error.
    pub async fn pause(&self, lease: &LeaseName, reason: &str) -> Result<(), Error> {
        let (clock, _) = self.prepare(lease, reason).await?;
        self.pause_lease(lease, reason, true).await?;
        self.record(clock.has_schedules, self.action(lease, HistoryOutcome::Paused, reason)).await
    }

    /// Ends a [`pause`](Self::pause).
    pub async fn resume(&self, lease: &LeaseName, reason: &str) -> Result<(), Error> {
        let (clock, _) = self.prepare(lease, reason).await?;
        self.resume_lease(lease).await?;
        self.record(clock.has_schedules, self.action(lease, HistoryOutcome::Resumed, reason)).await
    }

    /// As [`Fence::revoke`](crate::Fence::revoke), with a reason.
    pub async fn revoke(
        &self,
        lease: &LeaseName,
        wait: Duration,
        reason: &str,
    ) -> Result<Revocation, Error> {
        let (clock, _) = self.prepare(lease, reason).await?;
        let revocation = self.revoke_lease(lease, wait).await?;
        self.record(clock.has_schedules, self.action(lease, HistoryOutcome::Revoke, reason))
            .await?;
        Ok(revocation)
    }

    /// As [`Fence::raise_floor`](crate::Fence::raise_floor), but an unknown lease is an error. For
    /// a lease that a restore has lost, use [`create_with_floor`](Self::create_with_floor).
    pub async fn raise_floor(
        &self,
        lease: &LeaseName,
        floor: i64,
        wait: Duration,
        reason: &str,
    ) -> Result<Revocation, Error> {
        self.known(self.clock().await?, lease).await?;
        self.create_with_floor(lease, floor, wait, reason).await
    }

    /// As [`raise_floor`](Self::raise_floor), and creates the lease if it does not exist.
    pub async fn create_with_floor(
        &self,
        lease: &LeaseName,
        floor: i64,
        wait: Duration,
        reason: &str,
    ) -> Result<Revocation, Error> {
        check_reason(lease, "an action", reason)?;
        check_floor(lease, floor)?;
        let clock = self.clock().await?;
        self.check_recording(clock).await?;
        let revocation = self.raise_lease(lease, floor, wait).await?;
        let action = self.action(lease, HistoryOutcome::RaiseFloor, reason);
        self.record(clock.has_schedules, action).await?;
        Ok(revocation)
    }

    /// Stops reporting a removed or renamed job, or dismisses given-up work. It also deletes the
    /// job's pending requests. `None` means all jobs of the lease.
    ///
    /// This does not stop a job: a replica that still schedules it revives it. If a schedule that
    /// is not required has given-up work and is not overdue, only that work is dismissed, so that
    /// an outage is still reported. A second call retires the schedule.
    ///
    /// Required periods that are due stay [unfinished](Self::unfinished) until you
    /// [`dismiss`](Self::dismiss) them. On a lease with a schedule, so does required `once` work,
    /// unless you name its job. If a retired job returns to a scheduler, it does not catch up.
    pub async fn retire(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        reason: &str,
    ) -> Result<(), Error> {
        check_filters(job)?;
        let (clock, report) = self.prepare(lease, reason).await?;
        let jobs = report.jobs.iter().map(|it| it.job.as_str());
        if let Some(job) = job
            && !(clock.has_schedules && self.has_job(lease, job).await?)
        {
            return Err(unknown_job(lease, job, jobs));
        }
        let action = self.action(lease, HistoryOutcome::Retire, reason);
        let action = Action { job: job.map(str::to_owned), ..action };
        let mut schedules = Vec::new();
        if clock.has_schedules {
            let rows = self.read(requests::schedules(&self.tables, lease)).await?.into_iter();
            let rows = rows.filter(|row| job.is_none_or(|job| job == row.job));
            schedules.extend(rows.map(|row| StateKey::schedule(lease, &row.job.into())));
        }
        // Also before: the statements below overwrite the latest error and the due time.
        for key in &schedules {
            self.note_retired(key.clone()).await?;
        }
        let keeps_required = job.is_none() && !schedules.is_empty();
        let statements = actions::retire(&self.tables, clock, &action, keeps_required);
        self.write("retiring was not confirmed", lease, statements).await?;
        for key in schedules {
            self.note_retired(key).await?;
        }
        info!(target: TARGET, %lease, job, reason, "job retired");
        Ok(())
    }

    async fn note_retired(&self, key: StateKey) -> Result<(), Error> {
        let failed = "retiring was not completed, and open work may not be listed; repeat this";
        for _ in 0..TRIES {
            let mut snapshot = self.snapshot(&key).await?;
            // The job may have done its work under a new name.
            let found =
                self.ask(failed, [key.clone()], |link, key| Box::pin(state::read_lease(link, key)));
            let (completions, others) = found.await?.pop().unwrap_or_default();
            snapshot.completions.extend(completions);
            snapshot.others = others;
            // A damaged state must not prevent its job's retirement.
            let Ok(Amended::Update(update)) = amend(&snapshot, &Amendment::Retire) else {
                return Ok(());
            };
            let change = Change { has_lease: true, ..Change::new(key.clone(), &snapshot, *update) };
            let saved = self.ask(failed, [change], |link, change| {
                Box::pin(transitions::save(link, change, "", None))
            });
            match saved.await {
                Ok(saved) if saved.is_empty() => {}
                Err(error)
                    if error.as_sqlx().is_some_and(optional::is_unusable::<DB::Protocol>) =>
                {
                    let grant = format!("GRANT INSERT ON {}", self.tables.state());
                    let message =
                        format!("listing the job's unfinished work needs `{grant}`: {error}");
                    return Err(Error::new(ErrorKind::Schema, message).of_lease(&key.lease));
                }
                saved => return saved.map(drop).map_err(|error| error.of_lease(&key.lease)),
            }
        }
        Err(Error::new(ErrorKind::Database, failed).of_lease(&key.lease))
    }

    pub(super) async fn snapshot(&self, key: &StateKey) -> Result<Snapshot, Error> {
        let read = self.ask("the job's state could not be read", [key.clone()], |link, key| {
            Box::pin(state::read(link, key))
        });
        Ok(read.await?.pop().unwrap_or_default())
    }

    pub(super) async fn has_job(&self, lease: &LeaseName, job: &str) -> Result<bool, Error> {
        Ok(!self.read(actions::find_job(&self.tables, lease, job)).await?.is_empty())
    }

    /// Rejects an action before it changes anything.
    pub(super) async fn prepare(
        &self,
        lease: &LeaseName,
        reason: &str,
    ) -> Result<(Clock, LeaseReport), Error> {
        check_reason(lease, "an action", reason)?;
        let clock = self.clock().await?;
        let report = self.known(clock, lease).await?;
        self.check_recording(clock).await?;
        Ok((clock, report))
    }

    pub(super) async fn known(
        &self,
        clock: Clock,
        lease: &LeaseName,
    ) -> Result<LeaseReport, Error> {
        let report = self.reports(clock, vec![lease.as_str().to_owned()]).await?.pop();
        report.ok_or_else(|| rejected(lease, "there is no such lease: check its name"))
    }

    async fn check_recording(&self, clock: Clock) -> Result<(), Error> {
        if clock.has_schedules {
            let checked = self.ask("nothing was changed", (), |link, ()| {
                let history = optional::HISTORY.only("SELECT, INSERT");
                Box::pin(history.check::<DB::Protocol>(link.conn, link.tables))
            });
            checked.await??;
        }
        Ok(())
    }

    /// The fence's history retention.
    pub(super) fn retention(&self) -> Option<Duration> {
        self.fence.as_ref().and_then(|fence| fence.history)
    }

    pub(super) fn action(&self, lease: &LeaseName, kind: HistoryOutcome, reason: &str) -> Action {
        Action {
            // The ID orders actions within one tick of the database's clock.
            id: format!("{:018}-{}", since_1970(SystemTime::now()), Uuid::new_v4()),
            lease: lease.clone(),
            job: None,
            work_key: None,
            kind,
            actor: self.actor.to_string(),
            reason: reason.to_owned(),
            retention: micros(self.retention().unwrap_or(RETENTION)),
        }
    }

    pub(super) async fn record(&self, has_history: bool, action: Action) -> Result<(), Error> {
        if has_history {
            let failed = "the action took effect, but its history entry was not confirmed";
            self.write(failed, &action.lease, actions::record(&self.tables, &action)).await?;
        }
        Ok(())
    }

    pub(super) async fn pause_lease(
        &self,
        lease: &LeaseName,
        reason: &str,
        is_known: bool,
    ) -> Result<(), Error> {
        let mut is_new = false;
        while !self.set_pause(lease, Some(reason.to_owned())).await? {
            self.create(lease).await?;
            is_new = !is_known;
        }
        if is_new {
            warn!(
                target: TARGET, %lease, reason,
                "lease paused that was never held: check its name"
            );
        } else {
            info!(target: TARGET, %lease, reason, "lease paused");
        }
        Ok(())
    }

    /// False: the lease has no row.
    pub(super) async fn resume_lease(&self, lease: &LeaseName) -> Result<bool, Error> {
        let exists = self.set_pause(lease, None).await?;
        if exists {
            info!(target: TARGET, %lease, "lease resumed");
        }
        Ok(exists)
    }

    async fn set_pause(&self, lease: &LeaseName, reason: Option<String>) -> Result<bool, Error> {
        let about = (lease.clone(), reason);
        let set = self.ask("the pause was not confirmed", about, |link, about| {
            Box::pin(leases::pause(link, &about.0, about.1.as_deref()))
        });
        set.await.map_err(|error| error.of_lease(lease))
    }
}

pub(super) fn check_reason(lease: &LeaseName, action: &str, reason: &str) -> Result<(), Error> {
    if (1..=LONGEST_NOTE).contains(&reason.chars().count()) && !reason.contains(char::is_control) {
        return Ok(());
    }
    let message = format!(
        "the reason for {action} must have 1 to {LONGEST_NOTE} characters and no control characters"
    );
    Err(rejected(lease, message))
}

pub(super) fn rejected(lease: &LeaseName, message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Config, message).of_lease(lease)
}

pub(super) fn unknown_job<'j>(
    lease: &LeaseName,
    job: &str,
    jobs: impl Iterator<Item = &'j str>,
) -> Error {
    let fix = match list(jobs) {
        jobs if jobs.is_empty() => "omit the job".to_owned(),
        jobs => format!("use one of {jobs}"),
    };
    rejected(lease, format!("it has no job {}: {fix}", quoted(job, 100)))
}

/// Sorted names for an error message.
pub(super) fn list<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    names.dedup();
    excerpt(names.join(", "), LONGEST_NOTE)
}
