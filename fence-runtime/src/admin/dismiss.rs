//! Closes unfinished work without running it.

use std::collections::{BTreeSet, HashMap};

use tracing::info;

use super::{
    Admin, HistoryOutcome, Selector, UnfinishedWork,
    actions::{BATCH, TARGET, TRIES, list, rejected, unknown_job},
    occurrences::candidates,
    queries::check_filters,
};
use crate::{
    backend::{
        Backend,
        admin::{
            actions::Action,
            health::Clock,
            steps::{self, StepRow},
            unfinished::{self, Dismissal, Filter, UnfinishedRow},
        },
        state,
        transitions::Change,
    },
    error::{Error, ErrorKind},
    model::{lease::LeaseName, schedule::Schedule},
    plan::{
        amend::{Amended, Amendment, amend},
        snapshot::{Snapshot, StateKey},
        tried_keys, uses_steps,
    },
    text::quoted,
};

const NOT_CONFIRMED: &str = "the dismissal was not confirmed; it is safe to repeat";

impl<DB: Backend> Admin<DB> {
    /// Closes [unfinished work](crate::manual::unfinished) of a lease without running it, and
    /// returns the number of units. Its pending requests and the records of its steps are deleted;
    /// a later `rerun` still works. Work that is running is left alone.
    ///
    /// `work_key` is a key or a unique prefix, also of one occurrence in a range. It is an error if
    /// that is not listed. Without it, all unfinished work is dismissed. `job` limits it to a job.
    pub async fn dismiss(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: Option<&str>,
        reason: &str,
    ) -> Result<u64, Error> {
        let selector = self.select_unfinished(lease, job, work_key).await?;
        self.dismiss_selected(&selector, reason, |_| ()).await.map_err(|it| it.of_lease(lease))
    }

    /// Returns what [`dismiss`](Self::dismiss) would close, or its error.
    pub async fn select_unfinished(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: Option<&str>,
    ) -> Result<Selector, Error> {
        check_filters(job.into_iter().chain(work_key))?;
        let clock = &self.require_schedules("unfinished work").await?;
        let report = self.known(clock, lease).await?;
        if let Some(job) = job
            && !self.has_job(lease, job).await?
        {
            return Err(unknown_job(lease, job, report.jobs.iter().map(|it| it.job.as_str())));
        }
        let selector = job.into_iter().fold(Selector::all().lease(lease), Selector::job);
        let Some(text) = work_key else { return Ok(selector) };
        let key = choose(&self.listed(lease, job, text).await?, text, clock.now);
        Ok(selector.key(key.map_err(|why| rejected(lease, why))?))
    }

    /// As [`dismiss`](Self::dismiss), for all selected work. It commits in batches, and calls
    /// `progress` with the number of units so far. It is safe to cancel and to repeat.
    pub async fn dismiss_selected(
        &self,
        selector: &Selector,
        reason: &str,
        mut progress: impl FnMut(u64) + Send,
    ) -> Result<u64, Error> {
        let clock = &self.prepare_selected(selector, "an action", reason).await?;
        let selector = &Selector(Filter { is_idle: true, ..selector.0.clone() });
        let (mut after, mut count, mut tries) = (None, 0, 0);
        while tries < TRIES {
            let mut next = after.clone();
            let rows = self.rows_after(clock, selector, &mut next, BATCH).await?;
            if rows.iter().any(|row| !UnfinishedWork::parts(row, selector).is_empty()) {
                // In this order: the rows change only together with the schedule's revision.
                let keys = rows.iter().map(schedule_of).collect::<Result<_, _>>()?;
                let snapshots = self.snapshots(keys).await?;
                let rows = self.rows_after(clock, selector, &mut after.clone(), BATCH).await?;
                let units = self.dismiss_rows(clock, &rows, &snapshots, selector, reason).await?;
                (count, tries) = (count + units, if units > 0 { 0 } else { tries + 1 });
                progress(count);
            } else if next.is_some() {
                after = next;
            } else {
                let (lease, job) = (selector.0.names.lease.as_deref(), selector.0.job.as_deref());
                info!(target: TARGET, lease, job, count, reason, "unfinished work dismissed");
                return Ok(count);
            }
        }
        let message = "a job's state keeps changing, or its `schedule` row is missing: pause or \
                       start the job, or let a renamed job's run end, then repeat this";
        Err(Error::new(ErrorKind::Database, message))
    }

    pub(super) async fn snapshots(
        &self,
        mut keys: Vec<StateKey>,
    ) -> Result<Vec<(StateKey, Snapshot)>, Error> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        keys.dedup();
        let read = self.ask("the jobs' state could not be read", keys.clone(), |link, keys| {
            Box::pin(state::read(link, keys))
        });
        Ok(keys.into_iter().zip(read.await?).collect())
    }

    /// In one transaction. Returns the number of units whose rows were still as they were read.
    async fn dismiss_rows(
        &self,
        clock: &Clock,
        rows: &[UnfinishedRow],
        snapshots: &[(StateKey, Snapshot)],
        selector: &Selector,
        reason: &str,
    ) -> Result<u64, Error> {
        let (mut dismissals, mut units) = (Vec::new(), HashMap::new());
        let (steps, heirs) = self.steps_of(rows, snapshots).await?;
        if self.stop_other_names(clock, rows, selector).await? {
            return Ok(0);
        }
        let is_one_change = |a: &UnfinishedRow, b: &UnfinishedRow| {
            a.position[..2] == b.position[..2] && a.owed.is_some() && b.owed.is_some()
        };
        for rows in rows.chunk_by(is_one_change) {
            let key = schedule_of(&rows[0])?;
            let work =
                Vec::from_iter(rows.iter().flat_map(|it| UnfinishedWork::parts(it, selector)));
            let owed =
                rows.iter().flat_map(|row| &row.owed).map(|it| (it.clone(), selector.parts(it)));
            let periods = Amendment::Dismiss(owed.filter(|it| !it.1.is_empty()).collect());
            let Some((_, snapshot)) = snapshots.iter().find(|it| it.0 == key) else { continue };
            let token = snapshot.lease.as_ref().map(|lease| lease.token);
            let dismissal = match rows[0].owed {
                None => Dismissal::Work { row: &rows[0], token },
                Some(_) if !work.is_empty() => {
                    let amended =
                        amend(snapshot, &periods).map_err(|it| it.of_lease(&key.lease))?;
                    let Amended::Update(update) = amended else { continue };
                    let keys = work.iter().map(|it| (it.work_key.clone(), it.last_key.clone()));
                    Dismissal::Periods {
                        change: Change::new(key.clone(), snapshot, *update).into(),
                        token,
                        parts: keys.collect(),
                        heir: &rows[0].heir,
                    }
                }
                _ => continue,
            };
            let actions = Vec::from_iter(work.iter().map(|it| self.dismissal(&key, it, reason)));
            let count: u64 = work.iter().map(|it| it.count).sum();
            units.extend(actions.first().map(|first| (first.id.clone(), count)));
            let is_dismissed = |step: &&String| {
                rows.iter().any(|row| match &row.owed {
                    Some(owed) => {
                        selector.parts(owed).iter().any(|it| it.period_of(step).is_some())
                    }
                    None => row.key == **step,
                })
            };
            let with_steps =
                steps.get(key.lease.as_str()).into_iter().flatten().filter(is_dismissed);
            dismissals.push((dismissal, actions, with_steps.cloned().collect()));
        }
        let stored =
            self.execute(NOT_CONFIRMED, unfinished::dismiss(&self.tables, &dismissals, &heirs));
        Ok(stored.await?.iter().filter_map(|id| units.get(id)).sum())
    }

    /// For the lease of each row, the work keys that have steps. A schedule that still tries a key
    /// keeps them, as when only a request for it is dismissed. It is returned with lease, job and
    /// key unless it knows of them.
    async fn steps_of(
        &self,
        rows: &[UnfinishedRow],
        snapshots: &[(StateKey, Snapshot)],
    ) -> Result<(HashMap<String, Vec<String>>, Vec<[String; 3]>), Error> {
        let leases = BTreeSet::from_iter(rows.iter().map(|row| row.position[0].clone()));
        let steps = self.latest_steps(&Vec::from_iter(leases)).await?;
        let mut checkpoints =
            snapshots.iter().filter_map(|it| it.1.state.as_ref()?.checkpoint.as_deref());
        if steps.is_none() && (rows.iter().any(|row| row.has_steps) || checkpoints.any(uses_steps))
        {
            let message = format!(
                "dismissing work deletes its steps: run `GRANT SELECT, DELETE ON {} TO …`",
                self.tables.steps()
            );
            return Err(Error::new(ErrorKind::Schema, message));
        }
        let (steps, mut keys) = (steps.unwrap_or_default(), HashMap::<_, Vec<_>>::new());
        let (tried, mut heirs) = (self.tried(&steps).await?, Vec::new());
        for StepRow { lease, work_key, is_done, .. } in steps {
            match tried.get(&(lease.clone(), work_key.clone())).filter(|_| !is_done) {
                Some((_, true)) => {}
                Some((job, false)) => heirs.push([lease, job.clone(), work_key]),
                None => keys.entry(lease).or_default().push(work_key),
            }
        }
        Ok((keys, heirs))
    }

    /// For the leases of these steps, by lease and work key: a job whose schedule still tries the
    /// key, and whether it has used steps for it.
    async fn tried(
        &self,
        steps: &[StepRow],
    ) -> Result<HashMap<(String, String), (String, bool)>, Error> {
        let mut tried = HashMap::new();
        if steps.is_empty() {
            return Ok(tried);
        }
        let leases = Vec::from_iter(steps.iter().map(|step| step.lease.clone()));
        let live = self.read(steps::live_schedules(&self.tables, &leases)).await?;
        let keys = live.iter().map(|[lease, job]| schedule_key(lease, job));
        for (of, snapshot) in self.snapshots(keys.collect::<Result<_, _>>()?).await? {
            for (key, has_steps) in tried_keys(&snapshot).map_err(|it| it.of_lease(&of.lease))? {
                tried.entry((of.lease.to_string(), key)).or_insert((of.job.to_string(), has_steps));
            }
        }
        Ok(tried)
    }

    fn dismissal(&self, key: &StateKey, work: &UnfinishedWork, reason: &str) -> Action {
        let reason = match work.count {
            1 => reason.to_owned(),
            count => format!("{count} periods, through {}: {reason}", work.last_key),
        };
        let (job, work_key) = (Some(work.job.clone()), Some(work.work_key.clone()));
        Action { job, work_key, ..self.action(&key.lease, HistoryOutcome::Dismiss, &reason) }
    }
}

fn schedule_of(row: &UnfinishedRow) -> Result<StateKey, Error> {
    schedule_key(&row.position[0], &row.position[1])
}

pub(super) fn schedule_key(lease: &str, job: &str) -> Result<StateKey, Error> {
    Ok(StateKey::schedule(&LeaseName::new(lease.to_owned())?, &job.into()))
}

fn lists(row: &UnfinishedRow, key: &str) -> bool {
    row.key == key || row.owed.as_ref().is_some_and(|owed| owed.period_of(key).is_some())
}

/// The key that an operator means.
fn choose(rows: &[UnfinishedRow], text: &str, now: i64) -> Result<String, String> {
    let mut matches = BTreeSet::new();
    for row in rows {
        let span = row.owed.as_ref().map(|owed| &owed.span);
        let range = span.and_then(|it| Some((Schedule::parse(&it.schedule).ok()?, it.first)));
        let keys = range.map(|(schedule, first)| candidates(&schedule, first, text, now));
        let keys = keys.into_iter().flatten().chain([row.key.clone()]);
        // `payout:1` does not mean `payout:12`.
        let keys = keys.filter(|key| key == text || (row.owed.is_some() && key.starts_with(text)));
        matches.extend(keys.filter(|key| lists(row, key)));
    }
    if matches.contains(text) {
        return Ok(text.to_owned());
    }
    let quoted = quoted(text, 100);
    if matches.len() > 1 || text.is_empty() {
        let keys = list(matches.iter().map(String::as_str));
        return Err(format!("{quoted} is ambiguous: give a full key, such as {keys}"));
    }
    matches.pop_first().ok_or_else(|| format!("{quoted} is not listed as unfinished"))
}
