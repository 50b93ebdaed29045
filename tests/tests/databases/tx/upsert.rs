//! `INSERT … ON DUPLICATE KEY UPDATE` as a terminal write.

use fence_runtime::{Error, ErrorKind, TxOptions};
use fence_tests::{
    app::RUNS,
    conformance,
    jobs::job,
    owner::{
        Act::{Begin, Execute, Rollback, Terminal},
        Owner,
    },
    servers::TestDb,
};
use sqlx::MySql;

conformance! { on mysql, mariadb:
    a_skipped_duplicate_is_not_written,
    counting_duplicates_keeps_values_and_generated_ids,
    an_upsert_whose_condition_keeps_the_row_is_not_written,
    an_uncountable_write_is_not_sent,
}

const LEASE: &str = "admin:payouts";

async fn a_skipped_duplicate_is_not_written<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    let (old, skip) = ("VALUES (1, 'new', 0)", "run_id = run_id");
    for (rows, update, written) in [
        (old, skip, Err("Unwritten")),
        (old, "`RUN_ID` := runs.run_id, status = (status); -- skip", Err("Unwritten")),
        ("VALUES (1, 'x', 0), (1, 'y', 0)", skip, Err("Unwritten")),
        ("SELECT * FROM (SELECT 1 a, 'x' b, 0 c) s", skip, Err("Unwritten")),
        // A failed statement leaves no count behind.
        ("VALUES (1, 'x', 0), (NULL, 'x', 0)", skip, Err("1048")),
        ("VALUES (2, 'x', 0)", skip, Ok(1)),
        ("VALUES (1, 'x', 0), (2, 'x', 0), (2, 'y', 0), (3, 'x', 0)", skip, Ok(2)),
        // Updates to equal values.
        (old, "status = VALUES(status)", Ok(1)),
        (old, "run_id = run_id, status = 'new'", Ok(1)),
        ("SELECT * FROM (SELECT 1 a, 'new' AS status, 0 c) s", "status = s.status", Ok(1)),
    ] {
        let sql = format!("INSERT INTO runs {rows} ON DUPLICATE KEY UPDATE {update}");
        // The second time, the statement is already prepared.
        for _ in 0..2 {
            a.ok(Begin(TxOptions::new())).await;
            let answer = a.run(Terminal(sql.clone())).await;
            let found = answer.as_ref().map(|done| done.rows).map_err(|error| &*error.code);
            assert_eq!(found, written, "{sql}: {answer:?}");
            a.ok(Rollback).await;
        }
    }
}

async fn counting_duplicates_keeps_values_and_generated_ids<D: TestDb<Db = MySql>>(db: D) {
    let columns = [
        ("BIGINT UNSIGNED", "18446744073709551615"),
        ("DECIMAL(65, 30)", "1 / 3"),
        ("FLOAT", "1.2345678"),
        ("BIT(64)", "x'ff00000000000031'"),
        ("BIT(1)", "1"),
        ("BINARY(16)", "x'ff00fe'"),
        ("VARCHAR(9) CHARACTER SET latin1", "'é '"),
        ("ENUM('2', '1')", "'1'"),
        ("SET('2', '1')", "'1'"),
        ("JSON", "'[1.0, \"a\"]'"),
        ("TIMESTAMP(6) NULL", "NOW(6)"),
        ("YEAR", "0"),
        ("POINT", "POINT(1, 2)"),
        ("INT", "NULL"),
    ];
    let types = columns.iter().enumerate().map(|(n, (ty, _))| format!(", c{n} {ty}"));
    let (types, values) = (types.collect::<String>(), columns.map(|(_, value)| value).join(", "));
    db.sql(format!("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY{types})")).await;
    db.sql(format!("INSERT INTO t VALUES (1, {values})")).await;
    let run = db.fence().await.run(job::<MySql, _, _>(LEASE, move |ctx| {
        Box::pin(async move {
            let upsert = |id: Option<i32>, n| {
                let sql = format!("INSERT t (id) VALUES (?) ON DUPLICATE KEY UPDATE c{n} = c{n}");
                sqlx::query(sqlx::AssertSqlSafe(sql)).bind(id)
            };
            let mut tx = ctx.begin().await?;
            for (n, column) in columns.iter().enumerate() {
                // A changed value would count as a written row.
                assert_eq!(
                    tx.terminal(upsert(Some(1), n)).rows(0..).await?.rows(),
                    0,
                    "{column:?}"
                );
            }
            tx.terminal(upsert(None, 0)).await?;
            let id = sqlx::query_scalar::<_, u64>("SELECT LAST_INSERT_ID()");
            assert_eq!(id.fetch_one(tx.executor()).await?, 2);
            let get_or_create = "INSERT t (id) VALUES (1) ON DUPLICATE KEY UPDATE
                                 id = LAST_INSERT_ID(id), c0 = IF(id = 0, 0, c0)";
            let kept = tx.terminal(sqlx::query(get_or_create)).rows(0..).await?;
            assert_eq!((kept.rows(), kept.last_insert_id()), (0, Some(1)));
            tx.commit().await?;
            Ok::<_, Error>(())
        })
    }));
    run.await.unwrap();
}

async fn an_upsert_whose_condition_keeps_the_row_is_not_written<D: TestDb>(db: D) {
    db.sql("CREATE TABLE prices (id int PRIMARY KEY, cents int, version int)").await;
    db.sql("INSERT INTO prices VALUES (1, 100, 5)").await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    let newer = "VALUES(version) >= version";
    let cents = format!("cents = IF({newer}, VALUES(cents), cents)");
    for update in [
        format!("{cents}, version = IF({newer}, VALUES(version), version)"),
        format!("{cents}, version = GREATEST(version, VALUES(version))"),
        format!("cents = CASE WHEN {newer} THEN VALUES(cents) ELSE prices.cents END"),
        format!("cents = cents - IF({newer}, cents - VALUES(cents), 0)"),
        format!("cents = IF(cents < 0, cents, (IF(NOT {newer}, cents, VALUES(cents))))"),
    ] {
        for (rows, written, stored) in [
            ("(1, 90, 4)", Err("Unwritten"), 100),
            ("(1, 90, 4), (1, 80, 3)", Err("Unwritten"), 100),
            ("(1, 90, 6)", Ok(2), 90),
            ("(1, 100, 5)", Ok(1), 100),
            ("(1, 90, 4), (2, 7, 1)", Ok(1), 107),
        ] {
            let sql = format!("INSERT INTO prices VALUES {rows} ON DUPLICATE KEY UPDATE {update}");
            let answer = a.run(Execute(sql.clone())).await;
            let found = answer.as_ref().map(|done| done.rows).map_err(|error| &*error.code);
            assert_eq!(found, written, "{sql}: {answer:?}");
            assert_eq!(db.int("SELECT sum(cents) FROM prices").await, stored, "{sql}");
            db.sql("DELETE FROM prices; INSERT INTO prices VALUES (1, 100, 5)").await;
        }
    }
    for update in [
        "version = GREATEST(version, VALUES(version))",
        "cents = COALESCE(cents, VALUES(cents)), id = LAST_INSERT_ID(id)",
        &format!("{cents}, version = 5"),
    ] {
        let sql = format!("INSERT INTO prices VALUES (1, 90, 4) ON DUPLICATE KEY UPDATE {update}");
        assert_eq!(a.ok(Execute(sql)).await.rows, 1, "{update}");
    }
    // Programs tell an insert from an update by the count, also if only a later column changes.
    let update = "cents = IF(cents < 0, 0, cents), version = GREATEST(version, VALUES(version))";
    for row in ["(id, version) VALUES (1, 6)", "SET id = 1, version = 7"] {
        let sql = format!("INSERT INTO prices {row} ON DUPLICATE KEY UPDATE {update}");
        assert_eq!(a.ok(Execute(sql)).await.rows, 2, "{row}");
    }
}

async fn an_uncountable_write_is_not_sent<D: TestDb<Db = MySql>>(db: D) {
    db.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)").await;
    let run = db.fence().await.run(job::<MySql, _, _>(LEASE, |ctx| {
        Box::pin(async {
            for sql in [
                "UPDATE IGNORE t SET n = n + 1",
                "INSERT IGNORE t VALUES (1, 0) ON DUPLICATE KEY UPDATE n = n + 1",
                "INSERT t VALUES (1, 0) ON DUPLICATE KEY UPDATE n = IFNULL(IF(id, n + 1, NULL), n)",
            ] {
                let error = ctx.execute(sqlx::query(sql)).await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::NotAWrite, "{error}");
                assert!(error.to_string().contains(".rows(0..)"), "{error}");
                ctx.transaction(async |tx| tx.terminal(sqlx::query(sql)).rows(0..).await).await?;
            }
            Ok::<_, Error>(())
        })
    }));
    run.await.unwrap();
    assert_eq!(db.int("SELECT n FROM t").await, 3);
}
