//! fence rewrites an upsert on MySQL and MariaDB to count the rows that it keeps. These tests
//! compare such statements with the same ones on plain sqlx.

use fence_runtime::Fence;
use fence_tests::{
    conformance,
    jobs::job,
    servers::{InnoDb, TestDb},
};
use sqlx::{AssertSqlSafe, MySql, MySqlPool};

conformance! { on mysql, mariadb:
    every_type_stores_the_same_value_as_on_plain_sqlx,
    bound_values_keep_their_order,
    a_trigger_does_not_turn_a_rejected_row_into_a_write,
    without_found_rows_the_counts_are_those_of_plain_sqlx,
}

/// Commits `sql` as a terminal write, and returns its count.
async fn terminal(fence: &Fence<MySql>, sql: &str) -> Result<u64, String> {
    let query = sqlx::query(AssertSqlSafe(sql.to_owned()));
    let run = fence.run(job::<MySql, _, _>("upsert", move |ctx| {
        Box::pin(ctx.transaction(async |tx| tx.terminal(query).rows(0..).await))
    }));
    run.await.map(|written| written.rows()).map_err(|error| error.to_string())
}

async fn plain(pool: &MySqlPool, sql: &str) -> sqlx::Result<u64> {
    let done = sqlx::query(AssertSqlSafe(sql.to_owned())).execute(pool).await?;
    Ok(done.rows_affected())
}

/// A column's type, its stored value, and values that an upsert may assign.
const COLUMNS: &[(&str, &str, &[&str])] = &[
    ("BIT(8)", "5", &["b'11'", "x'03'", "0x03", "3", "VALUES(v)", "NULL"]),
    ("BIT(64)", "x'ff00000000000031'", &["b'11'", "3"]),
    ("INT DEFAULT 7", "5", &["x'03'", "'3'", "DEFAULT(v)", "NULL"]),
    ("BIGINT UNSIGNED", "18446744073709551615", &["3", "'3'"]),
    ("DECIMAL(65, 30)", "1 / 3", &["0.1", "1e0", "'3'"]),
    ("FLOAT", "1.2345678", &["3", "'3'"]),
    ("ENUM('2', '1')", "'1'", &["'2'", "1", "VALUES(v)"]),
    ("SET('2', '1')", "'1'", &["'2,1'", "1"]),
    ("JSON", "'[1.0, \"a\"]'", &["'{}'", "JSON_ARRAY(1)"]),
    ("VARCHAR(9) CHARACTER SET latin1", "'é '", &["'ü'", "x'e4'", "_utf8mb4 'ü'"]),
    ("VARCHAR(9) COLLATE utf8mb4_bin", "'é'", &["'ü' COLLATE utf8mb4_general_ci"]),
    ("BINARY(4)", "x'ff00fe'", &["0x01", "'a'"]),
    ("YEAR", "0", &["2001", "'0'"]),
    ("DATETIME(6)", "'2020-02-03 04:05:06.7'", &["'2021-01-01'", "20210101"]),
];

async fn every_type_stores_the_same_value_as_on_plain_sqlx(db: InnoDb) {
    let fence = db.fence().await;
    let mut differences = Vec::new();
    for (number, (column, stored, values)) in COLUMNS.iter().enumerate() {
        let table = format!("t{number}");
        db.sql(format!("CREATE TABLE {table} (id int PRIMARY KEY, is_stale int, v {column})"))
            .await;
        let conditions = values.iter().flat_map(|new| {
            [
                format!("IF(is_stale, {new}, v)"),
                format!("CASE WHEN NOT is_stale THEN v ELSE {new} END"),
                format!("CASE is_stale WHEN 2 THEN v WHEN 1 THEN {new} ELSE v END"),
                format!("IF(id < 0, v, IF(is_stale, {new}, v))"),
            ]
        });
        for value in conditions.chain(["v".to_owned()]) {
            // Rows 1 and 2 are for plain sqlx, and rows 3 and 4 for fence.
            let rows = (1..=4).map(|id| format!("({id}, {id} % 2, {stored})"));
            let rows = Vec::from_iter(rows).join(", ");
            plain(db.pool(), &format!("REPLACE {table} VALUES {rows}")).await.unwrap();
            let upsert = |ids| {
                format!("INSERT {table} (id) VALUES {ids} ON DUPLICATE KEY UPDATE v = {value}")
            };
            let is_valid = plain(db.pool(), &upsert("(1), (2)")).await.is_ok();
            let fenced = terminal(&fence, &upsert("(3), (4)")).await;
            let equal = format!(
                "SELECT count(*) FROM {table} a JOIN {table} b ON b.id = a.id + 2
                 WHERE CAST(a.v AS BINARY) <=> CAST(b.v AS BINARY)"
            );
            if fenced.is_ok() != is_valid || db.int(equal).await != 2 {
                differences.push(format!("{column}: {value}: {fenced:?}"));
            }
        }
    }
    assert_eq!(differences, Vec::<String>::new());
}

async fn prices(db: &InnoDb) {
    db.sql("CREATE TABLE prices (id int PRIMARY KEY, cents int, version int, touched int)").await;
    db.sql("CREATE TABLE feed (a int PRIMARY KEY, b int, c int)").await;
    db.sql("INSERT feed VALUES (1, 90, 4), (2, 90, 4), (3, 90, 4), (4, 90, 4)").await;
    reset_prices(db).await;
}

async fn reset_prices(db: &InnoDb) {
    db.sql("DELETE FROM prices; INSERT prices VALUES (1, 100, 5, 0), (2, 100, 5, 0)").await;
}

fn upsert(rows: &str, update: &str) -> String {
    format!("INSERT prices (id, cents, version) {rows} ON DUPLICATE KEY UPDATE {update}")
}

async fn bound_values_keep_their_order(db: InnoDb) {
    prices(&db).await;
    let update = "cents = CASE version + ? WHEN ? THEN cents + ? ELSE cents END,
                  touched = CASE id WHEN ? THEN touched WHEN ? THEN ? END,
                  version = GREATEST(version, ?)";
    let query = sqlx::query(AssertSqlSafe(upsert("VALUES (1, 0, 0)", update)));
    let query = [2, 7, 11, 9, 1, 13, 6].into_iter().fold(query, |query, value| query.bind(value));
    let run = job::<MySql, _, _>("upsert", move |ctx| Box::pin(ctx.execute(query)));
    assert_eq!(db.fence().await.run(run).await.unwrap().rows(), 2);
    let row = db.text("SELECT CONCAT_WS(' ', cents, touched, version) FROM prices WHERE id = 1");
    assert_eq!(row.await.unwrap(), "111 13 6");
}

const CENTS: &str = "cents = IF(VALUES(version) > version, VALUES(cents), cents)";

/// Rows that no condition accepts, and how many of them are new.
const OUTDATED: &[(&str, u64)] = &[
    ("VALUES (1, 90, 4)", 0),
    ("VALUES (1, 90, 4), (2, 90, 4)", 0),
    ("VALUES (1, 90, 4), (3, 90, 4)", 1),
    ("SELECT 1, 90, 4", 0),
    ("SELECT * FROM feed WHERE a = 1", 0),
    ("SELECT * FROM feed WHERE a < 3", 0),
    ("SELECT * FROM feed", 2),
    ("SELECT * FROM feed ORDER BY b, a LIMIT 3", 1),
    ("SELECT * FROM (SELECT a, max(b) b, max(c) c FROM feed GROUP BY a) grouped", 2),
    ("SELECT 1, 90, 4 UNION ALL SELECT 3, 90, 4 UNION ALL SELECT 4, 90, 4", 2),
];

async fn a_trigger_does_not_turn_a_rejected_row_into_a_write(db: InnoDb) {
    prices(&db).await;
    let fence = db.fence().await;
    let guarded = [
        CENTS.to_owned(),
        format!("{CENTS}, version = IF(VALUES(version) > version, VALUES(version), version)"),
        format!("{CENTS}, version = GREATEST(version, VALUES(version))"),
        "cents = CASE VALUES(version) WHEN 3 THEN cents WHEN 6 THEN 90 ELSE cents END".to_owned(),
    ];
    let mut differences = Vec::new();
    for has_trigger in [false, true] {
        if has_trigger {
            let touch = "FOR EACH ROW SET NEW.touched = OLD.touched + 1";
            db.sql(format!("CREATE TRIGGER touch BEFORE UPDATE ON prices {touch}")).await;
        }
        let mut cases = Vec::new();
        for update in guarded.iter().map(String::as_str).chain(["id = id"]) {
            cases.extend(OUTDATED.iter().map(|(rows, new)| (upsert(rows, update), *new)));
        }
        for update in &guarded {
            cases.push((upsert("VALUES (1, 90, 6)", update), 2));
            cases.push((upsert("VALUES (1, 90, 6), (2, 90, 4), (3, 90, 4)", update), 3));
        }
        // The first condition keeps its column, but a later assignment changes the row.
        for later in ["GREATEST(version, 6)", "IF(id = 1, 6, version)"] {
            cases.push((upsert("VALUES (1, 90, 4)", &format!("{CENTS}, version = {later}")), 2));
        }
        for (sql, expected) in cases {
            reset_prices(&db).await;
            let found = terminal(&fence, &sql).await;
            if found != Ok(expected) {
                differences.push(format!("trigger {has_trigger}: {sql}: {found:?}"));
            }
        }
    }
    assert_eq!(differences, Vec::<String>::new());

    let rejected = sqlx::query(AssertSqlSafe(upsert("VALUES (1, 90, 4)", CENTS)));
    let run = job::<MySql, _, _>("upsert", move |ctx| Box::pin(ctx.execute(rejected)));
    let error = fence.run(run).await.unwrap_err().to_string();
    assert!(error.contains("changed no row: its IF or CASE kept the old value"), "{error}");
}

async fn without_found_rows_the_counts_are_those_of_plain_sqlx(db: InnoDb) {
    prices(&db).await;
    let pool = MySqlPool::connect_lazy_with(db.options("a").found_rows(false));
    let fence = db.builder(pool.clone()).build().await.unwrap();
    let mut statements = vec![
        "UPDATE prices SET cents = 100".to_owned(),
        upsert("VALUES (1, 100, 6)", CENTS),
        upsert("VALUES (1, 90, 6), (2, 90, 4)", CENTS),
    ];
    for update in [CENTS, "id = id"] {
        statements.extend(OUTDATED.iter().map(|(rows, _)| upsert(rows, update)));
    }
    for sql in statements {
        reset_prices(&db).await;
        let expected = plain(&pool, &sql).await.unwrap();
        reset_prices(&db).await;
        assert_eq!(terminal(&fence, &sql).await, Ok(expected), "{sql}");
    }
}
