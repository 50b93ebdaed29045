//! Each route of an unfenced write that compiles, against a protected table and a control.

use std::{any::Any, sync::Arc};

use fence_runtime::Isolation;
use fence_tests::{
    conformance,
    jobs::Body,
    parked::{HOUR, OFTEN, renewals},
};
use sqlx::Pool;

use super::*;

conformance! { on postgres, pgbouncer, sqlite, mysql, mariadb:
    every_route_is_rejected_and_its_control_lands,
    savepoints_keep_the_lease_and_no_ending_leaks_it,
    another_fence_with_the_same_lease_name_is_rejected,
}

mod servers {
    use super::*;
    conformance! { on postgres, mysql, mariadb:
        a_stale_owner_cannot_write_in_its_own_transaction,
        triggers_let_renewals_pass_at_every_isolation_level,
        pool_hooks_do_not_erase_the_lease,
    }
}

const CONTROL: &str = "CREATE TABLE control (id int, tenant int)";

tokio::task_local!(static AMBIENT: Arc<dyn Any + Send + Sync>);

struct Repository<D: TestDb>(Pool<D::Db>);

trait Store: Send + Sync {
    fn write(&self, sql: String) -> Body<'_, Answer, sqlx::Error>;
}

impl<D: TestDb> Store for Repository<D> {
    fn write(&self, sql: String) -> Body<'_, Answer, sqlx::Error> {
        Box::pin(async move { Ok(D::run(&mut *self.0.acquire().await?, &sql).await) })
    }
}

/// Inserts a row of tenant 1 by each route, most of them from a job that holds its lease.
async fn try_routes<D: TestDb>(db: &D, fence: &Fence<D::Db>, table: &str) -> Vec<Answer> {
    let insert = format!("INSERT INTO {table} (id, tenant) VALUES (3, 1)");
    let (sql, inner, pool) = (insert.clone(), fence.clone(), db.pool().clone());
    let mut own = db.connect("another program").await;
    let run = job::<D::Db, _, Error>(ONE, |ctx| {
        Box::pin(async move {
            ctx.begin().await?.commit().await?;
            let field = Repository::<D>(pool.clone());
            let object: Arc<dyn Store> = Arc::new(Repository::<D>(pool.clone()));
            let ambient = AMBIENT.get().downcast::<Repository<D>>().ok().unwrap();
            let unfenced = Repository::<D>(inner.unfenced("a route to test"));
            let mut answers = Vec::new();
            for store in [&field, &*object, &*ambient, &unfenced] as [&dyn Store; 4] {
                answers.push(store.write(sql.clone()).await?);
            }
            let mut tx = pool.begin().await?;
            answers.push(D::run(&mut tx, &sql).await);
            tx.commit().await?;
            answers.push(D::run(&mut own, &sql).await);
            answers.push(tokio::spawn(async move { object.write(sql).await }).await.unwrap()?);
            Ok(answers)
        })
    });
    let ambient = Arc::new(Repository::<D>(db.pool().clone()));
    let mut answers = AMBIENT.scope(ambient, fence.run(run.ttl(HOUR))).await.unwrap();
    // The caller of `run`; another tenant's job; a typo.
    answers.push(db.try_sql(&insert).await);
    answers.push(fenced::<D>(fence, "tenant:2:billing", &insert).await);
    answers.push(fenced::<D>(fence, "tenant:1:biling", &insert).await);
    // A write that looks like a read.
    let body = format!("BEGIN {insert}; RETURN 1; END");
    let body = match D::NAME {
        "postgres" => format!("LANGUAGE plpgsql AS $${body}$$"),
        "mysql" => format!("DETERMINISTIC {body}"),
        _ => return answers,
    };
    db.sql(format!("CREATE FUNCTION write_{table}() RETURNS int {body}")).await;
    answers.push(db.try_sql(format!("SELECT write_{table}()")).await);
    answers
}

async fn every_route_is_rejected_and_its_control_lands<D: TestDb>(db: D) {
    db.sql(format!("{INVOICES}; {CONTROL}")).await;
    let fence = protect(&db, invoices()).await;
    let routes = try_routes(&db, &fence, "control").await.len();
    assert_eq!(db.int("SELECT count(*) FROM control").await, routes as i64);
    for answer in try_routes(&db, &fence, "invoices").await {
        let message = answer.clone().unwrap_err().message;
        assert!(message.contains("\"invoices\"") && message.contains(TEMPLATE), "{message}");
        assert_rejected(answer);
    }
    assert_eq!(db.int("SELECT count(*) FROM invoices").await, 2);
    fenced::<D>(&fence, ONE, PAY).await.unwrap();
}

async fn savepoints_keep_the_lease_and_no_ending_leaks_it<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let fence = protect(&db, invoices()).await;
    let run = job::<D::Db, _, Error>(ONE, |ctx| {
        Box::pin(ctx.complete(async |tx| {
            let all = sqlx::query("DELETE FROM invoices");
            tx.savepoint(async |tx| tx.terminal(all).await).await.unwrap_err();
            tx.savepoint(async |tx| tx.terminal(sqlx::query(PAY)).await).await.map(drop)
        }))
    });
    fence.run(run.ttl(HOUR)).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM invoices").await, 2);
    assert_rejected(db.try_sql(PAY).await);
    for ending in [Act::Commit, Act::Rollback] {
        let mut owner = open_transaction(&db, &fence).await;
        if D::NAME != "sqlite" {
            assert_rejected(db.try_sql(PAY).await);
        }
        owner.ok(Act::Sql(PAY.into())).await;
        owner.ok(ending).await;
        assert_rejected(db.try_sql(PAY).await);
        owner.end().await.unwrap();
    }
}

async fn another_fence_with_the_same_lease_name_is_rejected<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    fenced::<D>(&protect(&db, invoices()).await, ONE, PAY).await.unwrap();
    let other = || db.builder(db.pool().clone()).table_prefix("other_").second_fence();
    assert_rejected(fenced::<D>(&other().build().await.unwrap(), ONE, PAY).await);
    assert_build_fails(other().protect(invoices()), "different trigger").await;
}

async fn a_stale_owner_cannot_write_in_its_own_transaction<D: TestDb>(db: D) {
    db.sql(format!("{INVOICES}; {CONTROL}")).await;
    let mut stale = open_transaction(&db, &protect(&db, invoices()).await).await;
    stale.ok(Act::Raw(format!("{PAY}; COMMIT AND CHAIN"))).await;
    db.expire(ONE).await;
    assert_eq!(fence_tests::jobs::free_soon(&db.fence_as("successor").await, ONE).await, 2);
    assert_rejected(stale.run(Act::Sql(PAY.into())).await);
    let own = |sql| Act::Raw(format!("ROLLBACK; START TRANSACTION READ WRITE; {sql}; COMMIT"));
    assert_rejected(stale.run(own(PAY)).await);
    stale.ok(own("INSERT INTO control VALUES (1, 1)")).await;
    assert_eq!(db.int("SELECT count(*) FROM control").await, 1);
    stale.abort().await;
}

async fn triggers_let_renewals_pass_at_every_isolation_level<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let fence = protect(&db, invoices()).await;
    let options = FOR_GOOD.renew(OFTEN);
    let mut owner = Owner::start_on::<D>(&fence, "pool", ONE, options, db.view()).await.unwrap();
    for level in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        owner.ok(Act::Begin(TxOptions::new().isolation(level))).await;
        owner.ok(Act::Sql(format!("SELECT count(*) FROM invoices; {PAY}"))).await;
        renewals(&fence, ONE, 2).await;
        owner.ok(Act::Sql(PAY.into())).await;
        owner.ok(Act::Commit).await;
    }
    owner.end().await.unwrap();
}

async fn pool_hooks_do_not_erase_the_lease<D: TestDb>(db: D) {
    db.sql(INVOICES).await;
    let reset = if D::NAME == "postgres" { "RESET ALL" } else { "SET @fence_held_lease = NULL" };
    let pool = sqlx::pool::PoolOptions::new()
        .after_release(move |conn, _| {
            Box::pin(async move { Ok(D::run(conn, reset).await.is_ok()) })
        })
        .connect_lazy_with(db.options("pool"));
    let fence = db.builder(pool).fenced_connections(1).protect(invoices()).build().await.unwrap();
    let mut owner = open_transaction(&db, &fence).await;
    owner.ok(Act::Commit).await;
    // Another run borrows the only connection, and names no lease on it.
    let read = job::<D::Db, _, Error>("reader", |ctx| {
        Box::pin(async move { ctx.read().await?.close().await })
    });
    fence.run(read).await.unwrap();
    owner.ok(Act::Execute(PAY.into())).await;
    owner.end().await.unwrap();
}
