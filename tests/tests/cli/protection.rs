//! `.protect` on MySQL and MariaDB, for a user that has only its own database.

use fence_runtime::Protect;
use fence_tests::{
    conformance, log,
    servers::{InnoDb, TestDb},
};
use sqlx::MySqlPool;

use crate::support::{Reader, fence};

conformance! { on mysql, mariadb:
    doctor_predicts_that_the_binary_log_prevents_triggers,
    only_doctor_mentions_the_drop_that_migrating_needs,
}

async fn owner(db: &InnoDb) -> Reader {
    let user = Reader::new(db).await;
    db.sql(format!("GRANT ALL ON * TO {}; CREATE TABLE closings (id int)", user.name)).await;
    fence(&user.url, "migrate", 0);
    user
}

async fn doctor_predicts_that_the_binary_log_prevents_triggers(db: InnoDb) {
    const SETTING: &str = "log_bin_trust_function_creators";
    let db = db.started_with(&["--log-bin=binlog"]).await;
    let url = &owner(&db).await.url;
    fence(url, "protect closings --lease closing", 3).has(&["1419"]);
    fence(url, "doctor", 0).has(&["hint: the binary log", SETTING]);
    fence(db.url(), "doctor", 0).lacks(SETTING);

    db.sql(format!("SET GLOBAL {SETTING} = 1")).await;
    fence(url, "doctor", 0).lacks(SETTING);
    fence(url, "protect closings --lease closing", 0);
}

async fn only_doctor_mentions_the_drop_that_migrating_needs(db: InnoDb) {
    log::capture();
    let user = owner(&db).await;
    fence(&user.url, "doctor", 0).lacks("TRUNCATE");
    fence(db.url(), "protect closings --lease closing", 0);
    let pool = MySqlPool::connect_lazy(&user.url).unwrap();
    let service =
        || fence_tests::builder(pool.clone()).protect(Protect::table("closings").lease("closing"));
    let has_warned = || log::here().iter().any(|it| it.message.contains("TRUNCATE"));

    service().migrate().build().await.unwrap();
    assert!(!has_warned());
    fence(&user.url, "doctor", 0).has(&["hint: TRUNCATE", "`closings`"]);
    service().build().await.unwrap();
    assert!(has_warned());

    db.sql(format!("REVOKE DROP ON * FROM {}", user.name)).await;
    fence(&user.url, "doctor", 0).lacks("TRUNCATE");
    user.remove(&db).await;
}
