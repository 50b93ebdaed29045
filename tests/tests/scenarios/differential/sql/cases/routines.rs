//! The service's own triggers, functions and procedures.

use crate::differential::sql::{
    case::{Case, MARIADB, MYSQL, MYSQL_MARIADB, POSTGRES, case},
    exception::{Exception, Instead},
};

pub fn cases() -> Vec<Case> {
    vec![
        case("a trigger that changes or skips a row", POSTGRES)
            .schema(
                "CREATE FUNCTION helper() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 IF NEW.net < 0 THEN RETURN NULL; END IF;
                 NEW.net := NEW.net * 2; RETURN NEW; END $$",
            )
            .migration(
                "CREATE TRIGGER own BEFORE INSERT ON items FOR EACH ROW EXECUTE FUNCTION helper()",
            )
            .query("INSERT INTO items (net) VALUES (-1), (30) RETURNING net"),
        case("a later trigger that fills a column", MYSQL_MARIADB)
            .columns("gross int NOT NULL DEFAULT 0")
            .migration(
                "CREATE TRIGGER own BEFORE INSERT ON items FOR EACH ROW SET NEW.gross = NEW.net",
            )
            .query("INSERT INTO items (net, gross) VALUES (30, NULL)"),
        case("a later trigger that keeps a column unchanged", MYSQL_MARIADB)
            .migration(
                "CREATE TRIGGER own BEFORE UPDATE ON items FOR EACH ROW SET NEW.paid = OLD.paid",
            )
            .query("UPDATE items SET net = 0, paid = 1"),
        case("an audit trigger", &["mysql", "mariadb", "sqlite"])
            .schema("CREATE TABLE other (id {id}, net int)")
            .schema(
                "CREATE TRIGGER own AFTER INSERT ON items FOR EACH ROW
                 BEGIN INSERT INTO other (net) VALUES (NEW.net); END",
            )
            .query("INSERT INTO items (net) VALUES (30)")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            ),
        case("another table's trigger writes the table", &["mysql", "mariadb", "sqlite"])
            .schema("CREATE TABLE other (id {id}, net int)")
            .migration(
                "CREATE TRIGGER own AFTER INSERT ON other FOR EACH ROW
                 BEGIN UPDATE items SET net = net + NEW.net; END",
            )
            .query("INSERT INTO other (net) VALUES (1), (2)"),
        case("a deferred trigger writes the table", POSTGRES)
            .schema(
                "CREATE FUNCTION helper() RETURNS trigger LANGUAGE plpgsql AS $$
                 BEGIN UPDATE items SET net = net + 1; RETURN NULL; END $$;
                 CREATE CONSTRAINT TRIGGER own AFTER INSERT ON items INITIALLY DEFERRED
                 FOR EACH ROW EXECUTE FUNCTION helper()",
            )
            .query("INSERT INTO items (net) VALUES (30)"),
        case("a procedure with an exception block", POSTGRES)
            .schema(
                "CREATE PROCEDURE helper() LANGUAGE plpgsql AS $$ BEGIN UPDATE items SET id = 1;
                 EXCEPTION WHEN unique_violation THEN UPDATE items SET net = 0; END $$",
            )
            .query("CALL helper()"),
        case("a function with a handler", MYSQL_MARIADB)
            .schema(
                "CREATE FUNCTION helper() RETURNS int DETERMINISTIC BEGIN
                 DECLARE CONTINUE HANDLER FOR 1062 UPDATE items SET net = 0;
                 INSERT INTO items (id) VALUES (1); RETURN 1; END",
            )
            .query("SELECT helper()"),
        case("the row count of CALL", MYSQL_MARIADB)
            .schema("CREATE PROCEDURE helper() UPDATE items SET net = net + 1")
            .query("CALL helper()")
            .except(Exception::CallCount, Instead::RowsAffected(3)),
        case("a procedure with its own transaction", MYSQL)
            .schema("CREATE TABLE other (id {id}, net int)")
            .schema(
                "CREATE PROCEDURE helper()
                 BEGIN START TRANSACTION; INSERT INTO other (net) VALUES (1); COMMIT; END",
            )
            .query("CALL helper()")
            .finally(
                "SELECT 1, id, net FROM items UNION SELECT 2, id, net FROM other ORDER BY 1, 2",
            )
            .except(Exception::ProcedureTransaction, Instead::Unknown),
        case("a procedure with its own transaction", MARIADB)
            .schema(
                "CREATE PROCEDURE helper() BEGIN START TRANSACTION; DELETE FROM items; COMMIT; END",
            )
            .query("INSERT INTO items (net) VALUES (30)")
            .query("CALL helper()")
            .except(Exception::ProcedureTransaction, Instead::PartlyCommitted("READ ONLY")),
        case("a procedure with TRUNCATE", MYSQL_MARIADB)
            .schema("CREATE PROCEDURE helper() TRUNCATE TABLE items")
            .query("INSERT INTO items (net) VALUES (30)")
            .query("CALL helper()")
            .except(Exception::ProcedureDdl, Instead::PartlyCommitted("READ ONLY")),
    ]
}
