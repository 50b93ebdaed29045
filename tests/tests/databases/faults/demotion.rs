//! A MySQL or MariaDB server becomes read-only, and the service's user may write despite that.

use std::time::Duration;

use fence_runtime::{Error, Fence, Work};
use fence_tests::{
    app::{RUNS, count, eventually},
    conformance,
    jobs::{job, token_of},
    owner::{Act, Owner},
    parked::{HOUR, Parked},
    proxy::Proxy,
    servers::{InnoDb, TestDb},
    stepper::{Gate, processes},
};
use sqlx::MySqlPool;

use super::{drop_user, login, new_user};

conformance! { on mysql, mariadb: a_demoted_server_gets_no_write, doctor_names_the_privilege }

/// The cases share a server of their own. Each uses connections from before the demotion.
async fn a_demoted_server_gets_no_write(db: InnoDb) {
    let db = db.started_with(&[]).await;
    db.sql(RUNS).await;
    open_connections_are_rejected(&db).await;
    a_commit_behind_the_demotion_is_unknown(&db).await;
    a_completion_record_waits_for_a_primary(&db).await;
    a_batch_behind_the_demotion_costs_no_attempt(&db).await;
    migrating_creates_no_routine(&db).await;
}

/// On a replica, the primary's own CREATE would later stop the replication.
async fn migrating_creates_no_routine(db: &InnoDb) {
    db.sql("DROP PROCEDURE IF EXISTS fence_start_v1; SET GLOBAL read_only = 1").await;
    let error = db.builder(db.pool().clone()).build().await.unwrap_err();
    assert!(error.to_string().contains("read-only"), "{error}");
    let created = "SELECT count(*) FROM information_schema.ROUTINES \
                   WHERE ROUTINE_NAME = 'fence_start_v1'";
    assert_eq!(db.int(created).await, 0);
}

async fn writer(db: &InnoDb, lease: &str, row: i64) -> Owner {
    let mut owner = Owner::start(db, lease, lease).await.unwrap();
    owner.ok(Act::Begin(Default::default())).await;
    owner.ok(Act::Sql(format!("INSERT INTO runs VALUES ({row}, 'new', 0)"))).await;
    owner
}

async fn open_connections_are_rejected(db: &InnoDb) {
    let (mut begins, mut commits) = (writer(db, "begins", 2).await, writer(db, "commits", 3).await);
    begins.ok(Act::Commit).await;
    let (acquires, renews) = (db.fence().await, db.fence().await);
    assert_eq!(acquires.run(token_of("acquires")).await.unwrap(), 1);
    let held = Parked::start(&renews, "renews", Duration::from_secs(5)).await;
    db.sql("SET GLOBAL read_only = 1").await;

    let error = commits.run(Act::Commit).await.unwrap_err();
    assert!(error.code == "RolledBack" && error.message.contains("read-only"), "{error}");
    let error = begins.run(Act::Begin(Default::default())).await.unwrap_err();
    assert!(error.message.contains("read-only"), "{error}");
    let error = acquires.run(token_of("acquires")).await.unwrap_err();
    assert!(error.to_string().contains("read-only"), "{error}");
    held.lost().await;
    assert_eq!((count(db, 3).await, db.fence_token("acquires").await), (0, 1));

    db.sql("SET GLOBAL read_only = 0").await;
    assert_eq!(acquires.run(token_of("acquires")).await.unwrap(), 2);
}

/// A switchover tool blocks commits first, and then demotes the server.
async fn a_commit_behind_the_demotion_is_unknown(db: &InnoDb) {
    let (mut late, mut tool) = (writer(db, "late", 4).await, db.session("tool").await);
    tool.ok("FLUSH TABLES WITH READ LOCK").await;
    let (id, commit) = (late.pid(), late.start_act(Act::Commit));
    let sessions = processes(db.is_mariadb());
    let waits =
        format!("SELECT count(*) FROM {sessions} WHERE ID = {id} AND STATE LIKE 'Waiting%lock'");
    eventually("the commit waits", async || db.int(&waits).await == 1).await;
    tool.ok("SET GLOBAL read_only = 1; UNLOCK TABLES").await;
    let error = commit.answer().await.unwrap_err();
    assert!(error.code == "Unknown" && error.message.contains("became read-only"), "{error}");
    db.sql("SET GLOBAL read_only = 0").await;
}

async fn a_completion_record_waits_for_a_primary(db: &InnoDb) {
    let ((proxy, builder), gate) =
        (Proxy::before_pool(db, 1).await, Gate::new("before it returns"));
    let inside = gate.clone();
    let returns = job("returns", |_| {
        Box::pin(async move {
            inside.stop().await;
            Ok::<_, Error>(())
        })
    });
    let fence = builder.build().await.unwrap();
    let run = tokio::spawn(fence.run(returns.ttl(HOUR).work(Work::once("key"))));
    gate.reached().await;
    db.sql("SET GLOBAL read_only = 1").await;
    let before = proxy.connections();
    gate.open();
    eventually("it reconnects", async || proxy.connections() > before || run.is_finished()).await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 0);
    db.sql("SET GLOBAL read_only = 0").await;
    run.await.unwrap().unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 1);
}

async fn a_batch_behind_the_demotion_costs_no_attempt(db: &InnoDb) {
    let (proxy, builder) = Proxy::before_pool(db, 1).await;
    let fence = builder.default_ttl(HOUR).build().await.unwrap();
    let (lease, work) = ("batch".parse().unwrap(), crate::schedule::yearly().max_attempts(1));
    fence.admin().pause_unknown_lease(&lease, "until it is registered").await.unwrap();
    let scheduler = fence.scheduler().poll_interval(Duration::from_millis(20));
    tokio::spawn(scheduler.job(move || token_of("batch").work(work.clone())).run());
    let is_one = async |sql: &str| eventually(sql, async || db.int(sql).await == 1).await;
    is_one("SELECT count(*) FROM fenced_job_schedules").await;
    // The demotion follows the COMMIT of the acquire.
    proxy.rewrite("; COMMIT;", "; COMMIT; SET GLOBAL read_only = 1;");
    db.sql("UPDATE fenced_job_leases SET paused = NULL WHERE lease_name = 'batch'").await;
    is_one("SELECT @@read_only + 0").await;
    let connections = proxy.connections();
    eventually("it reconnects", async || proxy.connections() > connections).await;
    proxy.rewrite_nothing();
    db.sql("SET GLOBAL read_only = 0").await;
    is_one("SELECT count(*) FROM fenced_job_done WHERE lease_name = 'batch'").await;
}

async fn doctor_names_the_privilege(db: InnoDb) {
    drop(db.fence().await);
    let user = new_user(&db, 20).await;
    let warning = async || {
        let pool = MySqlPool::connect_lazy_with(login(&db, &user, "first"));
        let found = Fence::builder(pool).doctor().await.unwrap();
        found.warnings.into_iter().find(|it| it.contains("`read_only`"))
    };
    assert_eq!(warning().await, None);
    let privilege = if db.is_mariadb() { "READ_ONLY ADMIN" } else { "CONNECTION_ADMIN" };
    db.sql(format!("GRANT {privilege} ON *.* TO {user}")).await;
    assert!(warning().await.unwrap().contains(privilege));
    drop_user(&db, &user).await;
}
