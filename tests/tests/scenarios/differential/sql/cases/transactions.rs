//! Savepoints, locks, and statements that change or end the transaction.

use crate::differential::sql::{
    case::{ALL, Case, MARIADB, MYSQL_MARIADB, POSTGRES, POSTGRES_SQLITE, SERVERS, SQLITE, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("savepoints", ALL)
            .raw("SAVEPOINT own")
            .query("DELETE FROM items")
            .raw("ROLLBACK TO own")
            .query("UPDATE items SET net = net + 1")
            .raw("RELEASE SAVEPOINT own"),
        case("locking reads", SERVERS)
            .query("SELECT id FROM items ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED")
            .query("SELECT net FROM items WHERE id = 2 FOR UPDATE NOWAIT")
            .query("UPDATE items SET net = net + 1"),
        case("SET TRANSACTION ISOLATION LEVEL", POSTGRES)
            .query("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            .query("INSERT INTO items (net) VALUES (30)")
            .except(Exception::SetTransaction, Instead::Error("SET TRANSACTION ISOLATION LEVEL")),
        case("SET TRANSACTION fails in any transaction", MYSQL_MARIADB)
            .failing("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"),
        case("SET TRANSACTION READ ONLY", POSTGRES)
            .query("SET TRANSACTION READ ONLY")
            .query("SELECT count(*) FROM items")
            .except(Exception::SetTransaction, Instead::Error("read-only transaction")),
        case("TRUNCATE", SERVERS)
            .schema("CREATE TABLE other (id {id}, net int)")
            .query("INSERT INTO other (net) SELECT net FROM items ORDER BY id")
            .query("TRUNCATE TABLE items")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            )
            .except(Exception::ImplicitCommit, Instead::Refused("TRUNCATE")),
        case("TRUNCATE whose error is ignored", MYSQL_MARIADB)
            .schema("CREATE TABLE other (id {id}, net int)")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("TRUNCATE TABLE other")
            .ignore_errors()
            .except(Exception::ImplicitCommit, Instead::Refused("TRUNCATE")),
        case("CREATE TABLE", ALL)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("/* backup */ CREATE TABLE other AS SELECT * FROM items")
            .except(Exception::ImplicitCommit, Instead::Refused("CREATE")),
        case("a write, then an index on its table", POSTGRES_SQLITE)
            .query("UPDATE items SET net = net + 1")
            .query("CREATE INDEX by_net ON items (net)")
            .query("ANALYZE items"),
        case("ANALYZE TABLE", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("ANALYZE TABLE items")
            .except(Exception::ImplicitCommit, Instead::Refused("ANALYZE")),
        case("OPTIMIZE TABLE", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("OPTIMIZE TABLE items")
            .except(Exception::ImplicitCommit, Instead::Refused("OPTIMIZE")),
        case("CHECK TABLE", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .raw("CHECK TABLE items")
            .except(Exception::ImplicitCommit, Instead::Refused("CHECK")),
        case("SET autocommit", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("SET autocommit = 1")
            .except(Exception::ImplicitCommit, Instead::Refused("SET")),
        case("LOCK TABLES", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .raw("LOCK TABLES items WRITE")
            .raw("UNLOCK TABLES")
            .except(Exception::ImplicitCommit, Instead::Refused("LOCK")),
        case("START TRANSACTION", SERVERS)
            .query("INSERT INTO items (net) VALUES (30)")
            .raw("START TRANSACTION")
            .except(Exception::ImplicitCommit, Instead::Refused("START")),
        case("BEGIN", SERVERS)
            .query("INSERT INTO items (net) VALUES (30)")
            .raw("BEGIN")
            .except(Exception::ImplicitCommit, Instead::Refused("BEGIN")),
        case("BEGIN NOT ATOMIC starts no transaction", MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .raw("BEGIN NOT ATOMIC SELECT count(*) FROM items; END"),
        case("COMMIT", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("COMMIT")
            .except(Exception::TransactionControl, Instead::Refused("COMMIT")),
        case("COMMIT", POSTGRES)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("COMMIT")
            .except(Exception::TransactionControl, Instead::Unknown),
        case("COMMIT, then BEGIN", SQLITE)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("COMMIT")
            .query("BEGIN")
            // This is how SQLite reports that a commit hook has rejected the commit.
            .except(Exception::TransactionControl, Instead::Error("constraint failed")),
        case("ROLLBACK", MYSQL_MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("ROLLBACK")
            .except(Exception::TransactionControl, Instead::Refused("ROLLBACK")),
        case("ROLLBACK", POSTGRES)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("ROLLBACK")
            .except(Exception::TransactionControl, Instead::Unknown),
        case("ROLLBACK, then BEGIN", SQLITE)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("ROLLBACK")
            .query("BEGIN")
            .except(Exception::TransactionControl, Instead::Error("ROLLBACK")),
    ]
}
