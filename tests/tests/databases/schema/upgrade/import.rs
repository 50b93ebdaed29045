//! The import of format 6: interrupted, concurrent, unfinished, and with damaged rows.

use std::{
    fmt::Debug,
    mem::replace,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Admin, Error, ErrorKind, admin::Health};
use fence_tests::{
    conformance,
    cut::cut,
    servers::TestDb,
    stepper::{LIMIT, within},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    runtime::Handle,
    sync::mpsc::unbounded_channel,
    time::sleep,
};
use tracing::{Event, Subscriber, field::Field, instrument::WithSubscriber};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt},
};

use super::{
    Log, admin, apply_steps, assert_migrated, assert_rejected, builder,
    format_6::{UNFINISHED, bill, catch_up, old_rows, unfinished, upgrade},
    lines, load, load_migrated,
    roles::{GRANTS, create_user, drop_user},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_resumes_after_a_crash_in_each_batch,
    it_resumes_after_the_command_is_killed_in_each_batch,
    several_importers_share_it,
    a_failed_batch_is_an_error_unless_another_importer_has_stored_it,
    build_finishes_it_and_reports_wait_for_it,
    an_unreadable_row_becomes_a_rejected_job,
    the_sql_can_be_applied_twice,
}

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: a_role_that_may_not_import_is_told }
    use super::a_role_that_may_not_import_is_told;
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

/// Builds a fence without `.migrate()`. `progress` gets the number of imported rows, at the start
/// and after each batch.
async fn import<D: TestDb>(
    db: &D,
    progress: impl FnMut(u64) + Send + 'static,
) -> Result<(), Error> {
    struct Progress<F>(Mutex<F>);
    impl<S: Subscriber, F: FnMut(u64) + Send + 'static> Layer<S> for Progress<F> {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            event.record(&mut |field: &Field, value: &dyn Debug| {
                if event.metadata().target() == "fence_runtime::migrate" && field.name() == "rows" {
                    self.0.lock().unwrap()(format!("{value:?}").parse().unwrap());
                }
            });
        }
    }
    fence_tests::log::capture();
    let subscriber = tracing_subscriber::registry().with(Progress(Mutex::new(progress)));
    builder(db).response_timeout(LIMIT).build().with_subscriber(subscriber).await.map(drop)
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
    import(&other, drop).await.unwrap();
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
        let so_far = commits[0];
        let (sender, mut progress) = unbounded_channel();
        let mut importing = Box::pin(import(&db, move |rows| _ = sender.send(rows)));
        tokio::select! {
            biased;
            _started = progress.recv() => tokio::select! {
                biased;
                _committed = progress.recv() => {}
                ended = cut(points, importing) => ended.unwrap_or(Ok(())).unwrap(),
            },
            ended = &mut importing => ended.unwrap(),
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
        let mut so_far = 0;
        import(&db, move |rows| assert!(rows >= replace(&mut so_far, rows))).await.unwrap();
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
    rename(&db, "requests", "hidden").await;
    let error = import(&db, drop).await.unwrap_err();
    assert!(error.to_string().contains("fenced_job_requests"), "{error}");
    rename(&db, "hidden", "requests").await;

    let (db, runtime) = (Arc::new(db), Handle::current());
    let mut other = Some(db.clone());
    let overtake = move |rows| {
        let Some(db) = other.take_if(|_| rows > 0) else { return };
        let finish = async {
            import(&*db, drop).await.unwrap();
            rename(&*db, "requests", "hidden").await;
        };
        let runtime = &runtime;
        std::thread::scope(|scope| drop(scope.spawn(move || runtime.block_on(finish))));
    };
    import(&*db, overtake).await.unwrap();
    assert_eq!(db.int(IMPORTED).await, MANY_ROWS);
    db.sql("SELECT 1 FROM fenced_job_hidden").await;
}

async fn rename<D: TestDb>(db: &D, from: &str, to: &str) {
    db.sql(format!("ALTER TABLE fenced_job_{from} RENAME TO fenced_job_{to}")).await;
}

/// The session stands for other importers, which together hold the lock for longer than a lease
/// query would wait.
async fn it_outlasts_the_lock_timeout<D: TestDb>(db: D) {
    load(&db, 6).await;
    apply_steps(&db).await;
    let (mut other, log) = (db.connect("other").await, Log::default());
    D::run(&mut other, "BEGIN; UPDATE fenced_job_import SET imported_rows = 0").await.unwrap();
    let unlock = within("the import retries", async {
        while !log.contains("the import could not get a lock") {
            sleep(Duration::from_millis(20)).await;
        }
        D::run(&mut other, "COMMIT").await.unwrap();
    });
    tokio::join!(unlock, async { log.of(builder(&db).build()).await.unwrap() });
    assert_eq!(unfinished(&admin(db.pool()).await).await, UNFINISHED);
}

/// Without the import, `failed` would be a new job, and skip the period that it owes.
async fn assert_retried<D: TestDb>(db: &D) {
    let retried = "SELECT step, attempt FROM effects
                   WHERE lease = 'failed' AND work_key LIKE '2023%' ORDER BY 1";
    assert_eq!(lines(db, retried).await, ["debit 1", "done 2"]);
}

async fn build_finishes_it_and_reports_wait_for_it<D: TestDb>(db: D) {
    load_migrated(&db, 6).await;
    let error = Admin::builder(db.pool().clone()).build().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Schema && error.to_string().contains("import"), "{error}");
    assert_eq!(builder(&db).doctor().await.unwrap().errors, [error.to_string()]);

    let fence = builder(&db).build().await.unwrap();
    assert_eq!(unfinished(&admin(db.pool()).await).await, UNFINISHED);
    catch_up(&fence).await;
    assert_retried(&db).await;
}

async fn a_role_that_may_not_import_is_told<D: TestDb>(db: D) {
    load_migrated(&db, 6).await;
    let (user, pool) = create_user(&db, &[&GRANTS[..], &["INSERT ON effects"]].concat()).await;
    assert_rejected(fence_tests::builder(pool.clone()), "run `fence migrate` as their owner").await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_schedules").await, 0);

    upgrade(&db).await;
    catch_up(&fence_tests::builder(pool).build().await.unwrap()).await;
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
        import(&db, drop).await.unwrap();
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
                  fenced_job_requests, fenced_job_history, fenced_job_steps,
                  fenced_job_generations, effects";
    let write = format!("SELECT, INSERT, UPDATE, DELETE ON {tables}");
    let (service, pool) = create_user(&db, &[&write]).await;
    let (reader, reading) = create_user(&db, &[&format!("SELECT ON {tables}")]).await;
    let (plain, _) = create_user(&db, &GRANTS[..3]).await;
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
