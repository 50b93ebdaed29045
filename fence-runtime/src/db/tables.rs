//! The names of fence's tables and functions in one database.

use std::sync::{Arc, atomic::AtomicBool};

use super::{Dialect, Purpose, Row, SessionState};
use crate::base::{
    error::{Error, ErrorKind},
    text::quoted,
};

/// Where the tables are.
#[derive(Clone, Debug)]
pub struct Tables {
    pub(crate) dialect: Dialect,
    /// What stands for `/*prefix*/` in the migrations: schema and table prefix.
    pub(super) prefix: String,
    /// Stands before the prefix in every statement, but not in the migrations.
    pub(super) space: &'static str,
    /// Distinguishes these tables from those of another fence in the database.
    pub(super) digest: String,
    pub(crate) topology: super::distribution::Topology,
    pub(super) templates: super::named::Templates,
    /// This login can call the optional routines.
    pub(super) has_routines: Arc<AtomicBool>,
    /// Set when the tables are verified.
    #[cfg(feature = "mysql")]
    pub(super) is_mariadb: Arc<AtomicBool>,
    #[cfg(feature = "sqlite")]
    pub(super) writers: Arc<super::sqlite::Writers>,
}

impl Tables {
    pub(crate) fn new(
        dialect: Dialect,
        schema: Option<&str>,
        table_prefix: &str,
    ) -> Result<Self, Error> {
        let plain = |word: &str| {
            word.len() <= 32
                && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
                && !word.starts_with(|c: char| c.is_ascii_digit())
        };
        if !plain(table_prefix) {
            let message = format!(
                "table prefix {} is invalid: use at most 32 characters from a–z, 0–9 and _, and do \
                 not begin with a digit",
                quoted(table_prefix, 100)
            );
            return Err(Error::new(ErrorKind::Config, message));
        }
        // The schema always stands in quotes, so it may have characters that a plain name may not;
        // but none that ends a quote, a name or the body of a function.
        let quotable = |schema: &str| {
            let allowed = |c: char| c.is_alphanumeric() || "_- ".contains(c);
            (1..=63).contains(&schema.len()) && schema.chars().all(allowed)
        };
        if let Some(schema) = schema.filter(|schema| !quotable(schema)) {
            let message = format!(
                "schema {} is invalid: use 1 to 63 bytes of letters, digits, `_`, `-` and spaces",
                quoted(schema, 100)
            );
            return Err(Error::new(ErrorKind::Config, message));
        }
        let quote = dialect.quote();
        let schema = schema.map(|schema| format!("{quote}{schema}{quote}."));
        let prefix = schema.unwrap_or_default() + table_prefix;
        Ok(Self { digest: digest(&prefix), prefix, ..Self::unprefixed(dialect) })
    }

    /// For a statement that names none of fence's tables.
    pub(super) fn unprefixed(dialect: Dialect) -> Self {
        Self {
            dialect,
            prefix: String::new(),
            space: "",
            digest: String::new(),
            topology: Default::default(),
            templates: Default::default(),
            has_routines: Arc::default(),
            #[cfg(feature = "mysql")]
            is_mariadb: Arc::default(),
            #[cfg(feature = "sqlite")]
            writers: Arc::default(),
        }
    }

    /// The state of a connection that only sets fence up or checks it.
    pub(crate) fn setup_session(&self) -> Box<dyn SessionState> {
        self.dialect.own_session(Purpose::Setup, false)
    }

    /// The full name of a table or function, ready for a statement.
    pub(crate) fn name(&self, name: &str) -> String {
        format!("{}{}{name}", self.space, self.prefix)
    }

    pub(crate) fn leases(&self) -> String {
        self.name("fenced_job_leases")
    }

    pub(crate) fn receipts(&self) -> String {
        self.name("fenced_job_receipts")
    }

    pub(crate) fn done(&self) -> String {
        self.name("fenced_job_done")
    }

    pub(crate) fn schedules(&self) -> String {
        self.name("fenced_job_schedules")
    }

    pub(crate) fn names(&self) -> String {
        self.name("fenced_job_names")
    }

    pub(crate) fn live_names(&self) -> String {
        self.name("fenced_job_live_names")
    }

    pub(crate) fn delays(&self) -> String {
        self.name("fenced_job_delays")
    }

    pub(crate) fn spans(&self) -> String {
        self.name("fenced_job_spans")
    }

    pub(crate) fn work(&self) -> String {
        self.name("fenced_job_work")
    }

    pub(crate) fn import(&self) -> String {
        self.name("fenced_job_import")
    }

    pub(crate) fn history(&self) -> String {
        self.name("fenced_job_history")
    }

    pub(crate) fn steps(&self) -> String {
        self.name("fenced_job_steps")
    }

    pub(crate) fn migrations(&self) -> String {
        self.name("fenced_job_migrations")
    }

    /// The schema in its quotes, or an empty string, and the table prefix.
    pub(crate) fn parts(&self) -> (&str, &str) {
        self.prefix.split_once('.').unwrap_or(("", &self.prefix))
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The values of the column `name` that begin with the table prefix, without that prefix.
    pub(super) fn without_prefix(&self, rows: &[Row]) -> sqlx::Result<Vec<String>> {
        let mut names = Vec::new();
        for row in rows {
            names.extend(row.text("name")?.strip_prefix(self.parts().1).map(str::to_owned));
        }
        Ok(names)
    }

    /// Whether a name without a schema is that of one of fence's tables.
    pub(crate) fn is_own(&self, table: &str) -> bool {
        table.strip_prefix(self.parts().1).is_some_and(|name| name.starts_with("fenced_job_"))
    }
}

/// Twelve hexadecimal digits that are the same in every release, for use in a name.
pub(crate) fn digest(text: &str) -> String {
    let hash = uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_OID, text.as_bytes());
    format!("{:012x}", hash.as_u128() >> 80)
}

/// The schema and the name in the full name of a table, as two strings in quotes, for a server's
/// catalogue.
#[cfg(feature = "mysql")]
pub(super) fn quoted_parts(table: &str) -> (String, String) {
    let (schema, name) = table.split_once("`.").unwrap_or(("", table));
    (format!("'{}'", schema.trim_start_matches('`')), format!("'{name}'"))
}

/// Matches a table's rows in `information_schema`, by its full name.
#[cfg(feature = "mysql")]
pub(super) fn is_table(table: &str) -> String {
    let (schema, name) = quoted_parts(table);
    format!("TABLE_SCHEMA = {schema} AND TABLE_NAME = {name}")
}
