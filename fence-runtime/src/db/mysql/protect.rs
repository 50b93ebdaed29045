//! What the catalog of MySQL and MariaDB shows of a protected table.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor, MySqlConnection, Row, mysql::MySqlRow};

use super::{
    My,
    errors::number_of,
    triggers::{IS_REPAIR, changed, in_schema, qualified, trigger},
};
use crate::{
    base::model::protect::Rule,
    db::{
        Conn, Migrations, Tables,
        protect::{
            Event, Installed, NO_TABLE, NOT_FOUND, OBSOLETE_PREFIX, PREFIX, Protection, Storage,
            Support, Table, Trigger, compact, identifier,
        },
    },
};

pub(super) const BINARY_LOG_NEEDS_SUPER: u16 = 1419;

#[async_trait]
impl Protection for My {
    fn begin_ddl(&self) -> &'static str {
        "SET SESSION lock_wait_timeout = 1"
    }

    async fn describe(&self, conn: &mut Conn, rule: &Rule) -> Result<Table, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let mut table = Table { name: rule.scope.table.clone(), ..Table::default() };
        [table.schema] = match &rule.scope.schema {
            Some(schema) => [schema.clone()],
            None => texts(&conn.fetch_one("SELECT DATABASE()").await?)?,
        };
        let sql = "SELECT TRIGGER_NAME, EVENT_OBJECT_TABLE FROM information_schema.TRIGGERS \
                   WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE <> ?";
        for [name, other] in catalog(conn, sql, &table).await? {
            let other = Table { schema: table.schema.clone(), name: other, ..Table::default() };
            table.elsewhere.push(installed(rule, name, qualified(&other)));
        }
        let sql = "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE FROM information_schema.TABLES \
                   WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";
        let Some([schema, name, engine]) = catalog(conn, sql, &table).await?.pop() else {
            return Ok(Table { obstacle: Some(NOT_FOUND.into()), ..table });
        };
        (table.schema, table.name) = (schema, name);

        let sql = "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE FROM information_schema.COLUMNS \
                   WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";
        for [name, kind, full] in catalog(conn, sql, &table).await? {
            let storage = match &*kind {
                _ if full == "binary(16)" => Storage::BinaryUuid,
                "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Storage::Raw,
                "binary" | "varbinary" => Storage::Raw,
                _ => Storage::Text,
            };
            if let Some(why) = ambiguity(&full)
                && rule.placeholders().any(|it| *it == name)
            {
                table.ambiguity = Some(format!("placeholder {name:?} is {full}, so {why}"));
            }
            table.columns.push((name, storage));
        }
        table.obstacle = match &*engine {
            "InnoDB" => cascade(conn, rule, &table).await?,
            "" => Some(NO_TABLE.into()),
            other => Some(format!(
                "it uses the engine {other}, and fence needs InnoDB to roll back a rejected write. \
                 Run `ALTER TABLE {} ENGINE = InnoDB`",
                qualified(&table)
            )),
        };

        let grants = grants(conn).await?;
        let [may_drop, sees_triggers, sees_columns] = ["DROP", "TRIGGER", "SELECT"]
            .map(|privilege| grants.iter().any(|[grant]| gives(grant, privilege, &table)));
        if may_drop && rule.scope.has_deletes() {
            let gap = "is not fully protected: TRUNCATE runs no trigger on this server, and this \
                user may run it. Run the service as a user without DROP on the table or database";
            table.privilege_warning = Some(gap.into());
        }
        read_triggers(conn, rule, &mut table, sees_columns).await?;
        table.missing_grant =
            (!sees_triggers).then(|| format!("GRANT TRIGGER ON {} TO …", qualified(&table)));
        Ok(table)
    }

    async fn support(&self, conn: &mut Conn, _: &Tables) -> Result<Support, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let sql = format!("SELECT 1 FROM DUAL WHERE {IS_REPAIR}");
        let why = "the pool's sessions have `@fence_repair = 'on'`. Remove that setting";
        Ok(match conn.fetch_all(AssertSqlSafe(sql)).await?.is_empty() {
            true => Support::Ready,
            false => Support::Bypassed(why.into()),
        })
    }

    fn triggers(&self, tables: &Tables, rule: &Rule, table: &Table) -> Vec<Trigger> {
        Event::of(rule).map(|event| trigger(tables, rule, table, event)).collect()
    }

    fn ddl_advice(&self, error: &sqlx::Error) -> Option<&'static str> {
        (number_of(error) == Some(BINARY_LOG_NEEDS_SUPER)).then_some(
            " because the binary log is on (set `log_bin_trust_function_creators = 1`, or apply \
             the SQL from `protection_sql` as a user with SUPER)",
        )
    }
}

fn ambiguity(column_type: &str) -> Option<&'static str> {
    match column_type {
        "varbinary(16)" => Some("a UUID never matches. Use BINARY(16), or VARCHAR for text"),
        _ if column_type.contains("zerofill") => Some("only padded numbers match. Remove ZEROFILL"),
        _ => None,
    }
}

async fn read_triggers(
    conn: &mut MySqlConnection,
    rule: &Rule,
    table: &mut Table,
    sees_columns: bool,
) -> Result<(), sqlx::Error> {
    let sql = "SELECT TRIGGER_NAME, ACTION_TIMING, EVENT_MANIPULATION, ACTION_STATEMENT, DEFINER, \
                      CURRENT_USER() FROM information_schema.TRIGGERS \
               WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ?";
    for [name, timing, event, mut body, definer, user] in catalog(conn, sql, table).await? {
        // Without the TRIGGER privilege, MySQL hides a trigger and MariaDB its body.
        if !name.starts_with(PREFIX) || body.is_empty() {
            continue;
        }
        // The catalog garbles a name with a backtick.
        if table.columns.iter().any(|(name, _)| name.contains('`')) {
            let sql = format!("SHOW CREATE TRIGGER {}", in_schema(rule, &name));
            let [_, _, mut original] = texts(&conn.fetch_one(AssertSqlSafe(sql)).await?)?;
            body = original.split_off(original.find(&format!("IF (@{name}")).unwrap_or(0));
        }
        let mut fault = missing_column(table, &body).filter(|_| sees_columns);
        if definer != user {
            // An account's host is a pattern. A MariaDB role has none.
            let sql = "SELECT 1 FROM mysql.user WHERE CAST(? AS BINARY) \
                       LIKE CONCAT(User, IF(Host = '', '%', CONCAT('@', Host))) LIMIT 1";
            match sqlx::query(sql).bind(&definer).fetch_optional(&mut *conn).await {
                Ok(Some(_)) => {}
                Ok(None) => fault = Some(format!("runs as the missing user {definer:?}")),
                Err(error) if My.is_denied(&error) => table.warnings.push(format!(
                    "has triggers that need the account {definer:?}, and this user cannot check \
                     that it exists. Run `GRANT SELECT (User, Host) ON mysql.user TO …`"
                )),
                Err(error) => return Err(error),
            }
        }
        table.triggers.push(Installed {
            definition: compact(&format!("{timing} {event} {body}")),
            columns: table.compared_in(&body, changed),
            fault,
            ..installed(rule, name, qualified(table))
        });
    }
    Ok(())
}

/// The server does not update a trigger when a column is renamed or dropped.
fn missing_column(table: &Table, body: &str) -> Option<String> {
    let rest = table.columns.iter().fold(body.to_lowercase(), |body, (name, _)| {
        body.replace(&format!(".{}", identifier('`', &name.to_lowercase())), "")
    });
    let (_, rest) = rest.split_once("old.`").or(rest.split_once("new.`"))?;
    Some(format!("uses the missing column {:?}", rest.split_once('`')?.0))
}

fn installed(rule: &Rule, name: String, table: String) -> Installed {
    // The DROP of an obsolete trigger may become a migration, also for databases that lack it.
    let if_exists = if name.starts_with(OBSOLETE_PREFIX) { "IF EXISTS " } else { "" };
    let drop = Some(format!("DROP TRIGGER {if_exists}{}", in_schema(rule, &name)));
    Installed { name, table, drop, ..Installed::default() }
}

/// Describes a foreign key whose action makes a protected write. InnoDB runs no trigger for it.
async fn cascade(
    conn: &mut MySqlConnection,
    rule: &Rule,
    table: &Table,
) -> sqlx::Result<Option<String>> {
    if rule.scope.allows_cascades {
        return Ok(None);
    }
    let sql = "SELECT CONSTRAINT_NAME, COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE \
               WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND REFERENCED_TABLE_NAME IS NOT NULL";
    let columns = catalog(conn, sql, table).await?;
    let sql = "SELECT CONSTRAINT_NAME, DELETE_RULE, UPDATE_RULE \
               FROM information_schema.REFERENTIAL_CONSTRAINTS \
               WHERE CONSTRAINT_SCHEMA = ? AND TABLE_NAME = ?";
    let keys = catalog::<3>(conn, sql, table).await?;
    Ok(columns.iter().find_map(|[key, column]| {
        let Some([_, on_delete, on_update]) = keys.iter().find(|[name, ..]| name == key) else {
            return Some(format!(
                "the server hides from this user whether foreign key {key:?} cascades. Grant \
                 REFERENCES on the database, or skip this check with `.allow_cascades()`"
            ));
        };
        // InnoDB accepts SET DEFAULT, but treats it as RESTRICT.
        let rules = [on_delete, on_update].map(|it| it.replace("SET DEFAULT", "RESTRICT"));
        let action = rule.scope.cascade(column, &rules[0], &rules[1])?;
        Some(format!(
            "foreign key {key:?} has {action}, which runs no trigger. Change it to \
             RESTRICT, or accept those writes with `.allow_cascades()`"
        ))
    }))
}

/// Unlike the catalog's tables, SHOW GRANTS includes the privileges of active roles.
pub(super) async fn grants(conn: &mut MySqlConnection) -> sqlx::Result<Vec<[String; 1]>> {
    conn.fetch_all("SHOW GRANTS").await?.iter().map(texts).collect()
}

/// Whether a line of SHOW GRANTS gives a privilege on the table. A pattern counts as a match.
pub(super) fn gives(grant: &str, privilege: &str, table: &Table) -> bool {
    let bare = |name: &str| name.replace(['`', '"', '\\'], "");
    let parts = grant.strip_prefix("GRANT ").and_then(|rest| rest.split_once(" ON "));
    let Some((privileges, rest)) = parts else { return false };
    let object = bare(rest.rsplit_once(" TO ").map_or(rest, |(object, _)| object));
    let objects = ["*.*".into(), bare(&table.schema) + ".*", bare(&qualified(table))];
    privileges.split(", ").any(|it| it == privilege || it == "ALL PRIVILEGES")
        && (object.contains('%') || objects.contains(&object))
}

async fn catalog<const N: usize>(
    conn: &mut MySqlConnection,
    sql: &'static str,
    table: &Table,
) -> Result<Vec<[String; N]>, sqlx::Error> {
    let rows = sqlx::query(sql).bind(&table.schema).bind(&table.name).fetch_all(conn).await?;
    rows.iter().map(texts).collect()
}

/// The catalog's columns are text on one server and bytes on another. NULL becomes empty.
pub(super) fn texts<const N: usize>(row: &MySqlRow) -> Result<[String; N], sqlx::Error> {
    let mut texts = [const { String::new() }; N];
    for (at, text) in texts.iter_mut().enumerate() {
        let bytes: Option<&[u8]> = row.try_get_unchecked(at)?;
        *text = String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    }
    Ok(texts)
}
