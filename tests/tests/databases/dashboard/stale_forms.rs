//! The state changes while a form is open. The form acts only on what it has shown.

use std::time::Duration;

use axum::Router;
use fence_runtime::{Fence, LeaseName, Work, admin::Selector, dashboard::Dashboard};
use fence_tests::{
    conformance,
    jobs::{Job, half_done, job, token_of},
    parked::HOUR,
    rows,
    servers::TestDb,
};

use super::client::{
    Form, SAME_ORIGIN, add_overdue_job, add_unfinished, get, post, send, with_leases,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_retry_spares_a_payout_that_was_cancelled,
    a_retry_spares_a_payout_that_was_dismissed_after_a_step,
    a_rerun_or_trigger_spares_a_period_that_has_succeeded,
    a_rerun_or_trigger_spares_a_period_that_was_closed,
    a_colleagues_retry_is_not_dismissed_cancelled_or_retired,
    a_job_that_has_returned_is_not_retired,
    work_that_was_given_up_later_is_not_retired,
    a_resume_spares_a_later_pause,
    a_run_that_has_ended_is_not_revoked,
    other_tenants_and_further_attempts_refuse_no_form,
    a_renewal_or_another_lease_refuses_no_form,
    a_form_of_another_release_changes_nothing,
}

const CHANGED: &[&str] = &["Nothing changed"];
const REQUESTS: &str = "SELECT count(request_id) FROM fenced_job_work";
const RETRY_PAYOUT: &str = "/?lease=a&job=pay&key=pay&action=retry";
const LATER: &str = "assigned_until=4e15, due_after=4e15, next_due_at=4e15";

fn lease() -> LeaseName {
    "a".parse().unwrap()
}

/// Runs all due work of this job. Returns the number of attempts.
async fn run_due<D: TestDb, T: Send + 'static>(
    fence: &Fence<D::Db>,
    job: impl Fn() -> Job<'static, D::Db, T, anyhow::Error> + Send + Sync,
) -> u64 {
    let runs = fence.scheduler().job(job).run_due().await.unwrap();
    fence.released().await;
    runs.succeeded + runs.failed
}

fn payout<D: TestDb>() -> Job<'static, D::Db, (), anyhow::Error> {
    half_done("a").work(Work::once("pay").name("pay").max_attempts(1))
}

/// The payout has committed a step, and was given up.
async fn with_failed_payout<D: TestDb>(db: &D) -> (Fence<D::Db>, Router) {
    let (fence, app) = with_leases(db, &[]).await;
    assert_eq!(run_due::<D, _>(&fence, payout::<D>).await, 1);
    (fence, app)
}

async fn a_retry_spares_a_payout_that_was_cancelled<D: TestDb>(db: D) {
    let (fence, app) = with_failed_payout(&db).await;
    let form = Form::open(&app, RETRY_PAYOUT).await;
    let unit = Selector::all().lease(&lease()).key("pay");
    fence.admin().cancel(&unit, HOUR, "fraud").await.unwrap();
    form.submit("").await.shows(409, CHANGED);
    assert_eq!(run_due::<D, _>(&fence, payout::<D>).await, 0);

    let fresh = Form::open(&app, RETRY_PAYOUT).await;
    fresh.page.shows(200, &["An operator has cancelled this work"]);
    fresh.submit("").await.shows(200, &["A retry of 1 unit"]);
    assert_eq!(run_due::<D, _>(&fence, payout::<D>).await, 1);
}

async fn a_retry_spares_a_payout_that_was_dismissed_after_a_step<D: TestDb>(db: D) {
    let (fence, app) = with_failed_payout(&db).await;
    let form = Form::open(&app, RETRY_PAYOUT).await;
    fence.admin().dismiss(&lease(), None, None, "paid by hand").await.unwrap();
    form.submit("").await.shows(409, CHANGED);
    assert_eq!(run_due::<D, _>(&fence, payout::<D>).await, 0);
    get(&app, RETRY_PAYOUT).await.shows(200, &["An operator has dismissed this work"]);
}

/// A job whose only period is due, and that has one attempt at it.
fn bill<D: TestDb>(succeeds: bool) -> Job<'static, D::Db, (), anyhow::Error> {
    let body = job("a", move |_| {
        Box::pin(async move {
            anyhow::ensure!(succeeds, "the bank is closed");
            Ok(())
        })
    });
    let every_year = Work::every(HOUR * 24 * 365, Duration::ZERO);
    body.work(every_year.name("bill").required(false).max_attempts(1))
}

/// Lets the period of [`bill`] fail. Returns its key, and its forms Rerun and Run now.
async fn forms_of_a_failed_period<D: TestDb>(
    db: &D,
    fence: &Fence<D::Db>,
    app: &Router,
) -> (String, [Form; 2]) {
    assert_eq!(run_due::<D, _>(fence, || bill::<D>(false)).await, 1);
    let key = db.text("SELECT work_key FROM fenced_job_work").await.unwrap();
    let rerun = format!("/?lease=a&job=bill&action=rerun&key={}", &key[..10]);
    let rerun = Form::open(app, &rerun).await;
    rerun.page.shows(200, &["the bank is closed"]);
    (key, [rerun, Form::open(app, "/?lease=a&job=bill&action=trigger").await])
}

async fn a_rerun_or_trigger_spares_a_period_that_has_succeeded<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &[]).await;
    let (_, forms) = forms_of_a_failed_period(&db, &fence, &app).await;
    fence.run(bill::<D>(true)).await.unwrap();
    fence.released().await;
    for form in forms {
        form.submit("").await.shows(409, CHANGED);
    }
    assert_eq!(run_due::<D, _>(&fence, || bill::<D>(true)).await, 0);
}

async fn a_rerun_or_trigger_spares_a_period_that_was_closed<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &[]).await;
    let (key, forms) = forms_of_a_failed_period(&db, &fence, &app).await;
    let unit = Selector::all().lease(&lease()).key(key);
    fence.admin().cancel(&unit, HOUR, "wrong prices").await.unwrap();
    for form in forms {
        form.submit("").await.shows(409, CHANGED);
    }
    assert_eq!(db.int(REQUESTS).await, 0);
}

async fn a_colleagues_retry_is_not_dismissed_cancelled_or_retired<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed: 503").await;
    let mut forms = Vec::new();
    for action in [
        "dismiss&job=bill",
        "cancel&lease=a&key=1970-01-02T00:00:00Z/P1D",
        "retire&job=bill",
        "retire&job=bill&lease=a",
    ] {
        forms.push(Form::open(&app, &format!("/?action={action}")).await);
    }
    fence.admin().retry(&Selector::all(), "the bank is back", |_| ()).await.unwrap();
    for form in forms {
        form.submit("").await.shows(409, CHANGED);
        assert_eq!(db.int(REQUESTS).await, 1);
    }
}

async fn a_job_that_has_returned_is_not_retired<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a", "b"]).await;
    for lease in ["a", "b"] {
        add_overdue_job(&db, lease).await;
    }
    let of_lease = Form::open(&app, "/?lease=a&job=bill&action=retire").await;
    let of_job = Form::open(&app, "/?job=bill&action=retire").await;
    let planned = format!("{LATER}, version=2, updated_at=4e15");
    db.sql(format!("UPDATE fenced_job_schedules SET {planned} WHERE lease_name = 'a'")).await;
    of_lease.submit("").await.shows(409, CHANGED);
    of_job.submit("").await.shows(200, &["On 1 lease"]);
    let active = "SELECT max(lease_name) FROM fenced_job_schedules WHERE state = 'active'";
    assert_eq!(db.text(active).await.unwrap(), "a");
}

async fn work_that_was_given_up_later_is_not_retired<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    let given_up = format!("{}, {}", rows::ONCE, rows::UNFINISHED);
    db.sql(rows::work("a", &format!("{given_up}, work_key='shown'"))).await;
    let form = Form::open(&app, "/?lease=a&job=bill&action=retire").await;
    db.sql(rows::work("a", &format!("{given_up}, work_key='later', updated_at=4e15"))).await;
    form.submit("").await.shows(409, CHANGED);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work WHERE required = 1").await, 2);
}

async fn a_resume_spares_a_later_pause<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    for subject in ["lease=a", "job=bill", "all=true"] {
        let [pause, resume] = ["pause", "resume"].map(|it| format!("/?action={it}&{subject}"));
        post(&app, &pause, "reason=incident").await;
        let form = Form::open(&app, &resume).await;
        post(&app, &resume, "").await;
        post(&app, &pause, "reason=incident").await;
        form.submit("").await.shows(409, CHANGED);
        get(&app, &resume).await.shows(200, &["incident"]);
        post(&app, &resume, "").await.shows(200, &["notice"]);
    }
}

async fn a_run_that_has_ended_is_not_revoked<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &[]).await;
    let opens_the_form = job("a", |_| {
        let app = app.clone();
        Box::pin(async move { anyhow::Ok(Form::open(&app, "/?lease=a&action=revoke").await) })
    });
    let form = fence.run(opens_the_form.ttl(HOUR)).await.unwrap();
    fence.released().await;
    form.submit("").await.shows(409, CHANGED);
    assert_eq!(db.fence_token("a").await, 1);
}

async fn other_tenants_and_further_attempts_refuse_no_form<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a", "b"]).await;
    let failing = "required=1, attempts=1, owner_token='o', outcome='failed', retry_at=4e15";
    for lease in ["a", "b"] {
        db.sql(rows::schedule(lease, LATER)).await;
        db.sql(rows::work(lease, failing)).await;
    }
    let form = Form::open(&app, "/?job=bill&action=retry").await;
    db.sql("UPDATE fenced_job_work SET attempts = 2, version = 2, updated_at = 4e15").await;
    let other = Selector::all().lease(&"b".parse().unwrap());
    fence.admin().cancel(&other, HOUR, "has left").await.unwrap();
    add_unfinished(&db, "b", 1, "failed: later").await;
    add_unfinished(&db, "b", 2, "failed: later").await;
    form.submit("").await.shows(200, &["A retry of 1 unit"]);
    assert_eq!(db.int(format!("{REQUESTS} WHERE lease_name = 'a'")).await, 1);
}

async fn a_renewal_or_another_lease_refuses_no_form<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a", "b"]).await;
    for lease in ["a", "b"] {
        db.sql(rows::schedule(lease, LATER)).await;
    }
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
    let mut forms = Vec::new();
    for action in ["trigger", "pause", "revoke"] {
        forms.push(Form::open(&app, &format!("/?lease=a&action={action}")).await);
        post(&app, &format!("/?lease=b&action={action}"), "").await.shows(200, &["notice"]);
    }
    fence.run(token_of("neighbor")).await.unwrap();
    db.sql("UPDATE fenced_job_schedules SET ordinal = 9, version = 2, updated_at = 4e15").await;
    db.sql("UPDATE fenced_job_leases SET renewed_at = leased_until, progress = 'half'").await;
    for form in forms {
        form.submit("").await.shows(200, &["notice"]);
    }
}

async fn a_form_of_another_release_changes_nothing<D: TestDb>(db: D) {
    let (_, app) = with_failed_payout(&db).await;
    for fields in ["", "shown=1"] {
        send(&app, RETRY_PAYOUT, SAME_ORIGIN, Some(fields)).await.shows(400, CHANGED);
    }
    assert_eq!(db.int(REQUESTS).await, 0);
}

/// Such a form has no room for the state of each unit.
#[tokio::test]
async fn a_form_with_very_many_units_spares_later_changes() {
    let db = fence_tests::servers::sqlite().await;
    let fence = db.fence().await;
    let app = Dashboard::new(fence.admin()).actions(true).router();
    fence.run(token_of("a")).await.unwrap();
    db.sql(
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3)
         INSERT INTO fenced_job_work (lease_name, work_key, completion_key, job, kind, state, cause,
            required, has_steps, has_scheduler, units, attempts, forgiven_attempts, retry_at,
            version, updated_at)
         SELECT 'a', 'k' || i, 'k' || i, 'pay', 'once', 'unfinished', 'given_up',
            1, 0, 1, 1, 1, 0, 0, 1, 0 FROM n",
    )
    .await;
    let mut form = Form::open(&app, "/?job=pay&action=dismiss").await;
    // The form of over 10,000 units, which an unoptimized build is too slow to read.
    let fields = form.hidden_fields();
    let (_, digests) = fields.split('&').next().unwrap().split_once('.').unwrap();
    form.page.html = form.page.html.replace(digests, "all");
    db.sql("UPDATE fenced_job_work SET updated_at = 4e15 WHERE work_key > 'k1'").await;
    db.sql("UPDATE fenced_job_work SET updated_at = 0, requested_at = 4e15 WHERE work_key = 'k2'")
        .await;
    form.submit("").await.shows(200, &["Dismissed 1 unit"]);
}

/// A colleague's transaction commits after the action has checked its form, and before it writes.
#[cfg(feature = "servers")]
mod races {
    use fence_tests::stepper::Task;

    use super::*;

    conformance! { on postgres, mysql, mariadb:
        a_retry_meets_a_cancellation,
        a_cancellation_meets_a_retry,
        a_trigger_meets_a_trigger_that_has_already_run,
        a_resume_meets_another_pause,
        a_revocation_meets_a_takeover,
    }

    async fn assert_refused(db: &impl TestDb, url: &str, colleagues_change: &[&str]) {
        let app = Dashboard::new(db.fence_as("form").await.admin()).actions(true).router();
        let form = Form::open(&app, url).await;
        let mut colleague = db.session("colleague").await;
        colleague.ok("BEGIN").await;
        for sql in colleagues_change {
            colleague.ok(*sql).await;
        }
        let action = Task::start("form", db.view(), async move { form.submit("").await });
        action.blocked().await;
        colleague.ok("COMMIT").await;
        action.done().await.shows(409, CHANGED);
    }

    fn history_entry(outcome: &str) -> String {
        let entry = "fence_token=0, id='1', job='bill', holder='b', started_at=9, kept_until=4e15";
        rows::insert("history", "a", &format!("{entry}, outcome='{outcome}'"))
    }

    async fn a_retry_meets_a_cancellation<D: TestDb>(db: D) {
        let _ = with_failed_payout(&db).await;
        let cancel =
            "UPDATE fenced_job_work SET state = 'dismissed', cause = 'cancelled', version = 2";
        assert_refused(&db, RETRY_PAYOUT, &[cancel]).await;
        assert_eq!(db.int(REQUESTS).await, 0);
    }

    async fn a_cancellation_meets_a_retry<D: TestDb>(db: D) {
        let _ = with_failed_payout(&db).await;
        let retry = "UPDATE fenced_job_work \
                     SET state = 'waiting', request_id = 'r', requested_at = 9, version = 2";
        assert_refused(&db, "/?lease=a&key=pay&action=cancel", &[retry]).await;
        assert_eq!((db.int(REQUESTS).await, db.fence_token("a").await), (1, 1));
    }

    async fn a_trigger_meets_a_trigger_that_has_already_run<D: TestDb>(db: D) {
        let _ = with_leases(&db, &["a"]).await;
        db.sql(rows::schedule("a", LATER)).await;
        let change = ["UPDATE fenced_job_schedules SET version = 2", &history_entry("trigger")];
        assert_refused(&db, "/?lease=a&action=trigger", &change).await;
        assert_eq!(db.int(REQUESTS).await, 0);
    }

    async fn a_resume_meets_another_pause<D: TestDb>(db: D) {
        let _ = with_leases(&db, &["a"]).await;
        db.sql("UPDATE fenced_job_leases SET paused = 'first'").await;
        let change = ["UPDATE fenced_job_leases SET paused = 'second'", &history_entry("paused")];
        assert_refused(&db, "/?lease=a&action=resume", &change).await;
        assert_eq!(db.int("SELECT count(paused) FROM fenced_job_leases").await, 1);
    }

    async fn a_revocation_meets_a_takeover<D: TestDb>(db: D) {
        let _ = with_leases(&db, &["a"]).await;
        db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
        let takeover = format!(
            "UPDATE fenced_job_leases SET owner_token = 'new', fence_token = 2, leased_until = {}",
            D::UNEXPIRED
        );
        assert_refused(&db, "/?lease=a&action=revoke", &[&takeover]).await;
        assert_eq!(db.fence_token("a").await, 2);
    }
}
