//! `build` recognizes other engines. Real servers return the versions of those engines here.

use fence_runtime::{ErrorKind, FenceBuilder};
use fence_tests::{
    conformance, log,
    proxy::Proxy,
    servers::{InnoDb, PostgresDb, TestDb},
};
use sqlx::{PgPool, Postgres};

conformance! { on postgres:
    cockroach_is_rejected_before_migrating,
    yugabyte_gets_a_warning,
    a_list_of_hosts_is_explained,
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb:
        vitess_and_tidb_are_rejected_before_migrating,
    }
}

async fn assert_rejected<D: TestDb>(db: &D, builder: FenceBuilder<D::Db>, name: &str) {
    let error = builder.build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Schema);
    assert!(error.to_string().contains(&format!("{name} is not supported")), "{error}");
    assert!(db.try_sql("SELECT 1 FROM fenced_job_leases").await.is_err());
}

async fn with_version(db: &PostgresDb, version: &str) -> FenceBuilder<Postgres> {
    db.sql(format!(
        "CREATE OR REPLACE FUNCTION public.version() RETURNS text LANGUAGE sql
         AS $$SELECT '{version}'::text$$"
    ))
    .await;
    let options = db.options("a").options([("search_path", "public,pg_catalog")]);
    db.builder(PgPool::connect_lazy_with(options))
}

async fn cockroach_is_rejected_before_migrating(db: PostgresDb) {
    let builder = with_version(&db, "CockroachDB CCL v24.3.1 (x86_64-pc-linux-gnu)").await;
    assert_rejected(&db, builder, "CockroachDB").await;
    with_version(&db, "PostgreSQL 17.5 (PlanetScale) on aarch64").await.build().await.unwrap();
}

async fn yugabyte_gets_a_warning(db: PostgresDb) {
    const VERSION: &str = "PostgreSQL 15.2-YB-2.25.0.0-b0 on x86_64-pc-linux-gnu";
    log::capture();
    with_version(&db, VERSION).await.build().await.unwrap();
    assert!(log::here().iter().any(|line| line.message.contains("YugabyteDB")));
    let found = with_version(&db, VERSION).await.doctor().await.unwrap();
    assert!(found.warnings.iter().any(|it| it.contains("YugabyteDB")), "{found:?}");
}

async fn a_list_of_hosts_is_explained(db: PostgresDb) {
    let pool = PgPool::connect_lazy_with(db.options("a").host("127.0.0.1,127.0.0.1"));
    let error = db.builder(pool).build().await.unwrap_err();
    assert!(error.to_string().contains("sqlx takes only one host"), "{error}");
}

async fn vitess_and_tidb_are_rejected_before_migrating(db: InnoDb) {
    for (version, name) in [
        ("8.0.30-Vitess", "Vitess"),
        ("5.7.9-vitess-12.0.0", "Vitess"),
        ("8.0.23-PlanetScale", "PlanetScale"),
        ("8.0.11-TiDB-v8.5.0", "TiDB"),
    ] {
        let (proxy, builder) = Proxy::before_pool(&db, 2).await;
        proxy.rewrite("VERSION()", &format!("'{version}'"));
        assert_rejected(&db, builder, name).await;
    }
}
