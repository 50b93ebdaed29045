//! Whether a login may see and drop all of a fence on MySQL and MariaDB.

use uuid::Uuid;

use super::{
    My,
    errors::{DENIED, ROUTINE_DENIED, number_of},
    protect::{BINARY_LOG_NEEDS_SUPER, gives, grants},
    removal::schema,
};
use crate::db::{
    Conn, Tables, fetch,
    objects::{MYSQL_ROUTINES, VIEWS},
    protect::{Table, identifier},
    removal::{Removal, literals},
};

/// The privileges on the whole database, without which the server also hides triggers, routines,
/// events and the text of views. The server denies each statement to a login that lacks its
/// privilege. None changes anything, because `{}` does not exist.
const PRIVILEGES: [(&str, &str); 9] = [
    ("SELECT", "SELECT 1 FROM {}"),
    ("INSERT", "INSERT INTO {} VALUES ()"),
    ("CREATE", "CREATE TABLE {}_copy LIKE {}"),
    ("ALTER", "ALTER TABLE {} COMMENT ''"),
    ("DROP", "DROP TABLE {}"),
    ("TRIGGER", "CREATE TRIGGER {} BEFORE INSERT ON {} FOR EACH ROW DO 0"),
    ("SHOW VIEW", "SHOW CREATE VIEW {view}"),
    ("ALTER ROUTINE", "DROP PROCEDURE {}"),
    ("EVENT", "DROP EVENT {}"),
];

/// What a GRANT must give this login, up to its `TO`.
pub(super) async fn missing_privileges(
    conn: &mut Conn,
    tables: &Tables,
) -> sqlx::Result<Option<String>> {
    let database = tables.parts().0;
    let missing = format!("{database}.fence_{}", Uuid::new_v4().simple());
    let mut needs_super = false;
    for (_, statement) in PRIVILEGES {
        let statement = statement.replace("{}", &missing).replace("{view}", &tables.name(VIEWS[0]));
        let is_denied = match rejection(conn, &statement).await? {
            // The server checks this before the privilege.
            Some(BINARY_LOG_NEEDS_SUPER) => {
                needs_super = true;
                !has_trigger_grant(conn, tables).await?
            }
            number => number.is_some_and(is_denial),
        };
        if is_denied {
            return Ok(Some(format!("{} ON {database}.*", privileges(", "))));
        }
    }
    // Only MariaDB requires that for DROP TRIGGER too.
    let on_mariadb =
        format!("SELECT 1 FROM ({}) t WHERE VERSION() LIKE '%MariaDB%'", My.find_triggers(tables));
    if needs_super && !fetch(conn, &on_mariadb).await?.is_empty() {
        return Ok(Some("SUPER ON *.*".to_owned()));
    }
    Ok(needs_system_user(conn, tables).await?.then(|| "SYSTEM_USER ON *.*".to_owned()))
}

pub(super) fn privileges(separator: &str) -> String {
    PRIVILEGES.map(|(privilege, _)| privilege).join(separator)
}

/// The number of the error with which the server rejects this statement, if it does.
async fn rejection(conn: &mut Conn, statement: &str) -> sqlx::Result<Option<u16>> {
    match fetch(conn, statement).await {
        Err(error) if number_of(&error).is_some() => Ok(number_of(&error)),
        result => result.map(|_| None),
    }
}

fn is_denial(number: u16) -> bool {
    DENIED.contains(&number) || number == ROUTINE_DENIED
}

/// By the catalog, which evaluates patterns, or else by SHOW GRANTS, which has the active roles.
async fn has_trigger_grant(conn: &mut Conn, tables: &Tables) -> sqlx::Result<bool> {
    let in_catalog = format!("SELECT 1 FROM {} AND PRIVILEGE_TYPE = 'TRIGGER'", granted(tables));
    let database = Table { schema: tables.parts().0.trim_matches('`').into(), ..Table::default() };
    let is_exact = |grant: &str| grant.split(" TO ").next().is_some_and(|it| !it.contains('%'));
    let shown = grants(conn.typed::<My>()).await?;
    Ok(shown.iter().any(|[grant]| is_exact(grant) && gives(grant, "TRIGGER", &database))
        || !fetch(conn, &in_catalog).await?.is_empty())
}

/// On MySQL, only a system user may drop the views and routines of another one, such as `root`.
/// Only the response to an empty ALTER of a routine shows whether its definer is one.
async fn needs_system_user(conn: &mut Conn, tables: &Tables) -> sqlx::Result<bool> {
    let own_grants = grants(conn.typed::<My>()).await?;
    if own_grants.iter().any(|[grant]| grant.contains("SYSTEM_USER")) {
        return Ok(false);
    }
    let schema = schema(tables);
    let of_others = format!(
        "SELECT MIN(name) AS name FROM (
            SELECT DEFINER, NULL AS name FROM information_schema.VIEWS
             WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME IN ({})
            UNION SELECT DEFINER, ROUTINE_NAME FROM information_schema.ROUTINES
             WHERE ROUTINE_SCHEMA = {schema} AND ROUTINE_NAME IN ({})) o
         WHERE VERSION() NOT LIKE '%MariaDB%'
           AND CAST(DEFINER AS BINARY) <> CAST(CURRENT_USER() AS BINARY) GROUP BY DEFINER",
        literals(tables, VIEWS),
        literals(tables, MYSQL_ROUTINES)
    );
    for definer in fetch(conn, &of_others).await? {
        let Some(routine) = definer.opt_text("name")? else { return Ok(true) };
        let alter = format!("ALTER PROCEDURE {}.{}", tables.parts().0, identifier('`', &routine));
        if rejection(conn, &alter).await?.is_some_and(is_denial) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A condition for a script. The catalog leaves out what a role gives, so a user with an active
/// role passes.
pub(super) fn lacks_privileges(tables: &Tables) -> String {
    format!(
        "COALESCE(CURRENT_ROLE(), 'NONE') = 'NONE' AND {} > (
    SELECT COUNT(DISTINCT PRIVILEGE_TYPE) FROM {}
       AND PRIVILEGE_TYPE IN ('{}'))",
        PRIVILEGES.len(),
        granted(tables),
        privileges("', '")
    )
}

/// The login's own privileges on fence's database. It follows `FROM`, and ends with a condition.
fn granted(tables: &Tables) -> String {
    format!(
        "(
        SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES
        UNION ALL SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.SCHEMA_PRIVILEGES
         WHERE {} LIKE TABLE_SCHEMA) p
     WHERE CAST(REPLACE(GRANTEE, CHAR(39), '') AS BINARY) = CAST(CURRENT_USER() AS BINARY)",
        schema(tables)
    )
}
