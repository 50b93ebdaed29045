//! Migrations of a table that is already protected.

use crate::differential::sql::{
    case::{ALL, Case, MYSQL_MARIADB, POSTGRES, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("add, rename and drop columns", ALL)
            .columns("note text, legacy int")
            .migration("ALTER TABLE items ADD COLUMN status varchar(9) NOT NULL DEFAULT 'new'")
            .migration("ALTER TABLE items RENAME COLUMN note TO remark")
            .migration("ALTER TABLE items DROP COLUMN legacy")
            .migration("CREATE UNIQUE INDEX by_net ON items (net)")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("UPDATE items SET net = net + 1"),
        case("add a default that refers to another column", MYSQL_MARIADB)
            .migration("ALTER TABLE items ADD COLUMN gross int")
            .migration("ALTER TABLE items MODIFY gross int DEFAULT (net * 2)")
            .query("INSERT INTO items (net) VALUES (30)"),
        case("retype a column and rewrite the table", POSTGRES)
            .migration("ALTER TABLE items ALTER COLUMN net TYPE bigint USING net * 100")
            .migration("VACUUM FULL items")
            .query("UPDATE items SET net = net + 1"),
        case("retype a column and rewrite the table", MYSQL_MARIADB)
            .migration("ALTER TABLE items MODIFY net bigint FIRST, ALGORITHM = COPY")
            .migration("OPTIMIZE TABLE items")
            .query("UPDATE items SET net = net + 1"),
        case("rebuild by copy, drop and rename", ALL)
            .migration(
                "CREATE TABLE other (id {id}, net bigint, paid int);
                 INSERT INTO other SELECT * FROM items;
                 DROP TABLE items;
                 ALTER TABLE other RENAME TO items",
            )
            .query("UPDATE items SET net = net + 1"),
        case("CREATE TABLE LIKE", POSTGRES)
            .migration("CREATE TABLE other (LIKE items INCLUDING ALL)")
            .query("INSERT INTO other SELECT * FROM items")
            .query("UPDATE other SET paid = 1")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            ),
        case("CREATE TABLE LIKE", MYSQL_MARIADB)
            .migration("CREATE TABLE other LIKE items")
            .query("INSERT INTO other SELECT * FROM items")
            .query("UPDATE other SET paid = 1")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            ),
        case("swap the table and keep the old one", ALL)
            .migration("ALTER TABLE items RENAME TO other")
            .migration("CREATE TABLE items (id {id}, net int, paid int)")
            .query("INSERT INTO items (net) VALUES (30)")
            .except(Exception::RenamedTable, Instead::MigrationError("remains on the renamed")),
        case("drop the protected column", ALL)
            .migration("ALTER TABLE items DROP COLUMN paid")
            .query("UPDATE items SET net = net + 1")
            .except(Exception::NamedColumn, Instead::MigrationError("paid")),
        case("rename the protected column", ALL)
            .migration("ALTER TABLE items RENAME COLUMN paid TO settled")
            .query("UPDATE items SET net = net + 1")
            .except(Exception::NamedColumn, Instead::MigrationError("paid")),
        case("retype the protected column", POSTGRES)
            .migration("ALTER TABLE items ALTER COLUMN paid TYPE bigint")
            .query("UPDATE items SET net = net + 1")
            .except(Exception::NamedColumn, Instead::MigrationError("used in a trigger")),
    ]
}
