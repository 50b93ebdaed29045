//! What `fence uninstall` does in the database.

use std::collections::BTreeSet;

use futures_util::FutureExt;

use super::{builder::FenceBuilder, startup::Startup};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::MIGRATION_TIMEOUT,
        text::{excerpt, quoted},
    },
    db::{
        Backend, Conn, Dialect, Tables,
        connection::{connector::close, timeout::with_timeout},
        removal::Installation,
    },
};

/// What the removal of a fence would do.
pub struct Uninstall {
    /// The full name of the lease table, whether or not it exists.
    pub lease_table: String,
    /// False if there is nothing to remove.
    pub is_installed: bool,
    /// Each kind of row, with their number.
    pub contents: Vec<(&'static str, u64)>,
    /// The tables that lose their protection.
    pub protected_tables: Vec<String>,
    /// The objects whose text the server hides, so that they may depend on fence.
    pub unreadable: Vec<String>,
    /// A sentence about the run that has started last.
    pub latest_run: Option<String>,
    /// Why the removal would be refused now, with the fix.
    pub obstacles: Vec<String>,
    /// The statements, which repeat the checks for obstacles. They begin no transaction.
    pub sql: Vec<String>,
}

impl<DB: Backend> FenceBuilder<DB> {
    /// Only for the `fence` command. It changes nothing.
    #[doc(hidden)]
    pub async fn plan_uninstall(&self) -> Result<Uninstall, Error> {
        let mut startup = Startup::connect(self.checked_pool()?, &self.config).boxed().await?;
        let tables = startup.find_tables(&self.config).boxed().await?;
        let planned = with_timeout(MIGRATION_TIMEOUT, plan(&mut *startup.conn, &tables)).await;
        close(startup.conn).await;
        planned.flatten().map_err(|error| {
            let fix =
                if self.config.dialect.is_denied(&error) { "; connect as their owner" } else { "" };
            Error::database(format!("could not read fence's tables{fix}"), error)
        })?
    }

    /// Only for the `fence` command. It runs the plan's SQL.
    #[doc(hidden)]
    pub async fn uninstall(&self, plan: &Uninstall) -> Result<(), Error> {
        let dialect = self.config.dialect;
        let Startup { mut conn, .. } =
            Startup::connect(self.checked_pool()?, &self.config).boxed().await?;
        let run = async {
            let (first, last) = dialect.around_removal();
            let steps = plan.sql.iter().map(String::as_str);
            for sql in [first].into_iter().chain(steps).chain(last) {
                conn.execute(sql).await?;
            }
            Ok(())
        };
        let removed = with_timeout(MIGRATION_TIMEOUT, run).await.flatten();
        close(conn).await;
        removed.map_err(|it| explain(dialect, it))
    }
}

async fn plan(conn: &mut Conn, tables: &Tables) -> sqlx::Result<Result<Uninstall, Error>> {
    if let Some(grant) = tables.dialect.missing_grant(conn, tables).await? {
        let message = format!(
            "this user may not see or drop all of fence's objects: connect as the user who has \
             created them, or have an administrator run: {grant}"
        );
        return Ok(Err(Error::new(ErrorKind::Schema, message)));
    }
    let found = Installation::read(conn, tables).await?;
    if found.is_newer {
        let message = "a later release of fence has migrated these tables, and this one would \
                       leave its objects behind: use the command of that release";
        return Ok(Err(Error::new(ErrorKind::Schema, message)));
    }
    let held = found.held_leases.iter().map(|lease| {
        let lease = quoted(lease, 190);
        format!("lease {lease} is held: stop every replica, and wait until it has expired")
    });
    let dependents =
        found.dependents.iter().map(|name| format!("{name} depends on fence: change or drop it"));
    let protected = found.triggers.iter().map(|it| match &*it.schema {
        "" => it.table.clone(),
        schema => format!("{schema}.{}", it.table),
    });
    let steps = tables.dialect.removal(tables, Some(&found.triggers));
    Ok(Ok(Uninstall {
        lease_table: tables.leases(),
        is_installed: found.objects + found.triggers.len() > 0,
        obstacles: held.chain(dependents).collect(),
        protected_tables: BTreeSet::from_iter(protected).into_iter().collect(),
        contents: found.contents,
        unreadable: found.unreadable,
        latest_run: found.latest_run,
        sql: steps.into_iter().map(|(_, sql)| sql).collect(),
    }))
}

fn explain(dialect: Dialect, error: sqlx::Error) -> Error {
    let is_refusal = error.as_database_error().is_some() && !dialect.is_disconnect(&error);
    let (_, commit) = dialect.around_removal();
    let state = match commit {
        _ if !is_refusal => "it is unknown how much of fence was removed",
        Some(_) => "nothing was removed",
        None => "fence may be partly removed, so that no job can start",
    };
    let cause = if dialect.is_contention(&error) {
        "another transaction kept a table locked".to_owned()
    } else {
        excerpt(&error, 1000)
    };
    let message = format!("the removal has failed ({cause}), and {state}. It is safe to repeat");
    Error::new(ErrorKind::Database, message)
}
