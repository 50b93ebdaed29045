//! Stores and logs why jobs and requests do not run.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{
    TARGET,
    agenda::JobId,
    event_loop::{ERROR_INTERVAL, Event, EventLoop},
    inbox::job_of,
    launch::is_rejection,
    requests,
};
use crate::{
    backend::Backend,
    error::Error,
    plan::{
        Step,
        amend::{Amendment, amend},
        snapshot::Target,
    },
    run::tracking::plan_and_save,
    state::shared::Shared,
    telemetry::reporting::Reporting,
};

const ROWS_AT_ONCE: usize = 200;
/// In poll intervals of at most a second: how long a job waits for a slot before that is logged,
/// and before its status shows it.
const LOGGED_AFTER: u32 = 10;
const STORED_AFTER: u32 = 30;

impl<DB: Backend> EventLoop<'_, DB> {
    /// Stores some of the pending amendments.
    pub(super) fn amend(&mut self) {
        if self.is_amending || self.agenda.amendments.is_empty() {
            return;
        }
        self.is_amending = true;
        let some = self.agenda.amendments.extract_if(|_, _| true).take(ROWS_AT_ONCE);
        let (shared, amendments) = (self.shared.clone(), Vec::from_iter(some));
        self.queries.push(Box::pin(async move {
            let is_done = amend_apart(&shared, &amendments).await.unwrap_or_else(|error| {
                warn!(target: TARGET, "cannot store the status of idle jobs; retrying: {error}");
                Vec::new()
            });
            Event::Amended(amendments, is_done)
        }));
    }

    pub(super) fn amended(&mut self, amendments: Vec<(JobId, Amendment)>, is_done: &[bool]) {
        self.is_amending = false;
        for (at, (id, amendment)) in amendments.into_iter().enumerate() {
            match (amendment, is_done.get(at) == Some(&true)) {
                (Amendment::Leave, true) => {
                    info!(
                        target: TARGET, lease = %id.0, job = &*id.1,
                        "job retired: it left its list"
                    );
                    self.agenda.replan(id);
                }
                (amendment, false) if !self.agenda.contains(&id) => {
                    self.agenda.amendments.entry(id).or_insert(amendment);
                }
                _ => {}
            }
        }
        if is_done.len() == ROWS_AT_ONCE && is_done.iter().all(|is_done| *is_done) {
            self.amend();
        }
    }

    /// Cancels the requests of jobs that no replica has revived in two of its reloads.
    pub(super) fn cancel_orphans(&mut self) {
        let before = self.before(self.reload_interval * 2);
        for request in &self.inbox.queue {
            if request.retired_at.is_some_and(|at| at < before)
                && !self.agenda.contains(&job_of(request))
                && !self.inbox.tried.contains_key(&request.id)
            {
                self.inbox.tried.insert(request.id.clone(), None);
                let (shared, request) = (self.shared.clone(), request.clone());
                self.queries.push(Box::pin(async move {
                    // After an error, the next poll finds it again.
                    requests::cancel(&shared, &request, "its job is retired").map(drop).await;
                    Event::Cancelled(request)
                }));
            }
        }
    }

    /// Names who holds the slots that due jobs wait for.
    pub(super) fn report_shortage(&mut self) {
        let interval = self.poll_interval.min(Duration::from_secs(1));
        let Some(id) = self.waiting(interval * LOGGED_AFTER).next().cloned() else { return };
        let holders = self.slots.holders();
        if self.last_shortage.is_none_or(|at| at.elapsed() >= ERROR_INTERVAL) {
            self.last_shortage = Some(Instant::now());
            warn!(
                target: TARGET, lease = %id.0, job = &*id.1,
                "due jobs wait for a slot: {holders}. Raise `concurrency`, or set `max_runtime`"
            );
        }
        let why = format!("waiting for a slot on {}: {holders}", self.shared.holder);
        let late = self.waiting(interval * STORED_AFTER).filter(|id| !self.agenda.is_delayed(id));
        for id in Vec::from_iter(late.take(ROWS_AT_ONCE).cloned()) {
            self.agenda.delay(id, &why);
        }
    }

    /// The jobs that have been due for this long, and have no slot to start in.
    fn waiting(&self, at_least: Duration) -> impl Iterator<Item = &JobId> {
        let before = self.before(at_least);
        let full = self.ready.iter().enumerate().filter(|(list, _)| !self.slots.has_room(*list));
        full.flat_map(move |(list, ready)| {
            let planned = ready.iter().map(|it| &it.candidate).filter(move |it| it.due < before);
            planned.map(|it| &it.id).chain(self.agenda.due_before(list, before))
        })
    }

    fn before(&self, age: Duration) -> i64 {
        self.now().saturating_sub(age.as_micros().try_into().unwrap_or(i64::MAX))
    }
}

/// If the server rejects a batch, stores its amendments one by one and in ASCII: the database's
/// encoding may lack a character of an error or a name.
async fn amend_apart<DB: Backend>(
    shared: &Shared<DB>,
    amendments: &[(JobId, Amendment)],
) -> Result<Vec<bool>, Error> {
    match store(shared, amendments).await {
        Err(error) if is_rejection::<DB>(&error) => {}
        is_done => return is_done,
    }
    let mut is_done = Vec::new();
    for (key, mut amendment) in amendments.iter().cloned() {
        if let Amendment::Reject { error: text, .. } | Amendment::Delay(text) = &mut amendment {
            *text = text.replace(|c: char| !c.is_ascii(), "?");
        }
        // A job that is still invalid is reported again at the next reload.
        let may_drop = amendment != Amendment::Leave;
        match store(shared, &[(key, amendment)]).await {
            Err(error) if is_rejection::<DB>(&error) => is_done.push(may_drop),
            one => is_done.extend(one?),
        }
    }
    Ok(is_done)
}

/// Returns for each amendment whether it is done with. The others must be repeated.
async fn store<DB: Backend>(
    shared: &Shared<DB>,
    all: &[(JobId, Amendment)],
) -> Result<Vec<bool>, Error> {
    let targets = all.iter().map(|(id, _)| Target::new(&id.0, &id.1, None)).collect();
    let planned = plan_and_save(
        shared,
        targets,
        &|at, snapshot| amend(snapshot, &all[at].0.1, &all[at].1),
        &Reporting::default(),
    )
    .await?;
    Ok(planned.iter().map(|(_, plan)| !matches!(plan.step, Step::Again)).collect())
}
