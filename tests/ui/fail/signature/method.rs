//! The context or transaction of a method follows `self`.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::Sqlite;

struct Jobs;

impl Jobs {
    #[fenced_job(lease = "ui:signature")]
    async fn job(&self) -> Result<(), Error> {
        Ok(())
    }

    #[terminal_write]
    async fn finish(&self, _: &mut FenceCtx<Sqlite>) -> Result<Written, Error> {
        todo!()
    }

    #[terminal_write]
    async fn add(&self, _: &mut FencedTx<'_, Sqlite>) -> Result<(i64, u64), Error> {
        todo!()
    }
}

fn main() {}

// Correction:
//- async fn job(&self)
//+ async fn job(&self, _: &FenceCtx<Sqlite>)

//- _: &mut FenceCtx<Sqlite>
//+ _: &mut FencedTx<'_, Sqlite>

//- -> Result<(i64, u64), Error>
//+ -> Result<(i64, Written), Error>
