//! Upgrades under limited privileges and restrictive session settings.

use fence_runtime::{Error, Work};
use fence_tests::{conformance, jobs::job, servers::TestDb};
use sqlx::{ConnectOptions, Pool};

use super::{assert_continues, assert_migrated, assert_rejected, load, pool_with};

conformance! { on postgres, mysql, mariadb:
    format_1_needs_a_role_that_may_convert_it,
}

mod innodb {
    fence_tests::conformance! { on mysql, mariadb:
        the_view_outlives_the_user_who_migrated,
        safe_updates_do_not_stop_an_upgrade_or_a_run,
    }
    use super::{
        safe_updates_do_not_stop_an_upgrade_or_a_run, the_view_outlives_the_user_who_migrated,
    };
}

/// What a service needs on fence's tables.
pub(crate) const GRANTS: [&str; 14] = [
    "SELECT, INSERT, UPDATE ON fenced_job_leases",
    "SELECT, INSERT, DELETE ON fenced_job_receipts",
    "SELECT, INSERT, DELETE ON fenced_job_done",
    "SELECT, INSERT, UPDATE ON fenced_job_generations",
    "SELECT, INSERT, UPDATE, DELETE ON fenced_job_history",
    "SELECT, INSERT, DELETE ON fenced_job_steps",
    "SELECT, INSERT, UPDATE, DELETE ON fenced_job_schedules",
    "SELECT, INSERT, UPDATE, DELETE ON fenced_job_names",
    "SELECT, INSERT, UPDATE, DELETE ON fenced_job_spans",
    "SELECT, INSERT, UPDATE, DELETE ON fenced_job_work",
    "SELECT ON fenced_job_import",
    "SELECT, INSERT, UPDATE, DELETE ON fenced_job_live_names",
    "SELECT, INSERT, DELETE ON fenced_job_delays",
    "SELECT, INSERT ON fenced_job_period_readers",
];

/// The SQL that an error gives for its missing privileges.
#[track_caller]
pub(crate) fn grant_in(error: &impl ToString) -> String {
    let text = error.to_string();
    text[text.find("GRANT ").unwrap_or_else(|| panic!("no GRANT in: {text}"))..].to_owned()
}

pub(crate) async fn create_user<D: TestDb>(db: &D, grants: &[&str]) -> (String, Pool<D::Db>) {
    let name = format!("fence_{:016x}", fastrand::u64(..));
    let password = if D::NAME == "postgres" { "PASSWORD" } else { "IDENTIFIED BY" };
    db.sql(format!("CREATE USER {name} {password} 'Secret-1'")).await;
    for grant in grants {
        db.sql(format!("GRANT {grant} TO {name}")).await;
    }
    let mut url = db.options("pool").to_url_lossy();
    url.set_username(&name).unwrap();
    url.set_password(Some("Secret-1")).unwrap();
    (name, Pool::connect_lazy(url.as_str()).unwrap())
}

pub(crate) async fn drop_user<D: TestDb>(db: &D, name: &str) {
    if D::NAME == "postgres" {
        db.sql(format!("DROP OWNED BY {name} CASCADE")).await;
    }
    db.sql(format!("DROP USER {name}")).await;
}

async fn format_1_needs_a_role_that_may_convert_it<D: TestDb>(db: D) {
    load(&db, 1).await;
    let (user, pool) = create_user(&db, &GRANTS[..2]).await;
    assert_rejected(fence_tests::builder(pool).migrate(), "migrate::from_format_1").await;
    drop_user(&db, &user).await;
}

/// The user has the privileges that the manual lists. The statements are those of `mysqldump`.
async fn the_view_outlives_the_user_who_migrated<D: TestDb>(db: D) {
    let grant = "ALTER, CREATE, CREATE VIEW, DROP, SELECT, INSERT, UPDATE, DELETE ON *";
    let (user, pool) = create_user(&db, &[grant]).await;
    fence_tests::builder(pool).migrate().build().await.unwrap();
    drop_user(&db, &user).await;
    db.sql("LOCK TABLES fenced_job_leases_readable READ; UNLOCK TABLES").await;
    db.sql("SHOW FIELDS FROM fenced_job_leases_readable").await;
    assert_migrated(&db).await;
}

async fn safe_updates_do_not_stop_an_upgrade_or_a_run<D: TestDb>(db: D) {
    load(&db, 1).await;
    let pool = pool_with(&db, "SET sql_safe_updates = 1");
    let fence = fence_tests::builder(pool).receipts().migrate().build().await.unwrap();
    assert_migrated(&db).await;
    assert_continues(&db, &fence, 1).await;
    let run = job::<D::Db, _, Error>("complete", |ctx| {
        Box::pin(async move {
            ctx.progress("working").await?;
            ctx.read().await?.close().await?;
            ctx.begin().await?.commit().await?;
            ctx.complete(async |tx| {
                let setting = fence_tests::app::on::<D>(tx.executor(), "SELECT @@sql_safe_updates");
                Ok(setting.await.unwrap().int())
            })
            .await
        })
    });
    assert_eq!(fence.run(run.work(Work::once("a")).generation(1)).await.unwrap(), 1);
    crate::schema::setup::works(&fence, "safe updates").await;
}
