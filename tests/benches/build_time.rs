//! The CPU time that one job adds to the debug builds of a small web service.
//!
//! `cargo bench -p fence-tests --bench build_time [-- COMMIT…]`, on Linux. It compares the service
//! without fence, with the working tree, and with each commit.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const SOURCE: &str = include_str!("../compat/web_service.rs");
const ROUNDS: usize = 5;
const MANIFEST: &str = r#"
edition = "2024"
[workspace]
[lints.rust]
unexpected_cfgs = "allow"
[dependencies]
anyhow = "1"
axum = { version = "0.8", default-features = false, features = ["form", "http1", "tokio"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
sqlx = { version = "0.9", features = ["postgres", "runtime-tokio"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
"#;
const WITH_JOB: &str = r#"
default-features = false
features = ["migrate", "postgres"]
[features]
default = ["job"]
job = []
"#;

/// A copy of the service, and the CPU seconds of its builds.
struct Service {
    name: String,
    builds: Vec<f64>,
    rebuilds: Vec<f64>,
}

fn main() {
    // `cargo test --all-targets` runs benches too, but without this argument.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let root = repository().display();
    let mut services = vec![
        Service::create("without-fence", None),
        Service::create("working-tree", Some(format!("path = '{root}/fence-runtime'"))),
    ];
    for commit in std::env::args().skip(1).filter(|argument| argument != "--bench") {
        let source = format!("git = 'file://{root}'\nrev = '{commit}'");
        services.push(Service::create(&format!("commit-{commit}"), Some(source)));
    }
    for _ in 0..ROUNDS {
        for service in &mut services {
            service.measure();
        }
    }
    println!("| CPU seconds | the service's crate | after an edit of a handler |\n|---|---|---|");
    for Service { name, builds, rebuilds } in services {
        println!("| {name} | {:.2} | {:.2} |", median(builds), median(rebuilds));
    }
}

impl Service {
    /// Writes the package and builds its dependencies. `fence` says where cargo finds fence.
    fn create(name: &str, fence: Option<String>) -> Self {
        let mut manifest = format!("[package]\nname = '{name}'{MANIFEST}");
        if let Some(source) = fence {
            manifest += &format!("[dependencies.fence-runtime]\n{source}{WITH_JOB}");
        }
        let package = folder().join(name);
        fs::create_dir_all(package.join("src")).unwrap();
        fs::write(package.join("Cargo.toml"), manifest).unwrap();
        fs::copy(repository().join("Cargo.lock"), package.join("Cargo.lock")).unwrap();
        let service = Self { name: name.to_owned(), builds: Vec::new(), rebuilds: Vec::new() };
        service.build(SOURCE);
        service
    }

    fn measure(&mut self) {
        self.cargo(&["clean", "--package", &self.name]);
        self.builds.push(self.build(SOURCE));
        self.rebuilds.push(self.build(&SOURCE.replace("healthy", "still healthy")));
    }

    /// Returns the CPU seconds of cargo, the compiler and the linker.
    fn build(&self, source: &str) -> f64 {
        fs::write(folder().join(&self.name).join("src/main.rs"), source).unwrap();
        let before = cpu_seconds_of_children();
        self.cargo(&["build"]);
        cpu_seconds_of_children() - before
    }

    fn cargo(&self, arguments: &[&str]) {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(arguments).arg("--quiet").current_dir(folder().join(&self.name));
        cargo.env("CARGO_TARGET_DIR", folder().join("target"));
        assert!(cargo.status().unwrap().success(), "{cargo:?}");
    }
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("build-time")
}

/// Adds the fields `cutime` and `cstime`, which count hundredths of a second.
fn cpu_seconds_of_children() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").expect("this benchmark needs Linux");
    let fields = stat.split(' ').skip(15).take(2);
    fields.map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
}

fn median(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    seconds[seconds.len() / 2]
}
