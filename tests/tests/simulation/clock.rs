//! Replaces the clock of each database with one that stands still until a test sets it.

use std::{
    ffi::c_int,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
};

use fence_tests::{
    proxy::Route,
    servers::{InnoDb, PostgresDb, SqliteDb, TestDb},
};
use libsqlite3_sys as sqlite;
use sqlx::{Pool, SqliteConnection, mysql::MySqlSslMode, pool::PoolOptions};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Seconds since 1970.
pub type Now = Arc<AtomicI64>;

pub trait Settable: TestDb {
    /// A pool whose connections have the clock.
    async fn install(&self, now: &Now) -> Pool<Self::Db>;

    /// Stores the time for a clock that is read from a table.
    fn sync(&self, _now: i64) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Moves the clock. On MySQL and MariaDB, procedures must see the new time before queries do.
    /// Otherwise a replica could find a job due, and acquire a lease that has already expired.
    fn move_clock(&self, now: &Now, seconds: i64) -> impl Future<Output = ()> + Send {
        async move {
            self.sync(now.load(SeqCst) + seconds).await;
            now.fetch_add(seconds, SeqCst);
        }
    }
}

impl Settable for SqliteDb {
    async fn install(&self, now: &Now) -> Pool<sqlx::Sqlite> {
        let now: &'static Now = Box::leak(Box::new(now.clone()));
        let options = PoolOptions::<sqlx::Sqlite>::new()
            .after_connect(move |conn, _| Box::pin(replace_julianday(conn, now)));
        options.connect_lazy_with(self.options("simulated"))
    }
}

/// Gives the clock to one connection to SQLite.
pub async fn replace_julianday(conn: &mut SqliteConnection, now: &'static Now) -> sqlx::Result<()> {
    unsafe extern "C" fn julian_day(
        call: *mut sqlite::sqlite3_context,
        _: c_int,
        _: *mut *mut sqlite::sqlite3_value,
    ) {
        // SAFETY: the user data is the static clock below.
        unsafe {
            let now = (*sqlite::sqlite3_user_data(call).cast::<AtomicI64>()).load(SeqCst);
            sqlite::sqlite3_result_double(call, now as f64 / 86_400.0 + 2_440_587.5);
        }
    }
    let mut handle = conn.lock_handle().await?;
    // SAFETY: the connection is locked, and the clock is never freed.
    let code = unsafe {
        sqlite::sqlite3_create_function_v2(
            handle.as_raw_handle().as_ptr(),
            c"julianday".as_ptr(),
            1,
            sqlite::SQLITE_UTF8,
            Arc::as_ptr(now).cast_mut().cast(),
            Some(julian_day),
            None,
            None,
            None,
        )
    };
    assert_eq!(code, sqlite::SQLITE_OK);
    Ok(())
}

impl Settable for PostgresDb {
    async fn install(&self, _: &Now) -> Pool<sqlx::Postgres> {
        let name = self.text("SELECT current_database()::text").await.unwrap();
        self.sql("CREATE TABLE k AS SELECT 0::bigint AS now").await;
        for function in ["clock_timestamp", "statement_timestamp"] {
            self.sql(format!(
                "CREATE FUNCTION public.{function}() RETURNS timestamptz LANGUAGE plpgsql AS
                   'BEGIN RETURN (SELECT to_timestamp(now) FROM public.k); END'
                   SET jit = off"
            ))
            .await;
        }
        self.sql(format!("ALTER DATABASE {name} SET search_path = public, pg_catalog")).await;
        self.pool_as("simulated", 4)
    }

    async fn sync(&self, now: i64) {
        self.sql(format!("UPDATE k SET now = {now}")).await;
    }
}

/// A built-in function cannot be replaced, so a proxy writes the time into each query. In a
/// stored procedure, it writes a function that reads the time from a table.
impl Settable for InnoDb {
    async fn install(&self, now: &Now) -> Pool<sqlx::MySql> {
        self.sql(
            "CREATE TABLE k (now bigint); INSERT INTO k VALUES (0);
             CREATE FUNCTION simulated_time() RETURNS datetime READS SQL DATA
                RETURN (SELECT TIMESTAMPADD(SECOND, now, '1970-01-01') FROM k)",
        )
        .await;
        let (direct, now) = (self.options("simulated"), now.clone());
        let (listener, server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), direct.server());
        let through = direct.through(listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server.clone(), now.clone()));
            }
        });
        PoolOptions::new().connect_lazy_with(through.ssl_mode(MySqlSslMode::Disabled))
    }

    async fn sync(&self, now: i64) {
        self.sql(format!("UPDATE k SET now = {now}")).await;
    }
}

async fn forward(mut client: TcpStream, server: String, now: Now) -> std::io::Result<()> {
    const CLOCK: &str = "UTC_TIMESTAMP(6)";
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((mut queries, mut to_client), (mut results, mut to_server)) =
        (client.split(), server.split());
    let rewrite = async {
        loop {
            let header = queries.read_u32_le().await?;
            let mut packet = vec![0; header as usize & 0xff_ffff];
            queries.read_exact(&mut packet).await?;
            if let Ok(text) = str::from_utf8(&packet) {
                // Of the same length.
                let time = jiff::Timestamp::from_second(now.load(SeqCst)).unwrap();
                let time = match text.contains("CREATE PROCEDURE") {
                    true => "simulated_time()".to_owned(),
                    false => time.strftime("'%Y%m%d%H%M%S'").to_string(),
                };
                packet = text.replace(CLOCK, &time).into();
            }
            to_server.write_all(&[&header.to_le_bytes(), &*packet].concat()).await?;
        }
    };
    tokio::select! {
        ended = rewrite => ended,
        ended = tokio::io::copy(&mut results, &mut to_client) => ended.map(drop),
    }
}
