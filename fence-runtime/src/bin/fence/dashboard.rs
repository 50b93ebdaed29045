//! `dashboard`.

use std::net::Ipv4Addr;

use fence_runtime::dashboard::Dashboard;
use serde_json::json;
use tokio::{net::TcpListener, signal::ctrl_c};

use crate::{
    args::DashboardArgs,
    database::{AnyAdmin, each},
    exit::{Exit, Result},
    output::Report,
};

pub(crate) async fn serve(admin: &AnyAdmin, args: DashboardArgs, as_json: bool) -> Result<Exit> {
    let DashboardArgs { port, actions } = args;
    let failed = |error| {
        Exit::Failed.because(format!("could not serve on port {port}: {error}. Try --port 0"))
    };
    let router = each!(admin, it => Dashboard::new(it.clone()).actions(actions).local_router());
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    let url = format!("http://{}/", listener.local_addr().map_err(failed)?);
    let mode = if actions { "with actions" } else { "read-only" };
    let line = format!("Serving the dashboard at {url} ({mode}). Press Ctrl-C to stop.");
    Report::new([line], json!({ "url": url })).print(as_json)?;
    tokio::select! {
        served = axum::serve(listener, router) => served.map_err(failed)?,
        Ok(()) = ctrl_c() => {}
    }
    Ok(Exit::Success)
}
