//! A session takes two logins, which must not keep pools from taking turns on a full server.

use fence_tests::users::{connections_of, drop_user, login, new_user};

use super::*;

conformance! { on postgres, mysql, mariadb: a_slow_hook_runs_once_and_frees_the_first_login }

mod postgres_only {
    use super::*;

    conformance! { on postgres:
        pools_take_turns_at_the_connection_limit,
        a_session_first_sends_the_setting_of_the_probe,
    }
}

async fn pools_take_turns_at_the_connection_limit(db: PostgresDb) {
    setup(&db).await;
    let user = new_user(&db, 20).await;
    db.sql(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {user}")).await;
    let options = login(&db, &user, "first");
    let builder = |pool| db.verifier(pool).keeper_options(db.options("keeper"));
    let fence = Service::<PostgresDb>::new(PoolOptions::new(), options, builder).await;
    let pools = [fence.owner("a").await.unwrap(), fence.owner("b").await.unwrap()];
    let pools = pools.each_ref().map(PoolOwner::pool);
    let _held = [pools[0].acquire().await.unwrap(), pools[1].acquire().await.unwrap()];
    // The first logins are closed by now, but the server may still count them.
    let busy = format!(
        "SELECT count(*) FROM pg_stat_activity
         WHERE usename = '{user}' AND query IN ('', ';') AND state_change > now() - interval '1s'"
    );
    eventually("the first logins are gone", async || db.int(&busy).await == 0).await;

    // There is room for one more session, but not for both of its logins.
    let limit = connections_of(&db, &user).await + 1;
    db.sql(format!("ALTER ROLE {user} CONNECTION LIMIT {limit}")).await;
    let write = async |pool: &PoolOf<PostgresDb>| {
        let mut conn = pool.acquire().await.unwrap();
        PostgresDb::send(&mut conn, WRITE).await.unwrap();
        conn.close().await.unwrap();
    };
    tokio::join!(write(&pools[0]), write(&pools[1]));
    assert_eq!(db.int(READ).await, 2);
    drop_user(&db, &user).await;
}

async fn a_slow_hook_runs_once_and_frees_the_first_login<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    create_table(&db).await;
    let armed = std::sync::Arc::new(std::sync::Mutex::new(None::<Gate>));
    let hooked = armed.clone();
    let settings = PoolOptions::<D::Sqlx>::new().after_connect(move |_, _| {
        let gate = hooked.lock().unwrap().take();
        Box::pin(async move {
            if let Some(gate) = gate {
                gate.stop().await;
            }
            Ok(())
        })
    });
    let (proxy, options) = Proxy::before(&db, "a").await;
    let builder = |pool| db.builder(pool).keeper_options(db.options("keeper"));
    let fence = Service::<D>::new(settings, options, builder).await;
    let a = fence.owner(LEASE).await.unwrap();
    let pool = a.pool();
    let _held = pool.acquire().await.unwrap();

    let in_hook = Gate::new("after_connect");
    *armed.lock().unwrap() = Some(in_hook.clone());
    let logins = proxy.connections();
    let ends = if D::NAME == "postgres" { "pg_terminate_backend" } else { "CHAIN RELEASE" };
    proxy.set_at(ends, Mode::Pass);
    let slow_hook = async {
        in_hook.reached().await;
        eventually("the first login is ended", async || !proxy.is_armed()).await;
        in_hook.open();
    };
    tokio::join!(through::<D>(&pool, WRITE), slow_hook).0.unwrap();
    assert_eq!(proxy.connections() - logins, 2);
}

/// Some poolers keep a client on one session from its first SET, and so pass the probe of `build`.
async fn a_session_first_sends_the_setting_of_the_probe(db: PostgresDb) {
    create_table(&db).await;
    let (proxy, fence) = Service::behind_proxy(&db).await;
    let a = fence.owner(LEASE).await.unwrap();
    let pool = a.pool();
    let _held = pool.acquire().await.unwrap();
    proxy.record();
    through::<PostgresDb>(&pool, WRITE).await.unwrap();

    let session = proxy.recorded().into_iter().find(|sent| sent.contains(WRITE)).unwrap();
    let (before_attach, _) = session.split_once("BEGIN").unwrap();
    assert!(before_attach.contains("SET fence.probe = on"), "{session}");
}
