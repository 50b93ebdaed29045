//! `uninstall`.

use serde_json::json;

use crate::{
    args::UninstallArgs,
    database::{Database, Setup, each},
    exit::{Exit, Failure, Result},
    output::{Report, log},
    prompt::confirm,
    setup::lines,
};

const STOP_REPLICAS: &str = "Stop every replica first. One that starts again with `.migrate()` \
    gets empty tables, and repeats finished work.";

pub(crate) async fn run(db: &Database<'_>, args: UninstallArgs) -> Result<Report> {
    each!(db.pool, pool => {
        let builder = db.builder(pool, Setup::default());
        let plan = builder.plan_uninstall().await.map_err(|error| db.explain(error))?;
        for object in &plan.unreadable {
            log(&format!("warning: this user cannot read {object}, which breaks if it uses fence"));
        }
        if args.print {
            plan.obstacles.iter().for_each(|it| log(&format!("warning: the SQL fails while {it}")));
            let script = plan.sql.iter().map(|sql| format!("{sql};\n")).collect::<String>();
            return Ok(Report::new(lines(&script), json!({ "sql": plan.sql })));
        }
        if !plan.is_installed {
            let line = format!(
                "Nothing to remove: there is no table {}, and no other object of that fence.",
                plan.lease_table
            );
            return Ok(Report::new([line], json!({ "result": "unchanged" })));
        }
        if !plan.obstacles.is_empty() {
            return Err(refusal(&plan.obstacles));
        }
        log_losses(&plan.lease_table, &plan.contents, &plan.protected_tables);
        plan.latest_run.iter().for_each(|run| log(run));
        if args.yes { log(STOP_REPLICAS) } else { confirm(STOP_REPLICAS).await? }
        if let Err(error) = builder.uninstall(&plan).await {
            // A run may have started since the plan. The SQL's own error does not always name it.
            let obstacles = builder.plan_uninstall().await.map(|it| it.obstacles);
            let obstacles = obstacles.unwrap_or_default();
            return Err(if obstacles.is_empty() { error.into() } else { refusal(&obstacles) });
        }
    });
    Ok(Report::new(["Removed fence.".to_owned()], json!({ "result": "removed" })))
}

fn log_losses(lease_table: &str, contents: &[(&str, u64)], protected_tables: &[String]) {
    log(&format!(
        "This drops {lease_table} and fence's other tables, views, routines and triggers."
    ));
    for (kind, rows) in contents.iter().filter(|(_, rows)| *rows > 0) {
        log(&format!("  lost: {kind}: {rows}"));
    }
    for table in protected_tables {
        log(&format!("  lost: the protection of table {table}, whose rows stay"));
    }
}

fn refusal(obstacles: &[String]) -> Failure {
    Exit::Failed.because(format!("fence was not removed, because {}", obstacles.join(". Also, ")))
}
