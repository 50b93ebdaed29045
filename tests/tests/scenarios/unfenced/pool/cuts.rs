//! `explore` cuts a job at each write of its pool.

use std::{
    cell::Cell,
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use fence_runtime::testing::{Fault, Point, Report, explore};
use fence_tests::{app::on, parked::HOUR};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_collector_must_tolerate_a_missing_file,
    a_credit_and_its_mark_need_one_transaction,
    a_call_after_its_mark_is_found,
    a_stale_call_after_a_write_is_found,
    a_statement_is_one_write,
    attached_sessions_and_spawned_tasks_are_cut,
    concurrent_writes_are_cut,
    the_pool_is_cut_beside_steps_and_a_completion,
    a_later_attempt_is_cut,
    a_table_that_the_job_creates_is_cut,
    an_exempt_table_is_not_cut,
    exploring_no_write_is_a_failure,
    a_panic_of_the_check_leaves_no_trigger,
}

const RESET: &str = "DELETE FROM entries; DELETE FROM audit";
/// The credit is skipped once the mark is there.
const CREDIT: &str = "INSERT INTO entries SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM audit)";
const MARK: &str = "INSERT INTO audit SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM audit)";

type Files = Arc<Mutex<BTreeSet<i64>>>;

impl<D: TestDb> App<'_, D> {
    /// Explores a job that must leave exactly one entry, and checks that no trigger remains.
    async fn explore(&self, job: &dyn Fn() -> TestJob<D>) -> Result<Report, String> {
        let before = objects(self.db).await;
        let setup = async || {
            self.db.sql(RESET).await;
            Ok(())
        };
        let check = async || match self.db.int(COUNT).await {
            1 => Ok(()),
            entries => Err(format!("{entries} entries").into()),
        };
        let explored = explore(&self.fence, setup, job, check).await;
        assert_eq!(objects(self.db).await, before);
        explored.map_err(|failure| failure.to_string())
    }
}

/// The writes before which the job was cut.
fn cuts(report: &Report) -> Vec<u32> {
    let writes = report.scenarios.iter().filter_map(|scenario| match scenario {
        (Fault::Cut, Point::BeforeWrite(write)) => Some(*write),
        _ => None,
    });
    writes.collect()
}

#[track_caller]
fn assert_cut(explored: Result<Report, String>, scenario: &str) {
    let failure = explored.unwrap_err();
    assert!(failure.starts_with(&format!("job `closure`, cut {scenario}")), "{failure}");
}

/// Sends each statement through the fenced pool.
fn sends<D: TestDb>(statements: &'static [&'static str]) -> TestJob<D> {
    let sends = job(LEASE, move |ctx: &Ctx<D>| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            for statement in statements {
                through::<D>(&pool, statement).await?;
            }
            Ok(())
        })
    });
    sends.fenced_pool()
}

fn collector<D: TestDb>(files: Files, is_tolerant: bool) -> TestJob<D> {
    let collector = job(LEASE, move |ctx: &Ctx<D>| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            through::<D>(&pool, "UPDATE item SET is_marked = 1 WHERE is_marked = 0").await?;
            let marked = through::<D>(&pool, "SELECT id FROM item WHERE is_marked = 1").await?;
            for row in marked.values {
                let id: i64 = row[0].as_deref().unwrap().parse()?;
                let was_there = files.lock().unwrap().remove(&id);
                anyhow::ensure!(was_there || is_tolerant, "file {id} is missing");
            }
            through::<D>(&pool, "DELETE FROM item WHERE is_marked = 1").await?;
            Ok(())
        })
    });
    collector.fenced_pool()
}

async fn a_collector_must_tolerate_a_missing_file<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    db.sql("CREATE TABLE item (id integer, is_marked integer)").await;
    let files = Files::default();
    let setup = async || {
        db.sql("DELETE FROM item; INSERT INTO item VALUES (1, 0), (2, 0), (3, 0)").await;
        files.lock().unwrap().extend([1, 2, 3]);
        Ok(())
    };
    let check = async || {
        assert_eq!(db.int("SELECT count(*) FROM item").await, 0);
        assert!(files.lock().unwrap().is_empty());
        Ok(())
    };
    let tolerant = || collector::<D>(files.clone(), true);
    assert_eq!(cuts(&explore(&app.fence, setup, tolerant, check).await.unwrap()), [1, 2]);

    let strict = || collector::<D>(files.clone(), false);
    let failure = explore(&app.fence, setup, strict, check).await.unwrap_err();
    assert_eq!(failure.scenario(), Some((Fault::Cut, Point::BeforeWrite(2))));
    assert_eq!(
        failure.to_string(),
        "job `closure`, cut before write 2: DELETE of `item`: the successor could not finish the \
         work: file 1 is missing"
    );
    assert_eq!(db.int("SELECT count(*) FROM item WHERE is_marked = 1").await, 3);
}

async fn a_credit_and_its_mark_need_one_transaction<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let credits_first = app.explore(&|| sends::<D>(&[CREDIT, MARK])).await;
    assert_cut(credits_first, "before write 2: INSERT of `audit`: `check` failed: 2 entries");

    let marks_first = || {
        app.job(|ctx, _| {
            Box::pin(async move {
                let pool = ctx.fenced_pool().await?;
                if through::<D>(&pool, MARK).await?.rows == 1 {
                    through::<D>(&pool, INSERT).await?;
                }
                Ok(())
            })
        })
    };
    let marks_first = app.explore(&marks_first).await;
    assert_cut(marks_first, "before write 2: INSERT of `entries`: `check` failed: 0 entries");

    let transaction = || {
        app.job(|ctx, _| {
            Box::pin(async move {
                let mut tx = ctx.fenced_pool().await?.begin().await?;
                D::run(&mut tx, CREDIT).await?;
                D::run(&mut tx, MARK).await?;
                Ok(tx.commit().await?)
            })
        })
    };
    assert_eq!(cuts(&app.explore(&transaction).await.unwrap()), [1, 2]);
}

async fn a_call_after_its_mark_is_found<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let sent = Files::default();
    let setup = async || {
        db.sql(RESET).await;
        sent.lock().unwrap().clear();
        Ok(())
    };
    let mails = || -> TestJob<D> {
        let sent = sent.clone();
        let mails = job(LEASE, |ctx| {
            Box::pin(async move {
                if through::<D>(&ctx.fenced_pool().await?, MARK).await?.rows == 1 {
                    sent.lock().unwrap().insert(1);
                }
                Ok(())
            })
        });
        mails.fenced_pool()
    };
    let check = async || if sent.lock().unwrap().is_empty() { Err("no mail")? } else { Ok(()) };
    let explored = explore(&app.fence, setup, mails, check).await;
    assert_cut(explored.map_err(|it| it.to_string()), "after write 1: INSERT of `audit`");
}

/// Each run ends with the same file, unless a stale one overwrites it.
async fn a_stale_call_after_a_write_is_found<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let latest = Arc::new(Mutex::new(0));
    let exports = || -> TestJob<D> {
        let latest = latest.clone();
        let exports = job(LEASE, |ctx| {
            Box::pin(async move {
                let pool = ctx.fenced_pool().await?;
                for page in [1, 2] {
                    through::<D>(&pool, AUDIT).await?;
                    *latest.lock().unwrap() = page;
                }
                Ok(())
            })
        });
        exports.fenced_pool()
    };
    let check = async || if *latest.lock().unwrap() == 2 { Ok(()) } else { Err("stale")? };
    let failure = explore(&app.fence, async || Ok(()), exports, check).await.unwrap_err();
    assert_eq!(failure.scenario(), Some((Fault::Takeover, Point::AfterWrite(1))), "{failure}");
}

async fn a_statement_is_one_write<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let sync = || {
        sends::<D>(&[
            "INSERT INTO entries VALUES (1), (2), (3)",
            "UPDATE audit SET n = 0",
            "DELETE FROM entries",
            INSERT,
        ])
    };
    let report = app.explore(&sync).await.unwrap();
    assert_eq!(cuts(&report), [1, 2, 3]);
    assert!(report.scenarios.contains(&(Fault::Takeover, Point::End)));
}

async fn attached_sessions_and_spawned_tasks_are_cut<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let attached: Port<D> = |ctx, service| {
        Box::pin(async move {
            // Each write has a session of its own.
            for statement in [CREDIT, MARK] {
                let pool = connect::<D>(attaching::<D>(ctx)?, &service);
                through::<D>(&pool, statement).await?;
                pool.close().await;
            }
            Ok(())
        })
    };
    let spawned: Port<D> = |ctx, _| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            let task = tokio::spawn(async move {
                through::<D>(&pool, CREDIT).await?;
                through::<D>(&pool, MARK).await
            });
            Ok(task.await?.map(drop)?)
        })
    };
    for port in [attached, spawned] {
        assert_cut(app.explore(&|| app.job(port)).await, "before write 2: INSERT of `audit`");
    }
}

async fn concurrent_writes_are_cut<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let sync: Port<D> = |ctx, _| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            let writes = [(); 4].map(|()| through::<D>(&pool, AUDIT));
            futures_util::future::try_join_all(writes).await?;
            through::<D>(&pool, "DELETE FROM entries").await?;
            Ok(through::<D>(&pool, INSERT).await.map(drop)?)
        })
    };
    assert_eq!(cuts(&app.explore(&|| app.job(sync)).await.unwrap()), [1, 2, 3, 4, 5]);
}

async fn the_pool_is_cut_beside_steps_and_a_completion<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let mixed: Port<D> = |ctx, _| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            through::<D>(&pool, AUDIT).await?;
            ctx.step("audit", async |tx| anyhow::Ok(on::<D>(tx.executor(), AUDIT).await?.rows))
                .await?;
            through::<D>(&pool, AUDIT).await?;
            ctx.complete(async |tx| Ok(on::<D>(tx.executor(), INSERT).await.map(drop)?)).await
        })
    };
    let report = app.explore(&|| app.job(mixed).work(Work::once("import"))).await.unwrap();
    assert_eq!(cuts(&report), [1, 2]);
    assert!(report.scenarios.contains(&(Fault::LostResponse, Point::Commit(2))));

    let unsafe_after_a_step: Port<D> = |ctx, _| {
        Box::pin(async move {
            ctx.step("nothing", async |_| anyhow::Ok(())).await?;
            let pool = ctx.fenced_pool().await?;
            through::<D>(&pool, CREDIT).await?;
            through::<D>(&pool, MARK).await?;
            ctx.complete(async |_| Ok(())).await
        })
    };
    let explored = app.explore(&|| app.job(unsafe_after_a_step).work(Work::once("other"))).await;
    assert_cut(explored, "before write 2: INSERT of `audit`");
}

async fn a_later_attempt_is_cut<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let polls: Port<D> = |ctx, _| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            if through::<D>(&pool, "SELECT count(*) FROM audit").await?.int() == 0 {
                through::<D>(&pool, AUDIT).await?;
                return Err(ctx.postpone(HOUR).into());
            }
            if through::<D>(&pool, "UPDATE audit SET n = 2 WHERE n = 1").await?.rows == 1 {
                through::<D>(&pool, INSERT).await?;
            }
            Ok(())
        })
    };
    let explored = app.explore(&|| app.job(polls).work(Work::once("import"))).await;
    assert_cut(explored, "before write 3: INSERT of `entries`");
}

async fn a_table_that_the_job_creates_is_cut<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let reports = || {
        sends::<D>(&[
            "CREATE TABLE IF NOT EXISTS reports (n integer)",
            "INSERT INTO reports VALUES (1)",
        ])
    };
    let report = explore(&app.fence, async || Ok(()), reports, async || Ok(())).await;
    assert_eq!(cuts(&report.unwrap()), [1]);
}

async fn an_exempt_table_is_not_cut<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let logs = || sends::<D>(&[AUDIT, INSERT]);
    let test = explore::<TestJob<D>>(&app.fence, async || Ok(()), logs, async || Ok(()));
    // It is still a future, which a caller may pin.
    assert_eq!(cuts(&Box::pin(test.except("audit")).await.unwrap()), [1]);
}

async fn exploring_no_write_is_a_failure<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let failure = app.explore(&|| sends::<D>(&["UPDATE audit SET n = 1"])).await.unwrap_err();
    assert!(failure.contains("nothing was explored, because the job committed no"), "{failure}");

    // `setup` does not undo the mark.
    let test = explore(&app.fence, async || Ok(()), || sends::<D>(&[MARK]), async || Ok(()));
    let failure = test.await.unwrap_err().to_string();
    assert!(failure.contains("cut before write 1: the job did not make that write"), "{failure}");
}

async fn a_panic_of_the_check_leaves_no_trigger<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let before = objects(&db).await;
    let checks = Cell::new(0);
    // The run without a fault, and two faults each at the start and the end come first.
    let check = async || {
        assert!(checks.replace(checks.get() + 1) < 5, "planted");
        Ok(())
    };
    let explored = explore(&app.fence, async || Ok(()), || sends::<D>(&[INSERT]), check).await;
    assert_cut(explored.map_err(|it| it.to_string()), "before write 1: INSERT of `entries`");
    assert_eq!(objects(&db).await, before);
}
