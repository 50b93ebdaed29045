//! The program of one replica. It takes requests on its standard input, and stops at their end. It
//! writes its warnings and errors to standard error, and its failure metrics when it stops.

use std::time::Duration;

use anyhow::Result;
use fence_runtime::{Fence, Protect, RunError};
use fence_tests::{
    process::database_of_this_process,
    servers::{self, SqliteDb, TestDb},
    stepper::Gate,
    tenant::{self, TENANT},
};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde::{Deserialize, Serialize};
use sqlx::{Pool, pool::PoolOptions};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tracing::{Level, error};

use crate::{
    data,
    jobs::{self, App, TENANTS},
};

/// The environment variable that holds the [`Settings`], as JSON.
pub const SETTINGS: &str = "FENCE_TEST_SERVICE";
/// Separates a response from the output of the test harness.
pub const RESPONSE: &str = "response: ";
pub const POOL_SIZE: u32 = 3;

/// How the service reaches its database.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Route {
    Direct,
    SessionPooler,
    TransactionPooler,
}

#[derive(Serialize, Deserialize)]
pub struct Settings {
    pub url: String,
    pub route: Route,
    /// The URL of a role that cannot write, in place of `read_only_pool`.
    pub reader_url: Option<String>,
    pub ttl: Duration,
}

#[test]
#[ignore = "a child process of the other tests"]
fn replica_of_a_healthy_service() {
    tracing_subscriber::fmt().with_max_level(Level::WARN).with_writer(std::io::stderr).init();
    let metrics = PrometheusBuilder::new().install_recorder().unwrap();
    let settings = serde_json::from_str(&std::env::var(SETTINGS).unwrap()).unwrap();
    let served = match database_of_this_process().split(':').next() {
        #[cfg(feature = "servers")]
        Some("postgres" | "postgresql") => {
            servers::block_on(serve::<servers::PostgresDb>(settings))
        }
        #[cfg(feature = "servers")]
        Some("mysql" | "mariadb") => servers::block_on(serve::<servers::InnoDb>(settings)),
        _ => servers::block_on(serve::<SqliteDb>(settings)),
    };
    served.unwrap();

    let metrics = metrics.render();
    let counters = Vec::from_iter(metrics.lines().filter(|line| line.contains("_total{")));
    assert!(!counters.is_empty(), "{metrics}");
    for counter in counters {
        if !counter.ends_with(" 0") && !counter.contains("outcome=\"succeeded\"") {
            eprintln!("{counter}");
        }
    }
}

async fn serve<D: TestDb>(settings: Settings) -> Result<()> {
    let options = match settings.route {
        Route::TransactionPooler => PoolOptions::new(),
        _ => tenant::hooks::<D>(),
    };
    let options = options.max_connections(POOL_SIZE);
    let pool = options.clone().connect(&settings.url).await?;
    let fence = build::<D>(pool.clone(), &settings).await?;
    let read_only = match &settings.reader_url {
        Some(url) => options.connect(url).await?,
        None => fence.read_only_pool()?,
    };
    let app = &*Box::leak(Box::new(App::<D> { read_only, route: settings.route }));
    let mut scheduler = fence.scheduler();
    if app.has_fenced_pool() {
        scheduler = scheduler.job(move || jobs::sync(app));
    }
    scheduler
        .job(move || jobs::close_books(app))
        .job(move || jobs::export(app))
        .job(move || jobs::report(app))
        .each(|| async { anyhow::Ok(TENANTS) }, move |tenant| jobs::bill(app, tenant))
        .concurrency(4 + TENANTS.len())
        .spawn();
    let clients = TENANTS.map(|it| tokio::spawn(TENANT.scope(it, book_entries(app, pool.clone()))));

    handle_payouts(&fence, app).await?;
    fence.shutdown(Duration::from_secs(50)).await;
    for client in clients {
        client.abort();
        assert!(client.await.unwrap_err().is_cancelled());
    }
    Ok(())
}

async fn build<D: TestDb>(pool: Pool<D::Db>, settings: &Settings) -> Result<Fence<D::Db>> {
    let builder = Fence::builder(pool)
        .protect(Protect::table("closings").lease("ledger:closing"))
        .history(Duration::from_secs(90 * 24 * 3600))
        .isolation(servers::isolation())
        .default_ttl(settings.ttl)
        .migrate();
    let builder = match settings.route {
        Route::Direct => builder,
        Route::SessionPooler => builder.session_pooler(),
        Route::TransactionPooler => builder.transaction_pooler(),
    };
    Ok(builder.build().await?)
}

/// Handles one tenant's requests. Some of them need a new login, as after a pool's `idle_timeout`.
async fn book_entries<D: TestDb>(app: &App<D>, pool: Pool<D::Db>) {
    let insert = app.insert("entries", &format!(", {}", data::now::<D>()));
    for request in 1..=u64::MAX {
        let handler = async {
            let mut conn = pool.acquire().await?;
            D::run(&mut conn, &insert).await?;
            if request.is_multiple_of(25) {
                conn.close().await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = handler.await {
            error!("a handler failed: {error}");
        }
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
}

async fn handle_payouts<D: TestDb>(fence: &Fence<D::Db>, app: &'static App<D>) -> Result<()> {
    let bank = Gate::new("the bank");
    let mut payout = None;
    let mut requests = BufReader::new(stdin()).lines();
    while let Some(request) = requests.next_line().await? {
        let mut response = "ok";
        if request == "start payout" {
            match fence.start(jobs::pay(app, bank.clone())).await {
                Ok(run) => {
                    payout = Some(run);
                    response = "started";
                }
                Err(RunError::Contended { .. }) => response = "contended",
                Err(error) => panic!("{error}"),
            }
        } else if request == "finish payout"
            && let Some(run) = payout.take()
        {
            bank.reached().await;
            bank.open();
            run.await.unwrap();
        }
        println!("{RESPONSE}{response}");
    }
    Ok(())
}
