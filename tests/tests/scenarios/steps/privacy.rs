//! What a step returns stays out of logs, and what it does to its role stays out of fence's writes.

use fence_runtime::TxOptions;
use fence_tests::{app::on, conformance, servers::PostgresDb};

use super::{log::Log, *};

conformance! { on postgres, pgbouncer, mysql, mariadb: no_result_or_cursor_is_logged }

mod on_postgres {
    fence_tests::conformance! { on postgres, pgbouncer: a_step_may_switch_to_a_tenants_role }
    use super::a_step_may_switch_to_a_tenants_role;
}

mod without_a_pooler {
    fence_tests::conformance! { on postgres: a_result_is_bound_after_deallocate }
    use super::a_result_is_bound_after_deallocate;
}

/// sqlx logs the text of every statement. On SQLite, fence binds all values.
async fn no_result_or_cursor_is_logged<D: TestDb>(db: D) {
    const KEY: &str = "sk_live_4711";
    let log = Log::start();
    let fence = fence_with_entries(&db).await;
    for is_first in [true, false] {
        let job = payout::<D, _>(move |ctx| {
            Box::pin(async move {
                let key = move || is_first.then(|| KEY.to_owned());
                let step = ctx.step("step", async |_| anyhow::Ok(key())).await?;
                let effect = ctx.effect("effect", async |_| anyhow::Ok(key())).await?;
                let pages = ctx.batches("pages", String::new(), async move |_, cursor: String| {
                    anyhow::Ok(key().filter(|_| cursor.is_empty()))
                });
                assert_eq!([step.unwrap(), effect.unwrap(), pages.await?], [KEY; 3]);
                anyhow::ensure!(!is_first, "a retry reads the records");
                Ok(())
            })
        });
        assert_eq!(fence.run(job).await.is_err(), is_first);
    }
    let log = log.finish();
    let hex: String = KEY.bytes().map(|byte| format!("{byte:02x}")).collect();
    assert!(log.contains("fence_record_step"), "sqlx logs fence's statements");
    assert!(!log.contains(KEY) && !log.contains(&hex));
}

async fn a_step_may_switch_to_a_tenants_role(db: PostgresDb) {
    let fence = fence_with_entries(&db).await;
    // A built-in role without privileges on fence's tables.
    db.sql(
        "GRANT INSERT ON entries TO pg_monitor;
         CREATE FUNCTION check_role() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN ASSERT current_user = ''pg_monitor''; RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON entries INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION check_role()",
    )
    .await;
    async fn as_tenant(tx: &mut FencedTx<'_, sqlx::Postgres, Named>) -> anyhow::Result<i64> {
        let sql = "SET LOCAL ROLE pg_monitor; SET LOCAL search_path = tenant;
                   INSERT INTO public.entries VALUES (current_setting('lock_timeout'))";
        Ok(on::<PostgresDb>(tx.executor(), sql).await.unwrap().rows.cast_signed())
    }
    let job = payout::<PostgresDb, _>(|ctx| {
        Box::pin(async {
            ctx.step("step", async |tx| as_tenant(tx).await).await?;
            let options = |hours| TxOptions::new().lock_limit(HOUR * hours);
            ctx.transaction_with(options(1), async |tx| as_tenant(tx).await).await?;
            ctx.complete_with(options(2), async |tx| as_tenant(tx).await).await
        })
    });
    fence.run(job).await.unwrap();
    assert_eq!(entries(&db).await, ["0", "1h", "2h"]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 1);
}

async fn a_result_is_bound_after_deallocate(db: PostgresDb) {
    let job = payout::<PostgresDb, _>(|ctx| {
        Box::pin(async {
            for number in 0..3 {
                ctx.step(format!("{number}"), async |_| anyhow::Ok(number)).await?;
                ctx.transaction(async |tx| {
                    on::<PostgresDb>(tx.executor(), "DEALLOCATE ALL").await.unwrap();
                    anyhow::Ok(())
                })
                .await?;
            }
            Err::<(), _>(anyhow::anyhow!("the records stay"))
        })
    });
    db.fence().await.run(job).await.unwrap_err();
    let results = "SELECT string_agg(result, ' ' ORDER BY step) FROM fenced_job_steps";
    assert_eq!(db.text(results).await.unwrap(), "0 1 2");
}
