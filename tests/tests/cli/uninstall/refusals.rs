//! What stops the removal before it has changed anything.

use std::process::Stdio;

use fence_tests::{
    app::eventually,
    parked::Parked,
    stepper::{processes, within},
    users::{drop_user, new_user, url_as},
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use super::*;
use crate::support::{Reader, command};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_held_lease,
    a_lease_that_is_acquired_after_the_first_check,
    an_object_that_depends_on_fence,
    a_later_release,
}

mod servers {
    use super::*;

    conformance! { on postgres, mysql, mariadb:
        a_lease_that_is_acquired_after_the_last_query,
        a_user_who_may_not_drop_everything,
    }
}

mod search_path {
    use super::*;

    conformance! { on postgres: a_function_in_another_schema }
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: a_routine_that_is_long_or_hidden, with_the_binary_log }
}

/// Both the command and the steps fail with this cause, and change nothing.
async fn assert_refused<D: TestDb>(db: &D, cause: &[&str]) {
    let installed = objects(db).await;
    fence(db.url(), "uninstall --yes", 3).has(cause).lacks("lost:");
    let error = apply_steps(db).await.unwrap_err();
    assert!(cause.iter().all(|part| error.contains(part)), "{error}");
    assert_eq!(objects(db).await, installed);
    db.fence().await.run(token_of("afterwards")).await.unwrap();
}

async fn a_held_lease<D: TestDb>(db: D) {
    let replica = db.fence().await;
    let run = Parked::for_good(&replica, "payouts").await;
    assert_refused(&db, &["payouts", "is held"]).await;
    fence(db.url(), "uninstall --print", 0).has(&["warning", "payouts"]);
    assert!(run.is_running());
    run.end().await;
    replica.released().await;
    let holder = db.text("SELECT max(holder) FROM fenced_job_leases").await.unwrap();
    fence(db.url(), "uninstall", 4).has(&["latest run", "\"afterwards\"", &holder]);
    fence(db.url(), "uninstall --yes", 0);
}

/// An acquire that has not committed yet.
async fn begin_acquire<D: TestDb>(db: &D) -> <D::Db as sqlx::Database>::Connection {
    let replica = db.fence().await;
    replica.run(token_of("payouts")).await.unwrap();
    replica.released().await;
    let mut conn = db.connect("replica").await;
    let acquire = format!("BEGIN; UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED);
    D::run(&mut conn, &acquire).await.unwrap();
    conn
}

async fn a_lease_that_is_acquired_after_the_first_check<D: TestDb>(db: D) {
    let mut acquire = begin_acquire(&db).await;
    let installed = objects(&db).await;
    let mut command = tokio::process::Command::from(command(db.url(), "uninstall --yes"));
    let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let (mut log, mut text) = (BufReader::new(child.stderr.take().unwrap()), String::new());
    while !text.contains("Stop every replica") {
        assert_ne!(within("it logs", log.read_line(&mut text)).await.unwrap(), 0, "{text}");
    }
    D::run(&mut acquire, "COMMIT").await.unwrap();
    within("it ends", log.read_to_string(&mut text)).await.unwrap();
    assert!(text.contains("lease \"payouts\" is held"), "{text}");
    assert_eq!(child.wait().await.unwrap().code(), Some(3));
    assert_eq!(objects(&db).await, installed);
}

async fn a_lease_that_is_acquired_after_the_last_query<D: TestDb>(db: D) {
    let mut acquire = begin_acquire(&db).await;
    let installed = objects(&db).await;
    let waiting = match D::NAME {
        "postgres" => "pg_stat_activity WHERE datname = current_database() \
                       AND wait_event_type = 'Lock'"
            .to_owned(),
        _ => format!(
            "{} WHERE DB = DATABASE() AND STATE LIKE '%metadata lock%'",
            processes(db.is_mariadb())
        ),
    };
    let waiting = format!("SELECT count(*) FROM {waiting}");
    let (applied, ()) = tokio::join!(apply_steps(&db), async {
        eventually("the removal waits for the table", async || db.int(&waiting).await == 1).await;
        D::run(&mut acquire, "COMMIT").await.unwrap();
    });
    let error = applied.unwrap_err();
    assert!(error.to_lowercase().contains("constraint"), "{error}");
    assert_eq!(objects(&db).await, installed);
    db.fence().await.run(token_of("afterwards")).await.unwrap();
}

async fn an_object_that_depends_on_fence<D: TestDb>(db: D) {
    own_schema(&db).await;
    db.fence().await.run(token_of("a")).await.unwrap();
    let name_type = if D::NAME == "mysql" { "varbinary(190)" } else { "text" };
    let key = format!(
        "CREATE TABLE mine (name {name_type},
            FOREIGN KEY (name) REFERENCES fenced_job_leases (lease_name) ON DELETE CASCADE)"
    );
    let mut cases = vec![
        ("CREATE VIEW mine AS SELECT lease_name FROM fenced_job_done", "DROP VIEW mine"),
        (&key, "DROP TABLE mine"),
    ];
    cases.extend(match D::NAME {
        "postgres" => vec![
            (
                "CREATE FUNCTION mine() RETURNS void LANGUAGE plpgsql
                 AS 'BEGIN DELETE FROM \"public\".FENCED_JOB_WORK; END'",
                "DROP FUNCTION mine",
            ),
            (
                "CREATE TRIGGER mine BEFORE UPDATE ON fenced_job_history
                 FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
                "DROP TRIGGER mine ON fenced_job_history",
            ),
            ("CREATE TABLE mine (copy fenced_job_done[])", "DROP TABLE mine"),
        ],
        "mysql" => vec![
            ("CREATE PROCEDURE mine() DELETE FROM `fenced_job_work`", "DROP PROCEDURE mine"),
            (
                "CREATE TRIGGER mine AFTER UPDATE ON ledger
                 FOR EACH ROW DELETE FROM fenced_job_work",
                "DROP TRIGGER mine",
            ),
            (
                "CREATE TRIGGER mine AFTER UPDATE ON fenced_job_history FOR EACH ROW SET @a = 1",
                "DROP TRIGGER mine",
            ),
            (
                "CREATE EVENT mine ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM fenced_job_work",
                "DROP EVENT mine",
            ),
        ],
        _ => vec![
            (
                "CREATE TRIGGER mine AFTER UPDATE ON ledger BEGIN DELETE FROM FENCED_JOB_WORK; END",
                "DROP TRIGGER mine",
            ),
            (
                "CREATE TRIGGER mine AFTER UPDATE ON fenced_job_history BEGIN SELECT 1; END",
                "DROP TRIGGER mine",
            ),
        ],
    });
    for (create, drop) in cases {
        db.sql(create).await;
        assert_refused(&db, &["mine", "depends on"]).await;
        db.sql(drop).await;
    }

    // These only resemble fence's.
    db.sql("CREATE TABLE fenced_job_notes (id int); CREATE TABLE my_fenced_job_work (id int)")
        .await;
    db.sql("CREATE VIEW mine AS SELECT id FROM my_fenced_job_work").await;
    fence(db.url(), "uninstall --yes", 0);
    db.sql("SELECT * FROM mine, fenced_job_notes").await;
}

async fn a_later_release<D: TestDb>(db: D) {
    db.fence().await;
    db.sql("UPDATE fenced_job_migrations SET version = 900 WHERE version = 1").await;
    fence(db.url(), "uninstall --yes", 3).has(&["a later release"]);
}

/// MySQL would hide the protections from this user.
async fn a_user_who_may_not_drop_everything<D: TestDb>(db: D) {
    own_schema(&db).await;
    run_service(&db).await;
    let installed = objects(&db).await;
    let user = Reader::new(&db).await;
    if D::NAME == "postgres" {
        fence(&user.url, "uninstall --yes", 3).has(&["nothing was removed", "must be owner"]);
        assert_eq!(objects(&db).await, installed);
        return user.remove(&db).await;
    }
    // Each privilege is needed, and a grant on other databases does not replace it.
    let privileges = "INSERT, CREATE, ALTER, DROP, TRIGGER, SHOW VIEW, ALTER ROUTINE, EVENT";
    db.sql(format!("GRANT ALL ON `app\\_test\\_%`.* TO {}", user.name)).await;
    for missing in privileges.split(", ").chain(["TRIGGER"]) {
        db.sql(format!("GRANT {privileges} ON * TO {}", user.name)).await;
        db.sql(format!("REVOKE {missing} ON * FROM {}", user.name)).await;
        fence(&user.url, "uninstall --yes", 3).has(&[&format!("{privileges} ON")]);
    }
    let connect = async || {
        <<D::Db as sqlx::Database>::Connection as sqlx::Connection>::connect(&user.url)
            .await
            .unwrap()
    };
    let check = migrate::uninstall_steps::<D::Db>(None, "").unwrap().remove(0).sql;
    let error = D::run(&mut connect().await, &check).await.unwrap_err();
    assert!(error.message.contains("this user needs"), "{error}");
    assert_eq!(objects(&db).await, installed);

    db.sql(format!("GRANT TRIGGER ON * TO {}", user.name)).await;
    let error = D::run(&mut connect().await, &check).await.unwrap_err();
    assert!(error.message.contains("is protected"), "{error}");
    if !db.is_mariadb() {
        // Only a system user may drop what another one has created.
        let grant = format!("GRANT SYSTEM_USER ON *.* TO {}", user.name);
        fence(&user.url, "uninstall --yes", 3).has(&["GRANT SYSTEM_USER ON *.* TO"]).lacks("lost:");
        assert_eq!(objects(&db).await, installed);
        db.sql(grant).await;
    }
    fence(&user.url, "uninstall --yes", 0);
    assert!(!objects(&db).await.concat().contains("fence"));
    user.remove(&db).await;
}

async fn a_function_in_another_schema<D: TestDb>(db: D) {
    db.fence().await;
    db.sql(
        "CREATE SCHEMA app; CREATE FUNCTION app.mine() RETURNS trigger LANGUAGE plpgsql
         AS 'BEGIN PERFORM FROM fenced_job_leases; RETURN NEW; END'",
    )
    .await;
    assert_refused(&db, &["app.mine", "depends on"]).await;
}

async fn a_routine_that_is_long_or_hidden<D: TestDb>(db: D) {
    db.use_routines(true).await;
    let owner = new_user(&db, 20).await;
    let url = url_as(&db, &owner, "first");
    fence(&url, "migrate", 0);
    let body = "SET @a = geofence_id + 1; ".repeat(10_000);
    db.sql(format!("CREATE PROCEDURE mine(geofence_id int) BEGIN {body} END")).await;
    let removal = fence(&url, "uninstall --yes", 0);
    let is_hidden = removal.count("cannot read routine") == 1;
    assert!(is_hidden || db.is_mariadb());
    // This user can read it.
    db.fence().await;
    fence(db.url(), "uninstall --yes", 0).lacks("cannot read");
    drop_user(&db, &owner).await;
}

/// The server then rejects statements about triggers before it checks the privilege.
#[cfg(feature = "servers")]
async fn with_the_binary_log(db: fence_tests::servers::InnoDb) {
    let db = db.started_with(&["--log-bin=binlog"]).await;
    own_schema(&db).await;
    let owner = new_user(&db, 20).await;
    let url = url_as(&db, &owner, "first");
    fence(&url, "migrate", 0);
    fence(db.url(), "protect ledger --lease a", 0);
    let installed = objects(&db).await;

    db.sql(format!("REVOKE TRIGGER ON * FROM {owner}")).await;
    db.sql(format!("GRANT ALL ON `app\\_test\\_%`.* TO {owner}")).await;
    fence(&url, "uninstall --yes", 3).has(&["TRIGGER, SHOW VIEW"]);
    db.sql(format!("GRANT TRIGGER ON * TO {owner}")).await;
    if db.is_mariadb() {
        fence(&url, "uninstall --yes", 3).has(&["GRANT SUPER ON *.*"]);
        db.sql(format!("GRANT SUPER ON *.* TO {owner}")).await;
    }
    assert_eq!(objects(&db).await, installed);
    fence(&url, "uninstall --yes", 0);
    db.sql("UPDATE ledger SET id = 2").await;
}
