//! Pages of unfinished work, and its dismissal.

use uuid::Uuid;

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
        leases::AWAIT_ACQUIRE,
        steps::{FORGET_CLOSED, HAND_OVER, HAND_OVER_PERIOD},
        transitions::{Change, DISMISS_GIVEN_UP, DISMISS_WORK, OUTDATE},
        unfinished::{decode, is_required_work},
        values,
    },
    model::status_names::{Health, Obstacle},
    plan::{HAS_STEPS, RULES, snapshot::Unit, steps_line, unfinished::Owed},
};

/// A range that may have a matching occurrence matches as a whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) names: NameFilter,
    pub(crate) job: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) key_prefix: Option<String>,
    /// A time in the period.
    pub(crate) at: Option<i64>,
    /// Leaves out rows that have changed since.
    pub(crate) as_of: Option<i64>,
    /// Leaves out work that is running.
    pub(crate) is_idle: bool,
    /// Only ranges, or none.
    pub(crate) is_range: Option<bool>,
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
    /// The job that would retry it.
    pub(crate) heir: String,
    pub(crate) obstacle: Option<Obstacle>,
    /// It is `once` work or a request, and has used steps.
    pub(crate) has_steps: bool,
    /// `None` for `once` work and requests.
    pub(crate) owed: Option<Owed>,
}

/// Whether `s` is unfinished work, if it [`is_listed`].
pub(super) fn is_unfinished<P: Sql>(clock: &Clock) -> String {
    let health::Job { health, is_hung, .. } = health::of_job::<P>(clock);
    format!(
        "(s.unit LIKE 'unfinished%' OR ({} AND {health} <= {OVERDUE} AND NOT {is_hung}))",
        is_required_work("s.")
    )
}

impl Filter {
    /// Tests the lease and the job of `s`.
    pub(super) fn scope<P: Sql>(&self, tables: &Tables, clock: &Clock) -> String {
        let job = self.job.as_ref().map(|job| format!(" AND s.job = {}", P::key(job)));
        self.names.on::<P>(tables, clock, "s.lease_name", None) + &job.unwrap_or_default()
    }

    /// Further conditions on the key of `s`, and on the period between these expressions.
    pub(super) fn work<P: Sql>(&self, start: &str, end: &str) -> String {
        let key = self.key.iter().map(|key| format!("s.work_key = {}", P::key(key)));
        let prefix = self.key_prefix.iter().map(|it| starts_with::<P>("s.work_key", it));
        let keys = key.chain(prefix).map(|test| format!(" AND (s.work_key IS NULL OR {test})"));
        keys.chain(self.at.map(|at| format!(" AND {end} > {at} AND {start} <= {at}"))).collect()
    }

    /// To follow `FROM`.
    pub(super) fn rows<P: Sql>(&self, tables: &Tables, clock: &Clock) -> String {
        let as_of = self.as_of.map(|time| format!(" AND s.updated_at <= {time}"));
        let is_range = self.is_range.map(|it| if it { "> 0" } else { "= 0" });
        let is_idle = format!(
            " AND NOT EXISTS (SELECT 1 FROM {} q WHERE {} > {} AND q.lease_name = s.lease_name \
             AND q.work_key = s.work_key AND q.owner_token = l.owner_token AND q.outcome IS NULL)",
            tables.state(),
            P::micros("l.leased_until"),
            clock.now
        );
        format!(
            "{} WHERE s.unit <> 'schedule' AND {} AND {} AND {}{}{}{}{}",
            state_with_leases::<P>(tables),
            self.scope::<P>(tables, clock),
            is_unfinished::<P>(clock),
            is_listed(tables),
            self.work::<P>(&P::number_after("s.checkpoint", " "), "s.settled_at"),
            as_of.unwrap_or_default(),
            if self.is_idle { &is_idle } else { "" },
            is_range.map(|test| format!(" AND s.backlog {test}")).unwrap_or_default()
        )
    }
}

/// The number of units. A range counts as its occurrences.
pub(crate) fn total<P: Sql>(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<P, u64> {
    let sum = P::to_integer("COALESCE(SUM(s.backlog + 1), 0)");
    let sql = format!("SELECT {sum} AS n FROM {}", filter.rows::<P>(tables, clock));
    Select { sql, decode: |row| row.count("n") }
}

pub(crate) fn page<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    after: Option<&[String; 3]>,
    limit: usize,
) -> Select<P, UnfinishedRow> {
    let Job { outcome, health, .. } = health::of_job::<P>(clock);
    let heir = health::heir::<P>(tables);
    let after = after.map(|position| {
        let [lease, job, unit] = position.each_ref().map(|part| P::key(part));
        format!(
            " AND s.lease_name >= {lease} \
             AND (s.lease_name, s.job, s.unit) > ({lease}, {job}, {unit})"
        )
    });
    let sql = format!(
        "SELECT {}, {}, {outcome} AS outcome, {health} AS health, {} AS obstacle, \
            {heir} AS heir FROM {}{} ORDER BY s.lease_name, s.job, s.unit LIMIT {limit}",
        columns("s", "lease_name job unit revision updated_at work_key attempts"),
        columns("s", "schedule checkpoint settled_at backlog given_up skipped"),
        health::work_obstacle::<P>(tables, clock, &heir),
        filter.rows::<P>(tables, clock),
        after.unwrap_or_default()
    );
    Select {
        sql,
        decode: |row| {
            let unit = row.text("unit")?;
            let (key, owed, obstacle) = match Unit::parse(&unit) {
                Unit::Work(key) => (key, None, health::decode_obstacle(row)?),
                Unit::Request(_) => (row.text("work_key")?, None, Some(Obstacle::Once)),
                _ => (row.text("given_up")?, Some(decode(row)?), health::decode_obstacle(row)?),
            };
            Ok(UnfinishedRow {
                position: [row.text("lease_name")?, row.text("job")?, unit],
                revision: row.text("revision")?,
                updated_at: row.int("updated_at")?,
                key,
                attempts: row.count("attempts")?,
                error: row.opt_text("outcome")?,
                is_given_up: health::decode(row)? == Health::GivenUp,
                heir: row.text("heir")?,
                obstacle,
                has_steps: row.opt_text("schedule")?.as_deref() == Some(HAS_STEPS),
                owed,
            })
        },
    }
}

/// What one revision of a state row dismisses.
pub(crate) enum Dismissal<'a> {
    /// It does nothing if a run has started since the lease had `token`.
    Periods {
        change: Box<Change>,
        token: Option<i64>,
        /// The first and the last key of each.
        parts: Vec<(String, String)>,
        /// The job that would retry them.
        heir: &'a str,
    },
    /// It does nothing if the work was attempted again since it was read. For a request, any run
    /// since the lease had `token` counts.
    Work { row: &'a UnfinishedRow, token: Option<i64> },
}

/// Each dismissal has its history entries, of which the first names the revision, and those of its
/// keys that have steps. `heirs` has the lease, job and key of each schedule that takes over steps.
/// Returns the IDs of the first entries whose dismissal has taken effect.
pub(crate) fn dismiss<P: Sql>(
    tables: &Tables,
    dismissals: &[(Dismissal<'_>, Vec<Action>, Vec<String>)],
    heirs: &[[String; 3]],
) -> Write<P, String> {
    let (state, history, mut sql) = (tables.state(), tables.history(), List::default());
    for (dismissal, actions, with_steps) in dismissals {
        let Some(first) = actions.first() else { continue };
        let (scope, id) = (first.scope::<P>(), P::key(&first.id));
        let outdate = |unit: &str, token: &Option<i64>| {
            let (Action { lease, job, .. }, revision) = (first, Uuid::new_v4().to_string());
            let values =
                values!(lease: lease, job: job, unit: unit, token: token, revision: revision);
            List::of(&[AWAIT_ACQUIRE, OUTDATE], &values)
        };
        // The dismissed row, and the keys and the other job of the requests to delete.
        let (unit, requests) = match dismissal {
            Dismissal::Periods { change, token, parts, heir } => {
                sql = sql.then(outdate("schedule", token)).then(change.list(&first.id, "", None));
                ("schedule", Some((parts.clone(), *heir)))
            }
            Dismissal::Work { row, token } => {
                let UnfinishedRow { position: [lease, job, unit], revision, key, heir, .. } = row;
                let is_request = matches!(Unit::parse(unit), Unit::Request(_));
                if is_request {
                    sql = sql.then(outdate(unit, token));
                }
                let values = values!(
                    lease: lease, job: job, unit: unit, revision: first.id, planned_from: revision,
                );
                sql = sql.and(&[DISMISS_WORK], &values);
                (&**unit, is_request.then(|| (vec![(key.clone(), key.clone())], &**heir)))
            }
        };
        let is_stored = format!("EXISTS (SELECT 1 FROM {state} WHERE {scope} AND revision = {id})");
        for action in actions {
            sql = sql.and_text(format!("{} AND {is_stored}", action.insert::<P>(tables, None)));
        }
        let entry = format!("FROM {history} WHERE {scope} AND fence_token = 0 AND id = {id}");
        let lease = P::key(first.lease.as_str());
        let delete_requests = |which: String| {
            let rows = format!("lease_name = {lease} AND {which} AND EXISTS (SELECT 1 {entry})");
            let attempts = format!("unit LIKE 'request/%' AND revision <> {id}");
            List::text(first.insert_cancelled::<P>(tables, &rows))
                .and_text(format!("DELETE FROM {state} WHERE {rows} AND {attempts}"))
                .and_text(format!("DELETE FROM {} WHERE {rows}", tables.requests()))
        };
        if let Some((parts, heir)) = &requests {
            let [job, heir] = [first.job.as_deref().unwrap_or_default(), heir].map(P::key);
            let which = format!("job IN ({job}, {heir}) AND ({})", has_key_in::<P>(parts));
            sql = sql.then(delete_requests(which));
        }
        if let (Dismissal::Work { row, .. }, Unit::Request(_)) = (dismissal, Unit::parse(unit)) {
            let values = values!(
                lease: first.lease, job: first.job, key: row.key, action: first.id,
                revision: Uuid::new_v4().to_string(),
            );
            sql = sql.and(&[DISMISS_GIVEN_UP], &values);
        }
        for key in with_steps {
            let values = values!(
                lease: first.lease, job: first.job, unit: unit, revision: first.id, key: key,
            );
            sql = sql.and(&[HAND_OVER, FORGET_CLOSED], &values);
            // Steps belong to the lease, so a request under any job's name would repeat them.
            if requests.is_some() {
                let (steps, key) = (tables.steps(), P::key(key));
                sql = sql.then(delete_requests(format!(
                    "work_key = {key} AND NOT EXISTS (SELECT 1 FROM {steps} r \
                     WHERE r.lease_name = {lease} AND r.work_key = {key})"
                )));
            }
        }
        sql = sql.and_text(format!("SELECT id AS recorded {entry}"));
    }
    for [lease, job, key] in heirs {
        let values = values!(
            lease: lease, job: job, revision: Uuid::new_v4().to_string(), rules: RULES,
            lines: steps_line(key) + RULES,
        );
        sql = sql.and(&[HAND_OVER_PERIOD], &values);
    }
    // PostgreSQL's durable transaction returns a row of its own.
    Write { sql: sql.durable(true), decode: |row| Ok(row.text("recorded").unwrap_or_default()) }
}

fn has_key_in<P: Sql>(parts: &[(String, String)]) -> String {
    let (single, ranges): (Vec<_>, Vec<_>) = parts.iter().partition(|it| it.0 == it.1);
    let single = Vec::from_iter(single.into_iter().map(|it| it.0.clone()).chain([String::new()]));
    let ranges = ranges
        .into_iter()
        .map(|it| format!(" OR work_key BETWEEN {} AND {}", P::key(&it.0), P::key(&it.1)));
    format!("work_key IN ({}){}", keys::<P>(&single), String::from_iter(ranges))
}
