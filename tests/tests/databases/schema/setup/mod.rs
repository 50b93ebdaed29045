//! Bad input for the builder: each mistake is a typed error that names the cause and, if it can be
//! known, the fix, and nothing half-started stays behind. If the fix is SQL, the test runs it as it
//! stands in the error, and then the fence works.

mod config;
#[cfg(feature = "servers")]
mod engines;
#[cfg(feature = "servers")]
mod innodb;
#[cfg(feature = "servers")]
mod latin1;
mod migrations;
#[cfg(feature = "servers")]
mod own_schema;
mod reach;
#[cfg(feature = "servers")]
mod roles;
mod session;
mod table;

use std::time::Duration;

use fence_runtime::{Backend, Error, Fence, FenceBuilder, Revocation};
use fence_tests::{
    ReadLeases,
    app::eventually,
    jobs::{job, token_of},
    parked::{HOUR, OFTEN},
    servers::TestDb,
};
use sqlx::migrate::Migrate;

/// The names by which the tests find the connections of their builders.
const POOL: &str = "setup pool";
const KEEPER: &str = "setup keeper";

fn builder<D: TestDb>(db: &D) -> FenceBuilder<D::Db> {
    fence_tests::builder(db.pool_as(POOL, 2)).keeper_options(db.options(KEEPER))
}

async fn doctor_reports<D: TestDb>(db: &D, error: &Error) {
    let found = Fence::builder(db.pool_as(POOL, 2)).doctor().await.unwrap().errors;
    assert!(found.contains(&error.to_string()), "{error} in {found:?}");
}

/// The fixes that an error names in backquotes, in their order.
fn fixes(error: &Error) -> Vec<String> {
    let text = error.to_string();
    text.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Asserts that no connection of a builder is left, and so no keeper.
async fn nothing_is_left<D: TestDb>(db: &D, what: &str) {
    match () {
        () if db.view().is_there() => {
            let none = async || {
                db.view().pids(POOL).await.is_empty() && db.view().pids(KEEPER).await.is_empty()
            };
            eventually(&format!("{what}: no connection is left"), none).await;
        }
        // In WAL mode SQLite keeps files open that nobody uses any more, so as not to lose its
        // locks.
        () if db.text("PRAGMA journal_mode").await.as_deref() == Some("wal") => {}
        // Only the observer of the test may have the file open.
        () => {
            eventually(&format!("{what}: the file is open once"), async || {
                open_files(db.url()) <= 1
            })
            .await
        }
    }
}

/// How often this process has the database's file open, or 1 where the system does not tell.
fn open_files(url: &str) -> usize {
    let file = std::path::PathBuf::from(url.trim_start_matches("sqlite://"));
    let Ok(entries) = std::fs::read_dir("/proc/self/fd") else { return 1 };
    entries
        .flatten()
        .filter(|entry| std::fs::read_link(entry.path()).is_ok_and(|target| target == file))
        .count()
}

/// Asserts that the fence works: acquire, renew, check, note progress, write, release, revoke,
/// list, take over.
pub(super) async fn works<DB: Backend<Connection: Migrate>>(fence: &Fence<DB>, what: &str) {
    let observer = fence.clone();
    let run = fence.run(
        job("works", move |ctx| {
            Box::pin(async move {
                ctx.progress("it's working").await?;
                let before = observer.lease_status(ctx.lease_name()).await?.unwrap();
                // With a `busy_timeout` of zero, it does not wait for a slow renewal.
                eventually("a transaction", async || {
                    let error = ctx.transaction(async |_| Ok::<_, Error>(())).await.err();
                    let is_busy = |error: &Error| error.to_string().contains("`busy_timeout`");
                    assert!(error.as_ref().is_none_or(is_busy), "{error:?}");
                    error.is_none()
                })
                .await;
                eventually("a renewal", async || {
                    observer.lease_status(ctx.lease_name()).await.unwrap().unwrap().renewed_at
                        > before.renewed_at
                })
                .await;
                ctx.check().await?;
                Ok::<_, Error>((ctx.lease_name().clone(), ctx.fence_token().get()))
            })
        })
        .ttl(HOUR)
        .renew(OFTEN),
    );
    let (lease, token) = run.await.unwrap_or_else(|error| panic!("{what}: {error}"));
    let revoked = fence
        .admin()
        .revoke(&lease, Duration::from_secs(5), "why")
        .await
        .unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(revoked, Revocation::Complete { fence_token: token + 1 }, "{what}");
    assert!(
        fence.lease_statuses().await.unwrap().iter().all(|lease| lease.remaining.is_none()),
        "{what}"
    );
    assert_eq!(
        fence.run(token_of("works")).await.unwrap_or_else(|error| panic!("{what}: {error}")),
        token + 2
    );
}
