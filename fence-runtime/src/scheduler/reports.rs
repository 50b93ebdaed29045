//! Stores and logs why jobs and requests do not run.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{
    TARGET,
    core::{Event, JobId, Key},
    event_loop::{EventLoop, Response},
    lingering::MOST_WITHOUT_SLOT,
    planning::is_rejection,
};
use crate::{
    base::{
        error::Error, limits::LONGEST_NOTE, model::micros::micros, order::Order,
        telemetry::reporting::Reporting, text::excerpt,
    },
    lease::state::shared::FenceState,
    run::log::EARLIER_HOLDER,
    work::{
        plan::{
            Step,
            amend::{Amendment, amend},
            snapshot::{Snapshot, Target},
        },
        tracking::plan_and_save,
    },
};

const ROWS_AT_ONCE: usize = 200;
/// In poll intervals of at most a second: how long a job waits for a slot before that is logged,
/// and before its status shows it.
const LOG_DELAY_IN_POLLS: u32 = 10;
const STATUS_DELAY_IN_POLLS: u32 = 30;
/// How often an outage or a shortage of slots is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How many holders of slots a message names.
const HOLDERS_NAMED: usize = 4;

#[derive(Default)]
pub(super) struct Reports {
    is_amending: bool,
    outage: LogLimit,
    /// The log has an outage, but not yet its end.
    has_open_outage: bool,
    /// The keys whose plan or acquire has failed since the latest successful acquire. Polls only
    /// read, so they can succeed throughout an outage, as on a locked SQLite file.
    pub(super) failed_keys: HashSet<Key>,
    shortage: LogLimit,
    lingering_limit: LogLimit,
    unloaded_list: LogLimit,
    /// The holders that [`EventLoop::report_earlier_holder`] has logged.
    earlier_holders: HashSet<String>,
    /// The local time at which the rejection of each continuous job was last logged.
    rejections: HashMap<Key, i64>,
}

/// When a message was last logged.
#[derive(Default)]
struct LogLimit(Option<Instant>);

impl LogLimit {
    fn admits(&mut self) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}

impl EventLoop<'_> {
    /// Logs an error that concerns one key alone.
    pub(super) fn report_rejection(&mut self, key: &Key, error: &Error) {
        let id = key.job();
        self.shared.telemetry.start_failed(&id.name);
        // Other jobs are retried less and less often, which limits their errors. A continuous job
        // must start as soon as it can, so only its log slows down.
        if self.core.is_continuous(key) {
            let now = self.clock.now().local;
            let logged_at = self.reports.rejections.get(key);
            if logged_at.is_some_and(|at| now - at < self.core.longest_delay()) {
                return;
            }
            self.reports.rejections.insert(key.clone(), now);
        }
        let request = key.request().map(|request| &*request.id);
        error!(target: TARGET, lease = %id.lease, job = &*id.name, request, "not started: {error}");
    }

    /// The first plan often precedes a slower list, so only a later one is logged.
    pub(super) fn report_unloaded_list(&mut self, key: &Key) {
        if self.core.was_blocked(key) && self.reports.unloaded_list.admits() {
            let id = key.job();
            warn!(
                target: TARGET, lease = %id.lease, job = &*id.name,
                "not started until all lists have loaded: its lease has a job with another name, \
                 which may be in one of them. If it was renamed, set `renamed_from`"
            );
        }
    }

    /// A lease that was acquired before this scheduler started may belong to a killed process. Each
    /// holder is logged once. A pass, which may start in every period, counts such work instead.
    pub(super) fn report_earlier_holder(&mut self, key: &Key, snapshot: &Snapshot) {
        let Some(lease) = snapshot.lease.as_ref().filter(|it| it.until > snapshot.now) else {
            return;
        };
        let is_earlier = self.polling.started_at.is_some_and(|start| lease.acquired_at <= start);
        if !is_earlier || self.pass.is_some() {
            return;
        }
        if self.reports.earlier_holders.insert(lease.holder.clone()) {
            let id = key.job();
            let holder = excerpt(&lease.holder, LONGEST_NOTE);
            let expires_in = Duration::from_micros(lease.until.abs_diff(snapshot.now));
            info!(
                target: TARGET, lease = %id.lease, job = &*id.name, holder, ?expires_in,
                "{EARLIER_HOLDER}"
            );
        }
    }

    pub(super) fn report_outage(&mut self, error: &Error) {
        if let Some(pass) = &mut self.pass {
            pass.note_failure(error, self.poll_interval);
        }
        self.shared.telemetry.scheduler_failed();
        if self.reports.outage.admits() {
            error!(target: TARGET, "scheduled jobs are delayed; retrying: {error}");
            self.reports.has_open_outage = true;
        }
    }

    pub(super) fn report_recovery(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.note_recovery();
        }
        self.reports.failed_keys.retain(|key| self.core.is_trying_to_start(key));
        if self.reports.failed_keys.is_empty() && std::mem::take(&mut self.reports.has_open_outage)
        {
            info!(target: TARGET, "scheduled jobs are no longer delayed: the database works again");
        }
    }

    /// Stores some of the pending amendments.
    pub(super) fn amend(&mut self) {
        if self.reports.is_amending || self.catalog.amendments.is_empty() {
            return;
        }
        self.reports.is_amending = true;
        let pending = self.catalog.amendments.extract_if(|_, _| true);
        let amendments = Vec::from_iter(pending.take(ROWS_AT_ONCE));
        let shared = self.shared.clone();
        self.queries.push(Box::pin(async move {
            let are_stored = amend_apart(&shared, &amendments).await.unwrap_or_else(|error| {
                warn!(target: TARGET, "cannot store the status of idle jobs; retrying: {error}");
                vec![false; amendments.len()]
            });
            Response::Amended { amendments, are_stored }
        }));
    }

    pub(super) fn amended(&mut self, amendments: Vec<(JobId, Amendment)>, are_stored: &[bool]) {
        self.reports.is_amending = false;
        let mut retired = Vec::new();
        for ((id, amendment), &is_stored) in amendments.into_iter().zip(are_stored) {
            if is_stored && amendment == Amendment::Leave {
                let job = &*id.name;
                info!(target: TARGET, lease = %id.lease, job, "job retired: it left its list");
                retired.push(id);
            } else if !is_stored && !self.catalog.items.contains_key(&id) {
                self.catalog.amendments.entry(id).or_insert(amendment);
            }
        }
        // A job that has returned to its list meanwhile must be revived.
        self.notify(Event::Changed(retired));
        if are_stored.len() == ROWS_AT_ONCE && !are_stored.contains(&false) {
            self.amend();
        }
    }

    /// Names the jobs that hold the slots which due jobs wait for.
    pub(super) fn report_shortage(&mut self) {
        let interval = self.poll_interval.min(Duration::from_secs(1));
        let Some(id) = self.waiting(interval * LOG_DELAY_IN_POLLS).next().cloned() else { return };
        let holders = self.describe_slots();
        if self.lingering.are_at_limit() {
            if self.reports.lingering_limit.admits() {
                error!(
                    target: TARGET, lease = %id.lease, job = &*id.name,
                    "due jobs wait for a slot: {holders}. {MOST_WITHOUT_SLOT} other runs hang \
                     after `ctx.complete`, so no more slots are freed. Give the calls after \
                     `ctx.complete` a timeout, and restart this replica"
                );
            }
        } else if self.reports.shortage.admits() {
            warn!(
                target: TARGET, lease = %id.lease, job = &*id.name,
                "due jobs wait for a slot: {holders}. Raise `concurrency`, or set `max_runtime`"
            );
        }
        let why = format!("waiting for a slot on {}: {holders}", self.shared.holder);
        let is_unreported =
            |id: &&JobId| self.catalog.items.get(id).is_some_and(|it| !it.is_delayed);
        let late = self.waiting(interval * STATUS_DELAY_IN_POLLS).filter(is_unreported);
        for id in Vec::from_iter(late.take(ROWS_AT_ONCE).cloned()) {
            self.catalog.delay(id, &why);
        }
    }

    /// The jobs that have waited this long for a slot.
    fn waiting(&self, at_least: Duration) -> impl Iterator<Item = &JobId> {
        let before = self.clock.now().local - micros(at_least);
        self.core.waiting_for_slot(before).filter_map(|key| match key {
            Key::Job(id) => Some(id),
            Key::Request(_) => None,
        })
    }

    /// Names the jobs that have had their slots longest.
    fn describe_slots(&self) -> String {
        let now = self.clock.now().local;
        let mut holders = Vec::from_iter(self.core.slot_holders());
        holders.order_by_key(|(_, since)| *since);
        let named = holders.iter().take(HOLDERS_NAMED).map(|(key, since)| {
            let seconds = (now - since) / 1_000_000;
            format!("{} on {} for {seconds}s", key.job().name, excerpt(key.lease(), 60))
        });
        let named = Vec::from_iter(named).join(", ");
        let total = self.core.concurrency();
        let reserve = if holders.len() < total { "; the last is kept for other lists" } else { "" };
        format!("{} of {total} slots are held, by {named}{reserve}", holders.len())
    }
}

/// If the server rejects a batch, stores its amendments one by one and in ASCII: the database's
/// encoding may lack a character of an error or a name.
async fn amend_apart(
    shared: &FenceState,
    amendments: &[(JobId, Amendment)],
) -> Result<Vec<bool>, Error> {
    let dialect = shared.dialect();
    match store(shared, amendments).await {
        Err(error) if is_rejection(dialect, &error) => {}
        are_stored => return are_stored,
    }
    let mut are_stored = Vec::new();
    for (key, mut amendment) in amendments.iter().cloned() {
        if let Amendment::Reject { error: text, .. } | Amendment::Delay(text) = &mut amendment {
            *text = text.replace(|c: char| !c.is_ascii(), "?");
        }
        // A job that is still invalid is reported again at the next reload.
        let may_drop = amendment != Amendment::Leave;
        match store(shared, &[(key, amendment)]).await {
            Err(error) if is_rejection(dialect, &error) => are_stored.push(may_drop),
            one => are_stored.extend(one?),
        }
    }
    Ok(are_stored)
}

/// Returns for each amendment whether it is stored. The others must be retried.
async fn store(shared: &FenceState, all: &[(JobId, Amendment)]) -> Result<Vec<bool>, Error> {
    let targets = all.iter().map(|(id, _)| Target::new(&id.lease, &id.name, None)).collect();
    let planned = plan_and_save(
        shared,
        targets,
        &|at, snapshot| {
            let (id, amendment) = &all[at];
            amend(snapshot, &id.name, amendment)
        },
        &Reporting::default(),
    )
    .await?;
    Ok(planned.iter().map(|(_, plan)| !matches!(plan.step, Step::Again)).collect())
}
