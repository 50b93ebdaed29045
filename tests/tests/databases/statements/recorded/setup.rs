//! From the first migration to the removal.

use fence_runtime::{Admin, Fence, Protect};

use super::{End, Stage, Tapped, transcript::abbreviate};

pub async fn play<D: Tapped>(stage: &Stage<D>) {
    let builder = || stage.builder();
    stage.record_call("build without tables", builder().build().await);
    builder().migrate().build().await.unwrap();
    stage.record_edited("build, with the first migration", |sent| abbreviate(sent));
    builder().migrate().build().await.unwrap();
    stage.record("build, with nothing to migrate");
    builder().build().await.unwrap();
    stage.record("build, which only verifies");
    let built = Fence::builder(stage.pool.clone()).build().await;
    stage.record_call("build, which reads the default isolation level", built);
    Admin::builder(stage.pool.clone()).build().await.unwrap();
    stage.record("build of an Admin");

    stage.db.sql("CREATE TABLE invoices (id int PRIMARY KEY, tenant int, status text)").await;
    let invoices = || Protect::table("invoices").lease("billing:{tenant}").inserts().deletes();
    builder().protect(invoices()).protection_sql().await.unwrap();
    stage.record("protection_sql");
    builder().protect(invoices()).migrate().build().await.unwrap();
    stage.record("build, which installs a protection");
    let fence = builder().protect(invoices()).build().await.unwrap();
    stage.record("build, which verifies a protection");
    fence.run(End::Completes.job::<D>("billing:1")).await.unwrap();
    stage.record_run("a run with a protection", &fence).await;
    stage.record_call("doctor", builder().protect(invoices()).doctor().await);
    builder().unprotect(invoices()).migrate().build().await.unwrap();
    stage.record("build, which removes a protection");

    stage.start(builder().protect(invoices())).await;
    let plan = builder().plan_uninstall().await.unwrap();
    stage.record("the plan of uninstall");
    builder().uninstall(&plan).await.unwrap();
    stage.record("uninstall");
}
