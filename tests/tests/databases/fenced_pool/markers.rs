//! Which sessions have a marker, and the markers' names, which later releases must keep.

use fence_tests::parked::renewals;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_drain_spares_other_leases_tables_and_databases,
    an_attach_works_beside_renewals_at_every_isolation_level,
    the_markers_keep_their_names,
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb:
        the_33rd_session_is_rejected,
        a_read_only_server_rejects_an_attach,
    }
}

async fn a_drain_spares_other_leases_tables_and_databases<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let prefixed = db.builder(db.pool().clone()).table_prefix("other_").build().await.unwrap();
    let elsewhere = db.another().await;
    let a = PoolOwner::start(&fence, LEASE).await.unwrap();
    let mut stale = attached(&db, &a).await;
    let mut others = Vec::new();
    for (db, fence, lease) in [
        (&db, &fence, "Sync"),
        (&db, &prefixed, LEASE),
        (&elsewhere, &setup(&elsewhere).await, LEASE),
    ] {
        let owner = PoolOwner::start(fence, lease).await.unwrap();
        others.push((attached(db, &owner).await, owner));
    }
    stale.ok(WRITE).await;

    let _b = take_over(&db, LEASE).await;
    stale.run(WRITE).await.unwrap_err();
    for (session, _) in &mut others {
        session.ok(WRITE).await;
    }
}

/// The same session attaches more often than MySQL has markers.
async fn an_attach_works_beside_renewals_at_every_isolation_level<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let (sender, attach) = tokio::sync::oneshot::channel();
    let owner = job(LEASE, |ctx| {
        Box::pin(async {
            sender.send(ctx.attach_sql()?).unwrap();
            std::future::pending::<Result<(), Error>>().await
        })
    });
    let run = tokio::spawn(fence.run(owner.fenced_pool().ttl(HOUR).renew(OFTEN / 25)));
    let attach = attach.await.unwrap();
    let mut session = db.session("attached").await;
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        let scope = if D::NAME == "mysql" { "" } else { "CHARACTERISTICS AS" };
        session.ok(format!("SET SESSION {scope} TRANSACTION ISOLATION LEVEL {level}")).await;
        for _ in 0..100 {
            session.ok(&attach).await;
        }
        renewals(&fence, LEASE, 1).await;
    }
    assert!(!run.is_finished());
}

async fn the_markers_keep_their_names<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let session = attached(&db, &a).await;
    let holder = if D::NAME == "postgres" {
        "SELECT pid FROM pg_locks, fenced_job_leases l WHERE locktype = 'advisory'
            AND mode = 'ShareLock' AND objsubid = 1 AND (classid::bigint << 32 | objid::bigint)
                = hashtextextended('sync', l.tableoid::bigint)"
            .to_owned()
    } else {
        let database = db.text("SELECT DATABASE()").await.unwrap();
        let name = format!("`{database}`.fenced_job_leases/sync");
        let hash = uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_OID, name.as_bytes());
        format!("SELECT IS_USED_LOCK('fence:{}:0')", hash.simple())
    };
    assert_eq!(db.int(holder).await, i64::from(session.pid()));
}

async fn the_33rd_session_is_rejected(db: InnoDb) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let mut sessions = Vec::new();
    for _ in 0..32 {
        sessions.push(attached(&db, &a).await);
    }
    let error = db.session("late").await.run(&a.attach).await.unwrap_err();
    assert!(error.message.contains("this job has 32 sessions already"), "{error}");

    let _b = take_over(&db, LEASE).await;
    for session in &mut sessions {
        session.run(WRITE).await.unwrap_err();
    }
}

/// Markers are not replicated, and a privileged user can write despite `read_only`.
async fn a_read_only_server_rejects_an_attach(db: InnoDb) {
    let db = db.started_with(&[]).await;
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    db.sql("SET GLOBAL read_only = ON").await;
    let error = db.session("attached").await.run(&a.attach).await.unwrap_err();
    assert!(error.message.contains("the server is read-only"), "{error}");
}
