//! Defaults, generated columns and generated IDs.

use crate::differential::sql::{
    case::{ALL, Case, MARIADB, MYSQL, MYSQL_MARIADB, POSTGRES, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("constant defaults", ALL)
            .columns(
                "status varchar(9) NOT NULL DEFAULT 'new',
                 created timestamp DEFAULT CURRENT_TIMESTAMP",
            )
            .query("INSERT INTO items (net) VALUES (30)")
            .finally("SELECT id, status, created > '2020-01-01' FROM items ORDER BY id"),
        case("a default that refers to another column", MYSQL_MARIADB)
            .columns("gross int DEFAULT (net * 119 / 100)")
            .query("INSERT INTO items (net) VALUES (?)")
            .bind(100)
            .query("INSERT INTO items (net) SELECT net * 10 FROM items ORDER BY id"),
        case("an omitted ENUM NOT NULL", MYSQL_MARIADB)
            .columns("status ENUM('new', 'sent') NOT NULL")
            .query("INSERT INTO items (net) VALUES (30)"),
        case("ON UPDATE CURRENT_TIMESTAMP", MYSQL_MARIADB)
            .columns("changed datetime DEFAULT '2001-01-01' ON UPDATE CURRENT_TIMESTAMP")
            .query("UPDATE items SET net = 20")
            .finally("SELECT id, changed > '2020-01-01' FROM items ORDER BY id"),
        case("a stored generated column", ALL)
            .columns("doubled int GENERATED ALWAYS AS (net * 2) STORED")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("UPDATE items SET net = net + 1"),
        case("a generated column that is NOT NULL", &["postgres", "mysql", "sqlite"])
            .columns("doubled int GENERATED ALWAYS AS (net * 2) STORED NOT NULL")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("INSERT INTO items (net) SELECT net + 1 FROM items ORDER BY id")
            .query("UPDATE items SET net = net + 1"),
        case("NEXT VALUE as a default", MARIADB)
            .schema("CREATE SEQUENCE numbers START WITH 100")
            .schema("ALTER TABLE items ALTER net SET DEFAULT (NEXT VALUE FOR numbers)")
            .query("INSERT INTO items () VALUES (), ()"),
        case("an indexed virtual column", &["mysql", "mariadb", "sqlite"])
            .columns("doubled int GENERATED ALWAYS AS (net * 2) VIRTUAL UNIQUE")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("UPDATE items SET net = 5 WHERE doubled = 20"),
        case("generated and explicit IDs", ALL)
            .query("INSERT INTO items (net) VALUES (30), (40)")
            .query("INSERT INTO items (id, net) VALUES (50, 50)")
            .query("INSERT INTO items (net) VALUES (30)"),
        case("RETURNING", &["postgres", "mariadb", "sqlite"])
            .query("INSERT INTO items (net) VALUES (30), (40) RETURNING id, paid")
            .query("DELETE FROM items WHERE id = 1 RETURNING net"),
        case("a sequence", POSTGRES)
            .schema("CREATE SEQUENCE numbers START 100")
            .query("INSERT INTO items (net) VALUES (nextval('numbers') + $1)")
            .bind(5)
            .query("SELECT lastval(), currval('numbers')"),
        case("LAST_INSERT_ID(expr) in an UPDATE", MYSQL_MARIADB)
            .query("UPDATE items SET net = LAST_INSERT_ID(net + 92) WHERE id = 1")
            .except(Exception::InsertIdExpression, Instead::InsertId(0)),
        case("LAST_INSERT_ID(expr) in an upsert", MYSQL_MARIADB)
            .query(
                "INSERT INTO items (id) VALUES (1)
                 ON DUPLICATE KEY UPDATE net = LAST_INSERT_ID(net + 92)",
            )
            .except(Exception::InsertIdExpression, Instead::InsertId(1)),
        case("LAST_INSERT_ID(id) of an unchanged duplicate", MYSQL)
            .columns("UNIQUE (net)")
            .query(
                "INSERT INTO items (net) VALUES (20)
                 ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)",
            )
            .except(Exception::InsertIdExpression, Instead::InsertId(0)),
        case("SELECT LAST_INSERT_ID() as the alternative", MYSQL_MARIADB)
            .query("UPDATE items SET net = LAST_INSERT_ID(net + 92) WHERE id = 1")
            .ignore_insert_id()
            .query("SELECT LAST_INSERT_ID()")
            .query(
                "INSERT INTO items (id) VALUES (1)
                 ON DUPLICATE KEY UPDATE net = LAST_INSERT_ID(net + 1)",
            )
            .ignore_insert_id()
            .query("SELECT LAST_INSERT_ID()")
            .query(
                "INSERT INTO items (id) VALUES (2) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)",
            )
            .ignore_insert_id()
            .query("SELECT LAST_INSERT_ID()"),
    ]
}
