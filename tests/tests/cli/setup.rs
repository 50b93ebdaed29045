//! `migrate` and `protect`.

use fence_tests::{
    conformance,
    servers::{TestDb, postgres, sqlite},
};

use crate::support::{Reader, fence, fixture};

conformance! { on postgres, sqlite, mysql, mariadb: printed_and_applied_sql_agree }

/// As the `mysql` client does.
async fn apply(db: &impl TestDb, script: &str) {
    let delimited = script.strip_prefix("DELIMITER ").and_then(|it| it.split_once('\n'));
    let Some((delimiter, script)) = delimited else { return drop(db.sql(script).await) };
    for statement in script.split(delimiter).filter(|it| it.trim() != "DELIMITER ;") {
        db.sql(statement).await;
    }
}

async fn printed_and_applied_sql_agree<D: TestDb>(db: D) {
    let run =
        |arguments: &str, code| fence(db.url(), &format!("{arguments} --table-prefix x_"), code);
    let protect = "protect ledger --lease tenant:{id}";
    db.sql("CREATE TABLE ledger (id int PRIMARY KEY)").await;
    let script = run("migrate --print", 0).stdout;
    run(protect, 3).has(&["there is no table"]);
    db.sql(script).await;
    run("status", 0).has(&["No leases yet"]);
    if D::NAME == "mysql" {
        run("doctor", 0).has(&["hint: stored procedures"]);
        let script = run("migrate --print --routines", 0).stdout;
        apply(&db, &script).await;
        // Older versions of MySQL have no IF NOT EXISTS for a procedure.
        if db.is_mariadb() || db.int("SELECT 0 /*!80029 + 1 */").await == 1 {
            apply(&db, &script).await;
        }
    }
    run("doctor", 0).lacks("hint:");

    let script = run(&format!("{protect} --print"), 0).stdout;
    db.sql("INSERT INTO ledger VALUES (1)").await;
    apply(&db, &script).await;
    run(&format!("{protect} --print"), 0).has(&["Nothing to change"]);
    run("protect ledger --lease other --remove", 2);
    run(&format!("{protect} --remove"), 0);
    db.sql("INSERT INTO ledger VALUES (2)").await;
    run(protect, 0);
    db.try_sql("INSERT INTO ledger VALUES (3)").await.unwrap_err();
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn only_the_owner_can_migrate() {
    let db = postgres().await;
    db.sql(fixture(2, "postgres")).await;
    let user = Reader::new(&db).await;
    db.sql(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {}", user.name)).await;
    fence(&user.url, "migrate", 3).has(&["lacks a privilege", "as the owner"]);
    fence(db.url(), "migrate", 0);
    fence(db.url(), "history", 0);
    user.remove(&db).await;
}

#[tokio::test]
async fn a_mistyped_path_creates_no_file() {
    let db = sqlite().await;
    let file = db.folder().join("typo.db");
    let url = format!("sqlite:{}?mode=rwc", file.display());
    for command in ["status", "doctor", "migrate", "pause a -m test", "protect t --lease a"] {
        fence(&url, command, 3).has(&["there is no file", "typo.db"]);
        assert!(!file.exists());
    }
    fence(&url, "migrate --create", 0);
    fence(&url, "doctor --strict", 0).has(&["No problems found"]);
}

#[tokio::test]
async fn migrate_says_what_it_has_applied() {
    let db = fence_tests::servers::sqlite().await;
    fence(db.url(), "migrate --create", 0).has(&["Applied migration 1 (", "migration 2 ("]);
    fence(db.url(), "migrate", 0).has(&["No migration was needed"]).lacks("Applied");
}
