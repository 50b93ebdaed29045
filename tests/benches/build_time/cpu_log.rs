//! Measures the CPU time of each crate in a build. Cargo runs this program in place of rustc.

use std::{
    env,
    fs::{self, File},
    io::Write,
    path::Path,
    process::{Command, ExitCode},
};

/// Names the file to which the wrapper appends a line for each crate.
const LOG_VARIABLE: &str = "FENCE_BUILD_LOG";

/// The CPU seconds of the compiler and the linker, for each crate that one command has compiled.
pub struct CpuLog(Vec<(String, f64)>);

impl CpuLog {
    pub fn record(mut cargo: Command, file: &Path) -> Self {
        fs::write(file, "").unwrap();
        cargo.env("RUSTC_WRAPPER", env::current_exe().unwrap()).env(LOG_VARIABLE, file);
        assert!(cargo.status().unwrap().success(), "{cargo:?}");
        let parse = |line: &str| {
            let (name, seconds) = line.split_once(' ').unwrap();
            (name.to_owned(), seconds.parse().unwrap())
        };
        Self(fs::read_to_string(file).unwrap().lines().map(parse).collect())
    }

    pub fn total(&self) -> f64 {
        self.0.iter().map(|(_, seconds)| seconds).sum()
    }

    /// sqlx's macros need a second, cheaper build of each driver, so this returns the longer time.
    pub fn of(&self, wanted: &str) -> f64 {
        let builds = self.0.iter().filter(|(name, _)| name == wanted);
        builds.map(|(_, seconds)| *seconds).reduce(f64::max).expect("the build has compiled it")
    }
}

/// If cargo has started this program as the wrapper, runs rustc and returns its result.
pub fn run_as_wrapper() -> Option<ExitCode> {
    let file = env::var_os(LOG_VARIABLE)?;
    let mut arguments = env::args_os().skip(1);
    let status = Command::new(arguments.next().unwrap()).args(arguments).status().unwrap();
    if let Ok(name) = env::var("CARGO_CRATE_NAME") {
        // One write, because several wrappers run at a time.
        let line = format!("{name} {}\n", cpu_seconds_of_children());
        File::options().append(true).open(file).unwrap().write_all(line.as_bytes()).unwrap();
    }
    Some(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Adds the fields `cutime` and `cstime`, which count hundredths of a second.
fn cpu_seconds_of_children() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").expect("this benchmark needs Linux");
    let fields = stat.split(' ').skip(15).take(2);
    fields.map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
}
