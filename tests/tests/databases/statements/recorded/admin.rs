//! An operator's reports and actions.

use std::time::Duration;

use fence_runtime::{
    Admin, Fence, Work,
    admin::{HistoryOutcome, HistoryQuery, Selector, StatusQuery, UnfinishedQuery, WorkAction},
};
use fence_tests::{jobs::half_done, parked::HOUR};

use super::{End, Stage, Tapped, held, lease};

const WHY: &str = "a test";
/// How long an action may wait for an open transaction. There is none.
const WAIT: Duration = Duration::from_secs(60);

pub async fn play<D: Tapped>(stage: &Stage<D>) {
    let fence = stage.start(stage.builder().history(24 * HOUR)).await;
    fill(stage, &fence).await;
    let admin = Admin::builder(stage.pool.clone()).actor("operator").build().await.unwrap();
    stage.skip();
    reports(stage, &admin).await;
    pauses(stage, &admin).await;
    work(stage, &admin).await;
    tokens(stage, &admin, &fence).await;
}

/// Leaves work that is done, given up, failing and half done.
async fn fill<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    let hourly = Work::every(HOUR, Duration::ZERO).name("billing").required(true);
    for end in [End::Completes, End::GivesUp] {
        stage.advance(HOUR).await;
        for name in ["billing:1", "billing:2", "billing:3"] {
            _ = fence.run(end.job::<D>(name).work(hourly.clone())).await;
        }
    }
    let optional = Work::every(HOUR, Duration::ZERO).name("report");
    fence.run(End::Completes.job::<D>("report").work(optional)).await.unwrap();
    let retried = Work::once("a").name("mail").backoff(HOUR, HOUR);
    fence.run(End::Fails.job::<D>("mail").work(retried)).await.unwrap_err();
    fence.run(half_done("payout")).await.unwrap_err();
    fence.run(End::Completes.job::<D>("plan").generation(9)).await.unwrap();
    stage.advance(Duration::from_mins(1)).await;
}

async fn reports<D: Tapped>(stage: &Stage<D>, admin: &Admin<D::Db>) {
    let billing = Selector::all().job("billing");
    stage.record_call("status", admin.status(&StatusQuery::new()).await);
    let filtered = StatusQuery::new().prefix("billing:").search("ing").job("billing");
    stage.record_call(
        "counted_status, with filters",
        admin.counted_status(&filtered.attention().limit(2)).await,
    );
    stage.record_call("counts", admin.counts(&StatusQuery::new()).await);
    stage.record_call("lease", admin.lease(&lease("payout")).await);
    stage.record_call("jobs", admin.jobs(&Selector::all()).await);
    stage.record_call("recent_periods", admin.recent_periods("billing").await);
    stage.record_call("unfinished", admin.unfinished(&UnfinishedQuery::new()).await);
    stage.record_call(
        "unfinished, with filters",
        admin.unfinished(&UnfinishedQuery::new().job("billing").limit(1)).await,
    );
    stage.record_call("unfinished_summary", admin.unfinished_summary(&billing).await);
    stage.record_call("open_work", admin.open_work(&Selector::all().job("mail")).await);
    stage.record_call("history", admin.history(&HistoryQuery::new()).await);
    let filtered = HistoryQuery::new().lease(&lease("billing:1")).job("billing");
    let filtered = filtered.outcomes(&[HistoryOutcome::Failed]).until(stage.time());
    stage.record_call("history, with filters", admin.history(&filtered).await);
    stage.record_call("knows_job", admin.knows_job("billing").await);
    stage.record_call("knows_work", admin.knows_work(&billing).await);
    stage.record_call("advice", admin.advice(WorkAction::Retry, &billing).await);
    stage.record_call("compare_phases", admin.compare_phases().await);
}

async fn pauses<D: Tapped>(stage: &Stage<D>, admin: &Admin<D::Db>) {
    stage.record_call("pause", admin.pause(&lease("mail"), WHY).await);
    stage.record_call("resume", admin.resume(&lease("mail"), WHY).await);
    stage.record_call("pause_job", admin.pause_job("billing", WHY).await);
    stage.record_call("resume_job", admin.resume_job("billing", WHY).await);
    stage.record_call("pause_all", admin.pause_all(WHY).await);
    stage.record_call("resume_all", admin.resume_all(WHY).await);
}

async fn work<D: Tapped>(stage: &Stage<D>, admin: &Admin<D::Db>) {
    let first = Selector::all().lease(&lease("billing:1"));
    stage.record_call("retry", admin.retry(&first, WHY, drop).await);
    stage.record_call("pending_retries", admin.pending_retries(&first).await);
    stage.record_call("dismiss", admin.dismiss(&lease("billing:2"), None, None, WHY).await);
    stage.record_call(
        "dismiss_conflicts",
        admin.dismiss_conflicts(&Selector::all().job("billing"), WHY).await,
    );
    stage.record_call(
        "trigger, of a dismissed period",
        admin.trigger(&lease("billing:2"), None, WHY).await,
    );
    stage.record_call(
        "trigger, of a given-up period",
        admin.trigger(&lease("billing:3"), None, WHY).await,
    );
    stage.record_call("trigger, of an extra run", admin.trigger(&lease("report"), None, WHY).await);
    stage.record_call("rerun", admin.rerun(&lease("billing:2"), None, "2030-01-01T01", WHY).await);
    stage.record_call(
        "cancel",
        admin.cancel(&Selector::all().lease(&lease("mail")), WAIT, WHY).await,
    );
    stage.record_call(
        "cancel_unknown_work",
        admin.cancel_unknown_work(&lease("mail"), "mail", "b", WAIT, WHY).await,
    );
    stage.record_call("retire", admin.retire(&lease("billing:2"), None, WHY).await);
    stage.record_call(
        "retire_selected",
        admin.retire_selected(&Selector::all().job("billing"), WHY, drop).await,
    );
}

async fn tokens<D: Tapped>(stage: &Stage<D>, admin: &Admin<D::Db>, fence: &Fence<D::Db>) {
    let (holder, go_on) = held::<D>("sync", End::Completes);
    let revoke = async {
        let _go_on = go_on.await.unwrap();
        stage.skip();
        stage.record_call("revoke", admin.revoke(&lease("sync"), WAIT, WHY).await);
    };
    let (revoked, ()) = tokio::join!(fence.run(holder), revoke);
    revoked.unwrap_err();
    stage.record_run("the revoked run's transaction", fence).await;

    stage.record_call("raise_floor", admin.raise_floor(&lease("sync"), 100, WAIT, WHY).await);
    stage.record_call(
        "create_with_floor",
        admin.create_with_floor(&lease("new"), 100, WAIT, WHY).await,
    );
    stage.record_call("generation", fence.generation(&lease("plan")).await);
    stage.record_call("reset_generation", fence.reset_generation(&lease("plan"), 9, 2).await);
}
