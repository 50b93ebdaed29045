//! Terminal writes that return rows, or the last insert ID.

use fence_runtime::{
    Error,
    ErrorKind::{self, Database, NotAWrite, RolledBack, Unwritten},
    Fence,
};
use fence_tests::{
    conformance,
    jobs::job,
    servers::{InnoDb, TestDb},
};
use sqlx::{FromRow, query, query_scalar};

conformance! { on postgres, sqlite, mysql, mariadb: the_last_insert_id_is_never_stale }

/// MySQL has no `RETURNING`.
mod with_returning {
    use super::*;
    conformance! { on postgres, sqlite, mariadb: rows_come_with_a_proof_or_not_at_all }
}

mod on_mariadb {
    use super::*;
    conformance! { on mariadb: unchanged_rows_are_no_proof }
}

pub(crate) async fn invoices<D: TestDb>(db: &D) -> Fence<D::Db> {
    let id = match D::NAME {
        "postgres" => "bigserial",
        "sqlite" => "integer NOT NULL",
        _ => "bigint AUTO_INCREMENT",
    };
    db.sql(format!("CREATE TABLE invoices (id {id} PRIMARY KEY, cents bigint NOT NULL)")).await;
    db.fence().await
}

#[derive(Clone, Copy)]
enum Fetch {
    One,
    All,
    AllOrNone,
}

type Case = (Fetch, &'static str, Result<&'static [i64], (ErrorKind, &'static str)>);

/// Runs each case in a transaction, which must commit if and only if the write succeeded.
async fn check<D: TestDb>(fence: &Fence<D::Db>, cases: &[Case])
where
    (i64,): for<'r> FromRow<'r, <D::Db as sqlx::Database>::Row>,
{
    for &(fetch, sql, expected) in cases {
        let run = fence.run(job("billing", move |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                let write = tx.terminal_returning(query_scalar::<_, i64>(sql));
                let fetched = match fetch {
                    Fetch::One => write.fetch_one().await.map(|(id, proof)| (vec![id], proof)),
                    Fetch::All => write.fetch_all().await,
                    Fetch::AllOrNone => write.rows(0..).fetch_all().await,
                };
                let rejected = tx.commit().await.err().map(|error| error.kind());
                assert_eq!(rejected, fetched.is_err().then_some(RolledBack), "{sql}");
                fetched
            })
        }));
        match (run.await.map_err(|error| error.into_job().unwrap()), expected) {
            (Ok((ids, written)), Ok(expected)) => {
                assert_eq!((&ids[..], written.rows()), (expected, expected.len() as u64), "{sql}");
            }
            (Err(error), Err((kind, text))) => {
                assert!(error.kind() == kind && error.to_string().contains(text), "{error}");
            }
            (found, _) => panic!("{sql}: {found:?}"),
        }
    }
}

async fn rows_come_with_a_proof_or_not_at_all<D: TestDb>(db: D)
where
    (i64,): for<'r> FromRow<'r, <D::Db as sqlx::Database>::Row>,
{
    use Fetch::*;
    const NONE: &str = "DELETE FROM invoices WHERE id = 9 RETURNING id";
    let cases: &[Case] = &[
        (One, "INSERT INTO invoices (cents) VALUES (5) RETURNING id", Ok(&[1])),
        (All, "INSERT INTO invoices (cents) VALUES (6), (7) RETURNING id", Ok(&[2, 3])),
        (One, "DELETE FROM invoices WHERE id = 3 RETURNING cents", Ok(&[7])),
        (One, NONE, Err((Unwritten, "changed no row"))),
        (All, NONE, Err((Unwritten, "changed no row"))),
        (AllOrNone, NONE, Ok(&[])),
        (One, "DELETE FROM invoices RETURNING id", Err((Unwritten, "returned 2 rows"))),
        (All, "DELETE FROM invoices", Err((Unwritten, "add a RETURNING clause"))),
        (All, "DELETE FROM invoices RETURNING 'text'", Err((Database, "decoded"))),
        (One, "INSERT INTO invoices VALUES (8, 0), (1, 0) RETURNING id", Err((Database, "failed"))),
        (All, "SELECT id FROM invoices", Err((NotAWrite, "SELECT"))),
    ];
    check::<D>(&invoices(&db).await, cases).await;
    assert_eq!(db.int("SELECT count(*) FROM invoices").await, 2);
}

async fn unchanged_rows_are_no_proof(db: InnoDb) {
    use Fetch::*;
    macro_rules! upsert {
        ($rows:literal, $update:literal) => {
            concat!(
                "INSERT invoices VALUES ",
                $rows,
                " ON DUPLICATE KEY UPDATE ",
                $update,
                " RETURNING id"
            )
        };
    }
    let fence = invoices(&db).await;
    db.sql(
        "INSERT INTO invoices VALUES (1, 5);
         CREATE TABLE payments (id bigint, FOREIGN KEY (id) REFERENCES invoices (id));
         INSERT INTO payments VALUES (1)",
    )
    .await;
    let unknown = Err((Unwritten, "unknown number of rows"));
    let cases: &[Case] = &[
        // An error whether or not this version of the server returns the duplicate.
        (One, "INSERT IGNORE invoices VALUES (1, 0) RETURNING id", Err((Unwritten, "changed"))),
        (AllOrNone, "INSERT /*! ignore */ invoices VALUES (1, 0), (2, 0) RETURNING id", unknown),
        (One, "DELETE IGNORE FROM invoices RETURNING id", unknown),
        (One, upsert!("(1, 0)", "cents = IF(cents = 0, 9, cents)"), unknown),
        (One, upsert!("(1, 0)", "id = id"), Err((Unwritten, "changed no row"))),
        (AllOrNone, upsert!("(1, 0)", "id = id"), Ok(&[])),
        (All, upsert!("(1, 0), (2, 0)", "id = id"), Err((Unwritten, "mixed"))),
        (One, upsert!("(2, 0)", "id = id"), Ok(&[2])),
        (One, upsert!("(2, 0)", "cents = 9"), Ok(&[2])),
        (One, "REPLACE invoices VALUES (2, length('IGNORE')) RETURNING cents", Ok(&[6])),
    ];
    check::<InnoDb>(&fence, cases).await;
}

async fn the_last_insert_id_is_never_stale<D: TestDb>(db: D) {
    let run = invoices(&db).await.run(job("billing", |ctx| {
        Box::pin(async move {
            let (mut tx, mut ids) = (ctx.begin().await?, Vec::new());
            for sql in [
                "INSERT INTO invoices (cents) VALUES (5)",
                "INSERT INTO invoices (cents) VALUES (6), (7)",
                "UPDATE invoices SET cents = 0",
            ] {
                ids.push(tx.terminal(query(sql)).await?.last_insert_id());
            }
            tx.commit().await?;
            Ok::<_, Error>(ids)
        })
    }));
    let expected = if D::NAME == "mysql" { [Some(1), Some(2), None] } else { [None; 3] };
    assert_eq!(run.await.unwrap(), expected);
}
