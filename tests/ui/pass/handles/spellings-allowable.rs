//! Each of these spellings is reported, so it compiles only with its attribute.

#![deny(deprecated, unfulfilled_lint_expectations)]

use fence_tests_ui::service::*;

fence_tests_ui::functions_and_methods! { |ctx, app|
    #[expect(deprecated)]
    fetch_own_macro {
        joined_query!(Row, "INSERT INTO t VALUES (1) RETURNING ", "id")
            .fetch_one(&app.pool)
            .await?;
    }
    #[expect(deprecated)]
    begin_wrapper {
        let pool = app.data.clone();
        finish(pool.begin().await?).await?;
    }
    #[expect(deprecated)]
    acquired_execute {
        let mut conn = app.pool.acquire().await?;
        query("DELETE FROM t RETURNING id").execute(&mut *conn).await?;
    }
    #[expect(deprecated)]
    begin_static {
        finish(db::POOL.begin().await?).await?;
    }
    #[expect(deprecated)]
    begin_acquired {
        finish(app.pool.acquire().await?.begin().await?).await?;
    }
    #[expect(deprecated)]
    acquired_at_once {
        query("DELETE FROM t RETURNING id").execute(&mut *app.data.acquire().await?).await?;
    }
    #[expect(deprecated)]
    acquired_in_a_pattern {
        if let Ok(mut conn) = app.pool.acquire().await {
            purge().execute(conn.as_mut()).await?;
        }
    }
    #[expect(deprecated)]
    acquired_receiver {
        let mut conn = app.pool.acquire().await?;
        conn.execute("DELETE FROM t RETURNING id").await?;
    }
    #[expect(deprecated)]
    execute_own_function {
        let pool = app.pool.clone();
        purge().execute(&pool).await?;
    }
    #[expect(deprecated)]
    fetch_earlier_own_macro {
        let q = joined_query!("DELETE FROM t RETURNING id").bind(1);
        q.fetch_one(app.pool()).await?;
    }
    #[expect(deprecated)]
    fetch_as_ref {
        joined_query!("DELETE FROM t RETURNING id").fetch_one(app.data.as_ref()).await?;
    }
    #[expect(deprecated)]
    fetch_negated_static {
        if !(joined_query!("DELETE FROM t RETURNING id").fetch_all(&*db::POOL).await?.is_empty()) {}
    }
    #[expect(deprecated)]
    begin_with_timeout {
        tokio::time::timeout(Default::default(), app.pool.acquire().await?.begin()).await??;
    }
    #[expect(deprecated)]
    setting_and_write {
        let mut conn = app.pool.acquire().await?;
        conn.execute("SET lock_timeout = 0; DELETE FROM t").await?;
    }
    #[expect(deprecated)]
    setting_joined_with_a_write {
        let mut conn = app.pool.acquire().await?;
        query(concat!("SET lock_timeout = 0; ", "DELETE FROM t")).execute(&mut *conn).await?;
    }
    #[expect(deprecated)]
    constant_with_a_label {
        const RESET: &str = "UPDATE t SET n = 0";
        labelled!("reset counters", RESET).execute(app.pool()).await?;
    }
    #[expect(deprecated)]
    begin_writable {
        finish(app.data.begin_with("BEGIN ISOLATION LEVEL SERIALIZABLE").await?).await?;
    }
    #[expect(deprecated)]
    write_with_a_label {
        labelled!("reset counters", "UPDATE t SET n = 0").execute(app.pool()).await?;
    }
    #[expect(deprecated)]
    write_continued_by_a_read {
        joined_query!("INSERT INTO t ", "SELECT id FROM u RETURNING id")
            .fetch_all(&app.pool)
            .await?;
    }
    #[expect(deprecated)]
    fetch_from_a_function {
        joined_query!("DELETE FROM t RETURNING id").fetch_one(db::pool()).await?;
    }
    #[expect(deprecated)]
    orm_wrapper {
        model().insert(app.orm.get_ref()).await?;
    }
    #[expect(deprecated)]
    orm_in_a_transaction {
        let statement = Entity::delete_many().into_query();
        ctx.transaction(async |_| Res::Ok(app.orm.execute(&statement).await?)).await?;
    }
    #[expect(deprecated)]
    execute_builder {
        let pool = &app.pool;
        let mut b = QueryBuilder::new("INSERT INTO t ");
        b.push("VALUES (1)");
        b.build().execute(pool).await?;
    }
    #[expect(deprecated)]
    execute_earlier_accessor {
        let q = query("DELETE FROM t RETURNING id");
        q.execute(app.pool()).await?;
    }
    #[expect(deprecated)]
    begin_accessor {
        finish(app.pool().begin().await?).await?;
    }
    #[expect(deprecated)]
    orm_statement {
        let db = &app.db;
        let statement = Entity::delete_many().into_query();
        db.execute(&statement).await?;
    }
    #[expect(deprecated)]
    limit_read_transaction {
        let mut tx = app.pool().begin().await?;
        query("SELECT id FROM t").fetch_all(&mut *tx).await?;
    }
}

#[fenced_job(lease = "ui:spellings")]
async fn allowed_as_the_errors_advise(_: &FenceCtx<Postgres>, app: &App) -> Res {
    #[allow(deprecated)]
    let mut tx = app.data.begin().await?;
    #[allow(deprecated)]
    purge().execute(app.pool()).await?;
    Ok(())
}
