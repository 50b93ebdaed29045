#![doc = page!("api/dashboard")]

use std::{fmt, sync::Arc};

use axum::{Router, middleware::from_fn, routing::get};
use tokio::sync::watch;

use crate::admin::Admin;

mod actions;
mod assets;
mod command;
mod guards;
mod handlers;
mod link;
mod metrics;
mod pages;

/// Builds the dashboard's router. It has no authentication: put yours in front of it.
///
/// Needs the feature `dashboard`.
///
/// ```
/// # use fence_runtime::{Backend, Fence, dashboard::Dashboard};
/// # fn app<DB: Backend>(fence: &Fence<DB>) -> axum::Router {
/// axum::Router::new().nest_service("/jobs", Dashboard::new(fence.admin()).router())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "call `router()`"]
pub struct Dashboard {
    admin: Admin<()>,
    label: Option<Arc<str>>,
    has_actions: bool,
}

impl Dashboard {
    /// A read-only dashboard.
    pub fn new<DB>(admin: Admin<DB>) -> Self {
        let label = admin.label();
        Self { label, admin: admin.erased(), has_actions: false }
    }

    /// Lets every visitor pause, resume, retry, dismiss, cancel, trigger, rerun, revoke and retire.
    /// Default: off.
    pub fn actions(mut self, enabled: bool) -> Self {
        self.has_actions = enabled;
        self
    }

    /// Returns a router with the single route `/`, for any state type.
    ///
    /// [`Router::nest_service`] serves it with and without a trailing slash, [`Router::nest`] only
    /// at the exact path.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        self.routes().with_state(())
    }

    /// As [`router`](Self::router), for a server on 127.0.0.1 without authentication. It rejects a
    /// `Host` other than `localhost` or a loopback address, which prevents DNS rebinding.
    pub fn local_router(self) -> Router {
        self.routes().route_layer(from_fn(guards::local_host))
    }

    /// Returns a router with the single route `/metrics`:
    /// [gauges](crate::manual::monitoring#metrics) for Prometheus, which it reads from the
    /// database. They show job names, but no lease or error.
    pub fn metrics_router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        Router::new().route("/metrics", get(metrics::show)).with_state(self.clone())
    }

    /// As [`local_router`](Self::local_router), with `/metrics` behind the same check.
    pub fn local_router_with_metrics(self) -> Router {
        self.metrics_router().merge(self.routes()).route_layer(from_fn(guards::local_host))
    }

    /// Only for the `fence` command, until it can build an [`Admin`]. Each page shows the `cause`.
    #[doc(hidden)]
    pub fn local_outage_router(cause: watch::Receiver<String>) -> Router {
        Router::new()
            .fallback(handlers::show_outage)
            .layer(from_fn(guards::same_origin))
            .layer(from_fn(guards::local_host))
            .with_state(cause)
    }

    fn routes(self) -> Router {
        Router::new()
            .route("/", get(handlers::show).post(actions::act))
            .route_layer(from_fn(guards::same_origin))
            .with_state(self)
    }
}

impl fmt::Debug for Dashboard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dashboard").field("actions", &self.has_actions).finish_non_exhaustive()
    }
}

/// The signed-in user. If your middleware inserts it into a request's extensions, the history
/// records the action under this name instead of the [`Admin`]'s.
///
/// Needs the feature `dashboard`.
#[derive(Clone, Debug)]
pub struct Actor(pub String);
