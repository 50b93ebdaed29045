//! SQLite: a file in a temporary directory, in either journal mode.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use sqlx::{
    ConnectOptions, Pool, Sqlite, SqliteConnection, SqlitePool,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions},
};
use tokio::sync::Mutex;

use super::{TestDb, raise_file_limit, run_id};
use crate::stepper::{self, Answer, Answers, Session, View};

/// A SQLite file of one test in WAL mode: readers and the writer do not block each other.
pub type SqliteDb = SqliteFile;

/// Opens a SQLite file with a rollback journal, SQLite's own default: a reader blocks the
/// writer's COMMIT.
pub enum SqliteRollbackDb {}

impl SqliteRollbackDb {
    /// A fresh file.
    pub async fn open() -> SqliteFile {
        SqliteFile::create(false).await
    }
}

/// A SQLite file of one test.
pub struct SqliteFile {
    is_wal: bool,
    url: String,
    folder: Folder,
    options: SqliteConnectOptions,
    pool: SqlitePool,
    observer: Mutex<SqliteConnection>,
    view: View,
}

impl SqliteFile {
    /// A fresh file in WAL mode.
    pub async fn open() -> Self {
        Self::create(true).await
    }

    async fn create(is_wal: bool) -> Self {
        raise_file_limit();
        let folder = Folder::new();
        let file = folder.0.join("test.db");
        let options = SqliteConnectOptions::new().filename(&file);
        // The journal mode is a property of the file. Later connections do not set it, because that
        // could fail on a busy file.
        let mode = if is_wal { SqliteJournalMode::Wal } else { SqliteJournalMode::Delete };
        let observer = connect(&options.clone().create_if_missing(true).journal_mode(mode)).await;
        let pool = pool(&options, 10);
        let url = format!("sqlite://{}", file.display());
        Self {
            is_wal,
            url,
            folder,
            options,
            pool,
            observer: Mutex::new(observer),
            view: View::none(),
        }
    }

    /// Whether the file is in WAL mode.
    pub fn is_wal(&self) -> bool {
        self.is_wal
    }

    /// The file.
    pub fn file(&self) -> PathBuf {
        self.folder.0.join("test.db")
    }

    /// The directory that is removed at the end: room for other files of the test.
    pub fn folder(&self) -> &Path {
        &self.folder.0
    }
}

impl TestDb for SqliteFile {
    type Db = Sqlite;

    const NAME: &'static str = "sqlite";
    const EXPIRED: &'static str = "0";
    const UNEXPIRED: &'static str = "9e15";
    /// SQLite's connections have no numbers.
    const PID: &'static str = "SELECT 0";
    const ACQUIRE: &'static str = "INSERT INTO";
    const COMMIT: &'static str = "COMMIT";

    async fn another(&self) -> Self {
        Self::create(self.is_wal).await
    }

    fn url(&self) -> &str {
        &self.url
    }

    fn options(&self, _who: &str) -> SqliteConnectOptions {
        self.options.clone()
    }

    fn pool(&self) -> &Pool<Sqlite> {
        &self.pool
    }

    fn pool_as(&self, _who: &str, size: u32) -> Pool<Sqlite> {
        pool(&self.options, size)
    }

    async fn connect(&self, _who: &str) -> SqliteConnection {
        connect(&self.options).await
    }

    async fn run(connection: &mut SqliteConnection, sql: &str) -> Answer {
        stepper::run_sqlite(connection, sql).await
    }

    async fn read(answers: Answers<'_, Sqlite>) -> Answer {
        stepper::read_sqlite(answers).await
    }

    /// There is no view of locks here: a statement that would wait answers `SQLITE_BUSY` at once
    /// instead.
    async fn session(&self, who: &str) -> Session {
        Session::sqlite(who, connect(&self.options.clone().busy_timeout(Duration::ZERO)).await)
    }

    fn view(&self) -> &View {
        &self.view
    }

    async fn try_sql(&self, sql: impl AsRef<str> + Send) -> Answer {
        stepper::run_sqlite(&mut *self.observer.lock().await, sql.as_ref()).await
    }
}

fn pool(options: &SqliteConnectOptions, size: u32) -> SqlitePool {
    SqlitePoolOptions::new()
        .max_connections(size)
        .acquire_timeout(Duration::from_secs(20))
        .connect_lazy_with(options.clone())
}

async fn connect(options: &SqliteConnectOptions) -> SqliteConnection {
    options
        .connect()
        .await
        .unwrap_or_else(|error| panic!("cannot open {:?}: {error}", options.get_filename()))
}

/// A directory that is removed when the value is dropped.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("fence-test-{:08x}-{}", run_id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let memory = Path::new("/dev/shm");
        // In memory if possible: no file here has to survive a crash, and a busy disk slows tests
        // down.
        let place = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let folder = place.join(name);
        std::fs::create_dir(&folder)
            .unwrap_or_else(|error| panic!("cannot make {}: {error}", folder.display()));
        Self(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::fs::remove_dir_all(&self.0).is_err() {
            let folder = self.0.clone();
            std::thread::spawn(move || remove_when_closed(&folder));
        }
    }
}

/// Windows cannot delete an open file, and sqlx closes dropped connections on their own threads.
fn remove_when_closed(folder: &Path) {
    while folder.exists() && std::fs::remove_dir_all(folder).is_err() {
        std::thread::sleep(Duration::from_millis(100));
    }
}
