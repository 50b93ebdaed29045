//! Holds back the COMMIT of a guard on PostgreSQL, for `testing::assert_fenced`.
//!
//! Another driver sends that COMMIT, so only the server can stop it. There are two advisory locks,
//! whose first key is "fenc" in ASCII. The test kit has lock 1, and a guard takes lock 2 to show
//! that it waits for lock 1. Both end with their transactions, so they work behind a pooler.

use super::{Conn, Tables, fetch};

/// The test kit appends this to a guard. The server runs the query of such a cursor at COMMIT, and
/// keeps the cursor for the rest of the session.
///
/// It waits for at most 5 s, because a closure that blocks its thread also blocks the test kit.
#[cfg(feature = "postgres")]
pub(crate) const WAIT_AT_COMMIT: &str = "; DO $$
    DECLARE earlier refcursor := 'fence_waits';
    BEGIN
        IF EXISTS (SELECT FROM pg_cursors WHERE name = 'fence_waits') THEN CLOSE earlier; END IF;
    END $$;
    DECLARE fence_waits CURSOR WITH HOLD FOR SELECT 1 FROM generate_series(1, 500)
    WHERE CASE WHEN NOT pg_try_advisory_xact_lock_shared(1717923427, 2) THEN true
        WHEN pg_try_advisory_xact_lock_shared(1717923427, 1) THEN true
        ELSE pg_sleep(0.01) IS NULL END
    LIMIT 1";

/// A transaction ID above those of a guard and its savepoints, and below those of later writes.
#[derive(Clone, Copy)]
pub(crate) struct Cutoff(i64);

impl Cutoff {
    /// The clause that leaves out the rows of later writes.
    pub(super) fn filter(self) -> String {
        format!("WHERE age(xmin) > age('{}'::xid)", self.0)
    }
}

/// Begins a transaction, until whose end the guard cannot commit.
pub(crate) async fn hold(conn: &mut Conn) -> sqlx::Result<()> {
    let sql = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(1717923427, 1)";
    fetch(conn, sql).await.map(drop)
}

/// Whether the guard's transaction has reached its COMMIT, and has not ended.
pub(crate) async fn is_reached(conn: &mut Conn) -> sqlx::Result<bool> {
    let sql = "SELECT 1 FROM pg_locks l JOIN pg_database d ON d.oid = l.database
        WHERE d.datname = current_database() AND l.locktype = 'advisory'
            AND l.classid = 1717923427 AND l.objid = 2 AND l.objsubid = 2";
    Ok(!fetch(conn, sql).await?.is_empty())
}

/// Ends the transaction of [`hold`].
pub(crate) async fn release(conn: &mut Conn) -> sqlx::Result<()> {
    fetch(conn, "ROLLBACK").await.map(drop)
}

/// Lets the waiting guard commit, and waits for its end. `None`: its COMMIT has failed.
pub(crate) async fn finish(conn: &mut Conn, tables: &Tables) -> sqlx::Result<Option<Cutoff>> {
    let rows = fetch(conn, "SELECT txid_current() % 4294967296 AS xid").await?;
    let cutoff = Cutoff(rows.first().ok_or(sqlx::Error::RowNotFound)?.int("xid")?);
    let receipts = format!("SELECT 1 FROM {} {}", tables.receipts(), cutoff.filter());
    let before = fetch(conn, &receipts).await?.len();
    release(conn).await?;
    fetch(conn, "SELECT pg_advisory_xact_lock(1717923427, 2)").await?;
    let after = fetch(conn, &receipts).await?.len();
    Ok((after > before).then_some(cutoff))
}
