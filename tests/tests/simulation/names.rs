//! Renames the job in a history as the manual prescribes: only a rollback changes both its name and
//! its schedule, and the former names are retired before that, and before a new `starts`.

use fence_runtime::admin::{JobStatus, Selector};

use crate::{
    clock::Settable,
    history::{REPLICAS, Schedule, TENANTS},
    world::{World, seconds},
};

impl Schedule {
    /// As the status shows it.
    fn text(self) -> String {
        let hours = |it| if it % 24 == 0 { format!("{}d", it / 24) } else { format!("{it}h") };
        match self {
            Self::Cron(expression, zone) => format!("{expression} {zone}"),
            Self::Every(period, 0) => format!("every {}", hours(period)),
            Self::Every(period, offset) => format!("every {} offset {offset}h", hours(period)),
        }
    }
}

impl<D: Settable> World<D> {
    pub fn name(&self, tenant: usize) -> Option<&'static str> {
        Some(self.stage(|it| it.names[tenant]))
    }

    /// Before a replica works: gives its tenants the latest name, unless it edits their schedule.
    pub async fn deploy_names(&mut self, replica: usize) {
        let (list, schedule) = self.stage(|it| (it.lists[replica], it.schedules[replica].text()));
        for tenant in (0..TENANTS).filter(|tenant| list[*tenant]) {
            let (name, next) = self.stage(|it| (it.names[tenant], it.next_name));
            if name == next {
                continue;
            }
            let job = self.jobs(tenant).await.into_iter().find(|it| it.job == name);
            let is_stored = job.and_then(|it| it.schedule).as_ref() == Some(&schedule);
            let hex = String::from_iter(next.bytes().map(|byte| format!("{byte:02x}")));
            let is_rollback = self.has_stored(tenant, &format!("alias {hex} {schedule}\n")).await;
            // An outdated replica may have undone the edit.
            let is_known =
                is_stored || self.has_stored(tenant, &format!("newer {schedule}\n")).await;
            let has_starts = match self.stage(|it| it.starts[tenant]) {
                Some(time) => self.has_stored(tenant, &format!(" {}000000 ", seconds(time))).await,
                None => true,
            };
            if (is_known || is_rollback) && has_starts {
                if !is_known {
                    self.retire_former_names(tenant).await;
                }
                self.stage(|it| {
                    (it.names[tenant], it.facts.renames) = (next, it.facts.renames + 1)
                });
                // A fence rejects two names with one schedule.
                self.schedulers = Default::default();
                for replica in 0..REPLICAS {
                    self.replace_fence(replica).await;
                }
            }
        }
    }

    async fn has_stored(&self, tenant: usize, text: &str) -> bool {
        let (lease, job) = (self.lease(tenant), self.stage(|it| it.names[tenant]));
        let sql = format!(
            "SELECT count(*) FROM fenced_job_state WHERE lease_name = '{lease}' AND job = '{job}' \
             AND checkpoint LIKE '%{text}%'"
        );
        self.db.int(sql).await > 0
    }

    pub async fn retire_former_names(&self, tenant: usize) {
        if self.stage(|it| it.facts.renames == 0) {
            return;
        }
        for job in self.jobs(tenant).await.iter().filter(|it| Some(&*it.job) != self.name(tenant)) {
            let selector = Selector::all().job(&job.job).lease(&self.lease(tenant));
            self.admin().retire_selected(&selector, "renamed", |_| ()).await.unwrap();
        }
    }

    async fn jobs(&self, tenant: usize) -> Vec<JobStatus> {
        self.admin().lease(&self.lease(tenant)).await.unwrap().unwrap().jobs
    }
}
