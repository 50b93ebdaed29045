//! Gives `ctx.on` on MySQL an error that names the fix, instead of "no method named `on`".
//!
//! The method is behind a `Deref`. On the context itself, it would make PostgreSQL's `on` ambiguous
//! wherever the context's database is inferred later.

use std::ops::Deref;

use sqlx::MySql;

use crate::{job::context::FenceCtx, lease::sealed::Fenced};

/// No type implements this trait, and other crates cannot name it.
#[diagnostic::on_unimplemented(
    message = "`ctx.on` works only on PostgreSQL",
    label = "this job runs on MySQL or MariaDB",
    note = "add the option `fenced_pool = true`, and use the variable in \
            `let pool = ctx.fenced_pool_from(&db).await?`",
    note = "for a write that must happen once, use `ctx.complete` with a query of sqlx 0.9"
)]
pub trait OnPostgres {
    /// An unknown type keeps the compiler from reporting the calls that follow.
    type Unknown;

    fn never() -> Self::Unknown;
}

pub struct MissingMethods;

impl MissingMethods {
    pub fn on<D: OnPostgres>(&self, _: &Fenced<D>) -> D::Unknown {
        D::never()
    }
}

#[doc(hidden)]
impl<L> Deref for FenceCtx<MySql, L> {
    type Target = MissingMethods;

    fn deref(&self) -> &MissingMethods {
        &MissingMethods
    }
}
