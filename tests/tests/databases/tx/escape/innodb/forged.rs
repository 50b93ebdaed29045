//! A transaction that imitates the fenced one, or a session that commits by itself again: `commit`
//! notices both.

use std::sync::Arc;

use fence_runtime::{Error, ErrorKind};
use fence_tests::{
    app::{count, on},
    conformance,
    jobs::job,
    owner::Act::{Begin, Commit, Raw, Sql},
    servers::{InnoDb, TestDb},
};

use super::READ_ONLY;
use crate::tx::escape::stage::{LEASE, Stage, insert};

conformance! { on mysql, mariadb:
    a_message_ends_at_its_first_error,
    a_savepoint_of_a_name_that_can_be_guessed,
    a_read_with_a_savepoint_of_a_name_that_can_be_guessed,
    a_rollback_to_a_savepoint_of_such_a_name,
    autocommit_switched_on_lets_one_write_through_and_is_told,
    autocommit_set_to_what_it_is,
}

/// Savepoint names that fence has, had or may have, and names of sqlx and of applications.
const NAMES: [&str; 7] = [
    "fence_g",
    "fence",
    "fence_part_1",
    "_sqlx_savepoint_0",
    "_sqlx_savepoint_1",
    "fence_00000000000000000000000000000000",
    "s",
];

/// Fence relies on this: one message releases the savepoint of a transaction and then commits.
async fn a_message_ends_at_its_first_error(db: InnoDb) {
    let stage = Stage::new(db).await;
    let mut conn = stage.db.connect("c").await;
    let sql = format!("BEGIN; {}; RELEASE SAVEPOINT fence_g; COMMIT", insert(3));
    assert_eq!(InnoDb::run(&mut conn, &sql).await.unwrap_err().code, "1305");
    assert_eq!(count(&stage.db, 3).await, 0);
    InnoDb::run(&mut conn, "COMMIT").await.unwrap();
    assert_eq!(count(&stage.db, 3).await, 1);
}

async fn a_savepoint_of_a_name_that_can_be_guessed(db: InnoDb) {
    let stage = Stage::new(db).await;
    for name in NAMES {
        for begin in [
            "COMMIT; START TRANSACTION",
            "COMMIT; START TRANSACTION READ WRITE",
            "ROLLBACK; START TRANSACTION READ WRITE",
            "START TRANSACTION READ WRITE",
            "COMMIT AND CHAIN",
            "ROLLBACK AND CHAIN",
            "COMMIT; SET TRANSACTION READ WRITE",
            "COMMIT; XA START 'x'",
            "SET autocommit = 1, autocommit = 0",
        ] {
            _ = stage.leaves_by(&[&format!("{begin}; SAVEPOINT {name}")]).await;
        }
    }
}

async fn a_read_with_a_savepoint_of_a_name_that_can_be_guessed(db: InnoDb) {
    let stage = Arc::new(Stage::new(db).await);
    for name in NAMES {
        for begin in ["COMMIT; START TRANSACTION READ ONLY", "COMMIT; BEGIN", "ROLLBACK AND CHAIN"]
        {
            let way = format!("{begin}; SAVEPOINT {name}; SELECT * FROM runs");
            let result = stage
                .fence
                .run(job(LEASE, move |ctx| {
                    Box::pin(async move {
                        let mut read = ctx.read().await?;
                        on::<InnoDb>(read.executor(), way).await.unwrap();
                        assert!(on::<InnoDb>(read.executor(), insert(3)).await.is_err());
                        Ok::<_, Error>(read.close().await.map_err(|error| error.kind()))
                    })
                }))
                .await;
            assert_eq!(result.unwrap(), Err(ErrorKind::RolledBack), "{begin} {name}");
            stage.is_clean(begin).await;
        }
    }
}

/// No open savepoint of fence has such a name.
async fn a_rollback_to_a_savepoint_of_such_a_name(db: InnoDb) {
    let stage = Stage::new(db).await;
    let mut a = stage.owner().await;
    a.ok(Begin(Default::default())).await;
    a.ok(Sql(insert(2))).await;
    for name in NAMES {
        assert_eq!(
            a.run(Sql(format!("ROLLBACK TO {name}"))).await.unwrap_err().code,
            "1305",
            "{name}"
        );
        assert_eq!(
            a.run(Sql(format!("RELEASE SAVEPOINT {name}"))).await.unwrap_err().code,
            "1305",
            "{name}"
        );
    }
    a.ok(Commit).await;
    a.end().await.unwrap();
    assert_eq!(count(&stage.db, 2).await, 1);
    stage.is_clean("nothing").await;
}

/// The server commits, keeps the access mode of the ended transaction for the next statement, and
/// is read-only after that.
async fn autocommit_switched_on_lets_one_write_through_and_is_told(db: InnoDb) {
    let stage = Stage::new(db).await;
    for way in
        ["SET autocommit = 1", "SET @@SESSION.autocommit = ON, @n = 1", "SET autocommit = DEFAULT"]
    {
        // The next statement that touches a table uses this exception up, even if it only reads.
        for (next, is_written) in [(insert(3), true), ("SELECT * FROM runs".to_owned(), false)] {
            let mut a = stage.owner().await;
            a.ok(Begin(Default::default())).await;
            a.ok(Sql(insert(2))).await;
            a.ok(Raw(way.into())).await;
            // The SET has committed it, under the guard.
            assert_eq!(count(&stage.db, 2).await, 1, "{way}");
            a.ok(Sql(next)).await;
            assert_eq!(count(&stage.db, 3).await, i64::from(is_written), "{way}");
            for run in 4..6 {
                assert_eq!(a.run(Sql(insert(run))).await.unwrap_err().code, READ_ONLY, "{way}");
            }
            let refused = a.run(Commit).await.unwrap_err();
            assert_eq!(refused.code, "Unknown", "{way}");
            assert!(refused.message.contains("autocommit"), "{refused}");
            assert!(a.end().await.unwrap_err().is_unknown(), "{way}");
            stage.is_clean(way).await;
        }
    }
}

async fn autocommit_set_to_what_it_is(db: InnoDb) {
    let stage = Stage::new(db).await;
    let mut a = stage.owner().await;
    a.ok(Begin(Default::default())).await;
    a.ok(Sql(insert(2))).await;
    a.ok(Sql("SET autocommit = 0".into())).await;
    assert_eq!(count(&stage.db, 2).await, 0);
    a.ok(Commit).await;
    a.end().await.unwrap();
    assert_eq!(count(&stage.db, 2).await, 1);
    stage.is_clean("autocommit").await;
}
