//! Moves the schedules of earlier releases to the working tree and back, with real binaries.
//! Formats 5 and 6 hand them over, and formats 7 to 9 share them during a rolling deploy.
//!
//! Usage: `handover DIR URL TITLE [FILTER]`. `DIR/service-<format>/program` are the builds of
//! `service`. **The test empties the database.** `FENCE_TEST_SEED` is the seed of the first random
//! history, and `FENCE_TEST_ROUNDS` the number of histories.

mod checks;
mod compare;
mod delay;
mod fenced_pool;
mod new_causes;
#[path = "../protocol.rs"]
mod protocol;
mod random;
mod rolling;
mod scripted;
mod service;
mod world;

use std::{env, time::Instant};

use world::{
    RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, RELEASE_0_8, RELEASE_0_9, RELEASE_0_10, TREE, World,
};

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
    let releases = [
        ("0.3.3", 7),
        ("0.4.0", 8),
        ("0.5.0", RELEASE_0_5),
        ("0.6.0", RELEASE_0_6),
        ("0.7.0", RELEASE_0_7),
        ("0.8.0", RELEASE_0_8),
        ("0.9.0", RELEASE_0_9),
        ("0.10.0", RELEASE_0_10),
    ];
    for (release, format) in releases {
        run(format!("rolling deploy, {release} first"), &|world| {
            rolling::deploy(world, format, TREE)
        });
        run(format!("rolling deploy, {release} second"), &|world| {
            rolling::deploy(world, TREE, format)
        });
    }
    if database != "sqlite" {
        run("a fenced pool beside 0.10.0".to_owned(), &fenced_pool::take_over);
    }
    run("a delay after 0.5.0".to_owned(), &delay::add_and_revert);
    run("a delay beside 0.6.0".to_owned(), &delay::share);
    run("new causes in 0.3.3".to_owned(), &new_causes::revert);
    let first = number("FENCE_TEST_SEED").unwrap_or(1);
    for seed in first..first + number("FENCE_TEST_ROUNDS").unwrap_or(2) {
        run(format!("history {seed}"), &|world| random::hand_over(world, seed));
    }
}
