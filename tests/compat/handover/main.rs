//! Runs earlier releases beside the working tree, with real binaries. Formats 5 and 6 hand their
//! schedules over, and the last release shares them during a rolling deploy.
//!
//! Usage: `handover DIR URL TITLE [FILTER]`. `DIR/service-<format>/program` are the builds of
//! `service`. **The test empties the database.** `FENCE_TEST_SEED` is the seed of the first random
//! history, and `FENCE_TEST_ROUNDS` the number of histories.

mod checks;
mod compare;
mod delay;
mod disabled;
mod fenced_pool;
#[path = "../protocol.rs"]
mod protocol;
mod random;
mod rolling;
mod scripted;
mod service;
mod world;

use std::{env, time::Instant};

use world::{RELEASE, TREE, World};

fn main() {
    let [programs, url, database] =
        [1, 2, 3].map(|n| env::args().nth(n).expect("usage: handover DIR URL TITLE"));
    let filter = env::args().nth(4).unwrap_or_default();
    let number = |name| env::var(name).ok().map(|it| it.parse::<u64>().expect(name));
    let run = |title: String, test: &dyn Fn(&mut World)| {
        if !title.contains(&filter) {
            return;
        }
        let (title, started) = (format!("{title}: {database}"), Instant::now());
        test(&mut World::new(&programs, &url, &title));
        println!("-- {title} ({} s)", started.elapsed().as_secs());
    };
    for format in [5, 6] {
        run(format!("format {format}"), &|world| scripted::hand_over(world, format));
    }
    run("rolling deploy, release first".into(), &|world| rolling::deploy(world, RELEASE, TREE));
    run("rolling deploy, release second".into(), &|world| rolling::deploy(world, TREE, RELEASE));
    if database != "sqlite" {
        run("a fenced pool beside the release".to_owned(), &fenced_pool::take_over);
    }
    run("a delay beside the release".to_owned(), &delay::share);
    run("a disabled job beside the release".to_owned(), &disabled::revert);
    let first = number("FENCE_TEST_SEED").unwrap_or(1);
    for seed in first..first + number("FENCE_TEST_ROUNDS").unwrap_or(6) {
        run(format!("history {seed}"), &|world| random::hand_over(world, seed));
    }
}
