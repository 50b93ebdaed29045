//! A replica with two neighbors: one is due every second, and one holds a long statement.

use std::future::pending;

use fence_runtime::FenceBuilder;
use fence_tests::{jobs::Job, servers::ConnectOptionsOf};
use sqlx::Pool;
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};

use super::*;

const NEIGHBORS_TENANT: i64 = 101;

pub struct Replica<D: TestDb> {
    pub fence: Fence<D::Db>,
    /// A plain pool of ten.
    pub pool: Pool<D::Db>,
    pub frequent: Frequent,
    neighbors: JoinSet<()>,
}

/// Counts the finished runs of the neighbor that is due every second.
#[derive(Clone, Default)]
pub struct Frequent(watch::Sender<u64>);

impl Frequent {
    pub async fn next_run(&self) {
        self.0.subscribe().changed().await.unwrap();
    }

    fn job<D: TestDb>(self) -> Job<'static, D::Db, (), anyhow::Error> {
        let insert = format!("INSERT INTO ticks VALUES ({})", tenant::of_session::<D>());
        let tick = job("frequent", move |ctx| {
            Box::pin(TENANT.scope(NEIGHBORS_TENANT, async move {
                ctx.complete(async |tx| write::<D>(tx, insert).await).await?;
                self.0.send_modify(|runs| *runs += 1);
                Ok(())
            }))
        });
        tick.work(Work::every(Duration::from_secs(1), Duration::ZERO))
    }
}

/// What the long neighbor keeps open.
#[derive(Clone, Copy)]
pub enum Long {
    Read,
    Transaction,
}

impl Long {
    async fn hold<D: TestDb>(self, ctx: &Ctx<D>, opened: oneshot::Sender<()>) -> Result<()> {
        let statement = match D::NAME {
            "postgres" => "SELECT pg_sleep(3000)",
            "mysql" => "DO SLEEP(3000)",
            _ => "SELECT 1",
        };
        match self {
            Self::Read => {
                let mut read = ctx.read().await?;
                opened.send(()).unwrap();
                on::<D>(read.executor(), statement).await?;
                pending().await
            }
            Self::Transaction => {
                let mut tx = ctx.begin().await?;
                opened.send(()).unwrap();
                write::<D>(&mut tx, statement.into()).await
            }
        }
    }
}

impl<D: TestDb> Replica<D> {
    pub async fn start(db: &D, long: Long) -> Self {
        let pool = Self::pool(db.options("a"));
        Self::start_with(db, db.builder(pool.clone()), pool, long).await
    }

    pub fn pool(options: ConnectOptionsOf<D::Db>) -> Pool<D::Db> {
        tenant::hooks::<D>().acquire_timeout(HOUR).connect_lazy_with(options)
    }

    pub async fn start_with(
        db: &D,
        builder: FenceBuilder<D::Db>,
        pool: Pool<D::Db>,
        long: Long,
    ) -> Self {
        db.sql("CREATE TABLE items (item integer, tenant integer)").await;
        db.sql("CREATE TABLE ticks (tenant integer NOT NULL)").await;
        let fence = builder.default_ttl(HOUR).build().await.unwrap();
        let mut neighbors = JoinSet::new();
        let frequent = Frequent::default();
        let counter = frequent.clone();
        neighbors.spawn(fence.scheduler().job(move || counter.clone().job::<D>()).run());
        within("the first run", frequent.next_run()).await;

        let (opened, is_open) = oneshot::channel();
        let holds = fence.run(job("a long job", move |ctx| long.hold::<D>(ctx, opened).boxed()));
        neighbors.spawn(holds.map(drop));
        is_open.await.unwrap();
        Self { fence, pool, frequent, neighbors }
    }

    pub async fn finish(mut self, db: &D) {
        assert!(self.neighbors.try_join_next().is_none(), "a neighbor has ended");
        let others = format!("SELECT count(*) FROM ticks WHERE tenant <> {NEIGHBORS_TENANT}");
        assert_eq!(db.int(others).await, 0);
    }
}
