//! Jobs that give up or postpone their work, and operators who pause or cancel it.

mod cancel;
mod decisions;
mod passes;
mod pauses;
mod progress;
mod reports;

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::anyhow;
use fence_runtime::{Stepped, Work};
use fence_tests::{jobs::job, stepper::within};

use crate::{
    clock::Settable,
    service::{Bill, LEASE, Service},
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// What a call of the provider makes the job do.
#[derive(Clone, Copy, Debug)]
enum Reply {
    Pays,
    Fails,
    Refuses,
    Throttles(Duration),
    Panics,
}

/// Its replies in order. When they are used up, it pays.
#[derive(Clone, Default)]
struct Provider {
    replies: Arc<Mutex<VecDeque<Reply>>>,
    /// The attempt of each call.
    calls: Arc<Mutex<Vec<u32>>>,
}

impl Provider {
    fn new(replies: &[Reply]) -> Self {
        Self { replies: Arc::new(Mutex::new(replies.to_vec().into())), ..Self::default() }
    }

    /// Those since the last call of this method.
    fn calls(&self) -> Vec<u32> {
        std::mem::take(&mut self.calls.lock().unwrap())
    }

    /// With `has_steps`, the call is an effect after a step.
    fn job<D: Settable>(&self, lease: &str, work: &Work, has_steps: bool) -> Bill<D> {
        let provider = self.clone();
        let job = job(lease, move |ctx| {
            Box::pin(async move {
                let call = || {
                    provider.calls.lock().unwrap().push(ctx.attempt().unwrap_or(0));
                    let reply = provider.replies.lock().unwrap().pop_front();
                    match reply.unwrap_or(Reply::Pays) {
                        Reply::Pays => Ok(()),
                        Reply::Fails => Err(anyhow!("503").context("transfer")),
                        Reply::Refuses => Err(ctx.give_up(anyhow!("closed account"))),
                        Reply::Throttles(delay) => Err(ctx.postpone(delay).into()),
                        Reply::Panics => panic!("a bug"),
                    }
                };
                if !has_steps {
                    return call();
                }
                ctx.step("debit", async |_| anyhow::Ok(())).await?;
                ctx.effect("transfer", async |_| call()).await
            })
        });
        job.work(work.clone())
    }

    fn replica<'a, D: Settable>(
        &'a self,
        service: &'a Service<D>,
        work: &'a Work,
        has_steps: bool,
    ) -> Stepped<'a> {
        service.scheduler().job(move || self.job::<D>(LEASE, work, has_steps)).stepped()
    }

    /// After this time, a new replica does what is due. Returns the calls.
    async fn after<D: Settable>(
        &self,
        service: &Service<D>,
        time: Duration,
        work: &Work,
        has_steps: bool,
    ) -> Vec<u32> {
        after(service, time, &mut self.replica(service, work, has_steps)).await;
        self.calls()
    }
}

async fn after<D: Settable>(service: &Service<D>, time: Duration, replica: &mut Stepped<'_>) {
    service.wait(time).await;
    within("the replica works", replica.step()).await;
    service.fence.released().await;
}

fn payout() -> Work {
    Work::once("pay").name("pay")
}
