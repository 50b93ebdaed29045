//! What stops or finds a job's write that bypasses its context.

mod assertion;
mod loops;
#[cfg(feature = "servers")]
mod pool;
mod raw_commit;
mod read_only_pool;
mod token_loops;

use fence_runtime::{FenceCtx, Work};
use fence_tests::{jobs::job, owner::Named, servers::TestDb, stepper::Answer};
use sqlx::Pool;

const ENTRIES: &str = "CREATE TABLE entries (n integer)";
const INSERT: &str = "INSERT INTO entries VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM entries";

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;

/// A way to write through the pool in a job's state.
#[derive(Clone, Copy, Debug)]
enum Route {
    Helper,
    Detached,
    Begin,
    Join,
    TryAcquire,
    Spawned,
}

impl Route {
    const ALL: [Self; 6] =
        [Self::Helper, Self::Detached, Self::Begin, Self::Join, Self::TryAcquire, Self::Spawned];

    async fn insert<D: TestDb>(self, pool: Pool<D::Db>) -> Answer {
        match self {
            Self::Helper => run::<D>(&pool, INSERT).await,
            Self::Detached => D::run(&mut pool.acquire().await.unwrap().detach(), INSERT).await,
            Self::Begin => {
                let mut tx = pool.begin().await.unwrap();
                let done = D::run(&mut tx, INSERT).await?;
                tx.commit().await.unwrap();
                Ok(done)
            }
            Self::Join => tokio::join!(run::<D>(&pool, COUNT), run::<D>(&pool, INSERT)).1,
            Self::TryAcquire => loop {
                pool.acquire().await.unwrap().return_to_pool().await;
                if let Some(mut conn) = pool.try_acquire() {
                    break D::run(&mut conn, INSERT).await;
                }
            },
            Self::Spawned => {
                tokio::spawn(async move { run::<D>(&pool, INSERT).await }).await.unwrap()
            }
        }
    }
}

async fn run<D: TestDb>(pool: &Pool<D::Db>, sql: &str) -> Answer {
    D::run(&mut pool.acquire().await.unwrap(), sql).await
}
