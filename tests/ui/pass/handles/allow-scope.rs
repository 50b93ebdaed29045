//! The places where `#[allow(deprecated)]` and `#[expect(deprecated)]` exempt a call.

#![deny(deprecated, unfulfilled_lint_expectations)]

use fence_tests_ui::service::*;

fence_tests_ui::functions_and_methods! { |ctx, app|
    statement {
        #[expect(deprecated, reason = "another database")]
        query_as::<_, (i64,)>("DELETE FROM t RETURNING id").fetch_one(&app.pool).await?;
        #[cfg_attr(all(), allow(unused, deprecated))]
        #[allow(unused_variables)]
        let done = purge().execute(app.pool()).await?;
    }
    block {
        #[expect(deprecated)]
        for _ in 0..2 {
            purge().execute(app.pool()).await?;
        }
        {
            #![expect(deprecated)]
            pause().await;
            purge().execute(app.pool()).await?;
        }
    }
    arm {
        match app.name.len() {
            #[expect(deprecated)]
            0 => drop(purge().execute(app.pool()).await?),
            _ => {}
        }
    }
}

#[fenced_job(lease = "ui:handles")]
async fn inner_attribute(_: &FenceCtx<Postgres>, app: &App) -> Res {
    #![expect(deprecated)]
    purge().execute(app.pool()).await?;
    Ok(())
}

#[fenced_job(lease = "ui:handles", every = "1d")]
async fn lossy_calls(ctx: &FenceCtx<Postgres>) -> Res<String> {
    let mut tx = ctx.begin().await?;
    #[expect(deprecated, reason = "a dry run")]
    Step.execute(&mut *tx.connection().begin().await?).await?;
    #[expect(deprecated)]
    Ok(ctx.idempotency_key("shared"))
}

#[deprecated]
fn old_name(app: &App) -> &App {
    app
}

/// Other deprecations keep the level of their module, even inside a checked call.
#[expect(deprecated)]
mod other_deprecations {
    use super::*;

    #[fenced_job(lease = "ui:handles")]
    async fn job(_: &FenceCtx<Postgres>, app: &App) -> Res {
        old_name(app).http().execute(Request).await?;
        Ok(())
    }
}
