//! Temporary tables, variables and other state of a connection.

use crate::differential::sql::{
    case::{ALL, Case, MARIADB, MYSQL_MARIADB, POSTGRES, SERVERS, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("a temporary table with a plain DROP", ALL)
            .query("CREATE TEMPORARY TABLE staging AS SELECT net FROM items")
            .query("INSERT INTO items (net) SELECT net FROM staging ORDER BY net")
            .query("DROP TABLE staging")
            .twice()
            .except(Exception::ImplicitCommit, Instead::Refused("DROP")),
        case("DROP TEMPORARY TABLE", MYSQL_MARIADB)
            .query("DROP TEMPORARY TABLE IF EXISTS staging")
            .query("CREATE TEMPORARY TABLE staging (net int, INDEX (net)) SELECT net FROM items")
            .query("INSERT INTO items (net) SELECT net FROM staging ORDER BY net")
            .query("/* done */ drop temporary table staging")
            .twice(),
        case("CREATE OR REPLACE TEMPORARY TABLE", MARIADB)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("CREATE OR REPLACE TEMPORARY TABLE staging LIKE items")
            .twice(),
        case("a temporary table that outlives the transaction", ALL)
            .query("CREATE TEMPORARY TABLE IF NOT EXISTS staging (net int)")
            .query("INSERT INTO staging VALUES (1)")
            .query("INSERT INTO items (net) SELECT count(*) FROM staging")
            .twice(),
        case("ON COMMIT DROP", POSTGRES)
            .query("CREATE TEMPORARY TABLE staging ON COMMIT DROP AS SELECT net FROM items")
            .query("INSERT INTO items (net) SELECT net FROM staging ORDER BY net")
            .twice(),
        case("index a temporary table", ALL)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("CREATE TEMPORARY TABLE staging AS SELECT net FROM items")
            .query("CREATE INDEX by_net ON staging (net)")
            .except(Exception::ImplicitCommit, Instead::Refused("CREATE")),
        case("alter a temporary table", ALL)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("CREATE TEMPORARY TABLE staging AS SELECT net FROM items")
            .query("ALTER TABLE staging ADD COLUMN note text")
            .except(Exception::ImplicitCommit, Instead::Refused("ALTER")),
        case("truncate a temporary table", SERVERS)
            .query("INSERT INTO items (net) VALUES (30)")
            .query("CREATE TEMPORARY TABLE staging AS SELECT net FROM items")
            .query("TRUNCATE TABLE staging")
            .except(Exception::ImplicitCommit, Instead::Refused("TRUNCATE")),
        case("PREPARE and DROP PREPARE", MYSQL_MARIADB)
            .raw("PREPARE own FROM 'UPDATE items SET net = net + 1'")
            .raw("EXECUTE own")
            .raw("DROP PREPARE own")
            .twice(),
        case("PREPARE and DEALLOCATE", POSTGRES)
            .raw("PREPARE own (int) AS UPDATE items SET net = net + $1")
            .raw("EXECUTE own (1)")
            .raw("DEALLOCATE own")
            .twice(),
        case("user variables, ROW_COUNT and FOUND_ROWS", MYSQL_MARIADB)
            .query("SET @position = 0")
            .query("SELECT SQL_CALC_FOUND_ROWS id FROM items ORDER BY id LIMIT 1")
            .query("SELECT FOUND_ROWS()")
            .query("UPDATE items SET net = (@position := @position + 1) ORDER BY id DESC")
            .raw("SELECT ROW_COUNT(), @position"),
        case("session settings", MYSQL_MARIADB)
            .query("SET time_zone = '+09:00', sql_mode = 'ANSI', foreign_key_checks = 0")
            .query("SET sql_safe_updates = 1")
            .query("INSERT INTO items (net) VALUES (HOUR(FROM_UNIXTIME(0)))")
            .twice(),
        case("SET LOCAL", POSTGRES)
            .query("SET LOCAL TIME ZONE 'Asia/Tokyo'")
            .query("SET LOCAL search_path = pg_catalog")
            .query("SELECT set_config('app.tenant', '7', true)")
            .query("INSERT INTO public.items (net) VALUES (current_setting('app.tenant')::int)")
            .twice(),
        case("RESET ALL", POSTGRES)
            .query("RESET ALL")
            .query("INSERT INTO items (net) VALUES (30)")
            .except(Exception::ResetAll, Instead::Error("needs a fenced transaction")),
        case("a cursor", POSTGRES)
            .query("DECLARE own CURSOR FOR SELECT id FROM items WHERE id = 1 FOR UPDATE")
            .query("FETCH own")
            .query("UPDATE items SET net = 0 WHERE CURRENT OF own")
            .query("CLOSE own"),
        case("CLOSE ALL", POSTGRES).query("INSERT INTO items (net) VALUES (30)").query("CLOSE ALL"),
        case("advisory locks", POSTGRES)
            .query("SELECT pg_try_advisory_xact_lock(1), pg_try_advisory_lock(2)")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("SELECT pg_advisory_unlock_all()")
            .twice(),
        case("named locks", MYSQL_MARIADB)
            .query("SELECT GET_LOCK(DATABASE(), 0)")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("SELECT RELEASE_LOCK(DATABASE())")
            .query("DO RELEASE_ALL_LOCKS()")
            .twice(),
    ]
}
