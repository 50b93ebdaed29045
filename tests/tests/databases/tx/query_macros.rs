//! Terminal writes from sqlx's checked macros.
//!
//! The macros read `tests/.sqlx`. To record a new query, compile it with `SQLX_OFFLINE=false`,
//! `SQLX_OFFLINE_DIR` set to that folder, and a `DATABASE_URL` that has the table of [`invoices`].

use fence_runtime::{Error, ErrorKind, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use fence_tests::{conformance, servers::TestDb};
use sqlx::{MySql, Postgres, Row, Sqlite, query, query_as, query_scalar};

use super::returning::invoices;

conformance! { on postgres: macros_return_rows_on_postgres }
conformance! { on sqlite: macros_return_rows_on_sqlite }
conformance! { on mysql, mariadb: macros_return_the_id_on_innodb }

#[derive(Debug, PartialEq, sqlx::FromRow)]
struct Invoice {
    id: i64,
}

/// sqlx records a query by its text, so each database needs its own spelling.
macro_rules! returns_rows {
    ($test:ident, $db:ty, $insert:tt, $delete:tt, $select:tt) => {
        async fn $test(db: impl TestDb<Db = $db>) {
            #[terminal_write]
            async fn add(tx: &mut FencedTx<'_, $db>, cents: &i64) -> Result<(i64, Written), Error> {
                tx.terminal_returning(query_scalar!($insert, cents)).fetch_one().await
            }

            #[fenced_job(lease = "billing")]
            async fn bill(ctx: &FenceCtx<$db>, cents: i64) -> Result<(), Error> {
                let mut tx = ctx.begin().await?;
                let none = tx.terminal_returning(query!($delete, cents)).fetch_one().await;
                assert_eq!(none.unwrap_err().kind(), ErrorKind::Unwritten);
                assert_eq!(tx.commit().await.unwrap_err().kind(), ErrorKind::RolledBack);

                ctx.transaction(async |tx| {
                    assert_eq!(add(tx, &cents).await?.0, 1);
                    let (row, _) =
                        tx.terminal_returning(query!($insert, cents)).fetch_one().await?;
                    assert_eq!(row.id, 2);
                    let unchecked = query_as::<_, Invoice>($insert).bind(0_i64);
                    assert_eq!(tx.terminal_returning(unchecked).fetch_one().await?.0.id, 3);
                    Ok::<_, Error>(())
                })
                .await?;

                let mut tx = ctx.begin().await?;
                let read = tx.terminal_returning(query!($select)).fetch_all().await;
                assert_eq!(read.unwrap_err().kind(), ErrorKind::NotAWrite);
                tx.rollback().await;

                let mut tx = ctx.begin().await?;
                let bad =
                    query!($delete, cents).try_map(|_| Err::<(), _>(sqlx::Error::RowNotFound));
                let undecoded = tx.terminal_returning(bad).fetch_all().await;
                assert_eq!(undecoded.unwrap_err().kind(), ErrorKind::Database);
                assert_eq!(tx.commit().await.unwrap_err().kind(), ErrorKind::RolledBack);

                let delete = query_as!(Invoice, $delete, cents);
                let (rows, written) = ctx
                    .complete(async |tx| tx.terminal_returning(delete).fetch_all().await)
                    .await?;
                assert_eq!((rows, written.rows()), (vec![Invoice { id: 1 }, Invoice { id: 2 }], 2));
                Ok(())
            }

            tokio::spawn(invoices(&db).await.run(bill(5))).await.unwrap().unwrap();
            assert_eq!(db.int("SELECT min(id) FROM invoices").await, 3);
        }
    };
}

returns_rows!(
    macros_return_rows_on_postgres,
    Postgres,
    "INSERT INTO invoices (cents) VALUES ($1) RETURNING id",
    "DELETE FROM invoices WHERE cents = $1 RETURNING id",
    "SELECT id FROM invoices"
);
returns_rows!(
    macros_return_rows_on_sqlite,
    Sqlite,
    "INSERT INTO invoices (cents) VALUES (?1) RETURNING id",
    "DELETE FROM invoices WHERE cents = ?1 RETURNING id",
    "SELECT cents FROM invoices"
);

async fn macros_return_the_id_on_innodb(db: impl TestDb<Db = MySql>) {
    #[fenced_job(lease = "billing")]
    async fn bill(ctx: &FenceCtx<MySql>, has_returning: bool) -> Result<(), Error> {
        let mut tx = ctx.begin().await?;
        let written = tx.terminal(query!("INSERT INTO invoices (cents) VALUES (?)", 5)).await?;
        assert_eq!(written.last_insert_id(), Some(1));
        if has_returning {
            // MariaDB describes no columns for this statement, so the row has no fields.
            let insert = query!("INSERT INTO invoices (cents) VALUES (?) RETURNING id", 6);
            let (row, written) = tx.terminal_returning(insert).fetch_one().await?;
            assert_eq!((row.get::<i64, _>(0), written.rows()), (2, 1));
        }
        tx.commit().await
    }
    invoices(&db).await.run(bill(db.is_mariadb())).await.unwrap();
}
