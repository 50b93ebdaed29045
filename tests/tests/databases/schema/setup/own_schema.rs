//! A role that may create tables in its own schema, but may not create a schema.

use fence_runtime::migrate;
use fence_tests::servers::TestDb;
use sqlx::Pool;

use super::works;
use crate::faults::{drop_user, login, new_user};

fence_tests::conformance! { on postgres, mysql, mariadb:
    an_existing_schema_needs_no_privilege_outside_it,
}

async fn an_existing_schema_needs_no_privilege_outside_it<D: TestDb>(db: D) {
    let user = new_user(&db, 30).await;
    // This name needs quotes.
    let schema = format!("{user}-jobs");
    if D::NAME == "postgres" {
        db.sql(format!("CREATE SCHEMA \"{schema}\" AUTHORIZATION {user}")).await;
    } else {
        db.sql(format!("CREATE DATABASE `{schema}`; GRANT ALL ON `{schema}`.* TO {user}")).await;
    }
    let pool = Pool::<D::Db>::connect_lazy_with(login(&db, &user, "first"));
    let builder = || fence_tests::builder(pool.clone()).schema(&schema);

    for step in migrate::steps::<D::Db>(Some(&schema), "printed_").unwrap() {
        D::run(&mut pool.acquire().await.unwrap(), &step.sql).await.unwrap();
    }
    for builder in [builder().table_prefix("printed_"), builder().second_fence().migrate()] {
        let fence = builder.build().await.unwrap();
        works(&fence, "in its own schema").await;
        fence.shutdown(std::time::Duration::ZERO).await;
    }

    if D::NAME == "mysql" {
        db.sql(format!("DROP DATABASE `{schema}`")).await;
    }
    drop_user(&db, &user).await;
}
