//! Async code is polled about as often in a job as outside of one.

use std::{future::poll_fn, time::Duration};

use fence_tests::{conformance, jobs::job, parked::HOUR, servers::SqliteDb};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use tokio::{sync::mpsc, task::yield_now, time::sleep};

use super::*;

conformance! { on sqlite: waiting_code_does_not_spin }

/// Code that waits until it is dropped.
type Case = fn() -> BoxFuture<'static, ()>;

const CASES: [(&str, Case); 6] = [
    ("a tokio channel", || tokio_channel().boxed()),
    ("a flume channel", || flume_channel().boxed()),
    ("want", || want_signal().boxed()),
    ("select!", || select_channels().boxed()),
    ("join_all", || join_all([flume_channel(), flume_channel()]).map(drop).boxed()),
    ("buffered", || stream::repeat_with(select_channels).buffered(4).collect().boxed()),
];

async fn tokio_channel() {
    let (_sender, mut receiver) = mpsc::channel::<()>(1);
    receiver.recv().await;
}

async fn flume_channel() {
    let (_sender, receiver) = flume::bounded::<()>(1);
    receiver.recv_async().await.unwrap();
}

/// hyper waits like this for its connection.
async fn want_signal() {
    let (mut giver, _taker) = want::new();
    giver.want().await.unwrap();
}

/// One receiver is woken for a message, and a second one takes it.
async fn select_channels() {
    let (sender, receiver) = flume::bounded(1);
    let competitor = async {
        yield_now().await;
        sender.send(()).unwrap();
        receiver.stream().collect::<()>().await;
    };
    tokio::select! {
        () = competitor => {}
        _ = receiver.recv_async() => {}
        () = tokio_channel() => {}
    }
}

/// The yield causes a second poll, at which a channel would notice a changed waker. A busy loop
/// then polls thousands of times during the sleep.
async fn count_polls(case: Case) -> usize {
    let mut waiting = case();
    let mut polls = 0;
    let counted = poll_fn(|cx| {
        polls += 1;
        waiting.poll_unpin(cx)
    });
    tokio::select! {
        biased;
        () = counted => panic!("the case has ended"),
        () = yield_now().then(|()| sleep(Duration::from_millis(100))) => polls,
    }
}

async fn waiting_code_does_not_spin(db: SqliteDb) {
    let fence = db.fence().await;
    let mut differences = Vec::new();
    for (name, case) in CASES {
        let plain = count_polls(case).await;
        let waits = job("waits", move |_| count_polls(case).map(anyhow::Ok).boxed());
        let fenced = fence.run(waits.ttl(HOUR)).await.unwrap();
        // The end of the acquire and the run's own timer can each wake the task.
        if fenced > plain + 2 {
            differences.push(format!("{name}: {fenced} polls instead of {plain}"));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
