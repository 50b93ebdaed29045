//! `dashboard`.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use axum::{
    extract::State, http::StatusCode, middleware::map_response_with_state, response::Response,
};
use fence_runtime::dashboard::Dashboard;
use serde_json::json;
use tokio::{net::TcpListener, signal::ctrl_c, time::timeout};

use crate::{
    args::DashboardArgs,
    database::{AnyAdmin, Certificates, user},
    exit::{Exit, Result},
    output::Report,
};

/// How long a failed response waits, so that the next request finds new certificates.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn serve(
    admin: &AnyAdmin,
    certificates: Certificates,
    args: DashboardArgs,
    as_json: bool,
) -> Result<Exit> {
    let DashboardArgs { port, actions, metrics_address, thresholds } = args;
    let failed = |error| {
        Exit::Failed.because(format!("could not serve on port {port}: {error}. Try --port 0"))
    };
    // It has no login, so the user who has started it may not be the one who acts.
    let actor = user().map_or("dashboard".to_owned(), |user| format!("dashboard of {user}"));
    let admin = thresholds.apply_to(admin);
    let dashboard = Dashboard::new(admin.with_actor(&actor)).actions(actions);
    let recovery = map_response_with_state(Arc::new(certificates), reload_after_outage);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    let url = format!("http://{}/", listener.local_addr().map_err(failed)?);
    let mode = if actions { "with actions" } else { "read-only" };
    let mut metrics_url = format!("{url}metrics");
    if let Some(address) = metrics_address {
        let failed = |error| Exit::Failed.because(format!("could not serve at {address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        metrics_url = format!("http://{}/metrics", listener.local_addr().map_err(failed)?);
        let router = dashboard.metrics_router().layer(recovery.clone());
        tokio::spawn(axum::serve(listener, router).into_future());
    }
    let lines = [
        format!("Serving the dashboard at {url} ({mode}). Press Ctrl-C to stop."),
        format!("Gauges for Prometheus are at {metrics_url}"),
    ];
    Report::new(lines, json!({ "url": url, "metrics_url": metrics_url })).print(as_json)?;
    let router = dashboard.local_router_with_metrics().layer(recovery);
    tokio::select! {
        served = axum::serve(listener, router) => served.map_err(failed)?,
        Ok(()) = ctrl_c() => {}
    }
    Ok(Exit::Success)
}

/// The dashboard can run for longer than its certificates are valid.
async fn reload_after_outage(
    State(certificates): State<Arc<Certificates>>,
    response: Response,
) -> Response {
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        // The reload continues in the background if the server is slow.
        let _ = timeout(RELOAD_TIMEOUT, tokio::spawn(certificates.reload())).await;
    }
    response
}
