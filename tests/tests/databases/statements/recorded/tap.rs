//! Collects what a pool's connections send: with a proxy before a server, and a trace on SQLite.

use std::{
    cell::RefCell,
    collections::HashMap,
    ffi::{CStr, c_int, c_uint, c_void},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use fence_tests::{
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, PostgresDb, SqliteDb, TestDb},
};
use libsqlite3_sys as sqlite;
use sqlx::{Pool, Sqlite, mysql::MySqlSslMode, pool::PoolOptions, postgres::PgSslMode};
use tokio::runtime::Handle;

use super::wire::{Decoder, MySqlDecoder, PgDecoder};
use crate::settable_clock::{Now, Settable, replace_julianday};

/// One message to a server, or one statement on SQLite.
#[derive(Clone, PartialEq)]
pub struct Message {
    pub connection: u64,
    pub sql: String,
}

pub struct Tap {
    source: Box<dyn Fn() -> Vec<Message>>,
    /// The test's own runtime, whose clock moves.
    pub runtime: Handle,
}

impl Tap {
    fn new(source: impl Fn() -> Vec<Message> + 'static) -> Self {
        Self { source: Box::new(source), runtime: Handle::current() }
    }

    /// What was sent since the previous call, in order.
    pub fn take(&self) -> Vec<Message> {
        (self.source)()
    }
}

pub trait Tapped: Settable {
    /// A pool whose connections have this clock or else the real one, and its tap.
    async fn tap(&self, now: Option<&Now>) -> (Pool<Self::Db>, Tap);
}

impl Tapped for PostgresDb {
    async fn tap(&self, now: Option<&Now>) -> (Pool<Self::Db>, Tap) {
        let options = options(self, now).await;
        behind_proxy::<Self, PgDecoder>(options.ssl_mode(PgSslMode::Disable)).await
    }
}

impl Tapped for InnoDb {
    async fn tap(&self, now: Option<&Now>) -> (Pool<Self::Db>, Tap) {
        // This proxy comes before the clock's, which rewrites the statements.
        let options = options(self, now).await;
        behind_proxy::<Self, MySqlDecoder>(options.ssl_mode(MySqlSslMode::Disabled)).await
    }
}

async fn options<D: Settable>(db: &D, now: Option<&Now>) -> ConnectOptionsOf<D::Db> {
    match now {
        Some(now) => (*db.install(now).await.connect_options()).clone(),
        None => db.options("recorded"),
    }
}

async fn behind_proxy<D: TestDb, W: Decoder>(options: ConnectOptionsOf<D::Db>) -> (Pool<D::Db>, Tap)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let proxy = Proxy::to(options.server()).await.unwrap();
    proxy.record();
    let pool = PoolOptions::new().connect_lazy_with(options.through(proxy.port()));
    let connections = RefCell::new(HashMap::<u64, (W, Vec<u8>)>::new());
    let tap = Tap::new(move || {
        let mut connections = connections.borrow_mut();
        let mut messages = Vec::new();
        for (connection, bytes) in proxy.take_recorded() {
            let (decoder, unread) = connections.entry(connection).or_default();
            unread.extend(bytes);
            while let Some(length) = decoder.length(unread).filter(|it| *it <= unread.len()) {
                let packet = Vec::from_iter(unread.drain(..length));
                messages.extend(decoder.decode(&packet).map(|sql| Message { connection, sql }));
            }
        }
        messages
    });
    (pool, tap)
}

/// What the trace of one connection to SQLite needs.
struct Trace {
    connection: u64,
    messages: &'static Mutex<Vec<Message>>,
}

impl Tapped for SqliteDb {
    async fn tap(&self, now: Option<&Now>) -> (Pool<Sqlite>, Tap) {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        let now: Option<&'static Now> = now.map(|now| &*Box::leak(Box::new(now.clone())));
        let messages: &'static Mutex<Vec<Message>> = Box::leak(Box::default());
        let options = PoolOptions::<Sqlite>::new().after_connect(move |conn, _| {
            Box::pin(async move {
                if let Some(now) = now {
                    replace_julianday(conn, now).await?;
                }
                let mut handle = conn.lock_handle().await?;
                let trace = Trace { connection: CONNECTIONS.fetch_add(1, Relaxed), messages };
                let trace = Box::into_raw(Box::new(trace)).cast();
                let db = handle.as_raw_handle().as_ptr();
                let event = sqlite::SQLITE_TRACE_STMT as c_uint;
                // SAFETY: the connection is locked, and the trace is never freed.
                unsafe { sqlite::sqlite3_trace_v2(db, event, Some(note_statement), trace) };
                Ok(())
            })
        });
        let tap = Tap::new(move || std::mem::take(&mut *messages.lock().unwrap()));
        (options.connect_lazy_with(self.options("recorded")), tap)
    }
}

unsafe extern "C" fn note_statement(
    _: c_uint,
    trace: *mut c_void,
    statement: *mut c_void,
    text: *mut c_void,
) -> c_int {
    // SAFETY: SQLite passes the leaked `Trace`, a running statement, and a C string.
    unsafe {
        let Trace { connection, messages } = *trace.cast::<Trace>();
        let text = CStr::from_ptr(text.cast());
        // The text is a comment if SQLite itself runs the statement, as in a trigger.
        if text == CStr::from_ptr(sqlite::sqlite3_sql(statement.cast())) {
            let expanded = sqlite::sqlite3_expanded_sql(statement.cast());
            let mut sql = CStr::from_ptr(expanded).to_string_lossy().into_owned();
            sqlite::sqlite3_free(expanded.cast());
            // A value that is bound must not look like one that is written in.
            let parameters = sqlite::sqlite3_bind_parameter_count(statement.cast());
            if parameters > 0 {
                sql += &format!("/* {parameters} bound */");
            }
            messages.lock().unwrap().push(Message { connection, sql });
        }
    }
    0
}
