//! Keeps a key for each pending request of this scheduler's jobs.
//!
//! A poll reads one page of triggers and reruns, and one of retries, each in the order of their
//! IDs. The next poll continues after that page, and starts again after the last one.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    ops::Bound,
};

use super::{Core, JobId, Key, Mode, State, queues::Lane, state::Mark};
use crate::{
    base::order::Order,
    work::{
        plan::{
            request::{Pending, RunRequest},
            rows::WorkKind,
        },
        sql::requests::{Cursor, REQUESTS_READ},
    },
};

/// How many requests of one kind a service keeps in memory. It takes more as these end.
const MOST_KNOWN: usize = 200_000;
/// The pace at which pages of known requests are read again, to find new ones between them.
const PAGES_PER_INTERVAL: i64 = 5;

#[derive(Default)]
pub(super) struct Requests {
    triggers: Pages,
    retries: Pages,
    /// The rank of the latest request.
    rank: u64,
    /// The latest poll has found a request whose job is in no list. A list may still be loading.
    pub(super) has_unknown_jobs: bool,
}

/// The requests of one kind.
#[derive(Default)]
struct Pages {
    known: BTreeMap<String, Known>,
    /// The ID after which the next page starts.
    after: Option<String>,
    has_reached_end: bool,
}

struct Known {
    key: Key,
    /// The version of the request's row at the latest poll.
    version: i64,
}

impl Requests {
    pub(super) fn cursor(&self) -> Cursor {
        Cursor { others: self.triggers.after.clone(), retries: self.retries.after.clone() }
    }

    /// Whether every page has been read at least once.
    pub(super) fn are_all_read(&self) -> bool {
        self.triggers.has_reached_end && self.retries.has_reached_end
    }

    pub(super) fn of_jobs(&self, jobs: &[JobId]) -> Vec<Key> {
        if jobs.is_empty() || (self.triggers.known.is_empty() && self.retries.known.is_empty()) {
            return Vec::new();
        }
        let jobs: HashSet<&JobId> = jobs.iter().collect();
        let known = self.triggers.known.values().chain(self.retries.known.values());
        known.map(|it| &it.key).filter(|key| jobs.contains(&key.job())).cloned().collect()
    }

    pub(super) fn remove(&mut self, key: &Key) {
        let Some(request) = key.request() else { return };
        let known = &mut self.pages_of(request).known;
        // After a rename, the ID belongs to another key.
        if known.get(&request.id).is_some_and(|it| it.key == *key) {
            known.remove(&request.id);
        }
    }

    fn pages_of(&mut self, request: &RunRequest) -> &mut Pages {
        if request.is_retry() { &mut self.retries } else { &mut self.triggers }
    }
}

impl Pages {
    /// Moves past a page. Returns the known requests that would be on it if they were pending.
    fn advance(&mut self, page: &[Pending]) -> Vec<Key> {
        let ids = BTreeSet::from_iter(page.iter().map(|it| &it.request.id));
        let last = ids.last().filter(|_| ids.len() >= REQUESTS_READ).map(|id| (*id).clone());
        let start = self.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.known.range::<String, _>((start, Bound::Unbounded));
        let covered = later.take_while(|(id, _)| last.as_ref().is_none_or(|last| *id <= last));
        let ended = covered.filter(|(id, _)| !ids.contains(id));
        let ended = ended.map(|(_, known)| known.key.clone()).collect();
        self.has_reached_end |= last.is_none();
        self.after = last;
        ended
    }
}

impl Core {
    /// Makes a pass read all pages once more before it finishes. No poll may be in flight.
    pub(crate) fn reread_requests(&mut self) {
        for pages in [&mut self.requests.triggers, &mut self.requests.retries] {
            pages.after = None;
            pages.has_reached_end = false;
        }
        self.poll_soon();
    }

    pub(super) fn receive(&mut self, polled: Vec<Pending>) {
        // A pass leaves later requests to the next one, so that it ends.
        let is_closed = self.mode == Mode::Pass && self.requests.are_all_read();
        let (mut retries, mut triggers): (Vec<Pending>, Vec<Pending>) =
            polled.into_iter().partition(|it| it.request.is_retry());
        let mut ended = self.requests.triggers.advance(&triggers);
        ended.extend(self.requests.retries.advance(&retries));
        for key in ended {
            self.remove(&key);
        }
        if is_closed {
            return;
        }

        triggers.order_by_key(|it| it.requested_at);
        retries.order_by(|a, b| a.request.id.cmp(&b.request.id));
        self.requests.has_unknown_jobs = false;
        let mut has_new = false;
        for pending in triggers.into_iter().chain(retries) {
            has_new |= self.admit(pending);
        }
        let has_more_pages = self.requests.cursor() != Cursor::default();
        if has_more_pages && (has_new || !self.requests.are_all_read()) {
            self.poll_soon();
        } else if has_more_pages {
            self.poll_within(self.polls.short_interval() / PAGES_PER_INTERVAL);
        }
    }

    /// Wakes a request that is new or whose row has changed. Returns whether it is new.
    fn admit(&mut self, Pending { request, version, .. }: Pending) -> bool {
        if request.kind == WorkKind::Continuous {
            // The job's own plan carries out a trigger. Unless it sleeps, that plan comes anyway.
            let job = Key::Job(JobId::of_request(&request));
            if self.state(&job) == Some(State::Sleeping) {
                self.wake(&job);
            }
            return false;
        }
        let Some(list) = self.list_for(&request) else {
            self.requests.has_unknown_jobs = true;
            return false;
        };
        let all = &mut self.requests.pages_of(&request).known;
        if let Some(known) = all.get_mut(&request.id) {
            if std::mem::replace(&mut known.version, version) != version {
                let key = known.key.clone();
                self.wake(&key);
            }
            return false;
        }
        if self.mode == Mode::Service && all.len() >= MOST_KNOWN {
            return false;
        }
        let id = request.id.clone();
        let key = Key::Request(request.into());
        all.insert(id, Known { key: key.clone(), version });
        self.requests.rank += 1;
        self.add(key.clone(), list, self.requests.rank);
        self.wake(&key);
        true
    }

    /// The list of the job that carries out this request. A continuous job carries out none.
    fn list_for(&self, request: &RunRequest) -> Option<usize> {
        let job = self.entries.get(&Key::Job(JobId::of_request(request)))?;
        let is_continuous = self.slots.is_exempt(&Lane::List(job.list));
        (job.mark != Some(Mark::Removed) && !is_continuous).then_some(job.list)
    }
}
