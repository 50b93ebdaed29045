//! Creates and drops triggers beside running jobs and other replicas that do the same.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{Plan, Rules, TARGET, plan::Change};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::{MIGRATION_RETRY_DELAY, jittered},
    },
    db::{
        Conn, Dialect, Purpose, Tables,
        connection::connector::{Connector, close},
    },
    lease::state::shared::database_error,
};

/// Retries a locked table for `timeout`. After an error the caller closes the connection, which
/// releases the migration lock. If the connection `is_pooled`, each change takes that lock.
pub(in crate::fence) async fn install(
    connector: &Connector,
    conn: &mut Conn,
    tables: &Tables,
    rules: &Rules,
    is_pooled: bool,
    timeout: Duration,
) -> Result<(), Error> {
    let dialect = tables.dialect;
    if Plan::read_via(conn, tables, rules, is_pooled).await?.changes.is_empty() {
        return Ok(());
    }
    let deadline = Instant::now() + timeout;
    let failed = |error| database_error(dialect, "could not update the protected tables", error);
    if !is_pooled {
        dialect.lock_migrations(conn, tables).await.map_err(failed)?;
    }
    let (mut login, unlocked) = (None, is_pooled.then_some((tables, rules)));
    // Read again: another replica may have done the work meanwhile.
    let plan = Plan::read_via(conn, tables, rules, is_pooled).await?;
    if plan.drops_obsolete {
        warn!(
            target: TARGET,
            "dropping the BEFORE triggers of fence 0.4.0. With them, MySQL may have stored wrong \
             defaults: check the rows as described in fence's `migrations/upgrading.md`"
        );
    }
    for change in plan.changes {
        let mut result = retry(conn, &change, unlocked, deadline).await;
        // As for fence's tables, the login role does what the role from `after_connect` may not.
        if dialect.qualifies_names() && result.as_ref().is_err_and(|it| dialect.is_denied(it)) {
            if login.is_none() {
                login = connector.connect_plain(Purpose::Setup, timeout).await.ok();
            }
            if let Some(login) = &mut login {
                result = retry(&mut **login, &change, unlocked, deadline).await;
            }
        }
        let Err(error) = result.map_err(|error| explain(dialect, &change, error)) else {
            info!(target: TARGET, change = change.action, "updated a protection");
            continue;
        };
        if change.is_optional && error.kind() == ErrorKind::Schema {
            warn!(target: TARGET, %error, "the triggers of a protected table are not up to date");
            continue;
        }
        // SQLite has no migration lock, so another replica may have made this change.
        let now = Plan::read_via(conn, tables, rules, is_pooled).await;
        if !now.is_ok_and(|now| now.changes.iter().all(|it| it.action != change.action)) {
            return Err(error);
        }
    }
    if let Some(login) = login {
        close(login).await;
    }
    if !is_pooled {
        dialect.unlock_migrations(conn, tables).await.map_err(failed)?;
    }
    Ok(())
}

async fn retry(
    conn: &mut Conn,
    change: &Change,
    unlocked: Option<(&Tables, &Rules)>,
    deadline: Instant,
) -> Result<(), sqlx::Error> {
    let dialect = conn.dialect();
    loop {
        let attempted = Instant::now();
        let Err(error) = apply(conn, change, unlocked).await else { return Ok(()) };
        // Fails on SQLite if no transaction is open.
        let _ = conn.execute(dialect.rollback_step()).await;
        if !dialect.is_contention(&error) || Instant::now() >= deadline {
            return Err(error);
        }
        debug!(target: TARGET, %error, "could not lock a protected table; retrying");
        // Gives the service's queries about as much time as the attempt may have blocked them for.
        sleep(jittered(
            attempted.elapsed().clamp(MIGRATION_RETRY_DELAY, MIGRATION_RETRY_DELAY * 20),
        ))
        .await;
    }
}

/// `unlocked`: the change was planned without the migration lock, from these tables and rules.
async fn apply(
    conn: &mut Conn,
    change: &Change,
    unlocked: Option<(&Tables, &Rules)>,
) -> Result<(), sqlx::Error> {
    let dialect = conn.dialect();
    // The migration lock comes before the table's, because its holder may be indexing that table.
    match unlocked {
        Some(_) => dialect.begin_locked_step(conn).await?,
        None => conn.execute(dialect.begin_ddl()).await?,
    }
    if let Some(lock) = dialect.lock_for_ddl(change.table.as_deref()) {
        conn.execute(&lock).await?;
    }
    let mut is_needed = true;
    if let Some((tables, rules)) = unlocked {
        let now = Plan::read(conn, tables, rules).boxed().await?;
        is_needed = now.changes.iter().any(|it| it.sql == change.sql);
    }
    if is_needed {
        conn.execute(&change.sql).await?;
    }
    conn.execute(dialect.commit_step()).await
}

fn explain(dialect: Dialect, change: &Change, error: sqlx::Error) -> Error {
    let failed = format!("could not {}", change.action);
    if error.as_database_error().is_none() || dialect.is_disconnect(&error) {
        return Error::database(failed, error);
    }
    let reason = if dialect.is_denied(&error) {
        " because this role lacks a privilege (as the table's owner, build this fence once, or \
         apply the SQL from `protection_sql`)"
    } else if dialect.is_contention(&error) {
        " because another transaction kept the table locked (retry when it has ended)"
    } else {
        dialect.ddl_advice(&error).unwrap_or_default()
    };
    Error::new(ErrorKind::Schema, failed + reason).because(error)
}
