//! MySQL and MariaDB: users without some privilege, and tables in another database.

use fence_runtime::{Error, ErrorKind, Fence};
use fence_tests::{
    conformance,
    servers::{InnoDb, TestDb},
};
use sqlx::{MySql, mysql::MySqlPoolOptions};

use super::migrated;
use crate::schema::{
    setup::{KEEPER, POOL, builder, works},
    upgrade::roles::GRANTS,
};

conformance! { on mysql, mariadb:
    the_documented_privileges_are_enough,
    a_session_without_a_database,
    the_documented_privileges_to_migrate_are_enough,
    a_schema_by_name,
}

/// A user of one test, who has only the privileges in [`GRANTS`].
struct User(String);

impl User {
    async fn new(db: &InnoDb) -> Self {
        migrated(db).await;
        let name = format!("u{}", db.name());
        db.sql(format!("CREATE USER '{name}'@'%' IDENTIFIED BY 'Secret-1'")).await;
        let user = Self(format!("'{name}'@'%'"));
        for grant in GRANTS {
            user.grant(db, &format!("GRANT {grant} TO {{user}}")).await;
        }
        user
    }

    async fn grant(&self, db: &InnoDb, grant: &str) {
        db.sql(grant.replace("{user}", &self.0)).await;
    }

    async fn build(&self, db: &InnoDb) -> Result<Fence<MySql>, Error> {
        let options =
            |who| db.options(who).username(self.0.split('\'').nth(1).unwrap()).password("Secret-1");
        let pool = MySqlPoolOptions::new().max_connections(2).connect_lazy_with(options(POOL));
        fence_tests::builder(pool).keeper_options(options(KEEPER)).build().await
    }
}

async fn the_documented_privileges_are_enough(db: InnoDb) {
    let user = User::new(&db).await;
    works(&user.build(&db).await.unwrap(), "a plain user").await;
    user.grant(&db, "DROP USER {user}").await;
}

async fn a_session_without_a_database(db: InnoDb) {
    // The URL of the administrator, without its database.
    let (host, _) = db.url().rsplit_once('/').unwrap();
    let pool =
        || MySqlPoolOptions::new().max_connections(2).connect_lazy_with(host.parse().unwrap());
    migrated(&db).await;
    let error = fence_tests::builder(pool()).build().await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Config && error.to_string().contains("no current database"),
        "{error}"
    );
    // `.schema()` alone is not enough either: without a current database MySQL would refuse every
    // renewal.
    for builder in [
        fence_tests::builder(pool()).schema(db.name()),
        fence_tests::builder(pool()).schema(db.name()).migrate(),
    ] {
        let error = builder.build().await.unwrap_err();
        assert!(error.to_string().contains("no current database"), "{error}");
    }
    let error = builder(&db).keeper_options(host.parse().unwrap()).build().await.unwrap_err();
    assert!(error.to_string().contains("no current database"), "{error}");
}

async fn a_schema_by_name(db: InnoDb) {
    // Hyphens and spaces are common in the names of databases on these servers.
    let other = format!("{} my-Jobs", db.name());
    db.sql(format!("CREATE DATABASE IF NOT EXISTS `{other}`")).await;
    let here = builder(&db).migrate().build().await.unwrap();
    let there = builder(&db).schema(&*other).table_prefix("x_").migrate().build().await.unwrap();
    works(&here, "the current database").await;
    works(&there, "another one").await;
    assert_eq!(db.int(format!("SELECT count(*) FROM `{other}`.x_fenced_job_leases")).await, 1);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_leases").await, 1);
    // The same tables, through connections whose current database this is.
    let current = db.options("a").database(&other);
    let fence = fence_tests::builder(MySqlPoolOptions::new().connect_lazy_with(current))
        .table_prefix("x_")
        .build()
        .await;
    works(&fence.unwrap(), "as the current one").await;
    db.sql(format!("DROP DATABASE `{other}`")).await;
}

/// The privileges for `.migrate()`, granted in one database only.
async fn the_documented_privileges_to_migrate_are_enough(db: InnoDb) {
    let name = format!("m{}", db.name());
    db.sql(format!(
        "CREATE USER '{name}'@'%' IDENTIFIED BY 'Secret-1'; \
         GRANT SELECT, INSERT, UPDATE, DELETE, ALTER, CREATE, DROP, CREATE VIEW ON `{}`.* \
         TO '{name}'@'%'",
        db.name()
    ))
    .await;
    let options = |who| db.options(who).username(&name).password("Secret-1");
    for _ in 0..2 {
        let pool = MySqlPoolOptions::new().max_connections(2).connect_lazy_with(options(POOL));
        let fence =
            fence_tests::builder(pool).keeper_options(options(KEEPER)).migrate().build().await;
        works(&fence.unwrap_or_else(|error| panic!("{error}")), "a user who migrates").await;
    }
    db.sql(format!("DROP USER '{name}'@'%'")).await;
}
