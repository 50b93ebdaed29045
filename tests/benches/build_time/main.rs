//! The CPU time that fence adds to the builds of a small web service on PostgreSQL.
//!
//! `cargo bench -p fence-tests --bench build_time [-- COMMIT…]`, on Linux. It builds the service
//! with the working tree and with each commit, at the same time, so that a noisy machine slows them
//! alike.

mod cpu_log;
mod service;

use std::{env, process::ExitCode, thread};

use service::Service;

const ROUNDS: usize = 5;

/// What the service uses, and the feature of `web_service.rs` for that.
const USES: [(&str, &str); 4] = [
    ("no fence", ""),
    ("a job", "job"),
    ("a job and `Admin::status`", "admin"),
    ("a job and the dashboard", "dashboard"),
];

fn main() -> ExitCode {
    if let Some(code) = cpu_log::run_as_wrapper() {
        return code;
    }
    // `cargo test --all-targets` runs benches too, but without this argument.
    if !env::args().any(|argument| argument == "--bench") {
        return ExitCode::SUCCESS;
    }
    let commits = env::args().skip(1).filter(|argument| argument != "--bench");
    let mut services = vec![Service::of_working_tree()];
    services.extend(commits.map(|commit| Service::of_commit(&commit)));

    println!("CPU seconds of a build without a cache:\n");
    println!("| | profile | all | service | fence-runtime | ÷ sqlx-postgres | binary, MB |");
    println!("|---|---|---|---|---|---|---|");
    for profile in ["release", "dev"] {
        print_rows(&services, profile, |service| first_build(service, profile));
    }
    println!("\nCPU seconds of the service's crate in a debug build:\n");
    println!("| | it uses | first build | after an edit of a handler |\n|---|---|---|---|");
    for (label, features) in USES {
        print_rows(&services, label, |service| rebuilds(service, features));
    }
    ExitCode::SUCCESS
}

fn print_rows(services: &[Service], label: &str, measure: impl Fn(&Service) -> String + Sync) {
    thread::scope(|scope| {
        for service in services {
            scope.spawn(|| println!("| {} | {label} | {} |", service.name, measure(service)));
        }
    });
}

fn first_build(service: &Service, profile: &str) -> String {
    let log = service.build(profile, "job");
    let all = log.total();
    let own = log.of("service");
    let runtime = log.of("fence_runtime");
    let multiple = runtime / log.of("sqlx_postgres");
    let size = service.binary_megabytes(profile);
    format!("{all:.0} | {own:.1} | {runtime:.1} | {multiple:.1} | {size:.1}")
}

fn rebuilds(service: &Service, features: &str) -> String {
    let mut first = Vec::new();
    let mut after_edit = Vec::new();
    for _ in 0..ROUNDS {
        service.reset();
        first.push(service.build("dev", features).of("service"));
        service.edit_a_handler();
        after_edit.push(service.build("dev", features).of("service"));
    }
    format!("{:.2} | {:.2}", median(first), median(after_edit))
}

fn median(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    seconds[seconds.len() / 2]
}
