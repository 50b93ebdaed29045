//! Storing triggers and reruns.

use fence_runtime::admin::Selector;
use fence_tests::{
    app::eventually,
    proxy::{Proxy, Route},
    servers::ConnectOptionsOf,
};
use sqlx::Pool;

use super::*;

fence_tests::conformance! { on postgres, sqlite, mysql, mariadb:
    a_rerun_keeps_its_period_and_is_stored_once,
    a_rerun_names_one_past_occurrence,
    a_trigger_takes_the_latest_occurrence_until_it_is_done,
}

mod servers {
    use super::*;
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_retry_repeats_no_finished_request,
        two_operators_store_one_request,
        a_dismissal_spares_a_retry_that_is_starting,
        a_dismissal_spares_a_rerun_that_is_starting,
    }
}

async fn a_rerun_keeps_its_period_and_is_stored_once<D: TestDb>(db: D) {
    let (rig, a) = (Rig::new(db).await, name("a"));
    rig.schedule("a", "").await;
    let key = "work_key='2024-03-02T01:00:00'";
    rig.run("a", &format!("{key}, previous_at=1, due_at=2, next_at=3")).await;
    let rerun = rig.admin.rerun(&a, None, "2024-03-02", "why").await.unwrap();
    assert_eq!(
        rig.count("work WHERE period_start = 1 AND period_end = 2 AND next_due_at = 3").await,
        1
    );
    assert_eq!(rig.admin.rerun(&a, None, &rerun.work_key, "again").await.unwrap(), rerun);
    let extra = rig.admin.trigger(&a, None, "why").await.unwrap();
    assert_eq!(extra.work_key, format!("request/{}", extra.id));
    assert_eq!(rig.admin.trigger(&a, None, "again").await.unwrap(), extra);
    assert_eq!(rig.count("work WHERE kind = 'extra' AND period_start IS NULL").await, 1);

    let entries = rig.entries(HistoryQuery::new().request_id(&rerun.id)).await;
    assert_eq!(entries[0].work_key.as_ref(), Some(&rerun.work_key));
    assert_eq!(rig.count("history WHERE fence_token = 0").await, 2);
    let jobs = rig.report("a").await.jobs;
    assert_eq!((jobs.len(), jobs[0].requests.len()), (1, 2));
}

async fn a_retry_repeats_no_finished_request<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (rig, a) = (Rig::new(db).await, name("a"));
    rig.schedule("a", "").await;
    let (proxy, through) = Proxy::before(&rig.db, "tool").await;
    let admin = Admin::<D::Db>::builder(Pool::connect_lazy_with(through)).build().await.unwrap();
    proxy.mute_at("SET updated_at");
    let mut trigger = std::pin::pin!(admin.trigger(&a, None, "why"));
    tokio::select! {
        _ = &mut trigger => panic!("the response arrived"),
        () = eventually("the insert", || async { rig.pending().await == 1 }) => {}
    }
    rig.db.sql("DELETE FROM fenced_job_work").await;
    proxy.cut().await;
    trigger.await.unwrap();
    assert_eq!((rig.pending().await, rig.count("history").await), (0, 1));
}

async fn two_operators_store_one_request<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    rig.schedule("a", "").await;
    let mut first = rig.db.session("first").await;
    first.ok("BEGIN; UPDATE fenced_job_schedules SET updated_at = updated_at").await;
    let admin = Admin::builder(rig.db.pool_as("second", 1)).build().await.unwrap();
    let second = tokio::spawn(async move { admin.trigger(&name("a"), None, "why").await });
    rig.db.view().blocked_as("second").await;
    let extra =
        "kind='extra', work_key='request/first', schedule_id=1, required=0, has_scheduler=1";
    let request =
        "request_id='first', request_kind='trigger', request_reason='why', requested_at=1";
    first.ok(rows::work("a", &format!("{ONCE}, {extra}, {request}"))).await;
    first.ok("COMMIT").await;
    assert_eq!(second.await.unwrap().unwrap().id, "first");
    assert_eq!(rig.pending().await, 1);
}

async fn a_dismissal_spares_a_retry_that_is_starting<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    rig.lease("a", "").await;
    rig.schedule("a", "").await;
    for key in ["k", "l"] {
        rig.attempt("a", &format!("work_key='{key}', {UNFINISHED}, outcome='failed'")).await;
    }
    rig.admin.retry(&Selector::all().key("k"), "why", |_| ()).await.unwrap();
    assert_eq!(dismiss_while_a_request_starts(&rig).await, 1);
    assert_eq!(rig.count("work WHERE work_key = 'l' AND state = 'dismissed'").await, 1);
}

/// It continues the steps of an earlier rerun.
async fn a_dismissal_spares_a_rerun_that_is_starting<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    rig.lease("a", "").await;
    rig.schedule("a", "").await;
    let request = "request_id='r', request_kind='rerun', request_reason='why', requested_at=1";
    let failed = "state='waiting', has_steps=1, outcome='failed', retry_at=1";
    rig.attempt("a", &format!("{UNFINISHED}, {failed}, {request}")).await;
    assert_eq!(dismiss_while_a_request_starts(&rig).await, 0);
}

/// The request is for the key `k`, and must be running afterwards.
async fn dismiss_while_a_request_starts<D: TestDb>(rig: &Rig<D>) -> u64 {
    // As an acquire does.
    let future = if D::NAME == "postgres" { "'2200-01-01'" } else { "7000000000000000" };
    let mut acquire = rig.db.session("acquire").await;
    let take = format!("fence_token = 2, owner_token = 'new', leased_until = {future}");
    acquire.ok(format!("BEGIN; UPDATE fenced_job_leases SET {take}")).await;
    let start = "UPDATE fenced_job_work SET state = 'running', owner_token = 'new', version = 9, \
                 attempts = 2, outcome = NULL WHERE lease_name = 'a' AND work_key = 'k'";
    acquire.ok(start).await;
    let admin = Admin::builder(rig.db.pool_as("operator", 1)).build().await.unwrap();
    let dismissal = tokio::spawn(async move { admin.dismiss(&name("a"), None, None, "why").await });
    rig.db.view().blocked_as("operator").await;
    acquire.ok("COMMIT").await;
    let dismissed = dismissal.await.unwrap().unwrap();
    assert_eq!((rig.count("work WHERE state = 'running'").await, rig.pending().await), (1, 1));
    dismissed
}

async fn a_rerun_names_one_past_occurrence<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    rig.schedule("daily", "").await;
    rig.schedule("daily", "schedule_id=2, job='old', state='retired'").await;
    rig.schedule("often", "schedule='*/10 * * * * Europe/Berlin'").await;
    rig.schedule("every", "schedule='every 1d offset 3h'").await;
    // The end of 2024-03-01T02:30:00.
    let behind = "assigned_until=1709256600000000, last_key='2024-03-01T02:30:00', catch_up=9999";
    rig.schedule("behind", &format!("{behind}, due_after=0, next_due_at=1709343000000000")).await;
    rig.attempt("behind", "work_key='2024-03-01T02:30:00', outcome='failed'").await;
    rig.schedule("retired", "state='retired'").await;
    rig.schedule("two", "").await;
    rig.schedule("two", "schedule_id=2, job='mail'").await;
    for (lease, text, expected) in [
        ("daily", "2024-03-31", Ok("2024-03-31T02:30:00")),
        ("every", "2024-03-02", Ok("2024-03-02T03:00:00")),
        ("often", "2024-10-27T02:30:00+2", Ok("2024-10-27T02:30:00+2")),
        ("often", "2024-10-27T02:30:00", Ok("2024-10-27T02:30:00")),
        ("often", "2024-10-27T02:30", Err("several occurrences")),
        ("daily", "2024-03", Err("several occurrences")),
        ("daily", "", Err("use a")),
        ("daily", "2024-03-02T09", Err("2024-03-02T02:30:00, 2024-03-03T02:30:00")),
        ("daily", "tuesday", Err("not an occurrence")),
        ("daily", "2999-01-01", Err("in the future")),
        ("daily", "2999-01-01T02:30:00", Err("in the future")),
        ("behind", "2024-03-01", Ok("2024-03-01T02:30:00")),
        ("behind", "2024-03-02", Err("waiting for its first run")),
        ("retired", "2024-03-02", Err("is retired")),
        ("two", "2024-03-02", Err("bill, mail")),
    ] {
        let request = rig.admin.rerun(&name(lease), None, text, "why").await;
        match expected {
            Ok(key) => assert!(request.unwrap().work_key.starts_with(key), "{text}"),
            Err(why) => assert_fails(request, ErrorKind::Config, why),
        }
    }
    assert_eq!(rig.pending().await, 5);
}

async fn a_trigger_takes_the_latest_occurrence_until_it_is_done<D: TestDb>(db: D) {
    let (rig, a) = (Rig::new(db).await, name("a"));
    rig.schedule(
        "a",
        "schedule='0 0 29 2 * UTC', assigned_until=0, due_after=0, next_due_at=68169600000000",
    )
    .await;
    let key = rig.admin.trigger(&a, None, "why").await.unwrap().work_key;
    assert!(key.ends_with("-02-29T00:00:00"), "{key}");
    rig.insert("done", "a", format!("work_key='{key}', fence_token=1, done_at=NOW")).await;
    assert!(rig.admin.trigger(&a, None, "why").await.unwrap().work_key.starts_with("request/"));
    rig.admin.rerun(&a, None, &key, "why").await.unwrap();
}
