//! Named, constant statements, and the lists in which they are sent.
//!
//! In a statement, `$name` is a parameter. Braces are filled in once for each fence: `{leases}` is
//! a table, `{micros x}` and `{bytes x}` read a column, `{rule_of x}` names the lease row that
//! pauses a job, and `{lease_key}` is `Sql::lease_key`. The rest are [`Fragments`], or
//! [`Sql::words`](super::Sql::words).

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use super::{Tables, Values, store, values::Value};
use crate::base::model::pauses::RULE;

/// SQL for one lease. Only on MySQL can it consist of several statements.
#[derive(Clone, Copy, Debug)]
pub struct Statement {
    pub(crate) name: &'static str,
    pub(crate) sql: &'static str,
    /// Those of the layer that has declared it, beside the ones of [`store::fragments`].
    pub(crate) fragments: fn() -> Fragments,
    /// The name of its form for many leases, which PostgreSQL derives in `sets.rs`.
    pub(crate) set_name: Option<&'static str>,
}

/// The parts that several statements share, each after its word in braces. An earlier one may
/// contain a later one.
pub(crate) type Fragments = Vec<(&'static str, String)>;

impl PartialEq for Statement {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// Declares statements. A name must be unique among those that one database runs, which the test
/// `layout` checks. `=> NAME` follows a statement that has a form for a set.
macro_rules! statements {
    (
        with $fragments:path;
        $($(#[$doc:meta])* $vis:vis $name:ident = $sql:literal $(=> $set:ident)?;)+
    ) => {$(
        $(#[$doc])*
        $vis const $name: $crate::db::Statement = $crate::db::Statement {
            name: stringify!($name),
            sql: $sql,
            fragments: $fragments,
            set_name: [$(stringify!($set))?].first().copied(),
        };
    )+};
    ($($declarations:tt)+) => {
        $crate::db::statements!(with Vec::new; $($declarations)+);
    };
}
pub(crate) use statements;

/// A statement with its tables and dialect words filled in.
#[derive(Debug)]
pub(crate) struct Template {
    /// The name that the server sees.
    pub(crate) name: String,
    /// The text before, between and after the parameters.
    pub(crate) text: Vec<String>,
    pub(crate) parameters: Vec<String>,
    /// Each parameter once.
    pub(crate) distinct: Vec<String>,
}

pub(crate) type Templates = Arc<Mutex<HashMap<&'static str, Arc<Template>>>>;

impl Statement {
    pub(crate) fn template(self, tables: &Tables) -> Arc<Template> {
        let mut known = tables.templates.lock().unwrap_or_else(PoisonError::into_inner);
        known.entry(self.name).or_insert_with(|| self.parse(tables).into()).clone()
    }

    /// The statement `name`, whose SQL `derive` makes from this one's at the first call.
    #[cfg(feature = "postgres")]
    pub(super) fn derived(
        self,
        name: &'static str,
        tables: &Tables,
        derive: impl FnOnce(&Template) -> String,
    ) -> Self {
        let source = self.template(tables);
        let mut known = tables.templates.lock().unwrap_or_else(PoisonError::into_inner);
        known.entry(name).or_insert_with(|| Template::new(name, &derive(&source)).into());
        Self { name, set_name: None, ..self }
    }

    /// The statement with its values written in. The comment names it in the server's logs.
    pub(crate) fn inline(self, tables: &Tables, values: &Values) -> String {
        let template = self.template(tables);
        format!("/* {} */ {}", template.name, template.with_literals(tables, values))
    }

    fn parse(self, tables: &Tables) -> Template {
        let fill = |sql: String, (word, part): (&str, String)| sql.replace(word, &part);
        let fragments = (self.fragments)().into_iter().chain(store::fragments());
        let sql = fragments.fold(self.sql.to_owned(), fill);
        let sql = sql.split_whitespace().collect::<Vec<_>>().join(" ");
        let parts = sql.split('{').map(|part| match part.split_once('}') {
            Some((word, rest)) => translate(word, tables) + rest,
            None => part.to_owned(),
        });
        Template::new(self.name, &String::from_iter(parts))
    }
}

fn translate(word: &str, tables: &Tables) -> String {
    let dialect = tables.dialect;
    match (word.split_once(' '), dialect.words().iter().find(|(known, _)| *known == word)) {
        (Some(("micros", column)), _) => dialect.micros(column),
        (Some(("bytes", column)), _) => dialect.bytewise(column),
        (Some(("rule_of", column)), _) => dialect.concat(&format!("'{RULE}'"), column),
        (_, Some((_, sql))) => (*sql).to_owned(),
        _ if word == "lease_key" => dialect.lease_key().to_owned(),
        _ if word.starts_with("fence_") => tables.name(word),
        _ => tables.name(&format!("fenced_job_{word}")),
    }
}

impl Template {
    fn new(name: &str, sql: &str) -> Self {
        let (mut text, mut parameters, mut distinct, mut from) = (vec![], vec![], vec![], 0);
        for (at, _) in sql.match_indices('$') {
            let rest = sql[at + 1..].chars();
            let name: String = rest.take_while(|c| c.is_ascii_lowercase() || *c == '_').collect();
            // A JSON path also starts with `$`.
            if !name.is_empty() {
                text.push(sql[from..at].to_owned());
                from = at + 1 + name.len();
                distinct.extend((!parameters.contains(&name)).then(|| name.clone()));
                parameters.push(name);
            }
        }
        text.push(sql[from..].to_owned());
        Self { name: format!("fence_{}", name.to_lowercase()), text, parameters, distinct }
    }

    pub(crate) fn with_literals(&self, tables: &Tables, values: &Values) -> String {
        self.fill(|name| tables.dialect.literal(&values[name]))
    }

    pub(crate) fn fill(&self, parameter: impl Fn(&str) -> String) -> String {
        let rest = self.parameters.iter().zip(&self.text[1..]);
        rest.fold(self.text[0].clone(), |sql, (name, text)| sql + &parameter(name) + text)
    }
}

/// What one message runs, in order. It stops at the first error.
#[derive(Clone, Default)]
pub struct List {
    pub(crate) items: Vec<Item>,
    /// Overrides PostgreSQL's `synchronous_commit` for a transaction of its own.
    pub(crate) is_durable: Option<bool>,
}

#[derive(Clone)]
pub(crate) enum Item {
    Named(Statement, Values),
    /// Transaction control, a setting, or a composed query.
    Text(String),
}

impl List {
    pub(crate) fn of(statements: &[Statement], values: &Values) -> Self {
        Self::default().and(statements, values)
    }

    pub(crate) fn text(sql: impl Into<String>) -> Self {
        Self::default().and_text(sql)
    }

    pub(crate) fn and(mut self, statements: &[Statement], values: &Values) -> Self {
        self.items.extend(statements.iter().map(|&it| Item::Named(it, values.clone())));
        self
    }

    pub(crate) fn and_if(self, is_needed: bool, statements: &[Statement], values: &Values) -> Self {
        if is_needed { self.and(statements, values) } else { self }
    }

    pub(crate) fn and_text(mut self, sql: impl Into<String>) -> Self {
        self.items.push(Item::Text(sql.into()));
        self
    }

    pub(crate) fn then(mut self, next: Self) -> Self {
        self.items.extend(next.items);
        self
    }

    pub(crate) fn has(&self, any_of: &[Statement]) -> bool {
        self.items.iter().any(|item| matches!(item, Item::Named(it, _) if any_of.contains(it)))
    }

    pub(super) fn has_set_form(&self) -> bool {
        self.items.iter().all(|item| matches!(item, Item::Named(it, _) if it.set_name.is_some()))
    }

    /// One message with all values written in, for a connection that fence does not own.
    pub(crate) fn inline(&self, tables: &Tables) -> String {
        let statements = self.items.iter().map(|item| match item {
            Item::Named(statement, values) => statement.inline(tables, values),
            Item::Text(sql) => sql.clone(),
        });
        Vec::from_iter(statements).join("; ")
    }

    /// The value that must be bound before the list is sent as text.
    pub(crate) fn secret(&self) -> Option<&str> {
        let values = self.items.iter().flat_map(|item| match item {
            Item::Named(_, values) => &*values.0,
            Item::Text(_) => &[],
        });
        values.into_iter().find_map(|(_, value)| match value {
            Value::Secret(text) => Some(&**text),
            _ => None,
        })
    }

    pub(crate) fn durable(self, is_durable: bool) -> Self {
        Self { is_durable: Some(is_durable), ..self }
    }
}

impl FromIterator<List> for List {
    fn from_iter<I: IntoIterator<Item = List>>(lists: I) -> Self {
        lists.into_iter().fold(Self::default(), Self::then)
    }
}
