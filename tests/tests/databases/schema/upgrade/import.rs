//! The import of format 6: interrupted, concurrent, unfinished, and with damaged rows.

use std::{process::Stdio, time::Duration};

use fence_runtime::{
    Admin, Backend, Error, ErrorKind, LeaseName,
    admin::{Health, Selector, StatusQuery, UnfinishedQuery},
};
use fence_tests::{conformance, cut::cut, jobs::token_of, servers::TestDb, stepper::within};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    runtime::Handle,
    sync::Notify,
    task::block_in_place,
    time::sleep,
};

use super::{
    Log, admin, apply_steps, assert_migrated, builder,
    format_6::{UNFINISHED, bill, catch_up, old_rows, unfinished, upgrade},
    lines, load,
    roles::{GRANTS, create_user, drop_user},
    schedules::assert_scheduler_logs,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_resumes_after_a_crash_in_each_batch,
    it_resumes_after_the_command_is_killed_in_each_batch,
    several_importers_share_it,
    completion_records_are_pruned_only_after_it,
    a_failed_batch_is_an_error_unless_another_importer_has_stored_it,
    the_status_waits_for_it,
    a_scheduler_or_a_run_imports_first,
    an_unreadable_row_becomes_a_rejected_job,
    the_sql_can_be_applied_twice,
}

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: a_role_that_may_not_import_waits }
    use super::a_role_that_may_not_import_waits;
}

mod grants {
    fence_tests::conformance! { on postgres: the_new_tables_get_the_grants_of_the_old }
    use super::the_new_tables_get_the_grants_of_the_old;
}

mod locked {
    fence_tests::conformance! { on sqlite: it_outlasts_the_lock_timeout }
    use super::it_outlasts_the_lock_timeout;
}

/// The fixture has 22 rows in `fenced_job_state`.
const MANY_ROWS: i64 = 22 << 7;
const IMPORTED: &str = "SELECT imported_rows FROM fenced_job_import";
const FINISHED: &str = "SELECT count(finished_at) FROM fenced_job_import";

/// Copies the fixture's leases until they fill three batches, and applies migration 8.
async fn load_many<D: TestDb>(db: &D) {
    load(db, 6).await;
    for suffix in 'a'..='g' {
        for table in ["leases", "done", "state", "steps"] {
            db.sql(format!(
                "CREATE TABLE copies AS SELECT * FROM fenced_job_{table};
                 UPDATE copies SET lease_name = concat(lease_name, '-{suffix}');
                 INSERT INTO fenced_job_{table} SELECT * FROM copies; DROP TABLE copies"
            ))
            .await;
        }
    }
    apply_steps(db).await;
}

/// The new tables, without random versions and without the time of the import.
async fn imported<D: TestDb>(db: &D) -> Vec<String> {
    const YEAR_2026: i64 = 1_767_225_600_000_000;
    let mut rows = Vec::new();
    for table in ["schedules", "work", "names", "spans", "import"] {
        for mut row in db.sql(format!("SELECT * FROM fenced_job_{table}")).await.values {
            if matches!(table, "schedules" | "work") {
                row.remove(row.len() - 2);
            }
            let is_recent = |it: &mut String| it.parse().is_ok_and(|at: i64| at > YEAR_2026);
            row.iter_mut().for_each(|value| _ = value.take_if(is_recent));
            rows.push(format!("{table} {row:?}"));
        }
    }
    rows.sort();
    rows
}

async fn assert_same_as_one_import<D: TestDb>(db: &D) {
    let other = db.another().await;
    load_many(&other).await;
    admin(other.pool()).await.import(|_| ()).await.unwrap();
    assert_eq!((db.int(IMPORTED).await, db.int(FINISHED).await), (MANY_ROWS, 1));
    let (found, expected) = (imported(db).await, imported(&other).await);
    found.iter().zip(&expected).for_each(|(found, expected)| assert_eq!(found, expected));
    assert_eq!(found.len(), expected.len());
}

/// Drops the import at ever later points of a batch, and at last right after its commit.
async fn it_resumes_after_a_crash_in_each_batch<D: TestDb>(db: D) {
    load_many(&db).await;
    let (frozen, mut commits, mut points) = (old_rows(&db).await, vec![0], 1);
    while db.int(FINISHED).await == 0 {
        let (admin, committed, so_far) = (admin(db.pool()).await, Notify::new(), commits[0]);
        let progress = |rows| {
            if rows > so_far {
                committed.notify_one();
            }
        };
        tokio::select! {
            biased;
            () = committed.notified() => {}
            ended = cut(points, admin.import(progress)) => ended.unwrap_or(Ok(())).unwrap(),
        }
        points += 1 + points / 2;
        let rows = db.int(IMPORTED).await.cast_unsigned();
        if rows > so_far {
            commits.insert(0, rows);
            points = 1;
        }
        // A batch has whole leases, and commits with the progress.
        let differs = "SELECT count(*) FROM fenced_job_state s, fenced_job_import i
            WHERE unit = 'schedule' AND i.finished_at IS NULL
            AND (s.lease_name <= i.after_lease) <> EXISTS (
                SELECT 1 FROM fenced_job_names n
                WHERE n.lease_name = s.lease_name AND n.job = s.job)";
        assert_eq!(db.int(differs).await, 0);
    }
    assert!(commits.iter().any(|rows| (1..MANY_ROWS).contains(&rows.cast_signed())), "{commits:?}");
    assert_same_as_one_import(&db).await;
    assert_eq!(old_rows(&db).await, frozen);
}

/// The command logs each commit, so the kill meets the batch after it.
async fn it_resumes_after_the_command_is_killed_in_each_batch<D: TestDb>(db: D) {
    // If this process stalls, the command can finish before the kill.
    for _ in 0..3 {
        if progress_at_each_kill(db.another().await).await[0] < MANY_ROWS {
            return;
        }
    }
    panic!("no kill has left the import unfinished");
}

async fn progress_at_each_kill<D: TestDb>(db: D) -> Vec<i64> {
    load_many(&db).await;
    let mut progress = Vec::new();
    while db.int(FINISHED).await == 0 {
        assert!(progress.len() < 10, "the import does not advance: {progress:?}");
        let mut command = Command::new(fence_tests::fence_program());
        command.arg("migrate").env_clear().env("DATABASE_URL", db.url());
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
        within("a batch commits", async {
            // The log ends early if the server has committed the last batch of a killed command.
            while log.next_line().await.unwrap().is_some_and(|it| !it.starts_with("importing")) {}
        })
        .await;
        child.kill().await.unwrap();
        progress.push(db.int(IMPORTED).await);
    }
    assert!(progress.is_sorted() && progress[0] > 0, "{progress:?}");
    assert_same_as_one_import(&db).await;
    progress
}

/// Each importer has a thread, as it would have a process. On one thread, the conversion of
/// batches would delay the start-up queries of the others, up to their timeout on a busy machine.
async fn several_importers_share_it<D: TestDb>(db: D) {
    load_many(&db).await;
    let import = async || {
        let mut progress = Vec::new();
        admin(db.pool()).await.import(|rows| progress.push(rows)).await.unwrap();
        assert!(progress.is_sorted(), "{progress:?}");
        assert_eq!(db.int(FINISHED).await, 1);
    };
    let runtime = Handle::current();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| runtime.block_on(import()));
        }
        for _ in 0..2 {
            scope.spawn(|| drop(runtime.block_on(upgrade(&db))));
        }
    });
    assert_same_as_one_import(&db).await;
}

/// Among many importers, a batch can time out in the queue for their lock. A missing table makes it
/// fail without a wait.
async fn a_failed_batch_is_an_error_unless_another_importer_has_stored_it<D: TestDb>(db: D) {
    load_many(&db).await;
    let (admin, runtime) = (admin(db.pool()).await, Handle::current());
    let rename = async |from: &str, to: &str| {
        db.sql(format!("ALTER TABLE fenced_job_{from} RENAME TO fenced_job_{to}")).await;
    };
    rename("requests", "hidden").await;
    let error = admin.import(|_| ()).await.unwrap_err();
    assert!(error.to_string().contains("fenced_job_requests"), "{error}");
    rename("hidden", "requests").await;

    let mut progress = Vec::new();
    let overtake = |rows: u64| {
        if progress.is_empty() {
            block_in_place(|| {
                runtime.block_on(admin.import(|_| ())).unwrap();
                runtime.block_on(rename("requests", "hidden"));
            });
        }
        progress.push(rows.cast_signed());
    };
    admin.import(overtake).await.unwrap();
    assert!(matches!(progress[..], [..MANY_ROWS, MANY_ROWS]), "{progress:?}");
}

/// The session stands for other importers, which together hold the lock for longer than a lease
/// query would wait.
async fn it_outlasts_the_lock_timeout<D: TestDb>(db: D) {
    load(&db, 6).await;
    apply_steps(&db).await;
    let (admin, mut other, log) =
        (admin(db.pool()).await, db.connect("other").await, Log::default());
    D::run(&mut other, "BEGIN; UPDATE fenced_job_import SET imported_rows = 0").await.unwrap();
    let unlock = within("the import retries", async {
        while !log.contains("the import could not get a lock") {
            sleep(Duration::from_millis(20)).await;
        }
        D::run(&mut other, "COMMIT").await.unwrap();
    });
    tokio::join!(unlock, async { log.of(admin.import(|_| ())).await.unwrap() });
    assert_eq!(unfinished(&admin).await, UNFINISHED);
}

async fn assert_unavailable<DB: Backend>(admin: &Admin<DB>, cause: &str) {
    let (lease, all) = (&LeaseName::new("given_up").unwrap(), &Selector::all());
    let errors = [
        admin.status(&StatusQuery::new()).await.err(),
        admin.counts(&StatusQuery::new()).await.err(),
        admin.jobs(all).await.err(),
        admin.lease(lease).await.err(),
        admin.unfinished(&UnfinishedQuery::new()).await.err(),
        admin.trigger(lease, None, "why").await.err(),
        admin.rerun(lease, None, "2021", "why").await.err(),
        admin.retry(all, "why", |_| ()).await.err(),
        admin.dismiss(lease, None, None, "why").await.err(),
        admin.retire(lease, None, "why").await.err(),
    ];
    for (at, error) in errors.into_iter().enumerate() {
        let names_it =
            |it: &Error| it.kind() == ErrorKind::Schema && it.to_string().contains(cause);
        assert!(error.as_ref().is_some_and(names_it), "call {at}: {error:?}");
    }
    admin.pause(lease, "why").await.unwrap();
    admin.resume(lease, "why").await.unwrap();
}

async fn the_status_waits_for_it<D: TestDb>(db: D) {
    load(&db, 6).await;
    let admin = admin(db.pool()).await;
    assert_unavailable(&admin, "migration 8").await;
    assert!(admin.import(|_| ()).await.unwrap_err().to_string().contains("migration 8"));
    apply_steps(&db).await;
    assert_unavailable(&admin, "import").await;
    let fence = builder(&db).build().await.unwrap();
    fence.run(token_of("plain")).await.unwrap();

    let mut progress = Vec::new();
    admin.import(|rows| progress.push(rows)).await.unwrap();
    assert_eq!(progress.last(), Some(&22));
    assert_eq!(unfinished(&admin).await, UNFINISHED);
}

/// Without the import, `failed` would be a new job, and skip the period that it owes.
async fn assert_retried<D: TestDb>(db: &D) {
    let retried = "SELECT step, attempt FROM effects
                   WHERE lease = 'failed' AND work_key LIKE '2023%' ORDER BY 1";
    assert_eq!(lines(db, retried).await, ["debit 1", "done 2"]);
}

async fn a_scheduler_or_a_run_imports_first<D: TestDb>(db: D) {
    for is_scheduler in [true, false] {
        let (db, log) = (db.another().await, Log::default());
        load(&db, 6).await;
        apply_steps(&db).await;
        let work = async {
            let fence = builder(&db).build().await.unwrap();
            match is_scheduler {
                true => fence.scheduler().job(|| bill("failed")).stepped().step().await,
                false => catch_up(&fence).await,
            }
        };
        log.of(within("the job runs", work)).await;
        assert!(log.contains("fence_runtime::migrate"));
        assert_retried(&db).await;
    }
}

async fn a_role_that_may_not_import_waits<D: TestDb>(db: D) {
    load(&db, 6).await;
    apply_steps(&db).await;
    let tables = ["schedules", "names", "spans", "work", "steps"];
    let own = tables.map(|it| format!("SELECT, INSERT, UPDATE, DELETE ON fenced_job_{it}"));
    let mut grants = Vec::from_iter(own.iter().map(String::as_str).chain(GRANTS));
    grants.push("SELECT ON fenced_job_import");
    grants.push("INSERT ON effects");
    let (user, pool) = create_user(&db, &grants).await;
    let fence = fence_tests::builder(pool).build().await.unwrap();
    assert_scheduler_logs::<D>(&fence, "import").await;
    let error = fence.run(bill("failed")).await.unwrap_err().to_string();
    assert!(error.contains("import"), "{error}");
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_schedules").await, 0);

    admin(db.pool()).await.import(|_| ()).await.unwrap();
    catch_up(&fence).await;
    assert_retried(&db).await;
    drop_user(&db, &user).await;
}

async fn an_unreadable_row_becomes_a_rejected_job<D: TestDb>(db: D) {
    let damage = [
        ("crashed", "checkpoint = 'garbage'"),
        ("edited", "checkpoint = ''"),
        ("given_up", "checkpoint = replace(checkpoint, 'settled 1', 'settled 9999999991')"),
        ("left", "checkpoint = replace(checkpoint, 'span ', 'span x')"),
        ("rerun", "checkpoint = substr(checkpoint, 1, 80)"),
    ];
    load(&db, 6).await;
    for (lease, change) in damage {
        let row = format!("lease_name = '{lease}' AND unit = 'schedule'");
        db.sql(format!("UPDATE fenced_job_state SET {change} WHERE {row}")).await;
    }
    let fence = upgrade(&db).await;
    let (admin, leases) = (fence.admin(), damage.map(|(lease, _)| lease));
    let scheduler = fence.scheduler().each(move || async move { Ok::<_, Error>(leases) }, bill);
    within("the others run", scheduler.job(|| bill("failed")).stepped().step()).await;
    assert_retried(&db).await;
    for lease in leases {
        let error = fence.run(bill(lease)).await.unwrap_err();
        assert!(!error.is_skipped(), "{lease}: {error}");
        let report = admin.lease(&lease.parse().unwrap()).await.unwrap().unwrap();
        let job = report.jobs.iter().find(|it| it.schedule.is_some()).unwrap();
        let cause = job.cause.as_deref().unwrap();
        assert!(cause.starts_with("rejected: ") && cause.contains("retire"), "{lease}: {cause}");
        assert!(job.health <= Health::Failing, "{job:?}");
    }
    assert_eq!(lines(&db, "SELECT DISTINCT lease FROM effects WHERE format = 7").await, ["failed"]);
    assert!(unfinished(&admin).await.iter().any(|it| it == UNFINISHED[0]));

    admin.retire(&"edited".parse().unwrap(), None, "reset").await.unwrap();
    let error = fence.run(bill("edited")).await.unwrap_err();
    assert!(error.is_skipped(), "{error}");
}

async fn the_sql_can_be_applied_twice<D: TestDb>(db: D) {
    for format in [5, 6] {
        let db = db.another().await;
        load(&db, format).await;
        let frozen = old_rows(&db).await;
        apply_steps(&db).await;
        apply_steps(&db).await;
        db.try_sql("SELECT revision FROM fenced_job_state").await.unwrap_err();
        assert_eq!(db.int(FINISHED).await, 0);
        admin(db.pool()).await.import(|_| ()).await.unwrap();
        let rows = imported(&db).await;
        apply_steps(&db).await;
        upgrade(&db).await;
        assert_migrated(&db).await;
        assert_eq!((old_rows(&db).await, imported(&db).await), (frozen, rows));
    }
}

async fn the_new_tables_get_the_grants_of_the_old<D: TestDb>(db: D) {
    load(&db, 6).await;
    let tables = "fenced_job_leases, fenced_job_receipts, fenced_job_done, fenced_job_state,
                  fenced_job_requests, fenced_job_history, fenced_job_steps, effects";
    let write = format!("SELECT, INSERT, UPDATE, DELETE ON {tables}");
    let (service, pool) = create_user(&db, &[&write]).await;
    let (reader, reading) = create_user(&db, &[&format!("SELECT ON {tables}")]).await;
    let (plain, _) = create_user(&db, &GRANTS).await;
    apply_steps(&db).await;

    fence_tests::builder(pool).build().await.unwrap().run(bill("rerun")).await.unwrap();
    assert_eq!(unfinished(&admin(&reading).await).await, UNFINISHED);
    for (user, grants) in [(service, 24), (reader, 6), (plain, 0)] {
        let granted = format!(
            "SELECT count(*) FROM information_schema.role_table_grants WHERE grantee = '{user}'
             AND table_name ~ '_(schedules|names|live_names|spans|work|import)$'"
        );
        assert_eq!(db.int(granted).await, grants);
        drop_user(&db, &user).await;
    }
}

/// The fixture's records have expired.
async fn completion_records_are_pruned_only_after_it<D: TestDb>(db: D) {
    const RECORDS: &str = "SELECT count(*) FROM fenced_job_done WHERE work_key < '2022'";
    load(&db, 6).await;
    let before = db.int(RECORDS).await;
    apply_steps(&db).await;
    builder(&db).build().await.unwrap().prune().await.unwrap();
    assert_eq!(db.int(RECORDS).await, before);

    let fence = upgrade(&db).await;
    fence.run(bill("failed")).await.unwrap();
    fence.prune().await.unwrap();
    assert!(db.int(RECORDS).await < before);
}
