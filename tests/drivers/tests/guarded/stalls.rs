//! A holder that freezes in `COPY FROM STDIN`, where the server's idle timeout does not apply.

use fence_runtime::{Revocation, sqlx::PgPool};
use fence_tests::jobs::token_of;
use sqlx::{Connection, Executor, PgConnection};

use super::*;

fence_tests::conformance! { on postgres:
    a_scheduler_ends_the_copy_of_a_guard,
    a_revocation_ends_the_copy_of_a_fenced_transaction,
    without_the_privilege_the_status_names_the_session,
    the_copy_of_a_dropped_closure_is_ended,
}

const COPY: &str = "COPY payouts FROM STDIN";

async fn a_scheduler_ends_the_copy_of_a_guard(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let other = &rig.db.fence().await;
    let yearly = Work::every(HOUR * 24 * 365, Duration::ZERO);
    let frozen = payout(|ctx, _| {
        Box::pin(ctx.guarded(async move |guard| {
            let mut conn = PgConnection::connect(rig.db.url()).await?;
            let mut tx = conn.begin().await?;
            tx.execute(guard.sql()).await?;
            let mut copy = tx.copy_in_raw(COPY).await?;
            copy.send(b"1\n".as_slice()).await?;
            rig.db.sql("UPDATE fenced_job_leases SET leased_until = now()").await;
            tokio::select! {
                () = other.scheduler().job(|| token_of(LEASE).work(yearly.clone())).run() => {}
                () = eventually("the takeover", || rig.is_done()) => {}
            }
            copy.finish().await?;
            anyhow::Ok(tx.commit().await?)
        }))
    });
    assert!(rig.fence.run(frozen).await.unwrap_err().is_lost());
    assert_eq!(rig.paid().await, "");
}

/// A COPY that waits for its client ignores a cancellation.
async fn the_copy_of_a_dropped_closure_is_ended(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let conn = &mut PgConnection::connect(rig.db.url()).await.unwrap();
    let dropped = payout(|ctx, _| {
        Box::pin(async move {
            let copying = ctx.guarded(async |guard| {
                conn.execute(format!("BEGIN; {}", guard.sql()).as_str()).await?;
                let _copy = conn.copy_in_raw(COPY).await?;
                std::future::pending().await
            });
            tokio::select! {
                ended = copying => ended,
                _ = rig.session_where("query LIKE 'COPY%'") => Ok(()),
            }
        })
    });
    assert!(rig.fence.run(dropped).await.unwrap_err().is_uncommitted());
}

/// Awaits `meanwhile` in the middle of a COPY.
fn copying<'j>(meanwhile: impl Future<Output = ()> + Send + 'j) -> Payout<'j> {
    payout(|ctx, _| {
        Box::pin(ctx.complete(async move |tx| {
            let mut copy = tx.connection().copy_in_raw(COPY).await?;
            copy.send(b"1\n".as_slice()).await?;
            meanwhile.await;
            copy.finish().await?;
            Ok(())
        }))
    })
}

async fn a_revocation_ends_the_copy_of_a_fenced_transaction(db: PostgresDb) {
    let rig = Rig::new(db, Driver::Tokio).await;
    let frozen = copying(async {
        let revoked =
            rig.fence.admin().revoke(&LEASE.parse().unwrap(), Duration::from_secs(30), "why").await;
        assert_eq!(revoked.unwrap(), Revocation::Complete { fence_token: 2 });
    });
    rig.fence.run(frozen).await.unwrap_err();
    assert_eq!(rig.paid().await, "");
}

async fn without_the_privilege_the_status_names_the_session(db: PostgresDb) {
    let rig = Rig::new(db, Driver::Tokio).await;
    let role = rig.db.text("SELECT current_database() || '_observer'").await.unwrap();
    let create = format!(
        "CREATE ROLE {role} LOGIN PASSWORD 'test' IN ROLE pg_monitor;
         GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}"
    );
    rig.db.sql(create).await;
    let options = rig.db.options("observer").username(&role).password("test");
    let other = Fence::builder(PgPool::connect_lazy_with(options)).build().await.unwrap();
    let lease = LEASE.parse().unwrap();
    let blockers = async || other.admin().lease(&lease).await.unwrap().unwrap().blocking_sessions;
    let frozen = copying(async {
        let stalled = "query LIKE 'COPY%' AND state_change < now() - interval '5 seconds'";
        let session = rig.session_where(stalled).await;
        assert_eq!(blockers().await, [0_i64; 0], "the lease is still held");
        let revoked = other.admin().revoke(&lease, Duration::ZERO, "why").await.unwrap();
        assert_eq!(revoked, Revocation::Draining { fence_token: 1 });
        assert!(other.run(token_of(LEASE)).await.unwrap_err().is_contended());
        assert_eq!(blockers().await, [session]);
        let mut status = std::process::Command::new(fence_tests::fence_program());
        let status = status.arg("status").env("DATABASE_URL", rig.db.url()).output().unwrap();
        let status = String::from_utf8(status.stdout).unwrap();
        assert!(status.contains(&format!("blocked by database session {session}")), "{status}");
    });
    rig.fence.run(frozen).await.unwrap();
    assert_eq!(blockers().await, [0_i64; 0]);
    rig.db.sql(format!("DROP OWNED BY {role}; DROP ROLE {role}")).await;
}
