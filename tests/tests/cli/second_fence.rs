//! A service gets no new tables beside a lease table in use, until `fence migrate` creates them.

use fence_runtime::{Backend, ErrorKind, FenceBuilder, Work};
use fence_tests::{conformance, jobs::token_of, servers::TestDb};

use crate::support::fence;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_changed_table_prefix_fails_the_build,
    unused_tables_do_not_fail_the_build,
}

/// Whether the payout was made now.
async fn pays<DB: Backend>(builder: FenceBuilder<DB>) -> bool {
    let fence = builder.build().await.unwrap();
    let paid = fence.run(token_of("payouts").work(Work::once("payout:1"))).await;
    fence.released().await;
    paid.inspect_err(|error| assert!(error.is_done(), "{error}")).is_ok()
}

async fn assert_refused<DB: Backend>(builder: FenceBuilder<DB>, table_in_use: &str) {
    let error = builder.build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    for part in [table_in_use, "`fence migrate`", "moving.md"] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

async fn a_changed_table_prefix_fails_the_build<D: TestDb>(db: D) {
    for (old, new) in [("", "jobs_"), ("jobs_", ""), ("jobs_", "fence_")] {
        let db = db.another().await;
        let builder = |prefix| db.builder(db.pool().clone()).table_prefix(prefix);
        assert!(pays(builder(old)).await);
        fence(db.url(), &format!("migrate --table-prefix={new}"), 4).has(&["is in use"]);
        // The second try shows that a refusal leaves nothing behind that would allow it.
        for _ in 0..2 {
            assert_refused(builder(new), &format!("{old}fenced_job_leases")).await;
        }
        fence(db.url(), &format!("migrate --table-prefix={old}"), 0);
        assert!(!pays(builder(old)).await);
    }
}

async fn unused_tables_do_not_fail_the_build<D: TestDb>(db: D) {
    db.fence().await;
    assert!(pays(db.builder(db.pool().clone()).table_prefix("jobs_")).await);
    assert!(pays(db.builder(db.pool().clone())).await);
}

/// `script` gives the command a terminal.
#[cfg(all(target_os = "linux", feature = "servers"))]
mod schemas {
    use std::{io::Write, process::Command};

    use super::*;

    conformance! { on postgres, mysql, mariadb: a_second_schema_needs_a_confirmed_migration }

    fn migrate_on_a_terminal(url: &str, schema: &str, answer: &str) -> Option<i32> {
        let (stdin, mut keyboard) = std::io::pipe().unwrap();
        keyboard.write_all(answer.as_bytes()).unwrap();
        let migrate = format!(r#""$FENCE" migrate --schema {schema} --connect-timeout=60s"#);
        let mut script = Command::new("script");
        script.args(["-qec", &migrate, "/dev/null"]);
        script.env("FENCE", fence_tests::fence_program()).env("DATABASE_URL", url);
        script.stdin(stdin).output().unwrap().status.code()
    }

    async fn a_second_schema_needs_a_confirmed_migration<D: TestDb>(db: D) {
        // On MySQL, a schema is a database, and the harness removes this one.
        let other = db.another().await;
        let schema = other.url().rsplit('/').next().unwrap().split('?').next().unwrap();
        let first = || db.builder(db.pool().clone());
        assert!(pays(first()).await);
        assert_refused(first().schema(schema), "fenced_job_leases").await;
        assert_eq!(migrate_on_a_terminal(db.url(), schema, "n\n"), Some(4));
        assert_refused(first().schema(schema), "fenced_job_leases").await;

        assert_eq!(migrate_on_a_terminal(db.url(), schema, "y\n"), Some(0));
        assert!(pays(first().schema(schema)).await);
        fence(db.url(), &format!("migrate --schema {schema}"), 0);
        assert!(!pays(first().schema(schema)).await && !pays(first()).await);
    }

    #[tokio::test]
    async fn postgres_notices_a_changed_or_removed_schema() {
        let db = fence_tests::servers::postgres().await;
        let builder = || db.builder(db.pool().clone());
        assert!(pays(builder().schema("jobs")).await);
        for changed in [builder(), builder().schema("fence")] {
            assert_refused(changed, "jobs.fenced_job_leases").await;
        }
    }
}
