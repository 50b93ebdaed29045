//! What an operator does in a history.

use std::collections::BTreeSet;

use fence_runtime::{
    ErrorKind,
    admin::{CancelOutcome, Selector, UnfinishedCause, UnfinishedQuery},
};

use crate::{
    checker::{Listed, TTL, ensure},
    clock::Settable,
    history::{End, NAMES, Op, TENANTS},
    replica::Stage,
    second_service::EXPORT,
    world::{World, seconds},
};

impl<D: Settable> World<D> {
    pub async fn operate(&self, op: Op) -> Result<(), String> {
        let (admin, now) = (self.admin(), self.now());
        match op {
            Op::Pause(tenant, true) => self
                .fence_of(0)
                .admin()
                .pause_unknown_lease(&self.lease(tenant), "why")
                .await
                .unwrap(),
            Op::Pause(tenant, false) => {
                self.fence_of(0).admin().resume(&self.lease(tenant), "why").await.unwrap()
            }
            Op::PauseJob(name) => {
                let name = if self.bound(name).await == TENANTS { name } else { NAMES[0] };
                admin.pause_job(name, "why").await.unwrap();
                self.stage(|it| it.paused_names.push(name));
            }
            Op::ResumeJob => {
                for name in self.stage(|it| std::mem::take(&mut it.paused_names)) {
                    admin.resume_job(name, "why").await.unwrap();
                }
            }
            Op::Retry(nth) => {
                self.observe().await?;
                let (mut listed, mut selector) =
                    (self.stage(|it| it.facts.listed.clone()), Selector::all());
                if listed.iter().map(|it| it.count).sum::<u64>() > 8 {
                    let key = listed[nth % listed.len()].key.clone();
                    listed.retain(|it| it.key == key);
                    selector = selector.key(key);
                } else {
                    listed.retain(|it| !it.needs_key());
                }
                admin.retry(&selector, "why", |_| ()).await.unwrap();
                let requests = listed.into_iter().map(|it| (it.tenant, it.key, false));
                self.stage(|it| it.facts.requests.extend(requests));
            }
            Op::RetryFailing => self.retry_failing().await,
            Op::Continue(nth) => {
                let row = self.stage(|it| it.facts.dismissed.iter().nth_back(nth).cloned());
                if let Some(Listed { tenant, key, .. }) = row {
                    let selector = Selector::all().lease(&self.lease(tenant)).key(&key);
                    match admin.retry(&selector, "why", |_| ()).await {
                        Ok(retried) if retried.requested == 0 => {}
                        Ok(_) => self.stage(|it| it.facts.requests.push((tenant, key, false))),
                        Err(error) => ensure!(error.kind() == ErrorKind::Config, "{error}"),
                    }
                }
            }
            Op::DismissAll(tenant) => {
                self.observe().await?;
                let (mut listed, mut selector) =
                    (self.stage(|it| it.facts.listed.clone()), Selector::all());
                if tenant < TENANTS {
                    listed.retain(|it| it.tenant == tenant);
                    selector = selector.lease(&self.lease(tenant));
                }
                let count = admin.dismiss_selected(&selector, "why", |_| ()).await.unwrap();
                let units = self.note_dismissed(listed).await?;
                ensure!(count == units, "{count} of {units} were dismissed");
            }
            Op::Trigger(tenant) => {
                match admin.trigger(&self.lease(tenant), Some(NAMES[0]), "why").await {
                    Ok(request) => {
                        self.stage(|it| it.facts.requests.push((tenant, request.work_key, false)))
                    }
                    Err(error) => ensure!(error.kind() == ErrorKind::Config, "{error}"),
                }
            }
            Op::Rerun(tenant, nth) | Op::RerunAfresh(tenant, nth) => {
                let key = self.stage(|Stage { facts, .. }| {
                    let runs = facts.runs.iter().filter(|it| it.tenant == tenant).map(|it| &it.key);
                    let listed = facts.ever_listed.iter().filter(|it| it.tenant == tenant);
                    let keys = runs.chain(listed.map(|it| &it.key));
                    let keys = BTreeSet::from_iter(keys.filter(|it| !it.starts_with("request/")));
                    keys.into_iter().nth_back(nth).cloned()
                });
                let is_afresh = matches!(op, Op::RerunAfresh(..));
                self.rerun(tenant, &key.unwrap_or_default(), is_afresh).await;
            }
            Op::RerunHour(tenant, hours) => {
                let hour = jiff::Timestamp::from_second(now - i64::from(hours) * 3600).unwrap();
                self.rerun(tenant, &hour.to_string()[..13], false).await;
            }
            Op::Dismiss(tenant, nth) => {
                self.observe().await?;
                let listed = self.stage(|it| it.facts.listed.clone());
                let singles = listed.into_iter().filter(|it| it.tenant == tenant && it.count == 1);
                if let Some(row) = singles.into_iter().nth(nth) {
                    admin.dismiss(&self.lease(tenant), None, Some(&row.key), "why").await.unwrap();
                    self.note_dismissed(vec![row]).await?;
                }
            }
            Op::Cancel(tenant, nth) => {
                let mut open =
                    admin.open_work(&Selector::all().lease(&self.lease(tenant))).await.unwrap();
                // The keys of extra runs are random.
                open.retain(|it| it.period_end.is_some() && it.job != EXPORT);
                if let Some(work) = open.get(nth) {
                    self.cancel(tenant, &work.work_key).await;
                }
            }
            Op::Retire(tenant) => {
                admin.retire(&self.lease(tenant), None, "why").await.unwrap();
                self.stage(|it| it.facts.excuses.push((tenant, (0, now))));
            }
            Op::RetireName(name) if self.bound(name).await > 0 => {
                for tenant in 0..TENANTS {
                    let report = admin.lease(&self.lease(tenant)).await.unwrap().unwrap();
                    if report.jobs.iter().any(|it| it.job == name) {
                        self.stage(|it| it.facts.is_incomparable = true);
                    }
                }
                admin.retire_selected(&Selector::all().job(name), "why", |_| ()).await.unwrap();
            }
            Op::RetireName(_) => {}
            Op::RetireAll => {
                let all = Selector::all().prefix(self.stage(|it| it.name.clone()));
                admin.retire_selected(&all, "why", |_| ()).await.unwrap();
                self.stage(|it| it.facts.excuses.extend((0..TENANTS).map(|it| (it, (0, now)))));
            }
            Op::Prune => self.fence_of(0).prune().await.unwrap(),
            _ => unreachable!("{op:?} is not an operator's"),
        }
        Ok(())
    }

    /// A key keeps each retry from starting all unfinished work too, which can be much.
    async fn retry_failing(&self) {
        let admin = self.admin();
        let query = UnfinishedQuery::from(Selector::all().with_failing()).limit(1000);
        let mut selected = admin.unfinished(&query).await.unwrap().work;
        selected.retain(|it| it.cause == UnfinishedCause::Failing);
        for work in selected {
            let tenant = (0..TENANTS).find(|it| self.lease(*it).as_str() == work.lease).unwrap();
            let selector = Selector::all().prefix(work.lease).key(&work.work_key).with_failing();
            if admin.retry(&selector, "why", |_| ()).await.unwrap().requested > 0 {
                self.stage(|it| it.facts.requests.push((tenant, work.work_key, false)));
            }
        }
    }

    pub async fn cancel(&self, tenant: usize, key: &str) -> CancelOutcome {
        let (admin, unit) = (self.admin(), Selector::all().lease(&self.lease(tenant)).key(key));
        let work = admin.open_work(&unit).await.unwrap().remove(0);
        let period = work.period_start.map(seconds).zip(work.period_end.map(seconds));
        let (key, period, cause) = (key.to_owned(), period.unwrap_or_default(), String::new());
        self.stage(|it| it.facts.dismissed.push(Listed { tenant, key, period, count: 1, cause }));
        admin.cancel(&unit, TTL, "why").await.unwrap()[0].outcome
    }

    /// Returns the number of units. Running work stays listed, and a crashed run looks alive until
    /// its lease expires.
    async fn note_dismissed(&self, mut rows: Vec<Listed>) -> Result<u64, String> {
        let (listed, since) = (self.list().await, self.now() - TTL.as_secs().cast_signed());
        let runs = self.stage(|it| it.facts.runs.clone());
        for Listed { tenant, key, .. } in rows.extract_if(.., |row| listed.contains(row)) {
            let mut crashed = runs.iter().filter(|it| it.end == End::Crashes && it.at >= since);
            ensure!(
                crashed.any(|it| it.tenant == tenant && it.key == key),
                "{key} is still listed"
            );
        }
        let units = rows.iter().map(|it| it.count).sum();
        self.stage(|it| it.facts.dismissed.extend(rows));
        Ok(units)
    }

    /// Returns whether the request is accepted.
    pub async fn rerun(&self, tenant: usize, text: &str, is_afresh: bool) -> bool {
        let (admin, lease, now) = (self.admin(), self.lease(tenant), self.now());
        let request = match is_afresh {
            true => admin.rerun_afresh(&lease, Some(NAMES[0]), text, "why").await,
            false => admin.rerun(&lease, Some(NAMES[0]), text, "why").await,
        };
        match request {
            Ok(request) => self.stage(|Stage { facts, .. }| {
                let repeats = facts.is_done(tenant, &request.work_key);
                facts.reruns.push((tenant, request.work_key.clone(), now, is_afresh));
                facts.requests.push((tenant, request.work_key, repeats));
                true
            }),
            Err(error) if error.kind() == ErrorKind::Config => false,
            Err(error) => panic!("{error}"),
        }
    }
}
