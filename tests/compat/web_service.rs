//! A small web service, with one scheduled job if the feature `job` is on. The benchmark
//! `build_time` compiles it.

use axum::{
    Form, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use serde::{Deserialize, Serialize};
use sqlx::{FromRow, PgPool};

fn internal(error: impl std::fmt::Display) -> StatusCode {
    eprintln!("{error}");
    StatusCode::INTERNAL_SERVER_ERROR
}

/// Defines a module with two handlers for each table, and a router over all of them.
macro_rules! resources {
    ($($table:ident),+) => {
        $(mod $table {
            use super::*;

            #[derive(Deserialize, FromRow, Serialize)]
            struct Row {
                name: String,
                cents: i64,
            }

            async fn show(pool: State<PgPool>, id: Path<i64>) -> Result<String, StatusCode> {
                let sql = concat!("SELECT * FROM ", stringify!($table), " WHERE id = $1");
                let query = sqlx::query_as(sql).bind(*id);
                let row: Row = query.fetch_one(&*pool).await.map_err(internal)?;
                serde_json::to_string(&row).map_err(internal)
            }

            async fn add(pool: State<PgPool>, row: Form<Row>) -> Result<(), StatusCode> {
                let sql = concat!("INSERT INTO ", stringify!($table), " VALUES (DEFAULT, $1, $2)");
                let query = sqlx::query(sql).bind(&row.name).bind(row.cents);
                query.execute(&*pool).await.map(drop).map_err(internal)
            }

            pub fn routes() -> Router<PgPool> {
                Router::new().route("/", post(add)).route("/{id}", get(show))
            }
        })+

        fn routes() -> Router<PgPool> {
            Router::new()$(.nest(concat!("/", stringify!($table)), $table::routes()))+
        }
    };
}

resources!(accounts, credits, fees, invoices, orders, payouts, plans, products, refunds, taxes);

/// The benchmark edits this handler.
async fn health() -> &'static str {
    "healthy"
}

#[cfg(feature = "job")]
mod jobs {
    use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
    use sqlx::{PgPool, Postgres};

    #[fenced_job(lease = "billing", every = "1d", required = true)]
    async fn bill(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
        let invoice = sqlx::query("INSERT INTO invoices VALUES (DEFAULT, 'daily', 100)");
        ctx.complete(async |tx| tx.terminal(invoice).await).await?;
        Ok(())
    }

    pub async fn start(pool: PgPool) -> Result<Fence<Postgres>, Error> {
        let fence = Fence::builder(pool).migrate().build().await?;
        fence.scheduler().job(bill).spawn();
        Ok(fence)
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    #[cfg(feature = "job")]
    let fence = jobs::start(pool.clone()).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let routes = routes().route("/health", get(health));
    #[cfg(feature = "admin")]
    println!("{:?}", fence.admin().status(&Default::default()).await?);
    #[cfg(feature = "dashboard")]
    let routes = routes.merge(fence_runtime::dashboard::Dashboard::new(fence.admin()).router());
    axum::serve(listener, routes.with_state(pool)).await?;
    #[cfg(feature = "job")]
    fence.shutdown(std::time::Duration::from_secs(20)).await;
    Ok(())
}
