//! The executor refuses a statement only if the server would end the transaction for it.

use super::*;

conformance! { on mysql, mariadb: the_refusals_agree_with_the_server }

const ENDING: &[&str] = &[
    "-- empty it\n truncate table other",
    "SELECT ';'; TRUNCATE other;",
    "SELECT ';#'; TRUNCATE other",
    "CREATE TEMPORARY TABLE scratch (n int); ALTER TABLE scratch ADD m int",
    "CREATE OR REPLACE VIEW v AS SELECT 1",
    "RENAME TABLE missing TO absent",
    "REPAIR TABLE other",
    "ANALYZE LOCAL TABLE other",
    "FLUSH TABLES other",
    "REVOKE SELECT ON other FROM missing",
    "BEGIN WORK",
    "ROLLBACK WORK;",
    "COMMIT AND CHAIN",
    "SET autocommit=ON",
    "SET SESSION autocommit = true",
];

/// Some are valid only on MariaDB.
const HARMLESS: &[&str] = &[
    "",
    "SELECT TRUNCATE(1.5, 0), '; COMMIT' AS `; DROP TABLE x` # ; COMMIT",
    "SAVEPOINT s; ROLLBACK WORK TO s",
    "CREATE /*!32302 TEMPORARY */ TABLE t (n int); DROP /*!40005 TEMPORARY */ TABLE t",
    "/*!999999 TRUNCATE other */",
    "ANALYZE SELECT 1",
    "CHECKSUM TABLE other; UNLOCK TABLES; SET autocommit = 0",
    "IF 1 = 0 THEN SELECT 1; COMMIT; END IF",
    "BEGIN NOT ATOMIC DECLARE EXIT HANDLER FOR 1062 BEGIN DO 1; ROLLBACK; END; DO 1; END",
    r"SET sql_mode = 'NO_BACKSLASH_ESCAPES'; SELECT '\', '; COMMIT '",
];

async fn the_refusals_agree_with_the_server(db: InnoDb) {
    db.sql(SCHEMA).await;
    let fence = db.fence().await;
    let mut plain = db.connect("plain").await;
    for &sql in ENDING.iter().chain(HARMLESS) {
        plain.execute("SET autocommit = 0; BEGIN; SAVEPOINT open").await.unwrap();
        _ = plain.execute(sql).await;
        let has_ended = plain.execute("RELEASE SAVEPOINT open").await.is_err();
        assert_eq!(has_ended, ENDING.contains(&sql), "{sql}");

        let ignores_errors = job("job", move |ctx: &Ctx<InnoDb>| {
            Box::pin(ctx.complete(async move |tx| {
                let result = tx.executor().execute(sql).await;
                let is_refused = matches!(result, Err(sqlx::Error::InvalidArgument(_)));
                assert_eq!(is_refused, has_ended, "{sql}");
                anyhow::Ok(())
            }))
        });
        assert_eq!(fence.run(ignores_errors.ttl(HOUR)).await.is_err(), has_ended, "{sql}");
    }
}
