//! Pages and counts of leases with their jobs.

use std::collections::{BTreeSet, HashMap};

use super::{
    Admin, Counts, DEFAULT_PAGE_SIZE, Health, JobStatus, LeaseReport, LeaseStatus, MAX_PAGE_SIZE,
    Obstacle, Request, StatusPage, StepStatus,
    queries::{check_filters, invalid_cursor},
    values::{at, clean, micros},
};
use crate::{
    backend::{
        Backend,
        admin::{
            health::Clock,
            requests,
            status::{self, JobRow, NameFilter},
            steps::StepRow,
        },
    },
    error::Error,
    model::{lease::LeaseName, run_end::outcome::SUCCEEDED},
    plan::{
        CONTINUOUS, HAS_STEPS, INVALID,
        lookup::Ledger,
        snapshot::{Snapshot, State, Unit},
        unit::SCHEDULED,
        waiting_note,
    },
};

/// Selects leases for [`Admin::status`] and [`Admin::counts`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct StatusQuery {
    names: NameFilter,
    health: Vec<Health>,
    after: Option<String>,
    limit: Option<usize>,
}

impl StatusQuery {
    /// All leases, ordered by name.
    pub fn new() -> Self {
        Self::default()
    }

    /// Only names that begin with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.names.prefix = prefix.into();
        self
    }

    /// Only names that contain this text, ignoring ASCII case. There are no wildcards.
    pub fn search(mut self, text: impl Into<String>) -> Self {
        self.names.search = text.into();
        self
    }

    /// Only leases with a schedule or unfinished work of the job with this name.
    pub fn job(mut self, job: impl Into<String>) -> Self {
        self.names.with_job = Some(job.into());
        self
    }

    pub(super) fn named(names: NameFilter) -> Self {
        Self { names, ..Self::default() }
    }

    /// Only leases with one of these values, ordered by health and then by name. An empty list
    /// is no filter.
    pub fn health(mut self, health: &[Health]) -> Self {
        self.health = health.to_vec();
        self
    }

    /// Only leases that are paused or have a paused job, whatever their health.
    pub fn paused(mut self) -> Self {
        self.names.is_paused = true;
        self
    }

    /// Only leases with a retired job, whatever their health.
    pub fn retired(mut self) -> Self {
        self.names.has_retired_job = true;
        self
    }

    /// Only leases that are given up, overdue, failing or paused, in that order.
    pub fn attention(self) -> Self {
        self.health(&Health::ALL[..Health::Running as usize])
    }

    /// Continues at the [`next`](StatusPage::next) cursor of a page with the same filters.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.after = Some(cursor.into());
        self
    }

    /// The page size, limited to 1 to 1,000. Default: 50.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = Some(limit.clamp(1, MAX_PAGE_SIZE));
        self
    }
}

impl<DB: Backend> Admin<DB> {
    /// Returns a page of leases with their jobs. With a health filter, the database examines every
    /// lease that matches the prefix.
    pub async fn status(&self, query: &StatusQuery) -> Result<StatusPage, Error> {
        if query.health.contains(&Health::Ok)
            && let Some(page) = Box::pin(self.mostly_healthy(query)).await?
        {
            return Ok(page);
        }
        self.page(query).await
    }

    /// Ranking many leases is slow, so this ranks only the unhealthy ones and fills the page from
    /// the index of names. `None`: too few of those are healthy.
    async fn mostly_healthy(&self, query: &StatusQuery) -> Result<Option<StatusPage>, Error> {
        let limit = query.limit.unwrap_or(DEFAULT_PAGE_SIZE);
        let after = query.after.as_deref().map(health_cursor).transpose()?;
        let after = after.filter(|it| it.0 == Health::Ok).map(|it| it.1.to_owned());
        let (mut others, mut leases) = (query.clone(), Vec::new());
        others.health.retain(|health| *health != Health::Ok);
        if after.is_none() && !others.health.is_empty() {
            let page = self.page(&others).await?;
            if page.next.is_some() {
                return Ok(Some(page));
            }
            leases = page.leases;
        }
        let by_name = StatusQuery { health: Vec::new(), after, limit: Some(limit + 100), ..others };
        let mut named = self.page(&by_name).await?;
        // A lease may have recovered between the two queries.
        named
            .leases
            .retain(|it| it.health == Health::Ok && leases.iter().all(|l| l.name != it.name));
        let room = limit - leases.len();
        let has_more = named.leases.len() > room;
        if !has_more && named.next.is_some() {
            return Ok(None);
        }
        named.leases.truncate(room);
        let last = named.leases.last().map_or("", |lease| &lease.name);
        let next = has_more.then(|| format!("{}:{last}", Health::Ok));
        leases.append(&mut named.leases);
        Ok(Some(StatusPage { leases, next, ..named }))
    }

    async fn page(&self, query: &StatusQuery) -> Result<StatusPage, Error> {
        let StatusQuery { names, health, after, limit } = query;
        check_filters(
            [&names.prefix, &names.search].into_iter().chain(after).chain(&names.with_job),
        )?;
        let (clock, limit) = (&self.clock_for(names).await?, limit.unwrap_or(DEFAULT_PAGE_SIZE));
        let mut found = if health.is_empty() {
            self.read(status::names(&self.tables, clock, names, after.as_deref(), limit + 1))
                .await?
        } else {
            let after = after.as_deref().map(health_cursor).transpose()?;
            self.read(status::by_health(&self.tables, clock, names, health, after, limit + 1))
                .await?
        };
        let has_more = found.len() > limit;
        found.truncate(limit);
        let next = found.last().filter(|_| has_more).map(|(health, name)| match health {
            Some(health) => format!("{health}:{name}"),
            None => name.clone(),
        });
        let leases = self.reports(clock, found.into_iter().map(|(_, name)| name).collect()).await?;
        Ok(StatusPage { now: at(clock.now), has_schedules: clock.has_schedules, leases, next })
    }

    /// Returns one lease with its jobs, or `None` if it was never acquired, paused or scheduled.
    pub async fn lease(&self, lease: &LeaseName) -> Result<Option<LeaseReport>, Error> {
        Ok(self.reports(&self.clock().await?, vec![lease.as_str().to_owned()]).await?.pop())
    }

    /// Counts the leases that match the query, by health. It ignores the query's health filter.
    pub async fn counts(&self, query: &StatusQuery) -> Result<Counts, Error> {
        check_filters(
            [&query.names.prefix, &query.names.search].into_iter().chain(&query.names.with_job),
        )?;
        let clock = &self.clock_for(&query.names).await?;
        let rows = self.read(status::counts(&self.tables, clock, &query.names)).await?;
        let facts = self.read(status::facts(&self.tables, clock, &query.names)).await?;
        let [with_pause, with_retired_job, unfinished] = facts.first().copied().unwrap_or_default();
        let of = |health| rows.iter().filter(|row| row.0 == health).map(|row| row.1).sum();
        let mut counts = Counts {
            now: at(clock.now),
            total: of(None),
            given_up: of(Some(Health::GivenUp)),
            overdue: of(Some(Health::Overdue)),
            failing: of(Some(Health::Failing)),
            paused: of(Some(Health::Paused)),
            running: of(Some(Health::Running)),
            ok: 0,
            with_pause,
            with_retired_job,
            unfinished,
        };
        counts.ok = counts.total.saturating_sub(counts.attention() + counts.running);
        Ok(counts)
    }

    /// Read before the rows, so that a lease that is being renewed never looks expired.
    pub(super) async fn clock(&self) -> Result<Clock, Error> {
        let (now, has_schedules) = self.probe().await?;
        let [overdue_before, hung_before] =
            [self.grace_period, self.hung_after].map(|age| now - micros(age));
        let pauses = self.read(status::pauses(&self.tables)).await?.into_iter().collect();
        Ok(Clock { now, overdue_before, hung_before, has_schedules, pauses })
    }

    async fn clock_for(&self, names: &NameFilter) -> Result<Clock, Error> {
        match names.has_retired_job || names.with_job.is_some() {
            true => self.require_schedules("listing leases by their jobs").await,
            false => self.clock().await,
        }
    }

    pub(super) async fn reports(
        &self,
        clock: &Clock,
        names: Vec<String>,
    ) -> Result<Vec<LeaseReport>, Error> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut leases = self.read(status::leases(&self.tables, clock, &names)).await?;
        let (mut jobs, mut pending) = (Vec::new(), Vec::new());
        if clock.has_schedules {
            jobs = self.read(status::jobs(&self.tables, clock, &names)).await?;
            let rows = self.read(requests::pending(&self.tables, &names)).await?;
            pending = rows.into_iter().map(Request::read).collect();
        }
        let is_open =
            |job: &&JobRow| job.work_key.is_some() && job.outcome.as_deref() != Some(SUCCEEDED);
        let open = BTreeSet::from_iter(jobs.iter().filter(is_open).map(|job| job.lease.clone()));
        let steps = self.latest_steps(&Vec::from_iter(open)).await?.unwrap_or_default();
        let steps = HashMap::from_iter(steps.iter().map(|it| ((&*it.lease, &*it.work_key), it)));
        let reports = names.into_iter().filter_map(|name| {
            let lease = leases.extract_if(.., |(_, row)| row.name == name).next();
            let jobs: Vec<_> = jobs.extract_if(.., |job| job.lease == name).collect();
            let own = lease.as_ref().map(|(health, _)| *health);
            let is_held = lease.as_ref().is_some_and(|(_, row)| row.remaining_us > 0);
            let status = |job| JobStatus::read(job, &mut pending, &steps, clock, is_held);
            let paused = jobs.iter().find_map(|job| clock.pauses.of(&job.job));
            Some(LeaseReport {
                job_pause: paused.or(clock.pauses.of_all()).cloned().map(clean),
                now: at(clock.now),
                name,
                health: jobs.iter().map(|job| job.health).chain(own).min()?,
                lease: lease.map(|(_, row)| LeaseStatus::read(row)),
                omitted_jobs: jobs.first().map_or(0, |job| job.of_lease - jobs.len() as u64),
                jobs: jobs.into_iter().map(status).collect(),
            })
        });
        Ok(reports.collect())
    }
}

fn health_cursor(cursor: &str) -> Result<(Health, &str), Error> {
    let parts = cursor.split_once(':');
    let parsed = parts.and_then(|(health, name)| Some((health.parse().ok()?, name)));
    parsed.ok_or_else(|| invalid_cursor(cursor))
}

/// Whether it is listed, and has used steps or is a scheduler's `once` work.
fn is_unfinished_unit(row: &JobRow) -> bool {
    let is_scheduled = row.skipped.as_deref() == Some(SCHEDULED) && row.checkpoint.is_none();
    row.health <= Health::Overdue
        && !row.is_hung
        && (is_scheduled || row.schedule.as_deref() == Some(HAS_STEPS))
}

/// See [`JobStatus::cause`].
fn cause(row: &JobRow, unit: &Unit, clock: &Clock, is_held: bool) -> Option<String> {
    let has_ended_badly = row.outcome.as_ref().is_some_and(|outcome| outcome != SUCCEEDED);
    let is_retried = row.retry_at.is_some_and(|at| at >= clock.overdue_before);
    let is_due = row.next_at.is_some_and(|at| at < clock.now);
    let waiting = row.checkpoint.as_deref().filter(|_| is_due).and_then(waiting_note);
    Some(match (unit, row.schedule.as_ref().and_then(|it| it.strip_prefix(INVALID))) {
        (Unit::Unfinished(key), _) => format!("unfinished: {key}"),
        (Unit::Range(key), _) => format!("unfinished: {} periods from {key}", row.backlog + 1),
        (Unit::Schedule, _) if row.next_at.is_none() => "retired: no replica schedules it".into(),
        (_, Some(error)) => format!("rejected: {error}"),
        _ if is_unfinished_unit(row) => format!("unfinished: {}", row.work_key.as_ref()?),
        _ if row.health != Health::Overdue => return waiting,
        _ if row.schedule.as_deref() == Some(CONTINUOUS) && !is_held => {
            match has_ended_badly && row.attempts > 1 {
                true => "not started: it keeps failing".into(),
                false => "not started: no replica runs the continuous job".into(),
            }
        }
        (Unit::Work(_), _) if row.is_hung => "hung: its run has lasted too long".into(),
        _ if row.is_hung => "hung: its run has lasted too long, and has no `max_runtime`".into(),
        _ if row.is_running || (has_ended_badly && is_retried && waiting.is_none()) => {
            "never finishing: two occurrences have passed without a success".into()
        }
        _ if is_held => "waiting for its lease, which another run holds".into(),
        _ => waiting.unwrap_or("not started: no replica has started the due run".into()),
    })
}

/// See [`JobStatus::accepts_trigger`].
fn accepts_trigger(row: &JobRow, now: i64) -> bool {
    let state = State {
        schedule: row.schedule.clone(),
        checkpoint: row.checkpoint.clone(),
        work_key: row.work_key.clone(),
        outcome: row.outcome.clone(),
        ..State::default()
    };
    let snapshot = Snapshot { now, state: Some(state), ..Snapshot::default() };
    row.obstacle.is_none()
        && !row.is_running
        && Ledger::new(&snapshot, &[]).is_ok_and(|ledger| ledger.accepts_trigger())
}

impl JobStatus {
    fn read(
        row: JobRow,
        pending: &mut Vec<Request>,
        steps: &HashMap<(&str, &str), &StepRow>,
        clock: &Clock,
        is_held: bool,
    ) -> Self {
        let unit = Unit::parse(&row.unit);
        let (is_schedule, cause) = (unit == Unit::Schedule, cause(&row, &unit, clock, is_held));
        let retired = is_schedule && row.next_at.is_none();
        let has_succeeded = row.outcome.as_deref() == Some(SUCCEEDED);
        let is_own = |it: &mut Request| is_schedule && it.lease == row.lease && it.job == row.job;
        let exhausted = row.work_key.clone().filter(|_| row.is_exhausted);
        let key = row.work_key.as_deref().filter(|_| !has_succeeded);
        let step = key.and_then(|key| steps.get(&(&*row.lease, key)));
        let has_periods = is_schedule && row.schedule.as_deref() != Some(CONTINUOUS);
        let is_listed_request = matches!(unit, Unit::Request(_)) && is_unfinished_unit(&row);
        Self {
            last_step: step.map(|step| StepStatus::read(step)),
            requests: pending.extract_if(.., is_own).collect(),
            accepts_trigger: has_periods && accepts_trigger(&row, clock.now),
            obstacle: if is_listed_request { Some(Obstacle::Once) } else { row.obstacle },
            job: row.job,
            health: row.health,
            cause: cause.map(clean),
            schedule: row.schedule.filter(|_| is_schedule).map(clean),
            request_id: if let Unit::Request(id) = unit { Some(id) } else { None },
            retired,
            running: row.is_running,
            next_run: row.next_at.filter(|_| has_periods).map(at),
            work_key: row.work_key,
            attempts: if has_succeeded { 0 } else { row.attempts },
            max_attempts: row.max_attempts,
            next_retry: row.retry_at.filter(|_| !retired).map(at),
            last_error: row.outcome.filter(|_| !has_succeeded).map(clean),
            backlog: if is_schedule { row.backlog } else { 0 },
            skipped: row.skipped.filter(|_| is_schedule),
            given_up: exhausted.or(row.given_up),
        }
    }
}
