//! A test that ignores the result of the explorer would always pass.

use fence_runtime::{Fence, FencedJob, testing};

#[deny(unused_must_use)]
async fn test<J: FencedJob>(fence: &Fence<J::Db>, job: fn() -> J) {
    testing::explore(fence, async || Ok(()), job, async || Ok(())).await;
}

fn main() {}

// Correction:
//- testing::explore(fence, async || Ok(()), job, async || Ok(())).await;
//+ testing::explore(fence, async || Ok(()), job, async || Ok(())).await.unwrap();
