//! `#[allow(deprecated)]` exempts only the function or statement that has it.

#![allow(unused, deprecated)]

use fence_tests_ui::service::*;

fence_tests_ui::functions! { |ctx, app|
    after_a_statement {
        #[allow(deprecated)]
        purge().execute(app.pool()).await?;
        purge().bind("next statement").execute(app.pool()).await?;
    }
    after_a_block {
        #[allow(deprecated)]
        for _ in 0..2 {
            purge().execute(app.pool()).await?;
        }
        purge().bind("after the loop").execute(app.pool()).await?;
    }
    in_another_arm {
        match app.name.len() {
            #[allow(deprecated)]
            0 => purge().execute(app.pool()).await?,
            _ => purge().bind("next arm").execute(app.pool()).await?,
        };
    }
    #[allow(unused, reason = "deprecated")]
    another_lint {
        #[warn(deprecated)]
        let deprecated = purge().bind("no allow").execute(app.pool()).await?;
    }
}

#[fenced_job(lease = "ui:handles", every = "1d")]
async fn keys(ctx: &FenceCtx<Postgres>) -> Res<[String; 2]> {
    #[allow(deprecated)]
    let shared = ctx.idempotency_key("shared");
    Ok([shared, ctx.idempotency_key("charge")])
}

fn main() {}
