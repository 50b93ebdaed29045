//! A daily closing, which selects entries by time, beside handlers that commit two hours late.

use std::collections::VecDeque;

use fence_runtime::{Work, admin::Selector};
use fence_tests::{conformance, parked::HOUR};

use crate::recipes::{
    handler::Handler,
    jobs::Jobs,
    service::{START, Service, integers},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_closing_counts_every_entry,
    an_offset_in_place_of_the_delay_loses_entries,
}

const DAY: i64 = 24 * 3600;
const TABLES: &str = "
    CREATE TABLE entries (booked_at bigint PRIMARY KEY);
    CREATE TABLE closings (since bigint PRIMARY KEY, until bigint, entries bigint)";

#[derive(Debug, PartialEq)]
struct Closing {
    since: i64,
    until: i64,
    /// The number that the job has stored.
    counted: i64,
    /// The number of entries that the period has now.
    booked: i64,
}

/// Books an entry every hour. Day 1 is closed after a kill, day 2 during a deploy, day 3 by an
/// operator's retry after downtime, and day 4 when that downtime ends.
async fn run_four_days<D: Jobs>(service: &Service<D>) {
    let db = &service.db;
    db.sql(TABLES).await;
    let mut handlers = VecDeque::new();
    for hour in 0..=4 * 24 + 3 {
        let now = service.now();
        let mut write = format!("INSERT INTO entries VALUES ({now})");
        if hour % 24 == 23 {
            // The last handler of a day also deletes an entry, which is visible until its commit.
            let draft = now + 1;
            db.sql(format!("INSERT INTO entries VALUES ({draft})")).await;
            write += &format!("; DELETE FROM entries WHERE booked_at = {draft}");
        }
        handlers.push_back(Handler::beside_reader(db, write).await);

        match hour {
            27 => service.kill_at(1, D::close_books).await,
            51 => service.deploy_at(1, D::close_books).await,
            52..99 => {}
            _ => service.run_due(D::close_books).await,
        }
        if handlers.len() > 2 {
            handlers.pop_front().unwrap().commit(db).await;
        }
        service.advance(HOUR).await;
    }
    for handler in handlers {
        handler.commit(db).await;
    }

    let retried = service.fence.admin().retry(&Selector::all(), "downtime", |_| ()).await.unwrap();
    assert_eq!(retried.requested, 1);
    service.run_due(D::close_books).await;
}

async fn closings<D: Jobs>(db: &D) -> Vec<Closing> {
    let sql = format!(
        "SELECT since, until, entries,
             (SELECT count(*) FROM entries WHERE booked_at >= since AND booked_at < until)
         FROM closings WHERE since >= {START} ORDER BY since"
    );
    let rows = integers(db, &sql).await.into_iter();
    rows.map(|[since, until, counted, booked]| Closing { since, until, counted, booked }).collect()
}

async fn the_closing_counts_every_entry<D: Jobs>(db: D) {
    let service = Service::new(db).await;
    run_four_days(&service).await;
    let mut expected = [0, 1, 2, 3].map(|day| {
        let since = START + day * DAY;
        Closing { since, until: since + DAY, counted: 24, booked: 24 }
    });
    assert_eq!(closings(&service.db).await, expected);

    // A rerun corrects a day with an entry that was later than the delay, and keeps another day.
    service.db.sql(format!("INSERT INTO entries VALUES ({START} + 60)")).await;
    let lease = "ledger:closing".parse().unwrap();
    for key in ["2027-03-21", "2027-03-22"] {
        service.fence.admin().rerun(&lease, None, key, "a late entry").await.unwrap();
        service.run_due(D::close_books).await;
    }
    expected[0].counted = 25;
    expected[0].booked = 25;
    assert_eq!(closings(&service.db).await, expected);
}

async fn an_offset_in_place_of_the_delay_loses_entries<D: Jobs>(db: D) {
    let mut service = Service::new(db).await;
    service.edit = Some(Work::every(24 * HOUR, 3 * HOUR).required(true).ignores_period());
    run_four_days(&service).await;
    let since = START + DAY + 3 * 3600;
    let second_day = Closing { since, until: since + DAY, counted: 22, booked: 24 };
    assert_eq!(closings(&service.db).await[1], second_day);
}
