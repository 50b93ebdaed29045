//! What the renewal thread logs while another connection writes to the SQLite file.

use fence_tests::{
    jobs::token_of,
    parked::{Parked, renewals},
    servers::sqlite,
};

use super::*;

#[tokio::test]
async fn a_write_that_is_short_for_the_ttl_causes_no_warning() {
    let App { db, fence, lease } = App::new(sqlite().await).await;
    // This release shows `log` the lease's renewal thread.
    fence.run(token_of(&lease)).await.unwrap();
    let parked = Parked::for_good(&fence, &lease).await;

    let handler = db.pool().begin_with("BEGIN IMMEDIATE").await.unwrap();
    eventually("three renewals have failed", async || {
        log::of_keeper(&lease).iter().any(|line| line.field("tries") == Some("3"))
    })
    .await;
    handler.commit().await.unwrap();
    renewals(&fence, &lease, 1).await;
    parked.end().await;

    let mut lines = log::of_keeper(&lease);
    lines.retain(|line| line.level == tracing::Level::WARN);
    lines.retain(|line| line.field("error").is_some_and(|error| error.contains("`ttl`")));
    assert!(lines.is_empty(), "{lines:?}");
}
