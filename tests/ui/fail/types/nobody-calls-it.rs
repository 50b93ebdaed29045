//! What nobody calls is never written, and the compiler says so.

mod writes {
    #![deny(dead_code)]

    use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
    use sqlx::Sqlite;

    #[fenced_job(lease = "ui:unused")]
    pub async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
        ctx.check().await.map(drop)
    }

    #[terminal_write]
    pub async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
        tx.terminal(sqlx::query("DELETE FROM runs")).await
    }
}

fn main() {}

// Correction:
//- fn main() {}
//+ const _: fn() = || drop((writes::job(), writes::finish));
//+
//+ fn main() {}
