//! Steps in the code that services have: methods, typed leases, tasks and concurrency.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering::SeqCst},
};

use anyhow::ensure;
use fence_runtime::{Lease, Protect, Written, fenced_job, terminal_write};
use fence_tests::{conformance, servers::PostgresDb};
use futures_util::future::try_join_all;
use sqlx::{Postgres, Transaction};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    steps_run_concurrently,
    a_lent_transaction_commits_on_ok,
}

/// With a concrete database type, as in a service: the compiler must prove that the job is `Send`.
mod typed {
    fence_tests::conformance! { on postgres: a_spawned_method_writes_a_protected_table }
    use super::a_spawned_method_writes_a_protected_table;
}

#[derive(Lease)]
#[lease(name = "ledger")]
struct Ledger;

struct Payouts {
    calls: AtomicI64,
    prefix: String,
}

#[terminal_write]
async fn book(tx: &mut FencedTx<'_, Postgres, Ledger>, name: &str) -> Result<Written, Error> {
    tx.terminal(sqlx::query("INSERT INTO entries VALUES ($1)").bind(name)).await
}

impl Payouts {
    async fn transfer(&self, key: &str, name: &str) -> anyhow::Result<String> {
        ensure!(self.calls.fetch_add(1, SeqCst) > 0, "the bank has rejected {key}");
        Ok(format!("{} {name}", self.prefix))
    }

    #[fenced_job(lease = Ledger, once = "{name}")]
    async fn pay(&self, ctx: &FenceCtx<Postgres, Ledger>, name: &str) -> anyhow::Result<String> {
        ctx.step("debit", async |tx| book(tx, name).await.map(drop)).await?;
        let receipt = ctx.effect("transfer", async |key| self.transfer(key, name).await).await?;
        let cursor = ctx
            .batches("lines", String::new(), async |tx, after| {
                book(tx, &format!("{} {receipt}{after}", self.prefix)).await?;
                anyhow::Ok(after.is_empty().then(|| "!".to_owned()))
            })
            .await?;
        Ok(cursor)
    }
}

async fn a_spawned_method_writes_a_protected_table(db: PostgresDb) {
    db.sql(ENTRIES).await;
    let builder = db.builder(db.pool().clone()).protect(Protect::table("entries").lease("ledger"));
    let fence = builder.build().await.unwrap();
    let service = Arc::new(Payouts { calls: 0.into(), prefix: "p".into() });
    let pay = || {
        let (fence, service) = (fence.clone(), service.clone());
        tokio::spawn(async move { fence.run(service.pay("a")).await })
    };
    pay().await.unwrap().unwrap_err();
    assert_eq!(pay().await.unwrap().unwrap(), "!");
    assert_eq!(entries(&db).await, ["a", "p p a", "p p a!"]);
}

async fn steps_run_concurrently<D: TestDb>(db: D) {
    let fence = fence_with_entries(&db).await;
    for count in [6, 9] {
        let job = payout::<D, _>(move |ctx| {
            Box::pin(async move {
                let steps = (0..count).rev().map(|n| {
                    ctx.step(format!("line:{n}"), async move |tx| {
                        add::<D>(tx, &format!("{n}")).await
                    })
                });
                let tokens = try_join_all(steps).await?;
                ensure!(count == 9, "again");
                Ok(tokens)
            })
        });
        let tokens = fence.run(job).await.ok();
        assert_eq!(tokens, (count == 9).then(|| vec![2, 2, 2, 1, 1, 1, 1, 1, 1]));
    }
    assert_eq!(entries(&db).await.concat(), "012345678");
}

async fn a_lent_transaction_commits_on_ok<D: TestDb>(db: D) {
    async fn insert<D: TestDb>(tx: &mut Transaction<'_, D::Db>, name: &str) -> anyhow::Result<()> {
        D::run(tx, &format!("INSERT INTO entries VALUES ('{name}')")).await.unwrap();
        ensure!(name == "kept", "undone");
        Ok(())
    }
    let job = payout::<D, _>(|ctx| {
        Box::pin(async {
            let cancelled = ctx.transaction(async |tx| {
                let (inserted, is_inserted) = tokio::sync::oneshot::channel();
                let part = tx.with_transaction(async |inner| {
                    insert::<D>(inner, "kept").await?;
                    inserted.send(()).unwrap();
                    std::future::pending::<anyhow::Result<()>>().await
                });
                tokio::select! { _ = part => {} _ = is_inserted => {} }
                anyhow::Ok(())
            });
            assert!(cancelled.await.unwrap_err().to_string().contains("was cancelled"));
            ctx.complete(async |tx| {
                tx.with_transaction(async |inner| insert::<D>(inner, "undone").await)
                    .await
                    .unwrap_err();
                tx.with_transaction(async |inner| insert::<D>(inner, "kept").await).await
            })
            .await
        })
    });
    fence_with_entries(&db).await.run(job).await.unwrap();
    assert_eq!(entries(&db).await, ["kept"]);
}
