//! SeaORM through `tx.orm()`, `read.orm()` and `tx.terminal_orm`.

use fence_runtime::{
    Error, ErrorKind, Fence, FenceCtx, FencedTx, Isolation, OnLost, OrmBackend, TxOptions, Written,
    fenced_job, terminal_write,
};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Body, free_soon, job},
    owner::Named,
    parked::HOUR,
    servers::{PostgresDb, SqliteDb, TestDb},
    stepper::{Gate, within},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use sea_orm::{
    AccessMode, ActiveValue::Set, IntoActiveModel, IsolationLevel, QueryOrder, SqlErr,
    TransactionSession, TransactionTrait, entity::prelude::*,
};

conformance! { on postgres, pgbouncer, sqlite, mysql, mariadb:
    a_stale_owner_inserts_nothing,
    entities_streams_and_reads_work,
    nested_transactions_are_savepoints,
}

mod writes {
    use super::*;
    conformance! { on postgres, sqlite, mysql, mariadb: terminal_writes_count_their_rows }
}

/// The value that the driver cannot bind is specific to SQLite.
mod misuse {
    use super::*;
    conformance! { on sqlite: misuse_is_an_error }
}

mod pooled {
    use super::*;
    conformance! { on pgbouncer:
        a_pool_of_sea_orm_works_unless_it_sets_the_search_path,
        a_failed_begin_lets_no_write_through,
    }
}

#[derive(Clone, Debug, PartialEq, Eq, DeriveEntityModel)]
#[sea_orm(table_name = "bills")]
pub struct Model {
    #[sea_orm(primary_key, auto_increment = false)]
    pub id: i64,
    pub cents: i64,
}

#[derive(Copy, Clone, Debug, EnumIter, DeriveRelation)]
pub enum Relation {}

impl ActiveModelBehavior for ActiveModel {}

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;

fn bill(id: i64) -> ActiveModel {
    ActiveModel { id: Set(id), cents: Set(100) }
}

async fn fence_with_bills<D: TestDb>(db: &D) -> Fence<D::Db> {
    db.sql("CREATE TABLE bills (id bigint PRIMARY KEY, cents bigint NOT NULL)").await;
    db.fence().await
}

async fn ids<D: TestDb>(db: &D) -> String {
    let rows = db.sql("SELECT id FROM bills ORDER BY id").await.values;
    Vec::from_iter(rows.into_iter().flatten().flatten()).join(" ")
}

async fn run<D: TestDb>(
    fence: &Fence<D::Db>,
    body: impl for<'c> FnOnce(&'c Ctx<D>) -> Body<'c, (), DbErr> + Send + 'static,
) {
    within("the job", fence.run(job("bills", body).ttl(HOUR).wait(HOUR))).await.unwrap();
}

/// As a service has it already.
async fn add_two(db: &impl TransactionTrait, ids: [i64; 2]) -> Result<(), DbErr> {
    let nested = db.begin().await?;
    for id in ids {
        bill(id).insert(&nested).await?;
    }
    nested.commit().await
}

#[terminal_write]
async fn charge<DB: OrmBackend>(tx: &mut FencedTx<'_, DB>, id: i64) -> Result<Written, DbErr> {
    Ok(tx.terminal_orm(Entity::insert(bill(id))).await?)
}

#[fenced_job(lease = "bills", ttl = "1h", on_lost = "signal")]
async fn bill_twice<DB: OrmBackend>(ctx: &FenceCtx<DB>, between: Gate) -> Result<(), DbErr> {
    ctx.transaction(async |tx| charge(tx, 1).await).await?;
    between.stop().await;
    let refused = ctx.transaction(async |tx| bill(2).insert(tx.orm()).await).await.unwrap_err();
    assert!(Error::from(refused.clone()).is_lost());
    assert_eq!(Error::from(refused).superseded_by(), Some(2));
    ctx.complete(async |tx| charge(tx, 3).await).await.map(drop)
}

async fn a_stale_owner_inserts_nothing<D: TestDb<Db: OrmBackend>>(db: D) {
    let (fence, between) = (fence_with_bills(&db).await, Gate::new("between the writes"));
    let stale = tokio::spawn(fence.run(bill_twice(between.clone())));
    between.reached().await;
    assert!(db.expire("bills").await);
    assert_eq!(free_soon(&db.fence().await, "bills").await, 2);
    between.open();
    assert!(stale.await.unwrap().unwrap_err().is_lost());
    assert_eq!(ids(&db).await, "1");
}

async fn entities_streams_and_reads_work<D: TestDb<Db: OrmBackend>>(db: D) {
    let fence = fence_with_bills(&db).await;
    run::<D>(&fence, |ctx| {
        Box::pin(async {
            let mut tx = ctx.begin().await?;
            let orm = tx.orm();
            let (one, two) = tokio::try_join!(bill(1).insert(orm), bill(2).insert(orm))?;
            bill(3).insert(orm).await?.delete(orm).await?;
            let mut changed = two.into_active_model();
            changed.cents = Set(7);
            assert_eq!(changed.update(orm).await?, Model { id: 2, cents: 7 });

            // The loop's body runs while the buffered queries are not polled.
            let queries = [1, 2, 1, 2].map(|id| Entity::find_by_id(id).one(orm));
            let mut found = stream::iter(queries).buffered(4);
            while found.try_next().await?.is_some() {
                assert_eq!(Entity::find().count(orm).await?, 2);
            }
            drop(found);

            let mut rows = Entity::find().order_by_asc(Column::Id).stream(orm).await?;
            assert_eq!(rows.try_next().await?, Some(one));
            let beside = Entity::find().count(orm).await.unwrap_err();
            assert!(beside.to_string().contains("a stream is open"), "{beside}");
            drop(rows);
            let mut rows = Entity::find().stream(orm).await?;
            while rows.try_next().await?.is_some() {}
            assert_eq!(Entity::find().count(orm).await?, 2);
            drop(rows);
            tx.commit().await?;

            let mut read = ctx.read().await?;
            let orm = read.orm();
            let nested = orm.begin_with_config(None, Some(AccessMode::ReadOnly)).await?;
            let rows: Vec<Model> = Entity::find().stream(&nested).await?.try_collect().await?;
            assert_eq!(rows.len(), 2);
            bill(4).insert(&nested).await.unwrap_err();
            drop(nested);
            read.close().await?;

            // A nested transaction that outlives its read leaves nothing on a connection.
            let mut read = ctx.read().await?;
            let nested = read.orm().begin().await?;
            _ = read.close().await;
            Entity::find().all(&nested).await.unwrap_err();
            ctx.transaction(async |tx| bill(5).insert(tx.orm()).await).await.map(drop)
        })
    })
    .await;
    assert_eq!(ids(&db).await, "1 2 5");
}

async fn nested_transactions_are_savepoints<D: TestDb<Db: OrmBackend>>(db: D) {
    let fence = fence_with_bills(&db).await;
    run::<D>(&fence, |ctx| {
        Box::pin(ctx.transaction(async |tx| {
            let orm = tx.orm();
            add_two(orm, [1, 2]).await?;
            let duplicate = add_two(orm, [-1, 2]).await.unwrap_err();
            assert!(matches!(duplicate.sql_err(), Some(SqlErr::UniqueConstraintViolation(_))));
            for (ids, result) in [([3, 4], Ok(())), ([-3, -4], Err(DbErr::RecordNotUpdated))] {
                let is_ok = result.is_ok();
                let done = orm.transaction(|nested| {
                    Box::pin(async move { add_two(nested, ids).await.and(result) })
                });
                assert_eq!(done.await.is_ok(), is_ok);
            }
            // The outer one is dropped while a stream of the inner one has the connection.
            let outer = orm.begin().await?;
            bill(-5).insert(&outer).await?;
            let inner = outer.begin().await?;
            bill(-6).insert(&inner).await?;
            let rows = Entity::find().stream(&inner).await?;
            drop(outer);
            drop(rows);
            assert!(inner.commit().await.unwrap_err().to_string().contains("was rolled back"));
            bill(5).insert(orm).await?;
            bill(-7).insert(&orm.begin().await?).await.map(drop)
        }))
    })
    .await;
    assert_eq!(ids(&db).await, "1 2 3 4 5");
}

async fn terminal_writes_count_their_rows<D: TestDb<Db: OrmBackend>>(db: D) {
    let fence = fence_with_bills(&db).await;
    run::<D>(&fence, |ctx| {
        Box::pin(async {
            let none = || Entity::insert_many(Vec::<ActiveModel>::new());
            let again = || Entity::insert(bill(1)).on_conflict_do_nothing();
            let raise = || Entity::update_many().col_expr(Column::Cents, Expr::value(5));
            let mut tx = ctx.begin().await?;
            let written = [
                tx.terminal_orm(Entity::insert_many([1, 2, 3, 4].map(bill))).await?,
                tx.terminal_orm(none()).rows(0..).await?,
                tx.terminal_orm(again()).rows(0..).await?,
                tx.terminal_orm(Entity::update(bill(1))).await?,
                tx.terminal_orm(raise().filter(Column::Id.gt(1))).await?,
                tx.terminal_orm(Entity::delete(bill(4))).await?,
                tx.terminal_orm(Entity::delete_by_id(3)).await?,
            ];
            assert_eq!(written.map(|it| it.rows()), [4, 0, 0, 1, 3, 1, 1]);
            tx.commit().await?;

            for case in 0..7 {
                let mut tx = ctx.begin().await?;
                bill(-1).insert(tx.orm()).await?;
                let write = match case {
                    0 => tx.terminal_orm(none()),
                    1 => tx.terminal_orm(again()),
                    2 => tx.terminal_orm(Entity::update_many()),
                    3 => tx.terminal_orm(Entity::delete_by_id(9)),
                    4 => tx.terminal_orm(raise()).rows(1..=1),
                    5 => tx.terminal_orm(Entity::update(<ActiveModel as Default>::default())),
                    _ => tx.terminal_orm(Entity::insert(bill(1))),
                };
                let error = write.await.unwrap_err();
                let kind = if case < 5 { ErrorKind::Unwritten } else { ErrorKind::Database };
                assert_eq!(error.kind(), kind, "{case}: {error}");
                assert_eq!(DbErr::from(error).sql_err().is_some(), case == 6);
                assert_eq!(tx.commit().await.unwrap_err().kind(), ErrorKind::RolledBack);
            }
            ctx.transaction(async |tx| {
                let orm = tx.orm();
                let strict = orm.begin_with_config(Some(IsolationLevel::Serializable), None).await;
                assert_eq!(strict.is_ok(), D::NAME == "sqlite");
                Ok::<_, DbErr>(())
            })
            .await?;
            let mut tx =
                ctx.begin_with(TxOptions::new().isolation(Isolation::Serializable)).await?;
            drop(tx.orm().begin_with_config(Some(IsolationLevel::Serializable), None).await?);
            Ok(tx.commit().await?)
        })
    })
    .await;
    assert_eq!(ids(&db).await, "1 2");
}

async fn misuse_is_an_error(db: SqliteDb) {
    let fence = fence_with_bills(&db).await;
    let misuses = job("bills", |ctx| {
        Box::pin(ctx.transaction(async |tx| {
            let orm = tx.orm();
            bill(1).insert(orm).await?;
            let huge = Entity::find().filter(Column::Id.eq(u64::MAX)).all(orm).await;
            assert!(huge.unwrap_err().to_string().contains("does not support the value"));
            let read_only = orm.begin_with_config(None, Some(AccessMode::ReadOnly)).await;
            assert!(read_only.unwrap_err().to_string().contains("ctx.read()"));
            let nested = orm.begin().await?;
            let outside = bill(2).insert(orm).await.unwrap_err();
            assert!(outside.to_string().contains("nested transaction is open"), "{outside}");
            // The fenced transaction takes its connection back from an open stream.
            let mut rows = Entity::find().stream(&nested).await?;
            tx.terminal_orm(Entity::insert(bill(3))).await?;
            assert!(rows.try_next().await.unwrap_err().to_string().contains("was used or ended"));
            drop(rows);
            bill(4).insert(&nested).await.unwrap_err();
            nested.commit().await.unwrap_err();
            Ok::<_, Error>(())
        }))
    });
    let error = fence.run(misuses.on_lost(OnLost::Signal)).await.unwrap_err();
    assert!(error.to_string().contains("still open"), "{error}");
    assert_eq!(ids(&db).await, "");
}

async fn a_pool_of_sea_orm_works_unless_it_sets_the_search_path(db: PostgresDb) {
    let build = async |options: &sea_orm::ConnectOptions| {
        let orm = sea_orm::Database::connect(options.clone()).await.unwrap();
        Fence::builder(orm.get_postgres_connection_pool().clone())
            .transaction_pooler()
            .build()
            .await
    };
    let mut options = sea_orm::ConnectOptions::new(db.url());
    fence_with_bills(&db).await;
    let fence = build(&options).await.unwrap();
    run::<PostgresDb>(&fence, |ctx| {
        Box::pin(async {
            ctx.complete(async |tx| tx.terminal_orm(Entity::insert(bill(1))).await).await?;
            Ok(())
        })
    })
    .await;
    assert_eq!(ids(&db).await, "1");

    options.set_schema_search_path("public");
    // A stall of the machine makes the check give up.
    eventually("the hook is rejected", async || {
        build(&options).await.is_err_and(|it| it.to_string().contains("set_schema_search_path"))
    })
    .await;
}

/// A pooled session is not read-only, so a write outside the transaction would commit.
async fn a_failed_begin_lets_no_write_through(db: PostgresDb) {
    let ignores_errors = job("bills", |ctx| {
        Box::pin(ctx.transaction(async |tx| {
            let orm = tx.orm();
            orm.execute_unprepared("SELECT 1 / 0").await.unwrap_err();
            for id in 1..4 {
                add_two(orm, [-id, id + 10]).await.unwrap_err();
                let error = bill(id).insert(orm).await.unwrap_err();
                assert!(error.to_string().contains("failed or was cancelled"), "{error}");
            }
            Ok::<_, Error>(())
        }))
    });
    fence_with_bills(&db).await.run(ignores_errors).await.unwrap_err();
    assert_eq!(ids(&db).await, "");
}
