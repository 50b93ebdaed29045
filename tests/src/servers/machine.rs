//! Pauses, kills and restarts the container of a server, with every database on it.

use std::{
    collections::HashMap,
    process::Command,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use sqlx::ConnectOptions;

use super::{TestDb, container};

/// How long a pause or a restart may take.
const PATIENCE: Duration = Duration::from_secs(60);

static KEEP_DATA: AtomicBool = AtomicBool::new(false);
/// The names of the containers, by the name of the server's default image without its tag.
static CONTAINERS: Mutex<Option<HashMap<String, String>>> = Mutex::new(None);

/// From now on this test binary starts its own servers, even if URLs are set, and committed data
/// survives a kill of the server. Call it before the first database is opened.
pub fn keep_data() {
    KEEP_DATA.store(true, Ordering::Relaxed);
}

pub(super) fn is_kept() -> bool {
    KEEP_DATA.load(Ordering::Relaxed)
}

#[cfg(feature = "servers")]
pub(super) fn register_container(image: &str, name: String) {
    let kind = image.split(':').next().unwrap_or(image).to_owned();
    let mut here = CONTAINERS.lock().unwrap_or_else(PoisonError::into_inner);
    here.get_or_insert_default().insert(kind, name);
}

/// The container of one server of this test binary.
pub struct Machine {
    name: String,
    /// Whether the server accepts connections: its port is open earlier.
    is_ready: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Machine {
    /// The container of this database's server.
    ///
    /// # Panics
    /// If this test binary has not started the server: begin with [`keep_data`].
    pub fn of<D: TestDb>(db: &D) -> Self {
        let here = CONTAINERS.lock().unwrap_or_else(PoisonError::into_inner);
        let name = here.as_ref().and_then(|here| here.get(db.product())).cloned();
        let name = name.unwrap_or_else(|| {
            panic!("the {} of this test binary is somebody else's", db.product())
        });
        let options = db.options("machine");
        let is_ready = move || super::block_on(options.connect()).is_ok();
        Self { name, is_ready: Arc::new(is_ready) }
    }

    /// Freezes all processes on it; what comes over the network waits.
    pub async fn pause(&self) {
        // The kernel does not always freeze a process that waits for a disk (control groups v1).
        let started = Instant::now();
        while let Err(why) = self.try_docker("pause").await {
            assert!(why.contains("unable to freeze") && started.elapsed() < PATIENCE, "{why}");
        }
    }

    /// Ends a pause.
    pub async fn resume(&self) {
        self.docker("unpause").await;
    }

    /// SIGKILL to everything on it.
    pub async fn kill(&self) {
        self.docker("kill").await;
    }

    /// Starts it again; resolves when it takes connections.
    pub async fn start(&self) {
        self.docker("start").await;
        let is_ready = self.is_ready.clone();
        let starts =
            tokio::task::spawn_blocking(move || comes_back(&*is_ready)).await.expect("no panic");
        assert!(starts, "{} does not start again", self.name);
    }

    async fn docker(&self, what: &'static str) {
        self.try_docker(what).await.unwrap_or_else(|why| panic!("{why}"));
    }

    async fn try_docker(&self, what: &'static str) -> Result<(), String> {
        let name = self.name.clone();
        tokio::task::spawn_blocking(move || docker(what, &name)).await.expect("no panic")
    }
}

/// After a failed test, makes the server available again for the next one.
impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            _ = docker("unpause", &self.name);
            _ = docker("start", &self.name);
            // On another thread, because this one drives a runtime, where `block_on` panics.
            std::thread::scope(|scope| scope.spawn(|| comes_back(&*self.is_ready)).join()).ok();
        }
    }
}

fn docker(what: &str, name: &str) -> Result<(), String> {
    let done = Command::new(container::client()?).arg(what).arg(name).output();
    let done = done.map_err(|error| format!("docker {what}: {error}"))?;
    let said = String::from_utf8_lossy(&done.stderr);
    if done.status.success() {
        Ok(())
    } else {
        Err(format!("docker {what}: {}: {}", done.status, said.trim()))
    }
}

/// Waits until the server is ready; false if that takes too long.
fn comes_back(is_ready: &dyn Fn() -> bool) -> bool {
    let started = Instant::now();
    while !is_ready() {
        if started.elapsed() > PATIENCE {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
}
