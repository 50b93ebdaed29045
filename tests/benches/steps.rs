//! What does a step cost beside a fenced transaction, and how do time and memory grow with the
//! number of steps?
//!
//! `cargo bench -p fence-tests --features servers --bench steps`.

mod runner;

use std::{
    alloc::{GlobalAlloc, Layout, System},
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::Instant,
};

use fence_runtime::{Error, Fence, Work};
use fence_tests::{
    jobs::job,
    servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb},
};
use runner::{
    CREWS, compare, once,
    statements::{Statements, TABLES},
};

struct Counting;

static ALLOCATED: AtomicI64 = AtomicI64::new(0);
static NAMES: AtomicI64 = AtomicI64::new(0);

// SAFETY: it passes every call on to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size() as i64, Relaxed);
        // SAFETY: as above.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size() as i64, Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn main() {
    runner::main(async {
        let rows = [
            measure("PostgreSQL", PostgresDb::open().await).await,
            measure("MySQL", MySqlDb::open().await).await,
            measure("MariaDB", MariaDb::open().await).await,
            measure("SQLite", SqliteDb::open().await).await,
        ];
        println!(
            "\n| step ÷ transaction | 1 client | 8 clients | µs a step | µs a batch | \
             µs a replay | bytes a step |\n|---|---|---|---|---|---|---|"
        );
        rows.into_iter().for_each(|row| println!("{row}"));
    });
}

async fn measure<D: TestDb<Db: Statements>>(name: &str, db: D) -> String {
    db.sql(TABLES).await;
    let fence = db.fence_as("bench").await;
    let transaction = once(|ctx, client| {
        Box::pin(
            ctx.transaction(async move |tx| tx.terminal(D::Db::update(client)).await.map(drop)),
        )
    });
    let step = once(|ctx, client| {
        let name = format!("line:{}", NAMES.fetch_add(1, Relaxed));
        Box::pin(ctx.step(name, async move |tx| tx.terminal(D::Db::update(client)).await.map(drop)))
    });
    let (variants, mut cells) =
        ([("ctx.transaction", transaction), ("ctx.step", step)], Vec::new());
    for crew in CREWS {
        cells.push(format!("{:.2}", compare(name, &fence, crew, &variants).await[1]));
    }
    let (few, many) = (growth(&fence, 1000).await, growth(&fence, 10_000).await);
    cells.extend(few.iter().zip(many).map(|(few, many)| format!("{few:.1}, {many:.1}")));
    format!("| {name} | {} |", cells.join(" | "))
}

/// For each of `count`: the time of a step, of a batch and of a replay, and the bytes that stay.
async fn growth<DB: Statements>(fence: &Fence<DB>, count: i64) -> [f64; 4] {
    let mut attempts = Vec::new();
    for _ in 0..2 {
        let (send, sent) = tokio::sync::oneshot::channel();
        let job = job::<DB, (), anyhow::Error>("bench:growth", move |ctx| {
            Box::pin(async move {
                let (begun, bytes) = (Instant::now(), ALLOCATED.load(Relaxed));
                for number in 0..count {
                    let step = ctx.step(format!("line:{number}"), async |tx| {
                        tx.terminal(DB::update(0)).await.map(|_| number)
                    });
                    step.await?;
                }
                let (steps, bytes) = (begun.elapsed(), ALLOCATED.load(Relaxed) - bytes);
                let batches = ctx.batches("lines", 1, async |tx, at: i64| {
                    tx.terminal(DB::update(0)).await?;
                    Ok::<_, Error>((at < count).then_some(at + 1))
                });
                batches.await?;
                let times = [steps, begun.elapsed() - steps].map(|it| it.as_secs_f64() * 1e6);
                let _ = send.send((times, bytes as f64));
                anyhow::bail!("the next attempt replays it")
            })
        });
        fence.run(job.work(Work::once(count.to_string()))).await.expect_err("it fails");
        attempts.push(sent.await.expect("the job has measured"));
    }
    let (([steps, batches], bytes), ([replays, _], _)) = (attempts[0], attempts[1]);
    [steps, batches, replays, bytes].map(|sum| sum / count as f64)
}
