//! Builds and runs `tests/compat/contender.rs`, on a database of its own.

use std::{
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use fence_tests::{
    proxy::{Mode, Proxy},
    servers::TestDb,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use crate::cpu::Sample;

pub const WORKING_TREE: &str = "working tree";

/// The contender of a git revision or of the working tree. The path of a file stands for itself.
/// Releases before c950d53 have no steps.
pub fn program(release: &str, has_steps: bool) -> PathBuf {
    if Path::new(release).is_file() {
        return std::path::absolute(release).expect("the current folder");
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository");
    let source = match release {
        WORKING_TREE => format!("path = '{}/fence-runtime'", root.display()),
        revision => format!("git = 'file://{}', rev = '{revision}'", root.display()),
    };
    let features = if has_steps { "'format-6', 'fence-runtime/steps'" } else { "" };
    let dependencies = format!(
        "fence-runtime = {{ {source}, features = ['cron', 'mysql', 'postgres'] }}\n\
         sqlx = {{ version = '0.9', features = ['mysql-rsa', 'runtime-tokio'] }}\n\
         tokio = {{ version = '1', features = ['macros', 'rt-multi-thread', 'sync', 'time'] }}\n\
         [features]\n\
         default = [{features}]\n\
         format-6 = []"
    );
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("contender {release}"));
    let mut build = std::process::Command::new(root.join(".ci/dependent"));
    build.arg(&folder).arg(root.join("tests/compat/contender.rs")).arg("release");
    let mut build = build.stdin(Stdio::piped()).spawn().expect("`.ci/dependent` starts");
    build.stdin.take().unwrap().write_all(dependencies.as_bytes()).unwrap();
    assert!(build.wait().unwrap().success(), "{release} does not compile");
    folder.join("program")
}

/// A running contender. It ends with the value.
pub struct Variant<D> {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
    proxy: Option<Proxy>,
    pub db: D,
}

impl<D: TestDb> Variant<D> {
    /// With a `mode`, it reaches its server through a proxy.
    pub async fn start(
        db: D,
        program: &Path,
        (workload, jobs): (&str, usize),
        mode: Option<Mode>,
    ) -> Self {
        let rows: Vec<String> = (8..jobs).map(|row| format!("({row}, 0)")).collect();
        db.sql(crate::runner::statements::TABLES).await;
        db.sql(format!("INSERT INTO runs VALUES {}", rows.join(","))).await;
        db.sql("INSERT INTO shedlock SELECT id, 0, 0, '' FROM runs WHERE id >= 8").await;
        let (mut url, mut proxy) = (db.url().to_owned(), None);
        if let Some(mode) = mode {
            let server = url.split('/').nth(2).and_then(|it| it.rsplit('@').next()).unwrap();
            let proxy = proxy.insert(Proxy::to(server).await.expect("a free port"));
            proxy.set(mode);
            url = url.replace(server, &format!("127.0.0.1:{}", proxy.port()));
        }
        let mut command = Command::new(program);
        command.args([&url, workload, &jobs.to_string()]).kill_on_drop(true);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut variant = Self { process, output, proxy, db };
        variant.next_figure().await;
        variant
    }

    /// Starts or stops a workload that has no schedule.
    pub async fn toggle(&mut self) {
        self.process.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
    }

    /// Waits for a line of output, such as the number of jobs at the end of a round.
    pub async fn next_figure(&mut self) -> f64 {
        let line = timeout(Duration::from_secs(60), self.output.next_line()).await;
        line.expect("the round ends").unwrap().expect("the contender runs").parse().unwrap()
    }

    /// How many statements it has sent through its proxy.
    pub fn statements(&self) -> u64 {
        self.proxy.as_ref().expect("it has a proxy").statements()
    }

    pub fn resident_bytes(&self) -> usize {
        crate::runner::resident_bytes_of(self.process.id().unwrap())
    }

    /// The CPU time of the client and of the server.
    pub async fn cpu(&self) -> [Sample; 2] {
        [Sample::of_process(self.process.id().unwrap()), Sample::of_sessions(&self.db).await]
    }
}
