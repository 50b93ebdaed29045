//! Serves the dashboard and the metrics while replicas are killed and replaced.

use std::net::Ipv4Addr;

use anyhow::Context as _;
use axum::{http::StatusCode, routing::get};
use fence_runtime::dashboard::Dashboard;
use tokio::net::TcpListener;

use super::{Demo, metrics};

pub(crate) async fn run(port: u16) -> anyhow::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.with_context(|| format!("cannot use port {port}; change --port"))?;
    let address = listener.local_addr()?;
    let directory = tempfile::Builder::new().prefix("fence-").tempdir()?;
    let mut demo = Demo::begin(directory.path().join("service.sqlite3")).await?;
    demo.report.note(format!("dashboard: http://{address}/"))?;
    demo.report.note(format!("metrics:   http://{address}/metrics"))?;

    let folder = directory.path().to_owned();
    let metrics = async move || metrics::collect(&folder).or(Err(StatusCode::SERVICE_UNAVAILABLE));
    let app = Dashboard::new(demo.fence.admin()).local_router().route("/metrics", get(metrics));
    tokio::select! {
        served = axum::serve(listener, app) => Ok(served?),
        failed = replace_replicas(&mut demo) => failed,
    }
}

async fn replace_replicas(demo: &mut Demo) -> anyhow::Result<()> {
    for number in 1.. {
        demo.kill_one().await?;
        demo.start(&format!("D{number}"))?;
        for _ in 0..4 {
            if let Err(error) = demo.report.next_period().await {
                demo.report.note(error)?;
                demo.report.skip_missed().await?;
            }
        }
    }
    Ok(())
}
