//! `.session_pooler()` behind the wrong PgBouncer, and behind one with few server connections.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Error, Fence};
use fence_tests::{
    app::{RUNS, count, eventually, insert, on},
    conformance,
    jobs::job,
    parked::{HOUR, OFTEN},
    proxy::Route,
    servers::{PostgresDb, TestDb},
};
use sqlx::{
    ConnectOptions,
    postgres::{PgConnectOptions, PgPoolOptions},
};
use tokio::net::{TcpListener, TcpStream};

conformance! { on pgbouncer:
    two_transaction_poolers_on_one_port_are_rejected,
    renewal_keeps_a_connection_in_a_small_pool,
    renewal_keeps_its_old_connection_in_a_small_pool,
}

/// Sends each new connection to the other process, so that two probes never meet.
async fn alternating(processes: &[PgConnectOptions; 2]) -> PgConnectOptions {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let through = processes[0].through(listener.local_addr().unwrap().port());
    let servers = processes.each_ref().map(Route::server);
    tokio::spawn(async move {
        for server in servers.iter().cycle() {
            let mut client = listener.accept().await.unwrap().0;
            let mut server = TcpStream::connect(server).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    through
}

async fn two_transaction_poolers_on_one_port_are_rejected(db: PostgresDb) {
    let tracking = ["server_round_robin = 0", "server_round_robin = 0\n; the second process"];
    let plain = [
        "server_round_robin = 0\nmax_prepared_statements = 0",
        "server_round_robin = 0\nmax_prepared_statements = 0\n; the second process",
    ];
    for (settings, cache) in [(tracking, 100), (tracking, 0), (plain, 100)] {
        let processes = settings.map(|it| db.through_pgbouncer(it));
        let options = alternating(&processes).await.statement_cache_capacity(cache);
        let builder = Fence::builder(PgPoolOptions::new().connect_lazy_with(options));
        let error = builder.session_pooler().migrate().build().await.unwrap_err();
        assert!(error.to_string().contains("transaction mode"), "{settings:?}: {error}");
        for process in processes {
            let session = "SELECT concat(current_setting('default_transaction_read_only'),
                current_setting('fence.probe', true))";
            let session = on::<PostgresDb>(&mut process.connect().await.unwrap(), session).await;
            assert_eq!(session.unwrap().text().unwrap(), "off", "{settings:?}");
        }
    }
}

async fn renewal_keeps_a_connection_in_a_small_pool(db: PostgresDb) {
    run_in_a_small_pool(db, PgPoolOptions::new()).await;
}

/// The login that should replace the renewal connection waits in the pooler's queue with the job's.
async fn renewal_keeps_its_old_connection_in_a_small_pool(db: PostgresDb) {
    run_in_a_small_pool(db, PgPoolOptions::new().max_lifetime(Duration::from_millis(1))).await;
}

/// The service has two of the four server connections, and renewal the third. Lease queries and the
/// job's transactions take turns on the last.
async fn run_in_a_small_pool(db: PostgresDb, pool: PgPoolOptions) {
    db.sql(RUNS).await;
    let (db, mut service) = (Arc::new(db), Vec::new());
    let options = db.through_pgbouncer("pool_mode = session");
    for _ in 0..2 {
        service.push(options.connect().await.unwrap());
        on::<PostgresDb>(service.last_mut().unwrap(), "SELECT 1").await.unwrap();
    }
    let builder = Fence::builder(pool.connect_lazy_with(options));
    let fence = builder.session_pooler().migrate().build().await.unwrap();
    let connected = "SELECT count(*) FROM pg_stat_activity
                     WHERE datname = current_database() AND query = 'SELECT 1'";
    assert_eq!(db.int(connected).await, 3, "renewal has its connection before a job starts");

    let view = db.clone();
    let slow = job("small pool", move |ctx| {
        Box::pin(async move {
            for run in [2, 3] {
                let mut tx = ctx.begin().await?;
                insert::<PostgresDb>(&mut tx, run).await.unwrap();
                let renewed = "SELECT renewed_at::text FROM fenced_job_leases";
                let before = view.text(renewed).await;
                eventually("it is renewed", async || view.text(renewed).await != before).await;
                tx.commit().await?;
                ctx.check().await?;
            }
            Ok::<_, Error>(())
        })
    });
    fence.run(slow.ttl(HOUR).renew(OFTEN)).await.unwrap();
    assert_eq!((count(&*db, 2).await, count(&*db, 3).await), (1, 1));
    fence.shutdown(Duration::ZERO).await;
}
