//! Opening and closing connections.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Fence, TxOptions};
use fence_tests::{
    app::{eventually, on},
    conformance,
    jobs::job,
    proxy::Route,
    servers::{InnoDb, PostgresDb, SqliteFile, TestDb},
};
use sqlx::{
    pool::PoolOptions,
    postgres::PgPoolOptions,
    sqlite::{SqliteConnectOptions, SqlitePool},
};
use tokio::net::{TcpSocket, TcpStream};

use super::{connecting_with, drop_user, login, new_user, write};

conformance! { on postgres:
    build_waits_for_a_late_server,
    direct_options_follow_a_rotated_password,
    a_read_outlives_the_idle_timeout_of_transactions,
}

mod innodb {
    fence_tests::conformance! { on mysql, mariadb: the_server_counts_no_aborted_connection }
    use super::the_server_counts_no_aborted_connection;
}

mod file {
    fence_tests::conformance! { on sqlite: any_file_name_opens, a_long_busy_timeout_is_capped }
    use super::{a_long_busy_timeout_is_capped, any_file_name_opens};
}

async fn build_waits_for_a_late_server(db: PostgresDb) {
    // Bound but not listening: connections are refused.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let options = db.options("a").through(socket.local_addr().unwrap().port());
    let build = |seconds| {
        let pool = PgPoolOptions::new().acquire_timeout(Duration::from_secs(seconds));
        Fence::builder(pool.connect_lazy_with(options.clone())).migrate().build()
    };
    let patient = tokio::spawn(build(60));
    let error = build(2).await.unwrap_err().to_string();
    assert!(error.contains("refused") && error.contains("127.0.0.1"), "{error}");
    assert!(!patient.is_finished());
    let (listener, server) = (socket.listen(16).unwrap(), db.options("a").server());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&server).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    write::<PostgresDb>(&patient.await.unwrap().unwrap(), "SELECT 1").await.unwrap();
}

async fn direct_options_follow_a_rotated_password(db: PostgresDb) {
    let user = new_user(&db, 10).await;
    let current = Arc::new(Mutex::new(login(&db, &user, "first").application_name("first")));
    let source = current.clone();
    let builder = Fence::builder(db.pool().clone()).migrate();
    let fence = builder.direct_with(move || source.lock().unwrap().clone()).build().await.unwrap();
    db.sql(format!("ALTER ROLE {user} PASSWORD 'second'")).await;
    *current.lock().unwrap() = login(&db, &user, "second").application_name("second");
    for pid in db.view().pids("first").await {
        db.view().terminate(pid).await;
    }
    for _ in 0..2 {
        let name = write::<PostgresDb>(&fence, "SELECT current_setting('application_name')").await;
        assert_eq!(name.unwrap(), "second");
    }
    assert!(db.view().pids("first").await.is_empty());
    drop_user(&db, &user).await;
}

async fn a_read_outlives_the_idle_timeout_of_transactions(db: PostgresDb) {
    let builder = db.builder(db.pool_as("a", 1)).default_ttl(Duration::from_secs(5));
    let (fence, view) = (builder.build().await.unwrap(), db.view().clone());
    let reads = job("job", move |ctx| {
        Box::pin(async move {
            let read = ctx.read().await?;
            // A younger transaction is the clock: the server ends it after the default timeout.
            let mut tx =
                ctx.begin_with(TxOptions::new().idle_limit(Duration::from_secs(5))).await?;
            let pid = on::<PostgresDb>(tx.executor(), PostgresDb::PID).await.unwrap().int() as i32;
            eventually("the server ends it", async || !view.pids("a").await.contains(&pid)).await;
            tx.rollback().await;
            read.close().await
        })
    });
    fence.run(reads.ttl(Duration::from_secs(300))).await.unwrap();
}

async fn the_server_counts_no_aborted_connection(db: InnoDb) {
    let db = db.started_with(&[]).await;
    fence_tests::witness::real_time_without_server(Duration::from_secs(2)).await;
    let status = if db.is_mariadb() { "information_schema" } else { "performance_schema" };
    let aborted = format!(
        "SELECT VARIABLE_VALUE FROM {status}.global_status WHERE VARIABLE_NAME = 'Aborted_clients'"
    );
    let before = db.int(&aborted).await;
    let soon = Duration::from_millis(1);
    // Who closes how many of the three connections: the pool's limits, or a transaction's.
    for (pool, left) in [
        (PoolOptions::new().idle_timeout(soon), 1),
        (PoolOptions::new().max_lifetime(soon), 1),
        (PoolOptions::new(), 2),
    ] {
        let fence = db.builder(pool.connect_lazy_with(db.options("a"))).build().await.unwrap();
        let commits = job("job", |ctx| {
            let options = TxOptions::new().idle_limit(Duration::from_secs(3));
            Box::pin(async move { ctx.begin_with(options).await?.commit().await })
        });
        fence.run(commits).await.unwrap();
        eventually("idle ones close", async || db.view().pids("a").await.len() <= left).await;
        drop(fence);
        eventually("all close", async || db.view().pids("a").await.is_empty()).await;
    }
    assert_eq!(db.int(&aborted).await, before);
}

async fn any_file_name_opens(db: SqliteFile) {
    let uri = format!("file:{}", db.folder().join("a b.db").display());
    let mut names = vec![uri.into(), db.folder().join("100% [a]#.db")];
    // On Windows, the folder already starts with a drive, and no name can contain a `?`.
    if cfg!(unix) {
        // Relative, because the first part of the name is what makes no URL.
        names.push(format!("C:\\data\\app-{}.db", std::process::id()).into());
        names.push(db.folder().join("100% [a]?cache=shared#.db"));
    }
    for name in names {
        let options = SqliteConnectOptions::new().filename(&name).create_if_missing(true);
        let fence = db.builder(SqlitePool::connect_lazy_with(options)).build().await.unwrap();
        let written = write::<SqliteFile>(&fence, "SELECT 'yes'").await;
        fence.shutdown(Duration::ZERO).await;
        _ = std::fs::remove_file(&name);
        assert_eq!(written.unwrap(), "yes");
    }
}

async fn a_long_busy_timeout_is_capped(db: SqliteFile) {
    let pool = connecting_with::<SqliteFile>("PRAGMA busy_timeout = 60000");
    let fence = db.builder(pool.connect_lazy_with(db.options("a"))).build().await.unwrap();
    let busy = write::<SqliteFile>(&fence, "SELECT timeout FROM pragma_busy_timeout").await;
    assert_eq!(busy.unwrap(), "15000");
}
