//! Opens pages and runs commands, as an operator does.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

/// The exit code of a check that has found something.
const CHECK_FAILED: i32 = 1;

pub struct Operator {
    program: PathBuf,
    url: String,
    dashboard: Child,
    address: String,
}

impl Operator {
    pub async fn start(program: &Path, url: &str) -> Self {
        let mut command = command(program, url, "dashboard --actions --port 0");
        let mut dashboard = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(dashboard.stdout.as_mut().unwrap()).read_line(&mut line).await.unwrap();
        let address = line.split('/').nth(2).expect("the dashboard's URL").to_owned();
        Self { program: program.to_owned(), url: url.to_owned(), dashboard, address }
    }

    /// Returns the most memory that the process has used so far, in megabytes.
    pub async fn read(&self, report: &str) -> Result<u64, String> {
        if report.starts_with('/') { self.open(report).await } else { self.run(report).await }
    }

    async fn open(&self, path: &str) -> Result<u64, String> {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", self.address);
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        match response.split(' ').nth(1) {
            Some("200") => Ok(peak_megabytes(&self.dashboard).unwrap()),
            status => Err(format!("status {status:?}")),
        }
    }

    async fn run(&self, arguments: &str) -> Result<u64, String> {
        let mut command = command(&self.program, &self.url, arguments);
        let mut process = command.stdout(Stdio::null()).spawn().unwrap();
        let mut megabytes = 0;
        loop {
            megabytes = peak_megabytes(&process).unwrap_or(megabytes);
            let Ok(status) = timeout(Duration::from_millis(10), process.wait()).await else {
                continue;
            };
            return match status.unwrap().code() {
                Some(0 | CHECK_FAILED) => Ok(megabytes),
                code => Err(format!("exit code {code:?}")),
            };
        }
    }
}

fn command(program: &Path, url: &str, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.env("DATABASE_URL", url).args(arguments.split(' ')).kill_on_drop(true);
    command
}

fn peak_megabytes(process: &Child) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id()?)).ok()?;
    let kilobytes = status.split_once("VmHWM:")?.1.split_whitespace().next()?;
    Some(kilobytes.parse::<u64>().ok()? / 1024)
}
