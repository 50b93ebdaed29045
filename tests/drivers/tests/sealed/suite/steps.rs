//! Steps and batches, also under the test kit's faults and real kills.

use std::process::Stdio;

use fence_runtime::{
    DriverTx, FenceCtx, Written, fenced_job, terminal_write,
    testing::{self, Fault, Point},
};
use fence_tests::process::{database_of_this_process, process};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;

conformance! { on postgres, pgbouncer:
    a_payout_survives_every_fault_of_the_explorer,
    a_payout_survives_kills,
    a_result_is_stored_whole_and_stays_out_of_sql_text,
}

const ALL_PAID: &str = "1 10 11 2500";

#[terminal_write]
async fn mark_paid(tx: &mut DriverTx<'_, Pool>, cents: i64) -> Result<Written> {
    let rows = pay(tx.connection(), cents).await?;
    Ok(tx.written(rows)?)
}

/// Calls `reach` with a number inside and after its transactions.
#[fenced_job(lease = "payout:7", once = "pay", ttl = "1h", wait = "1m")]
async fn pay_out(ctx: &FenceCtx<Postgres>, db: Fenced<Pool>, reach: fn(i64)) -> Result<()> {
    let debit = ctx.on(&db).step("debit", async |tx| {
        pay(tx.connection(), 1).await?;
        reach(0);
        anyhow::Ok(2500)
    });
    let cents = debit.await?;
    reach(1);
    let fees = ctx.on(&db).batches("fees", 10, async |tx, fee: i64| {
        pay(tx.connection(), fee).await?;
        reach(fee);
        anyhow::Ok((fee == 10).then_some(11))
    });
    fees.await?;
    ctx.on(&db).complete(async |tx| mark_paid(tx, cents).await.map(|_| reach(20))).await?;
    reach(21);
    Ok(())
}

async fn a_payout_survives_every_fault_of_the_explorer(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let setup = async || {
        rig.db.sql("DELETE FROM payouts").await;
        Ok(())
    };
    let check = async || {
        assert_eq!(rig.paid().await, ALL_PAID);
        Ok(())
    };
    let job = || pay_out(rig.sealed.clone(), |_| {});
    let report = testing::explore(&rig.fence, setup, job, check).await.unwrap();
    assert_eq!(report.scenarios.len(), 4 + 4 * 7);
    assert!(report.scenarios.contains(&(Fault::LostResponse, Point::Commit(4))));
}

#[tokio::test]
#[ignore = "the child process of the next test"]
async fn replica() {
    let url = database_of_this_process();
    let pool = fence_runtime::sqlx::PgPool::connect_lazy(&url).unwrap();
    let fence = Fence::builder(pool).transaction_pooler().build().await.unwrap();
    let wait_for_the_kill = |point: i64| {
        if std::env::var("KILL_AT").unwrap() == point.to_string() {
            println!("\nreached");
            std::thread::sleep(Duration::from_secs(120));
        }
    };
    fence.run(pay_out(Fenced::new(driver::pool(&url, 1)), wait_for_the_kill)).await.unwrap();
}

async fn a_payout_survives_kills(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let name = format!("{}::replica", module_path!().split_once("::").unwrap().1);
    for point in ["0", "1", "11", "20", "21"] {
        let mut replica = process(&name, rig.db.url());
        let mut replica = replica.env("KILL_AT", point).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(replica.stdout.take().unwrap()).lines();
        while lines.next_line().await.unwrap().expect("it reaches the point") != "reached" {}
        replica.kill().await.unwrap();
        rig.db.expire(LEASE).await;
    }
    assert_eq!(rig.paid().await, ALL_PAID);
    assert_eq!(rig.count("fenced_job_done").await, 1);
}

async fn a_result_is_stored_whole_and_stays_out_of_sql_text(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let record_the_query = "CREATE TABLE queries (sql text);
        CREATE FUNCTION spy() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO queries VALUES (current_query()); RETURN NEW; END';
        CREATE TRIGGER spy AFTER INSERT ON fenced_job_steps FOR EACH ROW EXECUTE FUNCTION spy()";
    rig.db.sql(record_the_query).await;
    let secret = "IBAN'; \\ $1";
    for value in [secret, "the retry must not run the step"] {
        let job: Payout<'_> = payout(|ctx, _| {
            Box::pin(async move {
                let db = ctx.on(&rig.sealed);
                assert_eq!(db.step("read", async |_| anyhow::Ok(value.to_owned())).await?, secret);
                let lossy =
                    db.step("lossy", async |tx| pay(tx.connection(), 9).await.map(|_| f64::NAN));
                assert_eq!(kind(&lossy.await), Some(ErrorKind::Config));
                Ok(())
            })
        });
        assert!(
            rig.fence.run(job.with_work(Work::once("it's; ü"))).await.unwrap_err().is_uncommitted()
        );
    }
    assert_eq!(rig.count("queries WHERE sql NOT LIKE '%IBAN%'").await, 1);
    assert_eq!(rig.paid().await, "");
}
