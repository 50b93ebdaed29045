//! A copy of the web service, with one version of fence and a target directory of its own.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::cpu_log::CpuLog;

const SOURCE: &str = include_str!("../../compat/web_service.rs");
const MANIFEST: &str = r#"
[package]
name = "service"
edition = "2024"
[workspace]
[features]
job = ["dep:fence-runtime"]
admin = ["job"]
dashboard = ["job", "fence-runtime/dashboard"]
# Cargo would build the working tree incrementally, unlike a dependency from git or a registry.
[profile.dev.package."*"]
incremental = false
[dependencies]
anyhow = "1"
axum = { version = "0.8", default-features = false, features = ["form", "http1", "tokio"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
sqlx = { version = "0.9", features = ["postgres", "runtime-tokio"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
[dependencies.fence-runtime]
optional = true
default-features = false
features = ["migrate", "postgres"]
"#;

pub struct Service {
    pub name: String,
    folder: PathBuf,
}

impl Service {
    pub fn of_working_tree() -> Self {
        Self::create("working-tree", &format!("path = '{}/fence-runtime'", repository().display()))
    }

    pub fn of_commit(commit: &str) -> Self {
        let source = format!("git = 'file://{}'\nrev = '{commit}'", repository().display());
        Self::create(&format!("commit-{commit}"), &source)
    }

    /// `source` says where cargo finds fence.
    fn create(name: &str, source: &str) -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("build-time").join(name);
        fs::create_dir_all(folder.join("src")).unwrap();
        fs::write(folder.join("Cargo.toml"), format!("{MANIFEST}{source}")).unwrap();
        fs::write(folder.join("src/main.rs"), SOURCE).unwrap();
        fs::copy(repository().join("Cargo.lock"), folder.join("Cargo.lock")).unwrap();
        let service = Self { name: name.to_owned(), folder };
        service.cargo(&["clean"]);
        service
    }

    pub fn build(&self, profile: &str, features: &str) -> CpuLog {
        self.cargo(&["build", "--profile", profile, "--features", features])
    }

    /// Undoes the edit, and removes the debug build of the service's own crate.
    pub fn reset(&self) {
        fs::write(self.folder.join("src/main.rs"), SOURCE).unwrap();
        self.cargo(&["clean", "--package", "service"]);
    }

    pub fn edit_a_handler(&self) {
        let edited = SOURCE.replace("healthy", "still healthy");
        fs::write(self.folder.join("src/main.rs"), edited).unwrap();
    }

    pub fn binary_megabytes(&self, profile: &str) -> f64 {
        let directory = if profile == "dev" { "debug" } else { profile };
        let binary = self.folder.join("target").join(directory).join("service");
        fs::metadata(binary).unwrap().len() as f64 / 1e6
    }

    fn cargo(&self, arguments: &[&str]) -> CpuLog {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(arguments).arg("--quiet").current_dir(&self.folder);
        cargo.env("CARGO_TARGET_DIR", self.folder.join("target"));
        // Contributors set these for the workspace. The service has cargo's defaults.
        cargo.env_remove("CARGO_INCREMENTAL").env_remove("CARGO_PROFILE_DEV_DEBUG");
        CpuLog::record(cargo, &self.folder.join("cpu.log"))
    }
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}
