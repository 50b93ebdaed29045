//! Imports the rows of formats 5 and 6. This is the only code that reads their text.
//!
//! Migration 8 has stopped every older scheduler, so the old rows no longer change. Each batch has
//! whole leases, and moves a cursor. So the import resumes after a crash, and several replicas can
//! run it at once.

use std::collections::BTreeMap;

use tracing::info;

use crate::{
    base::error::{Error, ErrorKind},
    db::Link,
    work::sql::handover::{self, Batch, NewRows, Progress},
};

mod checkpoint;
mod schedules;
mod work;

pub(crate) const TARGET: &str = "fence_runtime::migrate";
pub(crate) const FAILED: &str = "the schedules of the older format could not be imported";
/// The old rows of a batch, apart from the rest of its last lease.
const BATCH: i64 = 1000;

/// Imports the next batch, unless another replica has. The inner error names a missing privilege.
pub(crate) async fn batch(
    link: &mut Link<'_>,
    Progress { after_lease, now, .. }: &Progress,
) -> sqlx::Result<Result<Progress, Error>> {
    let imported = async {
        let batch = handover::read_batch(link, after_lease, BATCH).await?;
        handover::write_batch(link, after_lease, &batch, &convert(&batch, *now)).await
    };
    match imported.await {
        Err(error) if link.dialect().is_denied(&error) => {
            // A read leaves its transaction open.
            link.roll_back().await;
            let message = format!(
                "{FAILED}: this role needs SELECT on {} and {}, UPDATE on {}, and INSERT on the \
                 other tables of migration 8. Grant that, or run `fence migrate` as their owner",
                link.tables.name("fenced_job_state"),
                link.tables.name("fenced_job_requests"),
                link.tables.import(),
            );
            return Ok(Err(Error::new(ErrorKind::Schema, message)));
        }
        imported => imported?,
    }
    Ok(handover::progress(link).await?.inspect(|Progress { rows, finished_at, .. }| {
        match finished_at {
            Some(_) => info!(target: TARGET, rows, "imported the schedules of the older format"),
            None => info!(target: TARGET, rows, "importing the schedules of the older format"),
        }
    }))
}

fn convert(Batch { states, requests, .. }: &Batch, now: i64) -> NewRows {
    let mut by_lease = BTreeMap::<_, Vec<_>>::new();
    requests.iter().for_each(|it| by_lease.entry(&it.lease).or_default().push(it));
    let mut rows = NewRows::default();
    for states in states.chunk_by(|a, b| a.lease == b.lease) {
        let mut jobs = schedules::jobs(states, now);
        let requests = by_lease.remove(&states[0].lease).unwrap_or_default();
        rows.work.extend(work::convert(&mut jobs, states, &requests, now));
        for job in jobs {
            rows.names.extend(job.name_rows());
            rows.spans.extend(job.spans);
            rows.schedules.push(job.row);
        }
    }
    rows
}
