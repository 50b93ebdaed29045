//! Releases beside renewals, which go through the same connection.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fence_runtime::Error;
use fence_tests::{
    app::eventually,
    conformance,
    jobs::job,
    parked::{Parked, renewals, row},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::{TTL, keeper_behind_proxy, released};

conformance! { on postgres, mysql, mariadb:
    a_release_waits_for_the_renewal_in_flight,
    a_renewal_that_arrives_after_the_release_revives_nothing,
    releases_do_not_starve_renewals,
}

async fn a_release_waits_for_the_renewal_in_flight<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let parked = Parked::for_good(&fence, "in flight").await;
    let before = row(&fence, "in flight").await;
    proxy.set_at("SKIP LOCKED", Mode::Hold);
    eventually("a renewal is in flight", async || proxy.mode() == Mode::Hold).await;
    let ending = tokio::spawn(parked.end());
    assert!(db.int(released::<D>()).await == 0 && !ending.is_finished());
    proxy.set(Mode::Pass);
    within("the run ends", ending).await.unwrap();
    assert_eq!(db.int(released::<D>()).await, 1);
    assert!(
        row(&fence, "in flight").await.renewed_at > before.renewed_at,
        "the renewal came first"
    );
}

/// The keeper gives up the connection of a renewal and releases the lease over another one. Then
/// the renewal arrives.
async fn a_renewal_that_arrives_after_the_release_revives_nothing<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (old, direct) = Proxy::before(&db, "keeper").await;
    let fork = Fork::before(old.port(), db.options("keeper")).await;
    let keeper = direct.through(fork.port);
    let fence = fence_tests::builder(db.pool().clone())
        .keeper_options(keeper)
        .migrate()
        .build()
        .await
        .unwrap();
    let parked = Parked::renewed_every(&fence, "late", 4 * TTL, TTL / 2).await;
    old.set_at("SKIP LOCKED", Mode::Hold);
    eventually("a renewal is in flight", async || old.mode() == Mode::Hold).await;
    fork.turned.store(true, Ordering::Relaxed);
    parked.end().await;
    assert_eq!(db.int(released::<D>()).await, 1);
    old.set(Mode::Pass);
    // The old session runs the renewal, and only then notices that its client is gone.
    eventually("the late renewal has come and gone", async || {
        db.view().pids("keeper").await.len() == 1
    })
    .await;
    assert_eq!(db.int(released::<D>()).await, 1);
}

/// Forwards connections to one port; once `turned` is set, it forwards new ones to the server.
struct Fork {
    port: u16,
    turned: Arc<AtomicBool>,
}

impl Fork {
    async fn before(port: u16, server: impl Route) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fork = Self { port: listener.local_addr().unwrap().port(), turned: Arc::default() };
        let (turned, server) = (fork.turned.clone(), server.server());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let to = match turned.load(Ordering::Relaxed) {
                    true => server.clone(),
                    false => format!("127.0.0.1:{port}"),
                };
                tokio::spawn(async move {
                    let mut onward = TcpStream::connect(to).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut onward).await
                });
            }
        });
        fork
    }
}

/// Jobs end all the time, and every release takes a while: renewals must still get their turn.
async fn releases_do_not_starve_renewals<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let parked = Parked::for_good(&fence, "among releases").await;
    proxy.set(Mode::Delay(Duration::from_millis(20)));
    let (mut ending, enough) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
    for n in 0..8 {
        let (fence, enough) = (fence.clone(), enough.clone());
        ending.spawn(async move {
            while !enough.load(Ordering::Relaxed) {
                let run =
                    fence.run(job(format!("ends {n}"), |_| Box::pin(async { Ok::<_, Error>(()) })));
                within("a short job", run).await.unwrap();
            }
        });
    }
    renewals(&fence, "among releases", 10).await;
    enough.store(true, Ordering::Relaxed);
    while let Some(ended) = ending.join_next().await {
        ended.unwrap();
    }
    parked.end().await;
}
