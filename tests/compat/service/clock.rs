//! Pools whose database clock stands still until `Command::Clock` sets it.

use std::{
    ffi::c_int,
    sync::atomic::{AtomicI64, Ordering::SeqCst},
    time::Duration,
};

use anyhow::Result;
use fence_runtime::jiff::Timestamp;
use libsqlite3_sys as sqlite;
use sqlx::{
    MySqlPool, SqlitePool,
    mysql::{MySqlConnectOptions, MySqlSslMode},
    pool::PoolOptions,
    sqlite::SqliteConnectOptions,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Seconds since 1970.
pub static NOW: AtomicI64 = AtomicI64::new(0);

/// Replaces the function `julianday`.
pub fn sqlite(url: &str) -> Result<SqlitePool> {
    unsafe extern "C" fn julian_day(
        call: *mut sqlite::sqlite3_context,
        _: c_int,
        _: *mut *mut sqlite::sqlite3_value,
    ) {
        let day = NOW.load(SeqCst) as f64 / 86_400.0 + 2_440_587.5;
        // SAFETY: SQLite passes a valid context.
        unsafe { sqlite::sqlite3_result_double(call, day) }
    }
    let pool = PoolOptions::<sqlx::Sqlite>::new().after_connect(|conn, _| {
        Box::pin(async move {
            let mut handle = conn.lock_handle().await?;
            // SAFETY: the connection is locked.
            let code = unsafe {
                sqlite::sqlite3_create_function_v2(
                    handle.as_raw_handle().as_ptr(),
                    c"julianday".as_ptr(),
                    1,
                    sqlite::SQLITE_UTF8,
                    std::ptr::null_mut(),
                    Some(julian_day),
                    None,
                    None,
                    None,
                )
            };
            assert_eq!(code, sqlite::SQLITE_OK);
            Ok(())
        })
    });
    let options = url.parse::<SqliteConnectOptions>()?.busy_timeout(Duration::from_secs(60));
    Ok(pool.connect_lazy_with(options))
}

/// A built-in function cannot be replaced, so a proxy writes the time into each query.
pub async fn mysql(url: &str) -> Result<MySqlPool> {
    let direct: MySqlConnectOptions = url.parse()?;
    let server = (direct.get_host().to_owned(), direct.get_port());
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let through = direct.host("127.0.0.1").port(listener.local_addr()?.port());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, server.clone()));
        }
    });
    Ok(MySqlPool::connect_lazy_with(through.ssl_mode(MySqlSslMode::Disabled)))
}

async fn forward(mut client: TcpStream, server: (String, u16)) -> std::io::Result<()> {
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
                let now = Timestamp::from_second(NOW.load(SeqCst)).unwrap();
                let now = match text.contains("CREATE PROCEDURE") {
                    // The handover creates this function.
                    true => "simulated_time()".to_owned(),
                    false => now.strftime("'%Y%m%d%H%M%S'").to_string(),
                };
                packet = text.replace("UTC_TIMESTAMP(6)", &now).into();
            }
            to_server.write_all(&[&header.to_le_bytes(), &*packet].concat()).await?;
        }
    };
    tokio::select! {
        ended = rewrite => ended,
        ended = tokio::io::copy(&mut results, &mut to_client) => ended.map(drop),
    }
}
