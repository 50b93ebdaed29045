//! A state that dereferences to what dereferences to a pool.

use std::{ops::Deref, sync::Arc};

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

struct Db(PgPool);

impl Deref for Db {
    type Target = PgPool;

    fn deref(&self) -> &PgPool {
        &self.0
    }
}

type Shared = Arc<Db>;

#[fenced_job(lease = "ui:pool-behind-two-derefs")]
async fn job(ctx: &FenceCtx<Postgres>, db: Shared) -> Result<(), Error> {
    let _ = db;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use sqlx::{PgPool, Postgres};
//+ use sqlx::Postgres;

//- struct Db(PgPool);
//+ struct Db(String);

//- type Target = PgPool;
//+ type Target = String;

//- -> &PgPool
//+ -> &String
