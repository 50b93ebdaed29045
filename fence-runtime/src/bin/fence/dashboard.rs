//! `dashboard`.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router, extract::State, http::StatusCode, middleware::map_response_with_state,
    response::Response,
};
use fence_runtime::dashboard::Dashboard;
use futures_util::future::{OptionFuture, try_join};
use serde_json::json;
use tokio::{
    net::TcpListener,
    signal::ctrl_c,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    args::DashboardArgs,
    database::{AnyAdmin, Certificates, Database, user},
    exit::{Exit, Failure, Result},
    output::{Report, log},
};

/// How long a failed response waits, so that the next request finds new certificates.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn run(db: &Database<'_>, args: DashboardArgs, as_json: bool) -> Result<Exit> {
    let first_try = db.admin_unless_down().await?;
    let sockets = Sockets::bind(args.port, args.metrics_address)?;
    sockets.report(args.actions).map_err(not_served)?.print(as_json)?;
    let serve_admin = async |admin: &AnyAdmin| {
        // It has no login, so the user who has started it may not be the one who acts.
        let actor = user().map_or("dashboard".to_owned(), |user| format!("dashboard of {user}"));
        let admin = args.thresholds.apply_to(admin).with_actor(&actor);
        let dashboard = Dashboard::new(admin).actions(args.actions);
        let recovery = map_response_with_state(Arc::new(db.certificates()), reload_after_outage);
        let metrics = dashboard.metrics_router().layer(recovery.clone());
        sockets.serve(dashboard.local_router_with_metrics().layer(recovery), metrics).await
    };
    let admin = match first_try {
        Ok(admin) => admin,
        Err(cause) => tokio::select! {
            admin = await_database(db, &sockets, cause) => admin?,
            Ok(()) = ctrl_c() => return Ok(Exit::Success),
        },
    };
    let served = tokio::select! {
        served = serve_admin(&admin) => served,
        Ok(()) = ctrl_c() => Ok(()),
    };
    admin.close().await;
    served.map(|()| Exit::Success)
}

/// Serves "Status unknown" until the database can be reached.
async fn await_database(db: &Database<'_>, sockets: &Sockets, cause: String) -> Result<AnyAdmin> {
    log(&format!("warning: the status is unknown until the database is back: {cause}"));
    let (latest_cause, cause) = watch::channel(cause);
    let no_gauges = async || (StatusCode::SERVICE_UNAVAILABLE, "the database could not be read\n");
    let serving =
        sockets.serve(Dashboard::local_outage_router(cause), Router::new().fallback(no_gauges));
    let connecting = async {
        loop {
            sleep(RECONNECT_DELAY).await;
            match db.admin_unless_down().await? {
                Ok(admin) => return Ok(admin),
                Err(cause) => latest_cause.send_replace(cause),
            };
        }
    };
    tokio::select! {
        admin = connecting => admin,
        Err(error) = serving => Err(error),
    }
}

/// They stay bound while one router replaces another.
struct Sockets {
    pages: std::net::TcpListener,
    metrics: Option<std::net::TcpListener>,
}

impl Sockets {
    fn bind(port: u16, metrics_address: Option<SocketAddr>) -> Result<Self> {
        let pages = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
            Exit::Failed.because(format!("could not serve on port {port}: {error}. Try --port 0"))
        })?;
        let metrics = metrics_address.map(|address| {
            std::net::TcpListener::bind(address).map_err(|error| {
                Exit::Failed.because(format!("could not serve at {address}: {error}"))
            })
        });
        Ok(Self { pages, metrics: metrics.transpose()? })
    }

    fn report(&self, has_actions: bool) -> io::Result<Report> {
        let url = format!("http://{}/", self.pages.local_addr()?);
        let metrics = self.metrics.as_ref().unwrap_or(&self.pages);
        let metrics_url = format!("http://{}/metrics", metrics.local_addr()?);
        let mode = if has_actions { "with actions" } else { "read-only" };
        let lines = [
            format!("Serving the dashboard at {url} ({mode}). Press Ctrl-C to stop."),
            format!("Gauges for Prometheus are at {metrics_url}"),
        ];
        Ok(Report::new(lines, json!({ "url": url, "metrics_url": metrics_url })))
    }

    /// Dropping the future also closes the connections that it has accepted.
    async fn serve(&self, pages: Router, metrics: Router) -> Result<()> {
        let (_serving, dropped) = watch::channel(());
        let serve = |socket: &std::net::TcpListener, router: Router| {
            let socket = socket.try_clone();
            let mut dropped = dropped.clone();
            async move {
                let socket = socket?;
                socket.set_nonblocking(true)?;
                let server = axum::serve(TcpListener::from_std(socket)?, router);
                let end = async move { _ = dropped.changed().await };
                tokio::spawn(server.with_graceful_shutdown(end).into_future()).await?
            }
        };
        let metrics = OptionFuture::from(self.metrics.as_ref().map(|it| serve(it, metrics)));
        let served = try_join(serve(&self.pages, pages), async { metrics.await.transpose() });
        served.await.map(drop).map_err(not_served)
    }
}

fn not_served(error: io::Error) -> Failure {
    Exit::Failed.because(format!("could not serve the dashboard: {error}"))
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
