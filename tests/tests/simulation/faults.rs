//! Histories that once lost or repeated a period. Each starts at 00:30 UTC on Saturday, 03-20.

use fence_tests::conformance;

use crate::{
    assert_holds,
    checker::show,
    clock::Settable,
    history::{
        End::*,
        Op::{self, *},
        Schedule::{self, Cron, Every},
        Setup,
    },
    world::World,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_failed_occurrence_keeps_its_period_across_an_edit,
    a_trigger_and_a_new_length_do_not_overlap,
    a_rollback_keeps_an_interrupted_period,
    what_was_never_due_cannot_be_rerun,
    an_edit_makes_nothing_in_the_past_due,
    two_schedules_that_alternate_keep_running,
    an_absence_is_not_billed_after_retire_or_before_starts,
    a_newer_generation_costs_no_attempt,
    a_triggered_period_stays_owed_after_a_new_starts,
    a_name_that_returns_after_downtime_leaves_no_gap,
    a_name_is_retired_after_a_rollback_and_an_edit,
    a_name_is_retired_after_an_undone_edit,
    a_dismissal_leaves_a_crashed_run_that_looks_alive,
    a_new_name_continues_where_the_former_zone_ended,
    a_new_name_skips_what_was_dismissed_after_an_absence,
    a_name_that_returns_continues_after_the_other_names_edit,
    a_rollback_runs_what_became_due_under_the_other_name,
    a_rollback_catches_up_with_a_tenant_that_had_only_left,
    a_returning_name_prefers_its_new_schedule,
    a_run_that_a_new_name_supersedes_costs_no_attempt,
    listed_work_with_an_empty_period_can_be_rerun,
    a_trigger_is_accepted_while_an_extra_run_is_retried,
    a_period_that_its_job_gave_up_stays_closed,
    a_key_that_a_paused_job_has_stored_is_a_conflict,
}

const DAY: u32 = 1440;

fn setup(schedule: Schedule, catch_up: u32) -> Setup {
    let (required, has_history, has_generations) = (None, true, false);
    let (max_attempts, has_steps) = (1, false);
    Setup {
        schedule,
        catch_up,
        max_attempts,
        required,
        has_history,
        has_generations,
        has_steps,
        concurrency: 1,
    }
}

fn utc(expression: &'static str) -> Schedule {
    Cron(expression, "UTC")
}

/// The periods that tenant 0 completes before the service recovers.
async fn billed<D: Settable>(db: D, setup: Setup, ops: &[Op]) -> Vec<String> {
    let minutes: u32 = ops.iter().map(|op| if let Wait(minutes) = op { *minutes } else { 0 }).sum();
    let end = crate::world::START + i64::from(minutes + 5) * 60;
    let runs = assert_holds(&mut World::new(db).await, setup, ops).await.runs.into_iter();
    let done = runs.filter(|run| run.tenant == 0 && run.end == Succeeds && run.at < end);
    done.filter_map(|run| run.period.map(show)).collect()
}

async fn a_failed_occurrence_keeps_its_period_across_an_edit<D: Settable>(db: D) {
    let setup = Setup { max_attempts: 9, ..setup(utc("0 2 * * *"), 1) };
    let first = [Wait(120), Work(0, Succeeds), Wait(DAY), Work(0, Fails)];
    let then = [Deploy(0, utc("0 12 * * *")), Rerun(0, 0), Work(0, Succeeds), Wait(600)];
    let ops = [&first[..], &then, &[Work(0, Succeeds), Wait(DAY), Work(0, Succeeds)]].concat();
    assert_eq!(
        billed(db, setup, &ops).await,
        ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 02:00", "03-21 02:00..03-22 12:00"]
    );
}

async fn a_trigger_and_a_new_length_do_not_overlap<D: Settable>(db: D) {
    let ops = [Wait(17 * 60), Trigger(0), Deploy(0, Every(24, 17)), Work(0, Succeeds)];
    let billed = billed(db, setup(Every(12, 0), 0), &ops).await;
    assert_eq!(
        billed,
        ["03-19 12:00..03-20 00:00", "03-20 00:00..03-20 12:00", "03-20 12:00..03-20 17:00"]
    );
}

async fn a_rollback_keeps_an_interrupted_period<D: Settable>(db: D) {
    let (often, rarely) = (utc("0 */4 * * *"), utc("0 */12 * * *"));
    let first = [Wait(240), Work(0, Succeeds), Deploy(0, rarely), Work(0, Succeeds), Wait(480)];
    let then = [Work(0, ShutsDown), Deploy(0, often), Wait(240), Work(0, Succeeds)];
    let reruns = [RerunHour(0, 8), RerunHour(0, 4), Work(0, Succeeds)];
    assert_eq!(
        billed(db, setup(often, 0), &[&first[..], &then, &reruns].concat()).await,
        ["03-20 00:00..03-20 04:00", "03-20 04:00..03-20 12:00", "03-20 04:00..03-20 12:00"]
    );
}

async fn what_was_never_due_cannot_be_rerun<D: Settable>(db: D) {
    let days = [Wait(DAY), Work(0, Succeeds)].repeat(3);
    let then =
        [Deploy(0, utc("0 9 * * *")), Work(0, Succeeds), RerunHour(0, 39), Work(0, Succeeds)];
    assert_eq!(billed(db, setup(utc("0 2 * * *"), 0), &[&days[..], &then].concat()).await.len(), 3);
}

async fn an_edit_makes_nothing_in_the_past_due<D: Settable>(db: D) {
    let weekly = [Wait(3 * DAY), Work(0, Succeeds), Wait(4 * DAY)];
    let daily = [Deploy(0, utc("0 2 * * *")), Work(0, Succeeds), Wait(120), Work(0, Succeeds)];
    // At 01:30, the occurrence at 01:00 stands in for the one at 02:00.
    let earlier = [Wait(DAY - 60), Deploy(0, utc("0 1 * * *")), Work(0, Succeeds)];
    assert_eq!(
        billed(db, setup(utc("0 2 * * MON"), 3), &[&weekly[..], &daily, &earlier].concat()).await,
        ["03-15 02:00..03-22 02:00", "03-22 02:00..03-27 02:00", "03-27 02:00..03-28 01:00"]
    );
}

async fn two_schedules_that_alternate_keep_running<D: Settable>(db: D) {
    let both = [Deploy(1, utc("0 14 * * *")), Work(1, Succeeds), Wait(120)];
    let day = [Work(0, Succeeds), Wait(720), Work(1, Succeeds), Wait(720)].repeat(2);
    assert_eq!(billed(db, setup(utc("0 2 * * *"), 1), &[&both[..], &day].concat()).await.len(), 4);
}

async fn an_absence_is_not_billed_after_retire_or_before_starts<D: Settable>(db: D) {
    let away = [Wait(120), Work(0, Succeeds), List(0, 0, false), Work(0, Succeeds), Wait(5 * DAY)];
    let back = [Work(0, Succeeds), Wait(DAY), Work(0, Succeeds)];
    for way in [&[Retire(0), List(0, 0, true)][..], &[Return(0)]] {
        let (db, ops) = (db.another().await, [&away[..], way, &back].concat());
        assert_eq!(
            billed(db, setup(utc("0 2 * * *"), 3), &ops).await,
            ["03-19 02:00..03-20 02:00", "03-25 02:00..03-26 02:00"]
        );
    }
}

async fn a_newer_generation_costs_no_attempt<D: Settable>(db: D) {
    let setup = Setup { has_generations: true, ..setup(utc("0 2 * * *"), 0) };
    let facts =
        assert_holds(&mut World::new(db).await, setup, &[Wait(120), Work(0, IsSuperseded)]).await;
    assert!(facts.is_done(facts.runs[0].tenant, &facts.runs[0].key), "{:?}", facts.runs);
}

async fn a_triggered_period_stays_owed_after_a_new_starts<D: Settable>(db: D) {
    let setup = Setup { max_attempts: 9, ..setup(utc("0 2 * * *"), 1) };
    let ops = [Wait(120), Trigger(1), Return(1), Wait(DAY), Work(1, Fails), Retire(1)];
    let facts = assert_holds(&mut World::new(db).await, setup, &ops).await;
    let ends = facts.runs.iter().filter(|it| it.tenant == 1 && it.key == "2027-03-20T02:00:00");
    assert_eq!(Vec::from_iter(ends.map(|it| it.end)), [Fails, Succeeds]);
}

async fn a_new_name_continues_where_the_former_zone_ended<D: Settable>(db: D) {
    let edit = [Deploy(0, Cron("0 2 * * *", "America/New_York")), Work(0, Succeeds)];
    let rename = [Rename(0, "invoice"), Work(0, Succeeds), Wait(DAY + 240), Work(0, Succeeds)];
    let ops = [&[Wait(120), Work(0, Succeeds)][..], &edit, &rename].concat();
    for catch_up in [0, 1] {
        assert_eq!(
            billed(db.another().await, setup(utc("0 2 * * *"), catch_up), &ops).await,
            ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 06:00"]
        );
    }
}

async fn a_new_name_skips_what_was_dismissed_after_an_absence<D: Settable>(db: D) {
    let away =
        [Wait(120), Work(0, Succeeds), Retire(0), Wait(3 * DAY), Deploy(0, utc("0 2 * * *"))];
    let back = [Work(0, Fails), Wait(DAY), Work(0, Fails), Work(0, Fails), DismissAll(0)];
    let edit = [Deploy(0, utc("0 5 * * *")), Work(0, Fails), Rename(0, "invoice")];
    let then = [Work(0, Succeeds), Wait(DAY + 180), Work(0, Succeeds)];
    assert_eq!(
        billed(db, setup(utc("0 2 * * *"), 3), &[&away[..], &back, &edit, &then].concat()).await,
        ["03-19 02:00..03-20 02:00", "03-24 02:00..03-25 05:00"]
    );
}

async fn a_name_that_returns_continues_after_the_other_names_edit<D: Settable>(db: D) {
    let rename = [Wait(120), Work(0, Succeeds), Rename(0, "invoice"), Work(0, Succeeds)];
    let edit = [Deploy(0, utc("0 15 * * *")), Work(0, Succeeds), Wait(780), Work(0, Succeeds)];
    let back =
        [Deploy(0, utc("0 2 * * *")), Work(0, Succeeds), Rename(0, "bill"), Work(0, Succeeds)];
    let ops = [&rename[..], &edit, &back, &[Wait(2 * DAY - 780), Work(0, Succeeds)]].concat();
    assert_eq!(
        billed(db, setup(utc("0 2 * * *"), 3), &ops).await,
        ["03-19 02:00..03-20 02:00", "03-20 02:00..03-20 15:00", "03-20 15:00..03-22 02:00"]
    );
}

/// The old name was retired, but the job was not.
async fn a_rollback_runs_what_became_due_under_the_other_name<D: Settable>(db: D) {
    let rename = [Wait(120), Work(0, Succeeds), Rename(0, "invoice"), Work(0, Succeeds)];
    let back = [RetireName("bill"), Wait(DAY), Rename(0, "bill"), Work(0, Succeeds)];
    assert_eq!(
        billed(db, setup(utc("0 2 * * *"), 0), &[&rename[..], &back].concat()).await,
        ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 02:00"]
    );
}

async fn a_rollback_catches_up_with_a_tenant_that_had_only_left<D: Settable>(db: D) {
    let rename = [Wait(120), Work(0, Succeeds), Rename(0, "invoice"), Work(0, Succeeds)];
    let away = [RetireName("bill"), List(0, 0, false), Work(0, Succeeds), Wait(2 * DAY)];
    let back = [Rename(0, "bill"), List(0, 0, true), Work(0, Succeeds)];
    let ops = [&rename[..], &away, &back].concat();
    assert_eq!(billed(db, setup(utc("0 2 * * *"), 3), &ops).await.len(), 3);
}

async fn a_name_that_returns_after_downtime_leaves_no_gap<D: Settable>(db: D) {
    let renames = [Rename(0, "invoice"), Work(0, Succeeds), Rename(0, "bill"), Work(0, Succeeds)];
    let back =
        [Wait(DAY), RetireName("invoice"), Wait(DAY), Rename(0, "invoice"), Work(0, Succeeds)];
    assert_eq!(
        billed(db, setup(utc("0 2 * * *"), 3), &[&renames[..], &back].concat()).await,
        ["03-19 02:00..03-20 02:00", "03-20 02:00..03-21 02:00"]
    );
}

async fn a_name_is_retired_after_a_rollback_and_an_edit<D: Settable>(db: D) {
    let renames = [Rename(0, "invoice"), Work(0, Succeeds), Rename(0, "bill"), Work(0, Succeeds)];
    let edit = [Deploy(0, utc("0 3 * * *")), Work(0, Succeeds), Wait(DAY), RetireName("invoice")];
    let (setup, ops) = (setup(utc("0 2 * * *"), 9), [&renames[..], &edit].concat());
    assert_eq!(assert_holds(&mut World::new(db).await, setup, &ops).await.ever_listed, []);
}

async fn a_name_is_retired_after_an_undone_edit<D: Settable>(db: D) {
    let edit = [Deploy(1, Cron("0 */4 * * *", "America/New_York")), Return(1), Work(1, Succeeds)];
    let rename = [Work(0, Succeeds), Work(1, Succeeds), Rename(1, "invoice"), Work(1, Fails)];
    let setup = setup(Cron("0 2,14 * * *", "Europe/Berlin"), 1);
    let ops = [&edit[..], &rename, &[RetireName("bill")]].concat();
    assert!(!assert_holds(&mut World::new(db).await, setup, &ops).await.is_incomparable);
}

async fn a_dismissal_leaves_a_crashed_run_that_looks_alive<D: Settable>(db: D) {
    let ops = [Wait(120), Work(0, Fails), Trigger(0), Work(0, Crashes), DismissAll(2)];
    let facts = assert_holds(&mut World::new(db).await, setup(utc("0 2 * * *"), 1), &ops).await;
    assert_eq!(facts.dismissed[0].tenant, 1);
    assert!(facts.is_done(0, &facts.dismissed[0].key) || facts.dismissed.len() > 1, "{facts:?}");
}

/// An outdated replica has undone the edit in between.
async fn a_returning_name_prefers_its_new_schedule<D: Settable>(db: D) {
    let daily = Edit(0, Cron("0 15 * * *", "Asia/Tokyo"));
    let edit = [Rename(0, "charge"), Work(0, Fails), daily, Work(0, Fails), Wait(DAY)];
    let back = [Work(1, Succeeds), Rename(0, "bill"), Work(0, Succeeds), Wait(DAY)];
    let setup = Setup { max_attempts: 9, ..setup(Cron("0 * * * *", "Asia/Tokyo"), 3) };
    let facts = assert_holds(&mut World::new(db).await, setup, &[&edit[..], &back].concat()).await;
    assert!(!facts.is_incomparable);
}

async fn a_run_that_a_new_name_supersedes_costs_no_attempt<D: Settable>(db: D) {
    let setup = Setup { has_generations: true, ..setup(utc("0 2 * * *"), 1) };
    let ops =
        [Rename(1, "charge"), Return(0), List(0, 1, false), Wait(2 * DAY), Work(0, IsSuperseded)];
    let facts = assert_holds(&mut World::new(db).await, setup, &ops).await;
    let is_listed =
        facts.ever_listed.iter().any(|it| it.tenant == 0 && it.key == facts.runs[0].key);
    assert!(!is_listed, "{:?}", facts.runs);
}

/// The edit starts a run for the new key, whose time the old schedule has covered.
async fn listed_work_with_an_empty_period_can_be_rerun<D: Settable>(db: D) {
    let setup = Setup { has_steps: true, ..setup(Every(12, 0), 0) };
    let ops = [Deploy(1, Every(24, 12)), Work(1, Fails)];
    let facts = assert_holds(&mut World::new(db).await, setup, &ops).await;
    assert!(facts.is_done(0, "2027-03-19T12:00:00Z/P1D"), "{facts:?}");
}

async fn a_trigger_is_accepted_while_an_extra_run_is_retried<D: Settable>(db: D) {
    let setup = Setup { has_steps: true, ..setup(utc("0 2 * * *"), 0) };
    let ops = [Trigger(0), Work(1, Fails), Retry(0), Trigger(0)];
    let runs = assert_holds(&mut World::new(db).await, setup, &ops).await.runs.into_iter();
    assert_eq!(runs.filter(|run| run.period.is_none() && run.end == Succeeds).count(), 2);
}

/// A retirement clears the cause of work that is not required.
async fn a_period_that_its_job_gave_up_stays_closed<D: Settable>(db: D) {
    let setup = Setup { max_attempts: 9, required: Some(false), ..setup(utc("0 2 * * *"), 1) };
    let ops = [Wait(300), Work(0, GivesUp), Retire(1)];
    let runs = assert_holds(&mut World::new(db).await, setup, &ops).await.runs.into_iter();
    assert_eq!(runs.filter(|run| run.tenant == 1 && run.key.starts_with("2027-03-20")).count(), 1);
}

async fn a_key_that_a_paused_job_has_stored_is_a_conflict<D: Settable>(db: D) {
    let setup = Setup { required: Some(true), ..setup(Cron("0 */4 * * *", "Europe/Berlin"), 0) };
    let ops = [Export(Succeeds), Pause(1, true), Wait(12_000), Export(Succeeds)];
    let listed = assert_holds(&mut World::new(db).await, setup, &ops).await.ever_listed;
    assert!(listed.iter().any(|it| it.tenant == 1 && it.taken_key().is_some()), "{listed:?}");
}
