//! Constraints and their errors.

use crate::differential::sql::{
    case::{ALL, Case, POSTGRES, POSTGRES_SQLITE, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("a duplicate key", ALL)
            .query("INSERT INTO items (net) VALUES (30)")
            .failing("INSERT INTO items (id) VALUES (1)"),
        case("NOT NULL and CHECK", ALL)
            .columns("amount int NOT NULL DEFAULT 1 CHECK (amount > 0)")
            .raw("SAVEPOINT attempt")
            .failing("INSERT INTO items (amount) VALUES (NULL)")
            .raw("ROLLBACK TO SAVEPOINT attempt")
            .failing("UPDATE items SET amount = 0")
            .raw("ROLLBACK TO SAVEPOINT attempt")
            .query("INSERT INTO items (net) VALUES (30)")
            .ignore_errors(),
        case("an omitted column without a default", ALL)
            .table("CREATE TABLE items (id {id}, net int NOT NULL, paid int)")
            .failing("INSERT INTO items (paid) VALUES (0)"),
        case("a commit after an ignored error", ALL)
            .query("INSERT INTO items (net) VALUES (30)")
            .failing("INSERT INTO items (id) VALUES (7), (1)")
            .ignore_errors()
            .except(Exception::IgnoredError, Instead::Error("a statement in it had failed")),
        case("a foreign key", ALL)
            .schema("CREATE TABLE child (item int, FOREIGN KEY (item) REFERENCES items (id))")
            .query("INSERT INTO child VALUES (1)")
            .failing("DELETE FROM items"),
        case("a cascade into the table", ALL)
            .table(
                "CREATE TABLE other (id int PRIMARY KEY);
                 CREATE TABLE items (id int, paid int,
                 FOREIGN KEY (id) REFERENCES other (id) ON DELETE CASCADE)",
            )
            .schema("INSERT INTO other VALUES (1), (2); INSERT INTO items VALUES (1, 0), (2, 0)")
            .query("DELETE FROM other WHERE id = 1"),
        case("a deferred constraint that holds at the commit", POSTGRES_SQLITE)
            .columns("parent int REFERENCES items (id) DEFERRABLE INITIALLY DEFERRED")
            .query("UPDATE items SET parent = 3")
            .query("INSERT INTO items (net) VALUES (30)"),
        case("a violated deferred constraint", POSTGRES_SQLITE)
            .columns("parent int REFERENCES items (id) DEFERRABLE INITIALLY DEFERRED")
            .query("UPDATE items SET parent = 3")
            .commit_fails()
            .except(Exception::DeferredConstraint, Instead::WrappedError("constraint")),
        case("SET CONSTRAINTS finds a violation", POSTGRES)
            .columns("UNIQUE (net) DEFERRABLE INITIALLY DEFERRED")
            .query("UPDATE items SET net = 0")
            .failing("SET CONSTRAINTS ALL IMMEDIATE"),
        case("SET CONSTRAINTS finds no violation", POSTGRES)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("SET CONSTRAINTS ALL IMMEDIATE"),
    ]
}
