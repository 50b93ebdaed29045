//! Remembers which jobs share their schedule row with an undeclared name, and reports at each
//! reload that they are still in use. See [`conflict`](crate::work::plan::conflict).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    core::JobId,
    event_loop::{EventLoop, Response},
};
use crate::{
    base::model::{lease::LeaseName, micros::micros},
    work::{
        plan::{conflict::Sighting, rules::Rules, snapshot::Snapshot},
        sightings,
        sql::live_names::{MOST_SIGHTINGS, Reporter},
    },
};

/// A name counts as live for this many reloads after a report, and for `LIVE_MARGIN` more.
const RELOADS_LIVE: u32 = 3;
const LIVE_MARGIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct LiveNames {
    /// The leases of each pair, with whether the job is required there.
    pairs: BTreeMap<Pair, BTreeMap<LeaseName, bool>>,
    /// The pairs whose job has the other name in its `renamed_from`.
    declared: BTreeSet<Pair>,
    pub(super) is_reporting: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Pair {
    job: Arc<str>,
    other_job: Arc<str>,
}

impl LiveNames {
    pub(super) fn add(&mut self, id: &JobId, other_job: Arc<str>, is_required: bool) {
        let pair = Pair { job: id.name.clone(), other_job };
        if !self.declared.contains(&pair) {
            self.pairs.entry(pair).or_default().insert(id.lease.clone(), is_required);
        }
    }

    /// Notes the other names that a plan has found for a job.
    pub(super) fn note(&mut self, id: &JobId, rules: Rules<'_>, snapshot: &Snapshot) {
        for other_job in rules.policy.renamed_from.iter().cloned() {
            let pair = Pair { job: id.name.clone(), other_job };
            self.pairs.remove(&pair);
            self.declared.insert(pair);
        }
        let is_required = rules.policy.required;
        for other_job in snapshot.other_names.iter().cloned() {
            self.add(id, other_job, is_required);
        }
    }
}

impl EventLoop<'_> {
    /// One statement has room for only some leases of a job with many tenants. Both services of a
    /// conflict choose the first by name, so their reports meet.
    pub(super) fn report_live_names(&mut self) {
        let items = &self.catalog.items;
        let names = &mut self.live_names;
        names.pairs.retain(|pair, leases| {
            leases.retain(|lease, _| {
                items.contains_key(&JobId::new(lease.clone(), pair.job.clone(), None))
            });
            !leases.is_empty()
        });
        if names.pairs.is_empty() || names.is_reporting || self.pass.is_some() {
            return;
        }
        let now = self.clock.now().database;
        let interval = self.reload_interval + self.poll_interval;
        let lifetime = micros(interval * RELOADS_LIVE + LIVE_MARGIN);
        let share = (MOST_SIGHTINGS / names.pairs.len()).max(1);
        let mut all = Vec::new();
        for (Pair { job, other_job }, leases) in names.pairs.iter().take(MOST_SIGHTINGS) {
            for (lease, &is_required) in leases.iter().take(share) {
                let item = items.get(&JobId::new(lease.clone(), job.clone(), None));
                all.push(Sighting {
                    lease: lease.to_string(),
                    job: job.clone(),
                    other_job: other_job.clone(),
                    is_required,
                    is_declared: Some(false),
                    live_since: item.and_then(|it| it.listed_at).map_or(now, i64::from),
                    lifetime,
                });
            }
        }
        names.is_reporting = true;
        let shared = self.shared.clone();
        self.queries.push(Box::pin(async move {
            sightings::report(&shared, Reporter::Scheduler, all.into()).await;
            Response::NamesReported
        }));
    }
}
