//! A connection or a clone of the fenced pool is fenced.

#![deny(deprecated, unfulfilled_lint_expectations)]

use fence_tests_ui::service::*;

fence_tests_ui::functions_and_methods! { |ctx, app|
    acquired {
        let pool = ctx.fenced_pool().await?;
        let mut conn = pool.acquire().await?;
        query("DELETE FROM t").execute(&mut *conn).await?;
        conn.execute("DELETE FROM t").await?;
        purge().execute(&mut *pool.acquire().await?).await?;
    }
    cloned {
        let pool = ctx.fenced_pool().await.unwrap();
        let pool = std::sync::Arc::new(pool.clone());
        tokio::spawn(async move { query("DELETE FROM t").execute(&*pool).await });
    }
    after_a_block {
        let pool = ctx.fenced_pool().await?;
        for _ in 0..2 {
            pool.execute("DELETE FROM t").await?;
        }
        if app.name.is_empty() {
            pool.execute("DELETE FROM t").await?;
        }
    }
    #[expect(deprecated)]
    expected {
        let pool = ctx.fenced_pool().await?;
        let mut conn = pool.acquire().await?;
        query("DELETE FROM t").execute(&mut *conn).await?;
    }
}
