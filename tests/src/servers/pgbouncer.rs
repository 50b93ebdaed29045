//! PostgreSQL behind PgBouncer in transaction mode.

use std::{
    collections::BTreeMap,
    net::TcpStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Mutex,
    time::{Duration, Instant},
};

use sqlx::postgres::PgConnectOptions;

use super::{
    PostgresDb,
    container::{free_port, in_path},
    run_id,
};

const NAME: &str = "pgbouncer";
const PROGRAM: &str = "FENCE_TEST_PGBOUNCER";
/// Fewer server connections than one fence opens. Rotating them exposes any use of a session.
const SETTINGS: &str = "
    listen_addr = 127.0.0.1
    unix_socket_dir =
    auth_type = any
    pool_mode = transaction
    default_pool_size = 4
    server_round_robin = 1
    max_prepared_statements = 200
    max_client_conn = 1000
    ignore_startup_parameters = extra_float_digits";

/// Opens a [`PostgresDb`] whose pools, URL and fences go through PgBouncer. The test's own queries
/// and sessions do not.
pub enum PooledDb {}

impl PooledDb {
    /// A fresh database.
    ///
    /// # Panics
    /// If PostgreSQL or PgBouncer cannot be started.
    pub async fn open() -> PostgresDb {
        let db = PostgresDb::open().await;
        let port = bouncer(&db.direct(NAME), "").unwrap_or_else(|why| {
            panic!("{why}. To run this test, install PgBouncer 1.21 or later, or set {PROGRAM}")
        });
        db.behind(port)
    }
}

impl PostgresDb {
    /// Connect options for a PgBouncer that also has these settings.
    ///
    /// # Panics
    /// If it does not start.
    pub fn through_pgbouncer(&self, settings: &'static str) -> PgConnectOptions {
        let port = bouncer(&self.direct(NAME), settings).expect("a PgBouncer");
        self.direct("pool").host("127.0.0.1").port(port)
    }
}

fn program() -> Result<PathBuf, String> {
    let named = std::env::var_os(PROGRAM).map(PathBuf::from);
    let program = named.or_else(|| in_path(NAME)).ok_or("no `pgbouncer` command in PATH")?;
    let output = Command::new(&program).arg("--version").output().map_err(|e| e.to_string())?;
    let output = String::from_utf8_lossy(&output.stdout);
    let version = output.split_whitespace().nth(1).unwrap_or_default();
    let numbers: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
    match numbers[..] >= [1, 21][..] {
        true => Ok(program),
        false => Err(format!("PgBouncer {version} does not track prepared statements")),
    }
}

/// The port of a PgBouncer that runs as long as this test binary.
fn bouncer(server: &PgConnectOptions, settings: &'static str) -> Result<u16, String> {
    type Started = Result<(u16, Child), String>;
    static BOUNCERS: Mutex<BTreeMap<&str, Started>> = Mutex::new(BTreeMap::new());
    let mut bouncers = BOUNCERS.lock().unwrap();
    let bouncer = bouncers.entry(settings).or_insert_with(|| start(server, settings));
    bouncer.as_ref().map(|(port, _)| *port).map_err(String::clone)
}

fn start(server: &PgConnectOptions, settings: &str) -> Result<(u16, Child), String> {
    let program = program()?;
    let port = free_port(999)?;
    let url = sqlx::ConnectOptions::to_url_lossy(server);
    let path =
        std::env::temp_dir().join(format!("fence-tests-pgbouncer-{:08x}-{port}.ini", run_id()));
    let text = format!(
        "[databases]\n* = host={} port={} user={} password={}\n[pgbouncer]\nlisten_port = {port}\n\
         {SETTINGS}\n{settings}\n",
        server.get_host(),
        server.get_port(),
        server.get_username(),
        url.password().unwrap_or_default(),
    );
    std::fs::write(&path, text).map_err(|error| error.to_string())?;
    // PgBouncer ends however this process ends: the kernel closes the pipe that the shell reads.
    // PgBouncer refuses to run as root.
    let script = r#"[ "$(id -u)" != 0 ] || { chown nobody "$1"; as="-u nobody"; }
                    "$0" -q $as "$1" & cat >/dev/null; kill $!; rm -f "$1""#;
    let mut command = Command::new("sh");
    command.arg("-c").arg(script).arg(program).arg(path);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let child = command.spawn().map_err(|error| error.to_string())?;
    let started = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        if started.elapsed() > Duration::from_secs(10) {
            return Err("pgbouncer does not take connections".into());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok((port, child))
}
