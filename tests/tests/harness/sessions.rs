//! The harness ends the connections of a finished test, and must not take another test's for them.

use std::sync::atomic::{AtomicBool, Ordering};

use fence_tests::{
    conformance,
    servers::{InnoDb, TestDb},
    stepper::processes,
};

conformance! { on mariadb:
    a_reader_of_triggers_is_not_listed_in_their_database,
}

async fn a_reader_of_triggers_is_not_listed_in_their_database(db: InnoDb) {
    let other = db.another().await;
    other.sql("CREATE TABLE t (n int)").await;
    for n in 0..20 {
        other.sql(format!("CREATE TRIGGER t{n} BEFORE INSERT ON t FOR EACH ROW SET @n = 1")).await;
    }
    let mut reader = db.connect("reader").await;
    let id = InnoDb::run(&mut reader, "SELECT CONNECTION_ID()").await.unwrap().int();
    let read = format!(
        "SELECT count(*) FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = '{}';",
        other.name()
    );
    let reads = read.repeat(100);
    let listed =
        format!("SELECT count(*) FROM {} WHERE ID = {id} AND DB = DATABASE()", processes(true));
    let is_reading = AtomicBool::new(true);
    let read = async {
        InnoDb::run(&mut reader, &reads).await.unwrap();
        is_reading.store(false, Ordering::SeqCst);
    };
    // The server cannot be stopped inside the query. About a fifth of the samples fall there.
    let sample = async {
        while is_reading.load(Ordering::SeqCst) {
            assert_eq!(other.int(&listed).await, 0);
            assert!(other.view().pids("reader").await.is_empty());
        }
    };
    tokio::join!(read, sample);
}
