//! Roles with limited privileges: the documented ones are enough, and an error names each missing
//! one.

use fence_runtime::{ErrorKind, Fence};
use fence_tests::{
    parked::{Parked, renewals},
    servers::{PostgresDb, TestDb},
    witness::real_time,
};
use sqlx::{Postgres, postgres::PgPoolOptions};

use crate::schema::{
    setup::{KEEPER, POOL, builder, fixes, nothing_is_left, works},
    upgrade::roles::{GRANTS, grant_in},
};

fence_tests::conformance! { on postgres:
    the_documented_privileges_are_enough,
    each_missing_privilege_is_named,
    a_keeper_of_another_role,
    who_may_not_create_cannot_migrate,
    row_level_security,
    a_role_that_only_reads_by_default,
    a_privilege_that_is_revoked_while_a_job_runs,
}

/// The role of one test. Roles belong to the server and not to a database, so each test has to drop
/// its own.
struct Role {
    name: String,
}

impl Role {
    /// A role without privileges, in a database where only the owner has any.
    async fn new(db: &PostgresDb) -> Self {
        let database = db.text("SELECT current_database()").await.unwrap();
        let name = format!("role_{database}");
        let drop = format!(
            "DO $$
             BEGIN
               IF EXISTS (SELECT 1 FROM pg_roles WHERE rolname = '{name}') THEN
                 EXECUTE 'DROP OWNED BY {name}';
                 EXECUTE 'DROP ROLE {name}';
               END IF;
             END $$"
        );
        db.sql(drop).await;
        db.sql(format!("CREATE ROLE {name} LOGIN PASSWORD 'secret'")).await;
        std::mem::drop(
            fence_tests::builder(db.pool_as("owner", 1))
                .schema("jobs")
                .migrate()
                .build()
                .await
                .unwrap(),
        );
        db.sql("REVOKE ALL ON ALL ROUTINES IN SCHEMA jobs FROM PUBLIC").await;
        Self { name }
    }

    async fn grant(&self, db: &PostgresDb, grant: &str) {
        db.sql(grant.replace("{role}", &self.name)).await;
    }

    /// All that a role needs, besides the privilege to connect to the database.
    async fn grant_all(&self, db: &PostgresDb) {
        let on_tables = GRANTS.map(|it| it.replace(" ON ", " ON jobs."));
        let others = ["USAGE ON SCHEMA jobs", "EXECUTE ON ROUTINE jobs.fence_acquire_v1"];
        for grant in on_tables.iter().map(String::as_str).chain(others) {
            self.grant(db, &format!("GRANT {grant} TO {{role}}")).await;
        }
    }

    fn fence(&self, db: &PostgresDb) -> fence_runtime::FenceBuilder<Postgres> {
        let options = |who: &str| db.options(who).username(&self.name).password("secret");
        Fence::builder(PgPoolOptions::new().max_connections(2).connect_lazy_with(options(POOL)))
            .keeper_options(options(KEEPER))
            .schema("jobs")
    }

    /// Drops the role, which would outlive the database of this test.
    async fn gone(self, db: &PostgresDb) {
        nothing_is_left(db, "the role goes").await;
        db.sql(format!("DROP OWNED BY {0}; DROP ROLE {0}", self.name)).await;
    }
}

async fn the_documented_privileges_are_enough(db: PostgresDb) {
    let role = Role::new(&db).await;
    role.grant_all(&db).await;
    let fence = role.fence(&db).build().await.unwrap();
    works(&fence, "a plain role").await;
    drop(fence);
    // The migrations have already run, so `.migrate()` needs no privilege to create anything.
    works(&role.fence(&db).migrate().build().await.unwrap(), "a plain role that would migrate")
        .await;
    role.gone(&db).await;
}

async fn each_missing_privilege_is_named(db: PostgresDb) {
    let role = Role::new(&db).await;
    role.grant_all(&db).await;
    for (revoke, says) in [
        ("REVOKE ALL ON jobs.fenced_job_leases FROM {role}", "fenced_job_leases"),
        ("REVOKE DELETE ON jobs.fenced_job_done FROM {role}", "fenced_job_done"),
        ("REVOKE ALL ON ROUTINE jobs.fence_acquire_v1 FROM {role}", "fence_acquire_v1"),
        ("REVOKE USAGE ON SCHEMA jobs FROM {role}", "jobs"),
    ] {
        role.grant(&db, revoke).await;
        let error = role.fence(&db).build().await.map(drop).expect_err(revoke);
        assert!(
            error.kind() == ErrorKind::Schema && error.to_string().contains(says),
            "{revoke}: {error}"
        );
        nothing_is_left(&db, revoke).await;
        db.sql(grant_in(&error)).await;
        let fence =
            role.fence(&db).build().await.unwrap_or_else(|error| panic!("{revoke}: {error}"));
        works(&fence, revoke).await;
    }
    role.gone(&db).await;
}

/// Rows that a role cannot see are leases that nobody holds, and work that nobody has done.
async fn row_level_security(db: PostgresDb) {
    let role = Role::new(&db).await;
    role.grant_all(&db).await;
    for table in ["fenced_job_leases", "fenced_job_done", "fenced_job_steps"] {
        db.sql(format!("ALTER TABLE jobs.{table} ENABLE ROW LEVEL SECURITY")).await;
        let build = async || role.fence(&db).build().await;
        let error = build().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Schema, "{error}");
        let [fix] = &fixes(&error)[..] else { panic!("{error}") };
        assert!(fix.contains(table), "{error}");
        db.sql(fix).await;
        works(&build().await.unwrap(), table).await;
    }
    role.gone(&db).await;
}

async fn a_keeper_of_another_role(db: PostgresDb) {
    let role = Role::new(&db).await;
    role.grant(&db, "GRANT USAGE ON SCHEMA jobs TO {role}").await;
    let keeper = db.options(KEEPER).username(&role.name).password("secret");
    let error =
        builder(&db).schema("jobs").keeper_options(keeper.clone()).build().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Schema && error.to_string().contains("GRANT"), "{error}");
    role.grant_all(&db).await;
    let fence = builder(&db).schema("jobs").keeper_options(keeper).build().await.unwrap();
    works(&fence, "a keeper of another role").await;
    drop(fence);
    role.gone(&db).await;
}

async fn who_may_not_create_cannot_migrate(db: PostgresDb) {
    let role = Role::new(&db).await;
    let error = role.fence(&db).schema("others").migrate().build().await.unwrap_err();
    let text = error.to_string();
    assert!(error.kind() == ErrorKind::Schema && text.contains("permission denied"), "{error}");
    assert!(text.contains("`migrate::steps`") && text.contains("without `.migrate()`"), "{error}");
    nothing_is_left(&db, "no migration").await;
    role.gone(&db).await;
}

/// A role that is read-only by default can be used, because fence opens every transaction that
/// writes as READ WRITE.
async fn a_role_that_only_reads_by_default(db: PostgresDb) {
    let role = Role::new(&db).await;
    role.grant_all(&db).await;
    role.grant(&db, "ALTER ROLE {role} SET default_transaction_read_only = on").await;
    let fence = role.fence(&db).build().await.unwrap();
    works(&fence, "read-only by default").await;
    // The connections of the pool are still read-only by default.
    let pool = fence.unfenced("its settings");
    let on = fence_tests::app::on::<PostgresDb>(
        &mut *pool.acquire().await.unwrap(),
        "SHOW default_transaction_read_only",
    )
    .await;
    assert_eq!(on.unwrap().text().as_deref(), Some("on"));
    drop((pool, fence));
    role.gone(&db).await;
}

/// The lease is lost when its deadline passes. Once the role has the privilege again, the same
/// fence works.
async fn a_privilege_that_is_revoked_while_a_job_runs(db: PostgresDb) {
    const TTL: std::time::Duration = std::time::Duration::from_secs(2);
    real_time(&db, TTL).await;
    let role = Role::new(&db).await;
    role.grant_all(&db).await;
    let fence = role.fence(&db).build().await.unwrap();
    let parked = Parked::start(&fence, "revoked", TTL).await;
    role.grant(&db, "REVOKE UPDATE ON jobs.fenced_job_leases FROM {role}").await;
    let error = parked.lost().await;
    assert!(
        error.contains("no renewal was confirmed in time") && error.contains("permission denied"),
        "{error}"
    );
    role.grant_all(&db).await;
    let again = Parked::for_good(&fence, "revoked").await;
    assert_eq!(again.token(), 2);
    renewals(&fence, "revoked", 1).await;
    again.end().await;
    drop(fence);
    role.gone(&db).await;
}
