//! Neither `self` nor a parameter of a method can be a raw handle.

use fence_runtime::{Backend, Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};

struct Billing<DB>(DB);

impl<DB> fence_runtime::RawHandle for Billing<DB> {}

impl<DB: Backend + Sync> Billing<DB> {
    #[fenced_job(lease = "ui:handles")]
    async fn job(&self, _: &FenceCtx<DB>, _: &sqlx::Pool<DB>) -> Result<(), Error> {
        Ok(())
    }

    #[terminal_write]
    async fn finish(
        &self,
        _: &mut FencedTx<'_, DB>,
        _: impl sqlx::Executor<'_>,
    ) -> Result<Written, Error> {
        todo!()
    }
}

fn main() {}

// Correction:
//- impl<DB> fence_runtime::RawHandle for Billing<DB> {}

//- _: &sqlx::Pool<DB>
//+ _: &Vec<DB>

//- _: impl sqlx::Executor<'_>,
//+ _: impl Iterator<Item = &str>,
