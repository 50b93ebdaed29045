//! The write between the two statements of ShedLock, which take a lock and give it back. It has no
//! fencing, and no record that the work is done.

use std::time::Instant;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::{
    figures::Figures,
    workload::{AT_ONCE, Workload},
};

const CREATE: &str = "
    CREATE TABLE locks (name bigint PRIMARY KEY, lock_until timestamptz NOT NULL,
        locked_at timestamptz NOT NULL, locked_by text NOT NULL);
    INSERT INTO locks SELECT id, 'epoch', 'epoch', '' FROM runs";
const LOCK: &str = "
    UPDATE locks SET lock_until = now() + interval '30s', locked_at = now(), locked_by = 'burst'
    WHERE name = $1 AND lock_until <= now()";
const UNLOCK: &str = "UPDATE locks SET lock_until = now() WHERE name = $1 AND locked_by = 'burst'";

pub async fn run(workload: &Workload) -> Result<Figures> {
    sqlx::raw_sql(CREATE).execute(&workload.pool).await?;
    let clients = (0..AT_ONCE).map(|first| {
        let workload = workload.clone();
        async move {
            for row in Workload::rows().skip(first).step_by(AT_ONCE) {
                update(&workload, row).await?;
                workload.finish_one();
            }
            anyhow::Ok(())
        }
    });
    let update_all = async || {
        let started = Instant::now();
        Result::<()>::from_iter(JoinSet::from_iter(clients).join_all().await)?;
        Ok(started)
    };
    workload.measure(0, update_all).await
}

async fn update(Workload { pool, .. }: &Workload, row: i64) -> Result<()> {
    let locked = sqlx::query(LOCK).bind(row).execute(pool).await?;
    ensure!(locked.rows_affected() == 1, "row {row} is locked");
    let mut tx = pool.begin().await?;
    Workload::write(row).execute(&mut *tx).await?;
    tx.commit().await?;
    sqlx::query(UNLOCK).bind(row).execute(pool).await?;
    Ok(())
}
