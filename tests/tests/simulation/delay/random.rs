//! Random histories of delayed jobs.

use std::time::Duration;

use fence_runtime::{Work, admin::Health};
use fence_tests::{conformance, rounds, seeded_rng};

use super::MINUTE;
use crate::{
    assert_holds,
    clock::Settable,
    history,
    service::{DAY, LEASE, Service},
    world::World,
};

conformance! { on sqlite, postgres, mysql, mariadb: random_histories_start_no_period_early }

mod logic {
    use super::*;

    conformance! { on sqlite: a_delay_only_moves_what_happens }
}

async fn random_histories_start_no_period_early<D: Settable>(db: D) {
    let mut world = World::new(db).await;
    let mut rng = seeded_rng();
    for _ in 0..rounds().div_ceil(if D::NAME == "sqlite" { 2 } else { 10 }) {
        let (setup, ops) = history::random_with_delays(&mut rng);
        let facts = assert_holds(&mut world, setup, &ops).await;
        // Each history ends with runs of the first replica.
        let delay = MINUTE * world.stage(|it| it.delays[0]);
        let runs = facts.runs.iter().filter(|run| run.delay == delay).count();
        assert!(runs > 0, "no run had a delay of {delay:?} after {ops:?}");
    }
}

/// After some downtime, a replica does all that is due.
#[derive(Debug)]
struct Visit {
    after: Duration,
    error: Option<&'static str>,
}

#[derive(Debug, PartialEq)]
struct Seen {
    health_before: Health,
    billed: Vec<String>,
    listed: Vec<String>,
    health_after: Health,
}

/// The histories above allow a period to be listed instead of run. Here, a delayed job must run,
/// list and report exactly what an undelayed one does that much earlier.
async fn a_delay_only_moves_what_happens<D: Settable>(db: D) {
    let mut rng = seeded_rng();
    for _ in 0..rounds().div_ceil(4) {
        let expression = rng.choice(["0 * * * *", "30 2 * * *", "0 1,2,14 * * *"]).unwrap();
        let work = Work::cron(expression, "Europe/Berlin")
            .required(rng.bool())
            .catch_up(rng.u32(..3))
            .max_attempts(rng.u32(1..4))
            .backoff(MINUTE, MINUTE)
            .start_within(rng.bool().then_some(MINUTE * 100));
        let visits = Vec::from_iter((0..8).map(|_| Visit {
            after: MINUTE * rng.choice([20, 60, 60, 200, 700]).unwrap(),
            error: (rng.u8(..3) == 0).then_some("no rates"),
        }));
        let delay = MINUTE * rng.choice([10, 60, 270, 1500]).unwrap();
        let expected = visit(&db, &work, Duration::ZERO, &visits).await;
        let seen = visit(&db, &work, delay, &visits).await;
        assert_eq!(seen, expected, "{delay:?} for {work:?} with {visits:?}");
    }
}

async fn visit<D: Settable>(db: &D, work: &Work, delay: Duration, visits: &[Visit]) -> Vec<Seen> {
    let service = Service::new(db.another().await).await;
    let work = work.clone().delay(delay);
    // Berlin's clocks change half a day later.
    service.wait(DAY * 15 / 2).await;
    service.work(&work).await;
    service.wait(delay).await;
    let mut seen = Vec::new();
    for visit in visits {
        service.fail(visit.error);
        service.wait(visit.after).await;
        seen.push(Seen {
            health_before: service.status(LEASE).await.0,
            billed: service.bills_after(Duration::ZERO, &work).await,
            listed: service.listed().await,
            health_after: service.status(LEASE).await.0,
        });
    }
    seen
}
