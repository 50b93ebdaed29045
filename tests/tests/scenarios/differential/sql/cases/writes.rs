//! Upserts, bulk statements and partitions.

use fence_runtime::Protect;

use crate::differential::sql::{
    case::{ALL, Case, MARIADB, MYSQL_MARIADB, POSTGRES, POSTGRES_SQLITE, SERVERS, SQLITE, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("ON CONFLICT", POSTGRES_SQLITE)
            .query(
                "INSERT INTO items (id, net) VALUES (1, 11), (3, 30)
                 ON CONFLICT (id) DO UPDATE SET net = excluded.net RETURNING net",
            )
            .query("INSERT INTO items (id) VALUES (2) ON CONFLICT DO NOTHING"),
        case("ON DUPLICATE KEY UPDATE", MYSQL_MARIADB).query(
            "INSERT INTO items (id, net) VALUES (1, 11), (3, 30)
                 ON DUPLICATE KEY UPDATE net = VALUES(net)",
        ),
        case("an upsert that changes nothing", MYSQL_MARIADB)
            .query("INSERT INTO items (id) VALUES (2) ON DUPLICATE KEY UPDATE id = id"),
        case("an upsert that only updates", MYSQL_MARIADB)
            .query("INSERT INTO items (id) VALUES (1) ON DUPLICATE KEY UPDATE net = 11")
            .beside(Protect::only_inserts),
        case("IGNORE", MYSQL_MARIADB)
            .columns("amount tinyint NOT NULL DEFAULT 1")
            .query("INSERT IGNORE INTO items (id, amount) VALUES (1, 1), (3, NULL), (4, 999)")
            .raw("SELECT @@warning_count")
            .query("UPDATE IGNORE items SET id = 2 WHERE id = 1"),
        case("OR IGNORE and OR REPLACE", SQLITE)
            .query("INSERT OR IGNORE INTO items (id) VALUES (1), (3)")
            .query("UPDATE OR REPLACE items SET id = 2 WHERE id = 1"),
        case("REPLACE", &["mysql", "mariadb", "sqlite"])
            .query("REPLACE INTO items (id, net) VALUES (1, 11), (3, 30)"),
        case("REPLACE with an equal row", MYSQL_MARIADB)
            .query("REPLACE INTO items (id, net) VALUES (1, 10)")
            .except(Exception::ReplaceCount, Instead::RowsAffected(2)),
        case("MERGE", POSTGRES).since_postgres(15).query(
            "MERGE INTO items USING (VALUES (1), (2), (3)) AS source (id) ON items.id = source.id
                 WHEN MATCHED AND net = 10 THEN DELETE
                 WHEN MATCHED THEN UPDATE SET net = 0
                 WHEN NOT MATCHED THEN INSERT (id) VALUES (source.id)",
        ),
        case("hundreds of rows in a statement", ALL)
            .query(
                "INSERT INTO items (net)
                 WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)
                 SELECT i FROM n",
            )
            .query("UPDATE items SET net = 0 WHERE net > 250")
            .query("DELETE FROM items WHERE net % 2 = 1")
            .finally("SELECT count(*), sum(net), max(id) FROM items"),
        case("archive, then delete every row", ALL)
            .schema("CREATE TABLE other (id {id}, net int)")
            .query("INSERT INTO other (net) SELECT net FROM items ORDER BY id")
            .query("DELETE FROM items")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            ),
        case("a data-modifying CTE", POSTGRES)
            .schema("CREATE TABLE other (id {id}, net int)")
            .query(
                "WITH moved AS (DELETE FROM items WHERE id = 1 RETURNING net)
                 INSERT INTO other (net) SELECT net FROM moved",
            )
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            ),
        case("writes with joins and limits", MYSQL_MARIADB)
            .schema("CREATE TABLE other (id {id}, net int)")
            .query("INSERT INTO other (net) VALUES (5)")
            .query("UPDATE items JOIN other USING (id) SET items.net = 6, other.net = 7")
            .query("UPDATE items SET net = net + 1 ORDER BY id DESC LIMIT 1")
            .query("DELETE items FROM items JOIN other USING (id)")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            ),
        case("an updatable view", SERVERS)
            .schema("CREATE VIEW unpaid AS SELECT id, net FROM items WHERE paid = 0")
            .query("INSERT INTO unpaid (net) VALUES (30)")
            .query("UPDATE unpaid SET net = net + 1"),
        case("a row moves to another partition", POSTGRES)
            .since_postgres(13)
            .table(
                "CREATE TABLE items (id int, net int, paid int) PARTITION BY RANGE (id);
                 CREATE TABLE other PARTITION OF items FOR VALUES FROM (0) TO (10)",
            )
            .query("CREATE TABLE child PARTITION OF items FOR VALUES FROM (10) TO (20)")
            .query("INSERT INTO items VALUES (1, 10, 0), (2, 20, 0)")
            .query("UPDATE items SET id = 11 WHERE id = 1")
            .query("ALTER TABLE items DETACH PARTITION other"),
        case("hash partitions", MYSQL_MARIADB)
            .schema("ALTER TABLE items PARTITION BY HASH (id) PARTITIONS 2")
            .query("UPDATE items SET id = 4 WHERE id = 1")
            .query("DELETE FROM items PARTITION (p0) WHERE net = 20"),
        case("a system-versioned table", MARIADB)
            .schema("ALTER TABLE items ADD SYSTEM VERSIONING")
            .query("UPDATE items SET net = net + 1")
            .finally("SELECT id, net FROM items FOR SYSTEM_TIME ALL ORDER BY id, net"),
    ]
}
