//! The test's triggers: on which tables they are, and that they never outlive the test in effect.

use fence_runtime::Protect;
use fence_tests::{
    app::on,
    stepper::Gate,
    users::{drop_user, login, new_user},
};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_panic_leaves_no_trigger,
    the_services_triggers_and_protections_keep_working,
    odd_names_get_a_trigger,
    a_table_that_setup_replaces_gets_a_trigger,
    a_table_that_the_job_creates_is_tested,
    a_large_table_needs_no_exemption,
    a_blocked_table_fails_the_test,
    a_blocked_removal_is_reported_and_spares_no_other_table,
    a_missing_privilege_fails_the_test,
    a_second_test_of_one_database_fails,
}

mod postgres_only {
    use super::*;

    conformance! { on postgres:
        partitions_schemas_and_truncate_are_seen,
        the_writers_role_and_settings_do_not_matter,
        a_table_that_rejects_the_alter_is_tested,
        the_last_value_of_a_sequence_stays_the_same,
    }
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: insert_ids_and_row_counts_stay_the_same }
}

mod binary_log {
    use super::*;

    conformance! { on mysql: the_error_names_the_setting }

    async fn the_error_names_the_setting(db: InnoDb) {
        let db = db.started_with(&["--log-bin=binlog"]).await;
        let failure = test_as_user(&App::new(&db).await, |_| String::from("DO 1")).await;
        assert!(failure.contains("`log_bin_trust_function_creators = 1`"), "{failure}");
    }
}

/// Tests a job that makes this write through the service's pool, after a fenced one.
async fn test_write<D: TestDb>(app: &App<'_, D>, write: &str, exempt: &str) -> Option<String> {
    let before = objects(app.db).await;
    let port = || -> TestJob<D> {
        let (service, write) = (app.db.pool().clone(), write.to_owned());
        job(LEASE, move |ctx| {
            Box::pin(async move {
                writes_through_the_pool::<D>(ctx, service.clone()).await?;
                Ok(through::<D>(&service, write).await.map(drop)?)
            })
        })
    };
    let test = assert_fenced(&app.fence, async || Ok(()), || port().fenced_pool());
    let failure = failure_of(test.except(exempt)).await;
    assert_eq!(objects(app.db).await, before);
    failure
}

/// The job panics while its transaction locks a table.
async fn a_panic_leaves_no_trigger<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let failure = app.test(|ctx, _| {
        Box::pin(async {
            let mut tx = ctx.fenced_pool().await?.begin().await?;
            D::run(&mut tx, INSERT).await?;
            std::mem::forget(tx);
            panic!("a bug in the job")
        })
    });
    assert_eq!(failure.await.unwrap(), "a bug in the job");

    let before = objects(&db).await;
    let mut calls = 0;
    let setup = async || {
        calls += 1;
        assert!(calls == 1, "a bug in the setup");
        Ok(())
    };
    let test = assert_fenced(&app.fence, setup, || app.job(writes_through_the_pool::<D>));
    assert_eq!(failure_of(test).await.unwrap(), "a bug in the setup");
    assert_eq!(objects(&db).await, before);
}

async fn the_services_triggers_and_protections_keep_working<D: TestDb>(db: D) {
    App::new(&db).await;
    db.sql("CREATE TABLE ledger (n integer)").await;
    db.sql(match D::NAME {
        "postgres" => format!(
            "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN {AUDIT}; RETURN NULL; END';
             CREATE TRIGGER own AFTER INSERT ON entries FOR EACH ROW EXECUTE FUNCTION audit()"
        ),
        _ => format!("CREATE TRIGGER own AFTER INSERT ON entries FOR EACH ROW {AUDIT}"),
    })
    .await;
    let builder = db.builder(db.pool().clone()).protect(Protect::table("ledger").lease(LEASE));
    let app = App { db: &db, fence: builder.build().await.unwrap() };
    app.passes(|ctx, service| {
        Box::pin(async move {
            const BOOK: &str = "INSERT INTO ledger VALUES (1)";
            writes_through_the_pool::<D>(ctx, service.clone()).await?;
            through::<D>(&service, BOOK).await.unwrap_err();
            ctx.complete(async |tx| Ok(on::<D>(tx.executor(), BOOK).await.map(drop)?)).await
        })
    })
    .await;
    assert_eq!(db.int("SELECT count(*) FROM audit, ledger").await, 4);
}

async fn odd_names_get_a_trigger<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let quote = if D::NAME == "postgres" { "\"" } else { "`" };
    let long = "x".repeat(63);
    let names = ["Order Items", "it's \"a\" `b` \\ $$ {c}; --", "größe.表", "select", &long];
    let quoted =
        names.map(|name| format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2))));
    for table in &quoted {
        db.sql(format!("CREATE TABLE {table} (n integer)")).await;
    }
    let write = quoted.map(|table| format!("INSERT INTO {table} VALUES (1)")).join("; ");
    let failure = test_write(&app, &write, "select").await.unwrap();
    for name in names {
        let shown = format!("{:?} with", format!(".{name}"));
        assert_eq!(failure.contains(&shown[1..]), name != "select", "{name}: {failure}");
    }
}

async fn a_table_that_setup_replaces_gets_a_trigger<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let setup = async || {
        db.sql("DROP TABLE audit; CREATE TABLE audit (n integer)").await;
        Ok(())
    };
    // Only the run after the takeover, which follows the second `setup`, makes this write.
    let logs_its_errors: Port<D> = |ctx, service| {
        Box::pin(async move {
            if ctx.check().await.is_err() {
                through::<D>(&service, AUDIT).await?;
            }
            writes_through_the_pool::<D>(ctx, service).await
        })
    };
    fence_tests::witness::real_time(&db, Duration::from_secs(1)).await;
    let port = || app.job(logs_its_errors).on_lost(fence_runtime::OnLost::Signal);
    let failure = failure_of(assert_fenced(&app.fence, setup, port)).await.unwrap();
    assert!(failure.contains("takeover") && failure.contains(".audit\""), "{failure}");
}

async fn a_table_that_the_job_creates_is_tested<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let creates: Port<D> = |ctx, service| {
        Box::pin(async move {
            writes_through_the_pool::<D>(ctx, service.clone()).await?;
            through::<D>(&service, "CREATE TABLE IF NOT EXISTS reports (n integer)").await?;
            Ok(through::<D>(&service, "INSERT INTO reports VALUES (1)").await.map(drop)?)
        })
    };
    let test = assert_fenced(&app.fence, async || Ok(()), || app.job(creates));
    assert!(failure_of(test).await.unwrap().contains(".reports\" with"));
}

async fn a_large_table_needs_no_exemption<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    db.sql(format!("INSERT INTO audit VALUES {}", ["(1)"; 50].join(", "))).await;
    db.sql("CREATE TABLE events AS SELECT a.n FROM audit a, audit b, audit c").await;
    app.passes(writes_through_the_pool::<D>).await;
}

/// On PostgreSQL, a reader would not block a trigger's creation, but would block its removal.
async fn a_blocked_table_fails_the_test<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let mut reader = db.session("reader").await;
    reader.ok("BEGIN").await;
    reader.ok(COUNT).await;
    let before = objects(&db).await;
    let test = assert_fenced(&app.fence, async || Ok(()), || app.job(forgets_a_repository::<D>));
    let failure = failure_of(test).await.unwrap();
    assert!(failure.contains(".entries\" got no trigger"), "{failure}");
    assert!(failure.contains("end its transaction"), "{failure}");
    reader.ok("COMMIT").await;
    assert_eq!(objects(&db).await, before);
    assert_eq!(db.int(COUNT).await, 0);
}

async fn a_blocked_removal_is_reported_and_spares_no_other_table<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let before = objects(&db).await;
    let mut reader = db.session("reader").await;
    let gate = Gate::new("the job");
    let waits = || {
        let gate = gate.clone();
        app.job(forgets_a_repository::<D>).after(async move { gate.stop().await })
    };
    let block = async {
        gate.reached().await;
        reader.ok("BEGIN").await;
        reader.ok("SELECT count(*) FROM audit").await;
        gate.open();
    };
    let test = failure_of(assert_fenced(&app.fence, async || Ok(()), waits));
    let failure = tokio::join!(test, block).0.unwrap();
    assert!(failure.contains("unfenced") && failure.contains(".audit\" remains"), "{failure}");
    let triggers = "SELECT count(*) FROM information_schema.triggers
                    WHERE event_object_table = 'entries' AND event_object_schema";
    let schema = if D::NAME == "postgres" { "current_schema()" } else { "DATABASE()" };
    assert_eq!(db.int(format!("{triggers} = {schema}")).await, 0);

    reader.ok("COMMIT").await;
    assert_fenced(&app.fence, async || Ok(()), || app.job(writes_through_the_pool::<D>)).await;
    assert_eq!(objects(&db).await, before);
}

/// Returns the failure of a sound port, for a new user whose privileges `change` has changed.
async fn test_as_user<D: TestDb>(app: &App<'_, D>, change: impl Fn(&str) -> String) -> String {
    let db = app.db;
    let user = new_user(db, 20).await;
    db.sql(change(&user)).await;
    let pool = PoolOptions::new().connect_lazy_with(login(db, &user, "first"));
    let limited = App { db, fence: db.verifier(pool).build().await.unwrap() };
    let failure = limited.test(writes_through_the_pool::<D>).await.unwrap();
    limited.fence.shutdown(Duration::ZERO).await;
    drop_user(db, &user).await;
    failure
}

async fn a_missing_privilege_fails_the_test<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let (change, remedy): (fn(&str) -> String, _) = match D::NAME {
        "postgres" => (
            |user| format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {user}"),
            "owns the tables",
        ),
        _ => (|user| format!("REVOKE TRIGGER ON * FROM {user}"), "has TRIGGER"),
    };
    let failure = test_as_user(&app, change).await;
    assert!(failure.contains(".audit\" got no trigger") && failure.contains(remedy), "{failure}");
}

async fn a_second_test_of_one_database_fails<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let gate = Gate::new("the first job");
    let waits = || {
        let gate = gate.clone();
        app.job(forgets_a_repository::<D>).after(async move { gate.stop().await })
    };
    let first = failure_of(assert_fenced(&app.fence, async || Ok(()), waits));
    let second = async {
        gate.reached().await;
        let sound = || app.job(writes_through_the_pool::<D>);
        let failure = failure_of(assert_fenced(&app.fence, async || Ok(()), sound)).await;
        gate.open();
        failure
    };
    let (first, second) = tokio::join!(first, second);
    assert!(first.unwrap().contains(".audit\""));
    assert!(second.unwrap().contains("Give each test its own database"));
}

async fn partitions_schemas_and_truncate_are_seen(db: PostgresDb) {
    let app = App::new(&db).await;
    db.sql(
        "CREATE SCHEMA logs; CREATE TABLE logs.events (n integer) PARTITION BY LIST (n);
         CREATE TABLE events_1 PARTITION OF logs.events DEFAULT;
         CREATE VIEW audits AS TABLE audit; CREATE MATERIALIZED VIEW totals AS TABLE audit",
    )
    .await;
    for (write, table) in [
        ("INSERT INTO logs.events VALUES (1)", "logs.events"),
        ("INSERT INTO events_1 VALUES (1)", "public.events_1"),
        ("TRUNCATE audit", "public.audit"),
        ("DELETE FROM audits WHERE false", "public.audit"),
    ] {
        let failure = test_write(&app, write, "").await.unwrap();
        assert!(failure.contains(&format!("table {table:?} with {write:?}")), "{failure}");
    }
    assert_eq!(test_write(&app, "INSERT INTO events_1 VALUES (1)", "logs.events").await, None);
}

async fn the_writers_role_and_settings_do_not_matter(db: PostgresDb) {
    let app = App::new(&db).await;
    let user = new_user(&db, 1).await;
    db.sql(format!("GRANT INSERT ON audit TO {user}")).await;
    for setting in [&format!("ROLE {user}"), "session_replication_role = replica"] {
        let write = format!("SET LOCAL {setting}; SET LOCAL search_path = public; {AUDIT}");
        let failure = test_write(&app, &write, "").await.unwrap();
        assert!(failure.contains("an unfenced write changed table \"public.audit\""), "{failure}");
    }
    drop_user(&db, &user).await;
}

/// The event trigger rejects it as TimescaleDB does for a hypertable.
async fn a_table_that_rejects_the_alter_is_tested(db: PostgresDb) {
    let app = App::new(&db).await;
    db.sql(
        "CREATE TABLE chunk () INHERITS (audit);
         CREATE FUNCTION reject() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN
            RAISE feature_not_supported; END';
         CREATE EVENT TRIGGER hypertable ON ddl_command_start WHEN TAG IN ('ALTER TABLE')
            EXECUTE FUNCTION reject()",
    )
    .await;
    app.passes(writes_through_the_pool::<PostgresDb>).await;
    app.fails(forgets_a_repository::<PostgresDb>).await;
}

async fn the_last_value_of_a_sequence_stays_the_same(db: PostgresDb) {
    let app = App::new(&db).await;
    db.sql("CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY (START 70))").await;
    app.passes(|ctx, _| {
        Box::pin(async {
            let mut conn = ctx.fenced_pool().await?.acquire().await?;
            let insert = sqlx::query_scalar("INSERT INTO orders DEFAULT VALUES RETURNING id");
            let id: i64 = insert.fetch_one(&mut *conn).await?;
            let last: i64 = sqlx::query_scalar("SELECT lastval()").fetch_one(&mut *conn).await?;
            assert_eq!(last, id);
            Ok(())
        })
    })
    .await;
}

/// The triggers insert into a table with AUTO_INCREMENT. Any trigger hides `LAST_INSERT_ID(expr)`
/// in the response to an UPDATE, which the manual lists.
async fn insert_ids_and_row_counts_stay_the_same(db: InnoDb) {
    async fn results(pool: &sqlx::MySqlPool) -> sqlx::Result<Vec<[u64; 3]>> {
        let mut conn = pool.acquire().await?;
        let mut results = Vec::new();
        for statement in [
            "TRUNCATE orders",
            "INSERT INTO orders VALUES (), ()",
            INSERT,
            "INSERT INTO orders VALUES (70, 0)",
            "INSERT INTO orders (n) SELECT 1 UNION SELECT 2",
            "UPDATE orders SET n = 5",
            "INSERT INTO orders VALUES (70, 0) ON DUPLICATE KEY UPDATE n = 9",
            "INSERT INTO orders VALUES (2, 0) ON DUPLICATE KEY UPDATE n = LAST_INSERT_ID(id)",
            "INSERT INTO orders (n) VALUES (LAST_INSERT_ID()), (LAST_INSERT_ID())",
            "DELETE FROM orders WHERE n = 2",
        ] {
            let done = sqlx::query(statement).execute(&mut *conn).await?;
            let last = sqlx::query_scalar("SELECT LAST_INSERT_ID()").fetch_one(&mut *conn).await?;
            results.push([done.last_insert_id(), done.rows_affected(), last]);
        }
        // The first has the ID of whatever the session has inserted before.
        Ok(results.split_off(1))
    }

    let app = App::new(&db).await;
    db.sql("CREATE TABLE orders (id int AUTO_INCREMENT PRIMARY KEY, n int)").await;
    let expected = results(db.pool()).await.unwrap();
    let port = || -> TestJob<InnoDb> {
        let expected = expected.clone();
        job(LEASE, |ctx| {
            Box::pin(async move {
                assert_eq!(results(&ctx.fenced_pool().await?).await?, expected);
                Ok(())
            })
        })
    };
    assert_fenced(&app.fence, async || Ok(()), || port().fenced_pool()).await;
}
