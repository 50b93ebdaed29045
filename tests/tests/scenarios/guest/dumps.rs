//! A dump keeps a lock on each table that it has read.

use fence_runtime::Admin;
use fence_tests::servers::InnoDb;

use super::*;

conformance! { on postgres, mysql, mariadb: a_rollback_beside_a_dump_changes_nothing }

mod limited {
    use super::*;

    conformance! { on mysql, mariadb: the_same_holds_without_the_privilege_to_lock }
}

async fn roll_back_beside_a_dump<D: TestDb>(db: &D, admin: Admin<D::Db>) {
    let mut dump = db.session("dump").await;
    for table in ["fenced_job_work", "fenced_job_state"] {
        dump.ok(format!("BEGIN; SELECT count(*) FROM {table}")).await;
        admin.rollback().await.unwrap_err();
        dump.ok("COMMIT").await;
        assert_eq!(db.int("SELECT count(*) FROM fenced_job_import").await, 1);
        assert_eq!(db.int("SELECT max(version) FROM fenced_job_migrations").await, 11);
    }
    admin.rollback().await.unwrap();
    assert_eq!(db.int("SELECT count(revision) FROM fenced_job_state").await, 0);
}

async fn a_rollback_beside_a_dump_changes_nothing<D: TestDb>(db: D) {
    roll_back_beside_a_dump(&db, db.fence().await.admin()).await;
}

async fn the_same_holds_without_the_privilege_to_lock(db: InnoDb) {
    db.fence().await;
    let user = format!("fence_{:016x}", fastrand::u64(..));
    db.sql(format!("CREATE USER {user} IDENTIFIED BY 'Secret-1'")).await;
    db.sql(format!("GRANT SELECT, DELETE, ALTER, DROP ON {}.* TO {user}", db.name())).await;
    let options = db.options("owner").username(&user).password("Secret-1");
    let admin = Admin::builder(sqlx::MySqlPool::connect_lazy_with(options)).build().await;
    roll_back_beside_a_dump(&db, admin.unwrap()).await;
    db.sql(format!("DROP USER {user}")).await;
}
