//! The description of a case.

use fence_runtime::Protect;

use super::exception::{Exception, Instead};

/// Values of `TestDb::product`.
pub type Databases = &'static [&'static str];

pub const ALL: Databases = &["postgres", "mysql", "mariadb", "sqlite"];
pub const SERVERS: Databases = &["postgres", "mysql", "mariadb"];
pub const POSTGRES: Databases = &["postgres"];
pub const POSTGRES_SQLITE: Databases = &["postgres", "sqlite"];
pub const MYSQL: Databases = &["mysql"];
pub const MYSQL_MARIADB: Databases = &["mysql", "mariadb"];
pub const MARIADB: Databases = &["mariadb"];
pub const SQLITE: Databases = &["sqlite"];

/// One transaction, and the schema that it needs.
///
/// The runner protects the table `items (id, net, paid)`, which starts with the rows `(1, 10, 0)`
/// and `(2, 20, 0)`. Other objects must have names that `Driver::CLEAN_UP` drops. In a schema or
/// migration, `{id}` is the type of a generated primary key.
#[derive(Clone)]
pub struct Case {
    pub name: &'static str,
    pub databases: Databases,
    pub oldest_postgres: Option<i64>,
    pub table: String,
    pub schema: Vec<&'static str>,
    pub migrations: Vec<&'static str>,
    pub statements: Vec<Statement>,
    pub final_query: &'static str,
    pub runs: usize,
    pub ignores_errors: bool,
    pub commit_fails: bool,
    /// Narrows the protection so that it does not cover the handler's writes.
    pub narrow: fn(Protect) -> Protect,
    pub exception: Option<(Exception, Instead)>,
}

#[derive(Clone, Default)]
pub struct Statement {
    pub sql: &'static str,
    pub parameters: Vec<i32>,
    pub is_raw: bool,
    pub ignores_insert_id: bool,
    /// Whether it fails on plain sqlx.
    pub fails: bool,
}

pub fn case(name: &'static str, databases: Databases) -> Case {
    Case {
        name,
        databases,
        oldest_postgres: None,
        table: items(""),
        schema: Vec::new(),
        migrations: Vec::new(),
        statements: Vec::new(),
        final_query: "SELECT * FROM items ORDER BY id",
        runs: 1,
        ignores_errors: false,
        commit_fails: false,
        narrow: |protect| protect.columns(["paid"]),
        exception: None,
    }
}

fn items(more_columns: &str) -> String {
    format!(
        "CREATE TABLE items (id {{id}}, net int, paid int DEFAULT 0{more_columns});
         INSERT INTO items (net) VALUES (10), (20)"
    )
}

impl Case {
    /// Skips a PostgreSQL case on servers before this major version.
    pub fn since_postgres(mut self, version: i64) -> Self {
        self.oldest_postgres = Some(version);
        self
    }

    /// Adds columns or constraints to `items`.
    pub fn columns(self, definitions: &str) -> Self {
        self.table(&items(&format!(", {definitions}")))
    }

    /// Replaces the SQL that creates and fills `items`.
    pub fn table(mut self, sql: &str) -> Self {
        self.table = sql.to_owned();
        self
    }

    /// Adds SQL that runs before the table is protected.
    pub fn schema(mut self, sql: &'static str) -> Self {
        self.schema.push(sql);
        self
    }

    /// Adds SQL that runs after the table is protected. The service then restarts.
    pub fn migration(mut self, sql: &'static str) -> Self {
        self.migrations.push(sql);
        self
    }

    /// Adds a prepared statement to the transaction.
    pub fn query(mut self, sql: &'static str) -> Self {
        self.statements.push(Statement { sql, ..Statement::default() });
        self
    }

    /// Adds a statement that some database cannot prepare.
    pub fn raw(mut self, sql: &'static str) -> Self {
        self.statements.push(Statement { sql, is_raw: true, ..Statement::default() });
        self
    }

    /// Adds a prepared statement that fails on plain sqlx.
    pub fn failing(mut self, sql: &'static str) -> Self {
        self.statements.push(Statement { sql, fails: true, ..Statement::default() });
        self
    }

    /// Binds the next parameter of the previous statement.
    pub fn bind(mut self, value: i32) -> Self {
        self.statements.last_mut().expect("`bind` follows `query`").parameters.push(value);
        self
    }

    /// Declares that the program does not read `last_insert_id()` of the previous statement.
    pub fn ignore_insert_id(mut self) -> Self {
        self.statements.last_mut().expect("it follows `query`").ignores_insert_id = true;
        self
    }

    /// Continues after a failed statement, instead of returning its error.
    pub fn ignore_errors(mut self) -> Self {
        self.ignores_errors = true;
        self
    }

    /// Declares that the commit fails on plain sqlx.
    pub fn commit_fails(mut self) -> Self {
        self.commit_fails = true;
        self
    }

    /// Repeats the transaction on the same connection, or the job on the same fence.
    pub fn twice(mut self) -> Self {
        self.runs = 2;
        self
    }

    /// Replaces the query with which another connection reads the committed rows.
    pub fn finally(mut self, sql: &'static str) -> Self {
        self.final_query = sql;
        self
    }

    /// Runs the handler beside this protection, instead of one of the column `paid`.
    pub fn beside(mut self, narrow: fn(Protect) -> Protect) -> Self {
        self.narrow = narrow;
        self
    }

    /// Requires a different result wherever the exception applies.
    pub fn except(mut self, exception: Exception, instead: Instead) -> Self {
        self.exception = Some((exception, instead));
        self
    }
}
