//! Which schema holds the lease table.

use std::sync::{Arc, Mutex};

use fence_runtime::{Backend, Error, ErrorKind, Fence, Work, migrate};
use fence_tests::{
    conformance,
    jobs::token_of,
    servers::{InnoDb, PostgresDb, TestDb},
};
use sqlx::Postgres;
use tracing::instrument::WithSubscriber;

use super::{connecting_with, drop_user, new_user};

conformance! { on postgres:
    each_hooked_pool_has_its_own_leases,
    existing_tables_stay_in_use_despite_the_hook,
    two_tables_in_use_must_be_named,
    a_new_schema_on_the_search_path_gets_no_second_table,
    tables_belong_to_the_hooks_role,
    the_login_role_migrates_if_the_hooks_role_may_not,
}

mod innodb {
    fence_tests::conformance! { on mysql, mariadb:
        a_hook_selects_the_database,
        table_grants_are_enough_to_tell_tenants_apart,
    }
    use super::{a_hook_selects_the_database, table_grants_are_enough_to_tell_tenants_apart};
}

async fn hooked<D: TestDb>(db: &D, hook: &str) -> Result<Fence<D::Db>, Error> {
    db.builder(connecting_with::<D>(hook).connect_lazy_with(db.options("a")))
        .migrate()
        .build()
        .await
}

/// The token with which November is billed; `None` if that is done.
async fn bill<DB: Backend>(fence: &Fence<DB>) -> Option<i64> {
    match fence.run(token_of("billing").work(Work::once("2026-11"))).await {
        Err(error) if error.is_done() => None,
        billed => Some(billed.unwrap()),
    }
}

/// Creates tables that are not marked as their schema's own, like those of formats 1 and 2.
async fn old_tables<D: TestDb>(db: &D, schema: &str) -> Fence<D::Db> {
    for step in migrate::steps::<D::Db>(Some(schema), "").unwrap() {
        db.sql(&step.sql).await;
    }
    fence_tests::builder(db.pool().clone()).schema(schema).build().await.unwrap()
}

async fn each_hooked_pool_has_its_own_leases(db: PostgresDb) {
    db.sql("CREATE SCHEMA a; CREATE SCHEMA b").await;
    for expected in [Some(1), None] {
        for schema in ["public", "a", "b"] {
            let fence = hooked(&db, &format!("SET search_path = {schema}")).await.unwrap();
            assert_eq!(bill(&fence).await, expected, "{schema}");
        }
    }
}

async fn a_hook_selects_the_database(db: InnoDb) {
    let [a, b, c] = ["a", "b", "c"].map(|tenant| format!("{}_{tenant}", db.name()));
    db.sql(format!("CREATE DATABASE {a}; CREATE DATABASE {b}; CREATE DATABASE {c}")).await;
    for tenant in [&a, &b] {
        assert_eq!(bill(&hooked(&db, &format!("USE {tenant}")).await.unwrap()).await, Some(1));
    }
    bill(&old_tables(&db, db.name()).await).await;
    assert_eq!(bill(&hooked(&db, &format!("USE {c}")).await.unwrap()).await, None);
    db.sql(format!("DROP DATABASE {a}; DROP DATABASE {b}; DROP DATABASE {c}")).await;
}

async fn table_grants_are_enough_to_tell_tenants_apart(db: InnoDb) {
    let (tenant, user) = (db.another().await, new_user(&db, 10).await);
    bill(&db.fence().await).await;
    tenant.fence().await;
    db.sql(format!("REVOKE ALL ON * FROM {user}")).await;
    for grant in crate::schema::upgrade::roles::GRANTS {
        for db in [&db, &tenant] {
            db.sql(format!("GRANT {grant} TO {user}")).await;
        }
    }
    let pool = connecting_with::<InnoDb>(format!("USE {}", tenant.name()))
        .connect_lazy_with(super::login(&db, &user, "first"));
    assert_eq!(bill(&fence_tests::builder(pool).build().await.unwrap()).await, Some(1));
    drop_user(&db, &user).await;
}

async fn logged<T>(work: impl Future<Output = T>) -> (T, String) {
    fence_tests::log::capture();
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
    let output = work.with_subscriber(subscriber).await;
    (output, String::from_utf8(log.0.lock().unwrap().clone()).unwrap())
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

async fn existing_tables_stay_in_use_despite_the_hook(db: PostgresDb) {
    db.sql("CREATE SCHEMA bare; CREATE SCHEMA by_hand").await;
    bill(&old_tables(&db, "public").await).await;
    old_tables(&db, "by_hand").await;
    db.builder(db.pool().clone()).schema("migrated").second_fence().build().await.unwrap();
    for path in ["bare", "bare, public", "by_hand", "migrated", "missing"] {
        let (fence, log) = logged(hooked(&db, &format!("SET search_path = {path}"))).await;
        assert_eq!(bill(&fence.unwrap()).await, None, "{path}");
        assert!(log.contains("WARN") && log.contains("`.schema(\"public\")`"), "{path}: {log}");
    }
}

async fn two_tables_in_use_must_be_named(db: PostgresDb) {
    db.sql("CREATE SCHEMA a").await;
    bill(&old_tables(&db, "a").await).await;
    let public: Fence<Postgres> = old_tables(&db, "public").await;
    assert_eq!(bill(&hooked(&db, "SET search_path = a").await.unwrap()).await, None);
    bill(&public).await;
    let error = hooked(&db, "SET search_path = a").await.unwrap_err().to_string();
    assert!(error.contains("\"public\" and \"a\""), "{error}");
}

async fn a_new_schema_on_the_search_path_gets_no_second_table(db: PostgresDb) {
    let user = db.text("SELECT current_user::text").await.unwrap();
    for (hook, schema) in [("SET search_path = app, public", "app"), ("SELECT 1", &user)] {
        bill(&hooked(&db, hook).await.unwrap()).await;
        db.sql(format!("CREATE SCHEMA \"{schema}\"")).await;
        let error = hooked(&db, hook).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        for named in [schema, "public"] {
            assert!(error.to_string().contains(&format!(".schema({named:?})")), "{error}");
        }
    }
    let fence = Fence::builder(db.pool().clone()).schema("public").build().await.unwrap();
    assert_eq!(bill(&fence).await, None);
}

/// The login role has no rights of its own, so the release shows that renewal runs the hook too.
async fn tables_belong_to_the_hooks_role(db: PostgresDb) {
    let (user, role) = (new_user(&db, 10).await, new_user(&db, 0).await);
    db.sql(format!("ALTER ROLE {user} NOINHERIT; GRANT {role} TO {user}")).await;
    let pool = connecting_with::<PostgresDb>(format!("SET ROLE {role}"))
        .connect_lazy_with(super::login(&db, &user, "first"));
    let fence = Fence::builder(pool).migrate().build().await.unwrap();
    for token in [1, 2] {
        assert_eq!(fence.run(token_of("job")).await.unwrap(), token);
    }
    drop_user(&db, &role).await;
    drop_user(&db, &user).await;
}

async fn the_login_role_migrates_if_the_hooks_role_may_not(db: PostgresDb) {
    let role = new_user(&db, 0).await;
    db.sql(format!(
        "REVOKE CREATE ON SCHEMA public FROM PUBLIC, {role};
         ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO {role}"
    ))
    .await;
    assert_eq!(bill(&hooked(&db, &format!("SET ROLE {role}")).await.unwrap()).await, Some(1));
    drop_user(&db, &role).await;
}
