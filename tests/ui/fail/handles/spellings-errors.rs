//! Writes through a pool as public services spell them. Each is an error.

#![allow(unused)]

use fence_tests_ui::service::*;

fence_tests_ui::functions! { |ctx, app|
    execute_field {
        query("DELETE FROM t RETURNING id").bind(1).execute(&app.pool).await?;
    }
    execute_variable {
        let pool = &app.pool;
        query!("DELETE FROM t RETURNING id").execute(pool).await?;
    }
    execute_clone {
        let pool = app.pool.clone();
        query("DELETE FROM t RETURNING id").execute(&pool).await?;
    }
    execute_accessor {
        query!("DELETE FROM t RETURNING id").execute(app.pool()).await?;
    }
    execute_wrapper {
        let pool = app.data.clone();
        query!("DELETE FROM t RETURNING id").execute(&**pool).await?;
    }
    fetch_field {
        query_as!(Row, "DELETE FROM t RETURNING id").fetch_one(&app.pool).await?;
    }
    fetch_variable {
        let pool = &app.pool;
        query!("DELETE FROM t RETURNING id").fetch_optional(pool).await?;
    }
    fetch_accessor {
        query_as!(Row, "DELETE FROM t RETURNING id").fetch_one(app.pool()).await?;
    }
    fetch_with {
        query!("WITH gone AS (DELETE FROM t RETURNING id) SELECT id FROM gone")
            .fetch_all(&app.pool)
            .await?;
    }
    begin_field {
        finish(app.pool.begin().await?).await?;
    }
    begin_variable {
        let pool = &app.pool;
        finish(pool.begin().await?).await?;
    }
    begin_in_select {
        tokio::select! { () = pause() => { finish(app.pool.begin().await?).await?; } }
    }
    orm_variable {
        let db = &app.db;
        model().insert(db).await?;
    }
    orm_clone {
        let db = app.db.clone();
        Entity::delete_many().exec(&db).await?;
    }
    orm_field {
        Entity::delete_many().exec(&app.db).await?;
    }
    orm_dereferenced {
        let db = &&app.db;
        model().update(*db).await?;
    }
    orm_begin {
        let db = &app.db;
        db.begin().await?.commit().await?;
    }
    orm_transaction {
        let db = &app.db;
        db.transaction(|tx| Box::pin(model().insert(tx))).await?;
    }
    limit_read_by_execute {
        query("SELECT id FROM t").execute(&app.pool).await?;
    }
}

fn main() {}
