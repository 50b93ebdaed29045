//! Changes in a history that could make a required period disappear: a second service on the same
//! leases, and a release without `required`.

use fence_runtime::{Work, admin::Selector};
use fence_tests::jobs::{Job, job};

use crate::{
    clock::Settable,
    history::{End, TENANTS},
    world::{World, seconds},
};

pub const EXPORT: &str = "export";

impl<D: Settable> World<D> {
    /// Its schedule is none of the first service's, but shares keys with most of them.
    pub async fn export(&self, end: End) {
        for tenant in 0..TENANTS {
            let stage = self.stage.clone();
            let export: Job<'static, D::Db, (), anyhow::Error> =
                job(self.lease(tenant).as_str(), move |ctx| {
                    Box::pin(async move {
                        let key = ctx.work_key().unwrap().to_owned();
                        stage.lock().unwrap().as_mut().unwrap().facts.exports.push((tenant, key));
                        anyhow::ensure!(end == End::Succeeds, "the export has failed");
                        Ok(())
                    })
                });
            let work = Work::cron("0 0-4,14-16 * * *", "UTC").name(EXPORT).required(false);
            let _ = self.second_service.run(export.work(work)).await;
            self.second_service.released().await;
            // On a paused lease, it only stores its due work. That takes the key too.
            let stored = format!(
                "SELECT work_key FROM fenced_job_work WHERE lease_name = '{}' AND job = '{EXPORT}'",
                self.lease(tenant)
            );
            let keys = self.db.sql(stored).await.values.into_iter().flatten().flatten();
            self.stage(|it| it.facts.exports.extend(keys.map(|key| (tenant, key))));
        }
    }

    pub async fn remove_second_service(&self) {
        if self.bound(EXPORT).await > 0 {
            let export = Selector::all().job(EXPORT);
            self.admin().retire_selected(&export, "removed", |_| ()).await.unwrap();
        }
    }

    /// What is due before `required` is removed stays owed. Later periods may be dropped.
    pub async fn set_optional(&mut self, is_optional: bool) {
        if self.stage(|it| std::mem::replace(&mut it.is_optional, is_optional)) == is_optional {
            return;
        }
        self.schedulers = Default::default();
        let now = self.now();
        if !is_optional {
            return self
                .stage(|it| it.facts.optional.iter_mut().for_each(|it| it.1.1 = it.1.1.min(now)));
        }
        for tenant in 0..TENANTS {
            let lease = self.lease(tenant);
            let assigned = format!(
                "SELECT COALESCE(max(assigned_until), 0) FROM fenced_job_schedules
                 WHERE lease_name = '{lease}' AND job <> '{EXPORT}'"
            );
            let assigned = self.db.int(assigned).await / 1_000_000;
            let open = self.admin().open_work(&Selector::all().lease(&lease)).await.unwrap();
            let ends = open.iter().filter(|it| it.job != EXPORT).filter_map(|it| it.period_end);
            let owed_until = ends.map(seconds).fold(assigned, i64::max);
            self.stage(|it| it.facts.optional.push((tenant, (owed_until, i64::MAX))));
        }
    }
}
