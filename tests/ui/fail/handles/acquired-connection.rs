//! A connection of the service's pool is not fenced, in a function or a method.

#![allow(unused)]

use fence_tests_ui::service::*;

fence_tests_ui::functions_and_methods! { |ctx, app|
    acquired {
        let pool = ctx.fenced_pool().await?;
        let mut conn = app.pool.acquire().await?;
        query("DELETE FROM t").execute(&mut *conn).await?;
    }
}

fn main() {}
