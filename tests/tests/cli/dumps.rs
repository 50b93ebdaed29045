//! The servers' own dump programs, which run in a container of the server's image.

use std::process::Command;

use fence_runtime::{Error, Protect, Work, testing::assert_fenced};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    servers::TestDb,
    stepper::Gate,
};

use crate::{
    support::fence,
    uninstall::{LEDGER, run_service},
};

conformance! { on postgres, mysql, mariadb:
    a_dump_after_the_removal_equals_one_from_before_fence,
    the_manual_loads_a_dump_of_only_the_data,
    a_dump_with_the_triggers_of_a_killed_test_loads,
}

fn name<D: TestDb>(db: &D) -> &str {
    db.url().rsplit('/').next().unwrap().split('?').next().unwrap()
}

/// Runs shell commands whose client programs connect to this database's server.
fn shell<D: TestDb>(db: &D, commands: &str) -> String {
    let (login, server) = db.url().split_once("://").unwrap().1.split_once('@').unwrap();
    let (user, password) = login.split_once(':').unwrap();
    let (host, port) = server.split('/').next().unwrap().split_once(':').unwrap();
    let options = format!("-h{host} -P{port} -u{user} -p{password} \"$@\"");
    let (image, set_up) = match db.product() {
        "postgres" => (
            "postgres:18",
            format!("export PGHOST={host} PGPORT={port} PGUSER={user} PGPASSWORD={password}"),
        ),
        "mariadb" => (
            "mariadb:11.8",
            format!("mysql() {{ mariadb {options}; }}; mysqldump() {{ mariadb-dump {options}; }}"),
        ),
        _ => (
            "mysql:8.4",
            format!(
                "PATH=$PATH:/opt/server/bin; mysql() {{ command mysql {options}; }}
                 mysqldump() {{ command mysqldump {options}; }}"
            ),
        ),
    };
    let variable = format!("FENCE_TEST_{}_IMAGE", db.product().to_uppercase());
    let mut docker = Command::new("docker");
    docker.args(["run", "--rm", "--network=host", "--workdir=/tmp", "--entrypoint=sh"]);
    docker.arg(std::env::var(variable).unwrap_or(image.to_owned()));
    let output = docker.args(["-ec", &format!("{set_up}\n{commands}")]).output().unwrap();
    assert!(output.status.success(), "{commands}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn dump_schema<D: TestDb>(db: &D) -> String {
    let program = match D::NAME {
        "postgres" => "pg_dump --schema-only",
        _ => "mysqldump --no-data --routines --events --skip-comments",
    };
    // `pg_dump` adds two lines with a random key.
    let dump = shell(db, &format!("{program} {}", name(db)));
    Vec::from_iter(dump.lines().filter(|line| !line.contains("restrict "))).join("\n")
}

async fn a_dump_after_the_removal_equals_one_from_before_fence<D: TestDb>(db: D) {
    db.use_routines(true).await;
    db.sql(LEDGER).await;
    let before = dump_schema(&db);
    run_service(&db).await;
    assert!(dump_schema(&db).contains("fence_protect_insert"));
    fence(db.url(), "uninstall --yes", 0);
    assert_eq!(dump_schema(&db), before);

    // The server's own client reads the printed SQL.
    run_service(&db).await;
    let sql = fence(db.url(), "uninstall --print", 0).stdout;
    let client = if D::NAME == "postgres" { "psql -v ON_ERROR_STOP=1" } else { "mysql" };
    shell(&db, &format!("{client} {} <<'END_OF_SQL'\n{sql}END_OF_SQL", name(&db)));
    assert_eq!(dump_schema(&db), before);
}

async fn the_manual_loads_a_dump_of_only_the_data<D: TestDb>(db: D) {
    const PAGE: &str = include_str!("../../../migrations/moving.md");
    db.sql(LEDGER).await;
    run_service(&db).await;
    let copy = db.another().await;
    copy.sql("CREATE TABLE ledger (id int PRIMARY KEY)").await;
    let protection = Protect::table("ledger").lease("writer");
    let service = copy.builder(copy.pool().clone()).protect(protection).build().await.unwrap();

    let heading = if D::NAME == "postgres" { "sh\n# PostgreSQL" } else { "sh\n# MySQL" };
    let recipe = PAGE.split("```").find(|block| block.starts_with(heading)).unwrap();
    shell(&db, &recipe[3..].replace("old_db", name(&db)).replace("new_db", name(&copy)));

    for table in ["ledger", "fenced_job_steps", "fenced_job_work", "fenced_job_history"] {
        let count = format!("SELECT count(*) FROM {table}");
        assert_eq!(copy.int(&count).await, db.int(&count).await.max(1), "{table}");
    }
    let finished = service.run(token_of("nightly").work(Work::once("first"))).await;
    assert!(finished.unwrap_err().is_done());
    assert_eq!(service.run(token_of("writer")).await.unwrap(), 2);
    copy.try_sql("INSERT INTO ledger VALUES (9)").await.unwrap_err();
}

/// Dropping the test leaves what a kill leaves.
async fn a_dump_with_the_triggers_of_a_killed_test_loads<D: TestDb>(db: D) {
    db.sql(LEDGER).await;
    let service = db.fence().await;
    let gate = Gate::new("the job");
    let hangs = || {
        let gate = gate.clone();
        job("writer", |_| {
            Box::pin(async move {
                gate.stop().await;
                Ok::<_, Error>(())
            })
        })
        .fenced_pool()
    };
    tokio::select! {
        () = assert_fenced(&service, async || Ok(()), hangs) => panic!("the test has ended"),
        () = gate.reached() => {}
    }
    assert!(dump_schema(&db).to_lowercase().contains("trigger"));

    let copy = db.another().await;
    let (dump, load) = match D::NAME {
        "postgres" => ("pg_dump", "psql -v ON_ERROR_STOP=1"),
        _ => ("mysqldump", "mysql"),
    };
    shell(&db, &format!("{dump} {} > dump.sql; {load} {} < dump.sql", name(&db), name(&copy)));
    copy.sql("INSERT INTO ledger VALUES (9)").await;
}
