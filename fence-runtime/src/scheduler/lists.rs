//! Reloads the user's lists of jobs.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use tracing::{error, info};

use super::{
    TARGET,
    catalog::{Reloaded, Round},
    core::{Event, JobId},
    event_loop::{EventLoop, Response},
    source::{self, List, Source},
};
use crate::{base::limits::jittered, lease::state::shared::Advice};

/// The longest delay after a list has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a scheduler that starts waits for a slow list, before it runs the later ones.
const START_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct UserList<'a> {
    pub(super) index: usize,
    pub(super) source: Source<'a>,
    pub(super) next_load: Instant,
    /// The round in which its latest load began.
    round: Round,
}

impl<'a> UserList<'a> {
    pub(super) fn all(sources: Vec<Source<'a>>) -> Vec<Self> {
        let next_load = Instant::now();
        let indexed = sources.into_iter().enumerate();
        indexed.map(|(index, source)| Self { index, source, next_load, round: 1 }).collect()
    }
}

/// Of two jobs that clash, the one in the earlier list runs, however fast each list loads. So at
/// the start, a list waits for those before it.
pub(super) struct StartOrder<'a> {
    /// The index of the first list that has not loaded or failed.
    next: usize,
    deadline: Instant,
    waiting: BTreeMap<usize, Loaded<'a>>,
}

type Loaded<'a> = (UserList<'a>, Result<List<'a>, String>);

impl<'a> StartOrder<'a> {
    pub(super) fn new() -> Self {
        Self { next: 0, deadline: Instant::now() + START_TIMEOUT, waiting: BTreeMap::new() }
    }

    fn pop(&mut self) -> Option<Loaded<'a>> {
        let is_over = Instant::now() >= self.deadline;
        let first = self.waiting.first_entry().filter(|it| is_over || *it.key() <= self.next)?;
        self.next = self.next.max(first.key() + 1);
        Some(first.remove())
    }
}

impl<'a> EventLoop<'a> {
    /// Returns when the next list is due.
    pub(super) fn reload_due_lists(&mut self) -> Option<Instant> {
        self.take_loaded_lists();
        let now = Instant::now();
        let due = Vec::from_iter(self.lists.extract_if(.., |list| list.next_load <= now));
        if !due.is_empty() {
            self.round += 1;
        }
        for mut list in due {
            list.round = self.round;
            let telemetry = self.shared.telemetry.clone();
            self.queries.push(self.isolated(Box::pin(async move {
                let jobs = source::load(&mut list.source, &telemetry).await;
                Response::Listed(list, jobs)
            })));
        }
        let StartOrder { waiting, deadline, .. } = &self.start_order;
        let end_of_wait = (!waiting.is_empty()).then_some(*deadline);
        self.lists.iter().map(|list| list.next_load).chain(end_of_wait).min()
    }

    /// Reloads the lists that may have gained another job on this job's lease.
    pub(super) fn reload_older_lists(&mut self, id: &JobId) {
        let older = self.catalog.older_lists(id);
        self.catalog.awaiting_lists.insert(id.clone());
        for list in self.lists.iter_mut().filter(|list| older.contains(&list.index)) {
            list.next_load = Instant::now();
        }
    }

    pub(super) fn listed(&mut self, list: UserList<'a>, jobs: Result<List<'a>, String>) {
        self.start_order.waiting.insert(list.index, (list, jobs));
        self.take_loaded_lists();
    }

    fn take_loaded_lists(&mut self) {
        while let Some(loaded) = self.start_order.pop() {
            self.take_list(loaded);
        }
    }

    fn take_list(&mut self, (list, jobs): Loaded<'a>) {
        let delay = match jobs {
            Ok(jobs) => {
                self.replace_jobs(list.index, list.round, jobs);
                jittered(self.reload_interval)
            }
            Err(cause) => {
                self.shared.telemetry.scheduler_failed();
                error!(
                    target: TARGET, list = list.index + 1,
                    "a list of jobs could not be loaded; keeping the previous one: {cause}"
                );
                self.reload_interval.min(RETRY_DELAY)
            }
        };
        self.lists.push(UserList { next_load: Instant::now() + delay, ..list });
    }

    /// An item that is listed again for new rows never runs, and nothing else would show why.
    pub(super) fn report_done_items(&self, list: usize) {
        let mut done = self.catalog.finished.done(list);
        let Some(example) = done.next() else { return };
        if self.shared.warns_of(Advice::DoneItems { list }, &example.name) {
            info!(
                target: TARGET, list = list + 1, count = 1 + done.count(),
                job = &*example.name, lease = %example.lease,
                "listed `once` items are done, and do not run again. If they have new rows, give \
                 those a new key, or see `fence_runtime::manual::side_effects`"
            );
        }
    }

    fn replace_jobs(&mut self, list: usize, round: Round, jobs: List<'a>) {
        let Reloaded { changed, mut left, moved, copied, invalid, has_lost_most } =
            self.catalog.reload(list, round, jobs, &self.shared.seen);
        if has_lost_most {
            self.shared.telemetry.scheduler_failed();
        }
        self.report_done_items(list);
        self.reporting.count(|counts| counts.rejected += invalid as u64);
        let outranked = self.catalog.claim(&changed, &copied, &self.shared);
        if !moved.is_empty() {
            // A later list reports its copy of the job when it loads again.
            let later = self.lists.iter_mut().filter(|it| it.index > list);
            later.for_each(|it| it.next_load = Instant::now());
            left.extend(moved);
        }
        self.notify(Event::Listed { list, changed, left });
        let awaiting = std::mem::take(&mut self.catalog.awaiting_lists);
        self.notify(Event::Changed(outranked.into_iter().chain(awaiting).collect()));
        if self.core.is_online() {
            self.amend();
            self.check_for_lost_work();
        }
    }
}
