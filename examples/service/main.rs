//! Three replicas of a service take orders, and bill each of them once.
//!
//! Read [`job`] and [`replica`] first. `cargo run --example service` starts the [`demo`]: it kills
//! one replica during a job, stops another as a deploy would, and pauses one tenant's job. Then it
//! compares invoices with their orders. With `--serve` it shows the dashboard and the metrics
//! instead, and keeps killing replicas until Ctrl-C.

#[cfg(unix)]
mod demo;
#[cfg(unix)]
#[path = "../demo_signals.rs"]
mod demo_signals;
#[cfg(unix)]
mod job;
#[cfg(unix)]
mod replica;

/// Bills every tenant once per period while replicas are killed, stopped and replaced.
///
/// Exit code: 0 if no invoice is missing, duplicated or different from its orders.
#[cfg(unix)]
#[derive(clap::Parser)]
#[command(name = "service")]
struct Arguments {
    /// Print the result as a JSON object on the last line
    #[arg(long)]
    json: bool,
    /// Serve the dashboard and /metrics on 127.0.0.1, and replace replicas until Ctrl-C
    #[arg(long, conflicts_with = "json")]
    serve: bool,
    /// The port for --serve [default: a free one]
    #[arg(long, requires = "serve")]
    port: Option<u16>,
    /// Run as the named replica on this SQLite file
    #[arg(long, hide = true, num_args = 2, value_names = ["NAME", "FILE"])]
    replica: Option<Vec<String>>,
}

#[cfg(unix)]
#[tokio::main]
async fn main() -> anyhow::Result<std::process::ExitCode> {
    use std::io::Write as _;

    use clap::Parser as _;

    let arguments = Arguments::parse();
    if let Some([name, file]) = arguments.replica.as_deref() {
        demo::process::exit_with_parent();
        demo::metrics::publish(name, file.as_ref())?;
        replica::serve(name, file.as_ref()).await?;
        return Ok(std::process::ExitCode::SUCCESS);
    }
    if arguments.serve {
        tokio::select! {
            served = demo::serve::run(arguments.port.unwrap_or(0)) => served?,
            () = demo_signals::interrupted() => {}
        }
        return Ok(130.into());
    }
    let totals = tokio::select! {
        totals = demo::run() => totals?,
        () = demo_signals::interrupted() => return Ok(130.into()),
    };
    let last = if arguments.json { serde_json::to_string(&totals)? } else { format!("\n{totals}") };
    writeln!(std::io::stdout(), "{last}")?;
    Ok(u8::from(!totals.is_correct()).into())
}

#[cfg(not(unix))]
fn main() {
    eprintln!("service: this example stops a process with SIGTERM, which only Unix systems have");
    std::process::exit(2);
}
