//! Pages of unfinished work, and its dismissal.

use super::{
    Select, Sql, Tables, Write,
    actions::Action,
    columns,
    health::{self, Clock, Job, OVERDUE, is_listed},
    keys, starts_with,
    status::{NameFilter, state_with_leases},
};
use crate::{
    backend::{
        List,
        transitions::{Change, DISMISS_WORK},
        unfinished::{decode, is_required_work},
        values,
    },
    model::status_names::Health,
    plan::{snapshot::Unit, unfinished::Owed},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) names: NameFilter,
    pub(crate) lease: Option<String>,
    pub(crate) job: Option<String>,
    /// A range always matches.
    pub(crate) key_prefix: Option<String>,
}

pub(crate) struct UnfinishedRow {
    /// The lease, the job and the unit.
    pub(crate) position: [String; 3],
    pub(crate) revision: String,
    pub(crate) updated_at: i64,
    pub(crate) key: String,
    pub(crate) attempts: u64,
    pub(crate) error: Option<String>,
    pub(crate) is_given_up: bool,
    /// `None` for `once` work.
    pub(crate) owed: Option<Owed>,
}

impl Filter {
    /// To follow `FROM`.
    fn rows<P: Sql>(&self, tables: &Tables, clock: Clock) -> String {
        let mut sql = format!(
            "{} WHERE s.unit <> 'schedule' AND {} AND (s.unit LIKE 'unfinished%' \
                OR ({} AND {} <= {OVERDUE})) AND {}",
            state_with_leases::<P>(tables),
            self.names.on::<P>(tables, "s.lease_name", None),
            is_required_work("s."),
            health::of_job::<P>(clock).health,
            is_listed(tables)
        );
        for (column, value) in [("lease_name", &self.lease), ("job", &self.job)] {
            sql.extend(value.iter().map(|value| format!(" AND s.{column} = {}", P::key(value))));
        }
        let matches = self.key_prefix.iter().map(|it| starts_with::<P>("s.work_key", it));
        sql.extend(matches.map(|matches| format!(" AND (s.work_key IS NULL OR {matches})")));
        sql
    }
}

/// The number of units. A range counts as its occurrences.
pub(crate) fn total<P: Sql>(tables: &Tables, clock: Clock, filter: &Filter) -> Select<P, u64> {
    let sum = P::to_integer("COALESCE(SUM(s.backlog + 1), 0)");
    let sql = format!("SELECT {sum} AS n FROM {}", filter.rows::<P>(tables, clock));
    Select { sql, decode: |row| row.count("n") }
}

pub(crate) fn page<P: Sql>(
    tables: &Tables,
    clock: Clock,
    filter: &Filter,
    after: Option<[&str; 3]>,
    limit: usize,
) -> Select<P, UnfinishedRow> {
    let Job { outcome, health, .. } = health::of_job::<P>(clock);
    let after = after.map(|position| {
        let [lease, job, unit] = position.map(P::key);
        format!(
            " AND s.lease_name >= {lease} \
             AND (s.lease_name, s.job, s.unit) > ({lease}, {job}, {unit})"
        )
    });
    let sql = format!(
        "SELECT {}, {}, {outcome} AS outcome, {health} AS health FROM {}{} \
         ORDER BY s.lease_name, s.job, s.unit LIMIT {limit}",
        columns("s", "lease_name job unit revision updated_at work_key attempts"),
        columns("s", "schedule checkpoint settled_at backlog given_up skipped"),
        filter.rows::<P>(tables, clock),
        after.unwrap_or_default()
    );
    Select {
        sql,
        decode: |row| {
            let unit = row.text("unit")?;
            let (key, owed) = match Unit::parse(&unit) {
                Unit::Work(key) => (key, None),
                _ => (row.text("given_up")?, Some(decode(row)?)),
            };
            Ok(UnfinishedRow {
                position: [row.text("lease_name")?, row.text("job")?, unit],
                revision: row.text("revision")?,
                updated_at: row.int("updated_at")?,
                key,
                attempts: row.count("attempts")?,
                error: row.opt_text("outcome")?,
                is_given_up: health::decode(row)? == Health::GivenUp,
                owed,
            })
        },
    }
}

/// Stores the change, and deletes the pending requests from each first key to its last.
pub(crate) fn dismiss_periods<P: Sql>(
    tables: &Tables,
    action: &Action,
    change: &Change,
    dismissed: &[(String, String)],
) -> Write<P> {
    let (single, ranges): (Vec<_>, Vec<_>) = dismissed.iter().partition(|it| it.0 == it.1);
    let single = Vec::from_iter(single.into_iter().map(|it| it.0.clone()).chain([String::new()]));
    let mut matches = format!("work_key IN ({})", keys::<P>(&single));
    for (first, last) in ranges {
        matches += &format!(" OR work_key BETWEEN {} AND {}", P::key(first), P::key(last));
    }
    let scope = format!("{} AND ({matches})", action.scope::<P>());
    let sql = change
        .list(&action.id, "", None)
        .and_text(format!("DELETE FROM {} WHERE {scope} AND unit LIKE 'request/%'", tables.state()))
        .and_text(format!("DELETE FROM {} WHERE {scope}", tables.requests()));
    recorded(tables, action, sql)
}

/// Does nothing if the work was attempted again since it was read.
pub(crate) fn dismiss_work<P: Sql>(
    tables: &Tables,
    action: &Action,
    row: &UnfinishedRow,
) -> Write<P> {
    let [lease, job, unit] = &row.position;
    let values =
        values!(lease: lease, job: job, unit: unit, action: action.id, planned_from: row.revision);
    recorded(tables, action, List::of(&[DISMISS_WORK], &values))
}

/// Adds the history entry, if a row has got the action's ID as its revision.
fn recorded<P: Sql>(tables: &Tables, action: &Action, sql: List) -> Write<P> {
    let (insert, scope) = (action.insert::<P>(tables, None), action.scope::<P>());
    let (state, id) = (tables.state(), P::key(&action.id));
    let insert =
        format!("{insert} AND EXISTS (SELECT 1 FROM {state} WHERE {scope} AND revision = {id})");
    Write { sql: sql.and_text(insert).durable(true), decode: |_| Ok(()) }
}
