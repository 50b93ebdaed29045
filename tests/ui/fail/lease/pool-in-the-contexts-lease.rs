//! What a generic lease holds is lent along with the context.

use fence_runtime::{Error, FenceCtx, FencedTx, Lease, Written, fenced_job, terminal_write};
use sqlx::{Sqlite, SqlitePool};

#[derive(Lease)]
#[lease(name = "tenant:{id}")]
struct Tenant<K: Send + Sync + 'static> {
    id: i64,
    more: K,
}

#[fenced_job(lease = Tenant { id: 1, more: global() })]
async fn job(ctx: &FenceCtx<Sqlite, Tenant<SqlitePool>>) -> Result<(), Error> {
    let _ = &ctx.lease().more;
    ctx.check().await.map(drop)
}

#[terminal_write]
async fn finish<L>(tx: &mut FencedTx<'_, Sqlite, L>) -> Result<Written, Error>
where
    L: Lease + AsRef<SqlitePool>,
{
    let _ = tx.lease().as_ref();
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn global() -> SqlitePool {
    todo!()
}

fn main() {}

// Correction:
//- use sqlx::{Sqlite, SqlitePool};
//+ use sqlx::Sqlite;

//- ctx: &FenceCtx<Sqlite, Tenant<SqlitePool>>
//+ ctx: &FenceCtx<Sqlite, Tenant<String>>

//- L: Lease + AsRef<SqlitePool>,
//+ L: Lease + AsRef<String>,

//- -> SqlitePool
//+ -> String
