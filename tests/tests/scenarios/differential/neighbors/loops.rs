//! A buffered loop and a `select!` with a ticker over each call write the same rows as on a plain
//! pool, and the neighbors keep running.

use super::{
    calls::{Call, Way},
    replica::{Frequent, Long, Replica},
    *,
};

conformance! { on postgres, mysql, mariadb, sqlite:
    a_wide_buffered_loop_can_report_progress,
    a_ticker_beside_many_branches_can_report_progress,
    a_buffered_loop_can_write,
    a_ticker_can_write,
}

#[cfg(feature = "servers")]
mod pooled {
    use fence_tests::servers::PostgresDb;

    use super::*;

    conformance! { on pgbouncer: a_buffered_loop_can_read }

    async fn a_buffered_loop_can_read(db: PostgresDb) {
        let options = db.through_pgbouncer("pool_mode = session\ndefault_pool_size = 30");
        let pool = Replica::<PostgresDb>::pool(options);
        let builder = Fence::builder(pool.clone()).session_pooler().migrate();
        let replica = Replica::start_with(&db, builder, pool, Long::Read).await;
        let program =
            Program { shape: Shape::Buffered, branches: 2, call: Call::Read, in_body: Call::Read };
        compare(&db, &replica, program).await;
        replica.finish(&db).await;
    }
}

const JOBS_TENANT: i64 = 102;
/// The rounds in which the body makes its call and waits for a neighbor, which takes seconds.
const SLOW_ROUNDS: [usize; 2] = [0, 2];

#[derive(Clone, Copy, Debug)]
enum Shape {
    /// The last item needs no work, so the body first runs when all branches have just started.
    Buffered,
    /// The ticker is always due, so the body runs at each point where a branch has to wait.
    Ticker,
}

#[derive(Clone, Copy, Debug)]
struct Program {
    shape: Shape,
    branches: usize,
    call: Call,
    in_body: Call,
}

impl Program {
    async fn run<D: TestDb>(self, way: Way<'_, D>, neighbor: Option<Frequent>) -> Result<()> {
        let mut branches = Vec::from_iter((0..self.branches).map(|item| way.call(self.call, item)));
        let mut round = 0;
        match self.shape {
            Shape::Buffered => {
                branches.push(async { Ok(()) }.boxed());
                let mut results =
                    stream::iter(branches).buffer_unordered(self.branches + 1).boxed();
                while let Some(result) = results.next().await {
                    result?;
                    self.body(&way, round, &neighbor).await?;
                    round += 1;
                }
            }
            Shape::Ticker => {
                let mut all = try_join_all(branches);
                loop {
                    tokio::select! {
                        biased;
                        results = &mut all => break drop(results?),
                        () = std::future::ready(()) => self.body(&way, round, &neighbor).await?,
                    }
                    round += 1;
                }
            }
        }
        // The number of ticks varies, but the rows must not.
        for missed in SLOW_ROUNDS.into_iter().filter(|slow| *slow >= round) {
            self.body(&way, missed, &None).await?;
        }
        Ok(())
    }

    async fn body<D: TestDb>(
        self,
        way: &Way<'_, D>,
        round: usize,
        neighbor: &Option<Frequent>,
    ) -> Result<()> {
        way.call(Call::Progress, round).await?;
        if SLOW_ROUNDS.contains(&round) {
            way.call(self.in_body, 100 + round).await?;
            if let Some(neighbor) = neighbor {
                neighbor.next_run().await;
            }
        }
        Ok(())
    }
}

async fn take_rows<D: TestDb>(db: &D) -> Vec<Vec<Option<String>>> {
    let rows = db.sql("SELECT item, tenant FROM items ORDER BY item").await.values;
    db.sql("DELETE FROM items").await;
    rows
}

async fn compare<D: TestDb>(db: &D, replica: &Replica<D>, program: Program) {
    let name = format!("{program:?}");
    let _for_neighbors =
        try_join_all([replica.pool.acquire(), replica.pool.acquire()]).await.unwrap();
    let plain = TENANT.scope(JOBS_TENANT, program.run::<D>(Way::Plain(&replica.pool), None));
    within(&format!("{name} on the plain pool"), plain).await.unwrap();
    let expected = take_rows(db).await;

    let has_pool = program.call == Call::FencedPool;
    let neighbor = Some(replica.frequent.clone());
    let fenced = job("the loop", move |ctx| {
        TENANT.scope(JOBS_TENANT, program.run::<D>(Way::Job(ctx), neighbor)).boxed()
    });
    let fenced = if has_pool { fenced.fenced_pool() } else { fenced };
    let run = replica.fence.start(fenced.work(Work::once(&name))).await.unwrap();
    let Ok(result) = tokio::time::timeout(fence_tests::stepper::LIMIT, run).await else {
        panic!("{name} hangs\n{}", db.view().describe().await)
    };
    result.expect(&name);
    assert_eq!(take_rows(db).await, expected, "{name}");
}

async fn compare_each_call<D: TestDb>(db: D, shape: Shape, branches: usize, in_body: Call) {
    // An open transaction locks SQLite's file, also on a plain pool.
    let has_one_writer = D::NAME == "sqlite";
    let long = if has_one_writer { Long::Read } else { Long::Transaction };
    let replica = Replica::start(&db, long).await;
    for call in Call::ALL.into_iter().filter(|it| !(has_one_writer && it.opens_transaction())) {
        compare(&db, &replica, Program { shape, branches, call, in_body }).await;
    }
    replica.finish(&db).await;
}

/// The seven branches, the body and the neighbors need all ten connections of the plain pool.
async fn a_wide_buffered_loop_can_report_progress<D: TestDb>(db: D) {
    compare_each_call(db, Shape::Buffered, 7, Call::Check).await;
}

async fn a_ticker_beside_many_branches_can_report_progress<D: TestDb>(db: D) {
    compare_each_call(db, Shape::Ticker, 7, Call::Check).await;
}

/// The three branches and the long neighbor hold all shared connections.
async fn a_buffered_loop_can_write<D: TestDb>(db: D) {
    compare_each_call(db, Shape::Buffered, 3, Call::Step).await;
}

async fn a_ticker_can_write<D: TestDb>(db: D) {
    compare_each_call(db, Shape::Ticker, 3, Call::Step).await;
}
