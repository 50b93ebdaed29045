//! The PostgreSQL cases on tables of Citus: each write that Citus accepts commits in two phases,
//! with the rows of plain sqlx.

use fence_tests::{citus::Citus, jobs::job};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Postgres};

use super::{
    case::{Case, POSTGRES, case},
    cases,
    driver::{Driver, read, send},
};

const DISTRIBUTED: &str = "create_distributed_table(name, 'id', shard_count => 4)";
const REFERENCE: &str = "create_reference_table(name)";
const EARLIER_READS: [&str; 3] =
    ["SELECT 1", "SELECT count(*) FROM items", "SELECT count(*) FROM items WHERE id = 1"];

/// Forms that Citus plans in ways of their own.
fn bulk_writes() -> Vec<Case> {
    let forms = [
        "INSERT INTO other SELECT net, count(*) FROM items GROUP BY net",
        "INSERT INTO other SELECT id, sum(net) FROM items GROUP BY id",
        "INSERT INTO other SELECT net, id FROM items",
        "INSERT INTO other SELECT id, net FROM items ORDER BY id LIMIT 1",
        "INSERT INTO other SELECT unnest(ARRAY[1, 2, 3])",
        "INSERT INTO other SELECT unnest(ARRAY[1, 2, 3]) RETURNING id",
        "INSERT INTO other SELECT unnest(ARRAY[1, 2, 3]) ON CONFLICT DO NOTHING",
        "WITH added AS (INSERT INTO other SELECT generate_series(1, 9)) SELECT count(*) FROM items",
        "DO 'BEGIN INSERT INTO other SELECT generate_series(1, 9); END'",
        "SAVEPOINT s; INSERT INTO other SELECT generate_series(1, 9); RELEASE s",
        "INSERT INTO other SELECT generate_series(1, 9); SELECT count(*) FROM other",
        "TRUNCATE other; INSERT INTO other SELECT generate_series(1, 9)",
    ];
    let into = |sql| case(sql, POSTGRES).raw(sql).finally("SELECT * FROM other ORDER BY id");
    let partitioned = "CREATE TABLE other (id bigint, net int) PARTITION BY LIST (net);
        CREATE TABLE child PARTITION OF other DEFAULT";
    let mut cases =
        Vec::from(forms.map(|sql| into(sql).schema("CREATE TABLE other (id {id}, net int)")));
    cases.push(into(forms[0]).schema(partitioned));
    cases.push(into("INSERT INTO child SELECT generate_series(1, 9)").schema(partitioned));
    let referenced = "CREATE TABLE other (id bigint, net int);
        CREATE TABLE child (id int PRIMARY KEY); SELECT create_reference_table('child');
        ALTER TABLE other ADD FOREIGN KEY (net) REFERENCES child";
    cases.push(into("INSERT INTO other SELECT generate_series(1, 9)").schema(referenced));
    cases
}

/// Fails if Citus does not support the case's schema. Returns a new connection.
async fn create(citus: &Citus, case: &Case, distribute: &str) -> sqlx::Result<PgConnection> {
    citus.sql(Postgres::CLEAN_UP).await;
    let mut conn = PgConnection::connect(&citus.url).await?;
    for sql in [&*case.table].iter().chain(&case.schema).chain(&case.migrations) {
        // Citus has identity columns only of this type.
        let sql = sql.replace("{id}", &Postgres::ID.replacen("int", "bigint", 1));
        conn.execute(AssertSqlSafe(sql)).await?;
    }
    for table in ["other", "items"] {
        let sql = format!("SELECT {distribute} FROM to_regclass('{table}') name WHERE name > 0");
        conn.execute(AssertSqlSafe(sql)).await?;
    }
    Ok(conn)
}

async fn write(conn: &mut PgConnection, earlier: &'static str, case: &Case) -> anyhow::Result<()> {
    conn.execute(earlier).await?;
    for statement in &case.statements {
        let response = read::<Postgres>(statement, send(&mut *conn, statement)).await;
        anyhow::ensure!(response.is_ok() || case.ignores_errors, "{}", statement.sql);
    }
    Ok(())
}

async fn final_rows(citus: &Citus, case: &Case) -> Option<Vec<Vec<Option<String>>>> {
    let rows = citus.pool.fetch_all(sqlx::query(case.final_query).persistent(false)).await.ok()?;
    Some(rows.iter().map(Postgres::values).collect())
}

async fn commit_plainly(mut conn: PgConnection, case: &Case) -> anyhow::Result<()> {
    let mut tx = conn.begin().await?;
    write(&mut tx, EARLIER_READS[0], case).await?;
    Ok(tx.commit().await?)
}

async fn assert_two_phases(distribute: &str) {
    let citus = Citus::open().await;
    let mut checked = Vec::new();
    let mut wrong = Vec::new();
    for case in cases::all().into_iter().chain(bulk_writes()) {
        if !case.databases.contains(&"postgres") || case.exception.is_some() {
            continue;
        }
        let Ok(conn) = create(&citus, &case, distribute).await else { continue };
        if commit_plainly(conn, &case).await.is_err() {
            continue;
        }
        checked.push(case.name);
        let expected = final_rows(&citus, &case).await;
        for earlier in EARLIER_READS {
            create(&citus, &case, distribute).await.unwrap();
            let fence = citus.fence().await;
            let of_job = case.clone();
            let writes = job("job", move |ctx| {
                Box::pin(
                    ctx.complete(async move |tx| write(tx.connection(), earlier, &of_job).await),
                )
            });
            citus.record();
            fence.run(writes).await.unwrap_or_else(|error| panic!("{}: {error}", case.name));
            if !citus.unprepared_writes().is_empty() {
                wrong.push(format!("{earlier}; {}", case.name));
            }
            assert_eq!(final_rows(&citus, &case).await, expected, "{}", case.name);
        }
    }
    println!("{} cases commit on Citus with {distribute}", checked.len());
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(checked.len() >= 30, "only {checked:?}");
    for case in bulk_writes() {
        // A reference table cannot have partitions.
        let is_supported = distribute == DISTRIBUTED || !case.name.contains("child");
        assert_eq!(checked.contains(&case.name), is_supported, "{}", case.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_distributed_tables_commit_in_two_phases() {
    assert_two_phases(DISTRIBUTED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_reference_tables_commit_in_two_phases() {
    assert_two_phases(REFERENCE).await;
}
