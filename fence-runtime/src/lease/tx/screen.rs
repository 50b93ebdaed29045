//! Keeps a job's TRUNCATE, DDL or COMMIT from reaching MySQL or MariaDB. It would commit the
//! transaction's writes without their step's record, so each retry would repeat them. A statement
//! that this check does not recognize is sent, and the commit then reports what it has done.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use crate::db::statement::{Syntax, transaction_end::ending_keyword};

/// Checks the statements of one transaction. The default accepts all, as a read does.
#[derive(Clone, Default)]
pub(super) struct Screen {
    has_refused: Option<Arc<AtomicBool>>,
}

impl Screen {
    pub(super) fn for_writes(syntax: Syntax) -> Self {
        Self { has_refused: (syntax == Syntax::MySql).then(Arc::default) }
    }

    #[cfg_attr(not(feature = "mysql"), allow(dead_code))]
    pub(super) fn check(&self, sql: &str) -> sqlx::Result<()> {
        let Some(has_refused) = &self.has_refused else { return Ok(()) };
        let Some(keyword) = ending_keyword(sql) else { return Ok(()) };
        has_refused.store(true, Relaxed);
        let fix = match keyword.as_str() {
            "TRUNCATE" => "Use DELETE",
            "DROP" => "Use DROP TEMPORARY TABLE, or run it outside the transaction",
            "LOCK" => "Use SELECT … FOR UPDATE",
            "BEGIN" | "START" | "COMMIT" | "ROLLBACK" | "SET" => "Remove it, or use `tx.savepoint`",
            _ => "Run it outside the transaction",
        };
        Err(sqlx::Error::InvalidArgument(format!(
            "this {keyword} statement would end the fenced transaction, so it was not sent, and \
             the transaction can only be rolled back. {fix}; see \
             `fence_runtime::manual::transactions`"
        )))
    }

    /// Why the transaction must not commit, even if the job has ignored the error.
    pub(super) fn poison(&self) -> Option<&'static str> {
        let has_refused = self.has_refused.as_ref()?.load(Relaxed);
        has_refused.then_some("a statement such as TRUNCATE, DDL or COMMIT would have ended it")
    }
}
