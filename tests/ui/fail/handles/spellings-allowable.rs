//! The errors that `#[allow(deprecated)]` turns off. The twin of this file has more spellings.

#![allow(unused)]

use fence_tests_ui::service::*;

fence_tests_ui::functions! { |ctx, app|
    fetch_own_macro {
        joined_query!(Row, "INSERT INTO t VALUES (1) RETURNING ", "id")
            .fetch_one(&app.pool)
            .await?;
    }
    begin_wrapper {
        let pool = app.data.clone();
        finish(pool.begin().await?).await?;
    }
    acquired_execute {
        let mut conn = app.pool.acquire().await?;
        query("DELETE FROM t RETURNING id").execute(&mut *conn).await?;
    }
    begin_accessor {
        finish(app.pool().begin().await?).await?;
    }
    orm_statement {
        let db = &app.db;
        let statement = Entity::delete_many().into_query();
        db.execute(&statement).await?;
    }
}

fn main() {}
