//! Performs every action on every kind of work in every phase, and compares the results with the
//! tables in `actions.md`.

mod scene;

use std::time::Duration;

use fence_runtime::{ErrorKind, RunError, admin::WorkAction};
use fence_tests::conformance;

use self::scene::{Kind, Phase, Scene};
use crate::{clock::Settable, service::Service};

conformance! { on postgres, sqlite, mysql, mariadb:
    actions_on_required_periods,
    actions_on_other_periods,
    actions_on_once_work_in_a_scheduler,
    actions_on_once_work_of_the_service,
    actions_on_other_work,
}

const TABLES: &str = include_str!("actions.md");

async fn actions_on_required_periods<D: Settable>(db: D) {
    use Phase::*;
    let phases = [
        Due,
        Running,
        Failing,
        Postponed,
        Unfinished,
        WhileRetired,
        Conflict,
        Dismissed,
        DismissedWithSteps,
        Cancelled,
        Done,
    ];
    assert_table(db, &phases.map(|it| (Kind::RequiredPeriod, it))).await;
}

async fn actions_on_other_periods<D: Settable>(db: D) {
    use Phase::*;
    let phases = [Due, Running, Failing, Postponed, GivenUp, Cancelled, Done];
    assert_table(db, &phases.map(|it| (Kind::Period, it))).await;
}

async fn actions_on_once_work_in_a_scheduler<D: Settable>(db: D) {
    use Phase::*;
    let phases = [
        Running,
        Failing,
        Postponed,
        Unfinished,
        GivenUp,
        Retired,
        Dismissed,
        DismissedWithSteps,
        Cancelled,
        Done,
    ];
    assert_table(db, &phases.map(|it| (Kind::Item, it))).await;
}

async fn actions_on_once_work_of_the_service<D: Settable>(db: D) {
    use Phase::*;
    let phases = [
        Running,
        Failing,
        Postponed,
        Unfinished,
        GivenUp,
        Retired,
        Dismissed,
        DismissedWithSteps,
        Cancelled,
        Done,
    ];
    assert_table(db, &phases.map(|it| (Kind::Once, it))).await;
}

async fn actions_on_other_work<D: Settable>(db: D) {
    use Phase::*;
    let extra = [Due, Running, Postponed].map(|it| (Kind::Extra, it));
    let continuous = [Running, Failing, Postponed].map(|it| (Kind::Continuous, it));
    let plain = [Running, Failing, GivenUp].map(|it| (Kind::Plain, it));
    assert_table(db, &[extra, continuous, plain].concat()).await;
}

async fn assert_table<D: Settable>(db: D, rows: &[(Kind, Phase)]) {
    let service = Service::new(db).await;
    let mut table = String::new();
    for &(kind, phase) in rows {
        table += &format!("| {}{} |", kind.label(), phase.label());
        let mut unchanged = None;
        for action in WorkAction::ALL.iter().copied().map(Some).chain([None]) {
            let scene = match unchanged.take() {
                Some(scene) => scene,
                None => Scene::new(&service, kind, phase).await,
            };
            let cell = match action {
                Some(action) => scene.during(perform(&scene, action)).await,
                None => scene.during(run(&scene)).await,
            };
            table += &format!(" {cell} |");
            unchanged = (cell.starts_with('→') && phase != Phase::Running).then_some(scene);
        }
        table += "\n";
    }
    assert!(TABLES.contains(&table), "actions.md lacks this table:\n{table}");
}

/// The effect as one word, or else the command that the advice names.
async fn perform<D: Settable>(scene: &Scene<'_, D>, action: WorkAction) -> String {
    let admin = &scene.service.admin;
    let lease = &scene.lease;
    let key = scene.key().await;
    let unit = scene.selector().await;
    let offered = scene.offered().await;
    let before = scene.state().await;
    let result = match action {
        WorkAction::Trigger => admin.trigger(lease, Some("job"), "why").await.map(drop),
        WorkAction::Retry => admin.retry(&unit, "why", |_| ()).await.map(drop),
        WorkAction::Rerun => admin.rerun(lease, Some("job"), &key, "why").await.map(drop),
        WorkAction::Cancel => admin.cancel(&unit, Duration::from_secs(30), "why").await.map(drop),
        WorkAction::Dismiss => admin.dismiss(lease, None, Some(&key), "why").await.map(drop),
        WorkAction::Retire => admin.retire(lease, None, "why").await,
        WorkAction::Pause => admin.pause(lease, "why").await,
        WorkAction::Revoke => admin.revoke(lease, Duration::from_secs(30), "why").await.map(drop),
        _ => panic!("the table lacks {action}"),
    };
    let after = scene.state().await;
    let has_effect = before != after;
    if let Err(error) = result {
        assert!(error.kind() == ErrorKind::Config && !has_effect, "{scene} {action}: {error}");
    }
    // The dashboard offers what the status has. That leaves out some ways to start a whole job.
    if let Some(is_offered) = offered.map(|it| it.contains(&action)) {
        let is_for_job = matches!(action, WorkAction::Trigger | WorkAction::Retire);
        assert!(is_offered == has_effect || (is_for_job && has_effect), "{scene} {action}");
    }
    if !has_effect {
        let advice = admin.advice(action, &unit).await.unwrap().concat();
        if advice.ends_with("It needs no further action") {
            return "no effect".to_owned();
        }
        let command =
            advice.split('`').nth(1).unwrap_or_else(|| panic!("{scene} {action}: {advice}"));
        let name = command.trim_start_matches("fence ").split(' ').next().unwrap();
        let flag = if command.contains("--afresh") { " --afresh" } else { "" };
        return format!("→ {name}{flag}");
    }
    match action {
        WorkAction::Trigger if after.extra_runs > before.extra_runs => "extra run",
        WorkAction::Trigger | WorkAction::Retry | WorkAction::Rerun => {
            scene.assert_starts(&key).await
        }
        WorkAction::Cancel if after.work.contains("dismissed cancelled") && !after.is_held => {
            "stops"
        }
        WorkAction::Dismiss | WorkAction::Retire if after.is_retired => "retires",
        WorkAction::Dismiss | WorkAction::Retire if !after.needs_attention => "closes",
        WorkAction::Pause if after.is_paused => "pauses",
        WorkAction::Revoke if !after.is_held => "revokes",
        _ => panic!("{scene} {action}: {before:?} became {after:?}"),
    }
    .to_owned()
}

async fn run<D: Settable>(scene: &Scene<'_, D>) -> String {
    match scene.service.fence.run(scene.job()).await {
        Ok(()) => "starts",
        Err(RunError::Contended(_)) => "`Contended`",
        Err(RunError::Done(_)) => "`Done`",
        Err(RunError::NotDue(_)) => "`NotDue`",
        Err(RunError::Fence(error)) if error.to_string().contains("`fence retry") => "→ retry",
        Err(error) => panic!("{scene}: {error}"),
    }
    .to_owned()
}
