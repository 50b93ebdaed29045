//! Pages of leases. A lease exists if it has a lease row or a schedule.

use std::iter::once;

use super::{
    Row, Select, Syntax, Tables, any_of, by_key, delays,
    health::{self, Clock, IS_REMOVED, IS_RETIRED, Work, is_shown},
    join, keys, starts_with, up_to_prefix,
};
use crate::{
    base::model::{
        pauses::RULE,
        status_names::{Health, Obstacle},
    },
    db::{Dialect, LeaseRow},
    work::{
        plan::{
            effects::Unit,
            phase::Phase,
            rows::{ScheduleRow, WorkRow},
        },
        sql::Columns,
    },
};

/// How many schedules, and how many other units of work, are listed for a lease.
pub(crate) const JOBS_LISTED: usize = 20;

/// On MySQL, an acquire that did not succeed leaves a row with token 0. The pause of a job has a
/// row that is no lease.
pub(super) fn is_used(dialect: Dialect) -> String {
    let is_rule = starts_with(dialect, dialect.lease_key(), RULE);
    format!("((l.fence_token > 0 OR l.paused IS NOT NULL) AND NOT ({is_rule}))")
}

/// The names and reasons for [`Pauses`](crate::base::model::pauses::Pauses).
pub(crate) fn pauses(tables: &Tables) -> Select<(String, String)> {
    let dialect = tables.dialect;
    let sql = format!(
        "SELECT l.lease_name AS name, {} AS reason FROM {} l WHERE {} AND l.paused IS NOT NULL",
        dialect.bytewise("l.paused"),
        tables.leases(),
        starts_with(dialect, dialect.lease_key(), RULE)
    );
    Select { sql, decode: |row| Ok((row.text("name")?, row.text("reason")?)) }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NameFilter {
    pub(crate) prefix: String,
    pub(crate) search: String,
    pub(crate) lease: Option<String>,
    pub(crate) with_job: Option<String>,
    pub(crate) is_paused: bool,
    pub(crate) is_held: bool,
    pub(crate) has_retired_job: bool,
}

impl NameFilter {
    pub(super) fn on(
        &self,
        tables: &Tables,
        clock: &Clock,
        column: &str,
        after: Option<&str>,
    ) -> String {
        let dialect = tables.dialect;
        // Of two lower bounds, SQLite would seek to only one.
        let mut sql = match after.filter(|after| **after >= *self.prefix) {
            Some(after) => format!("{column} > {}", dialect.key(after)),
            None if self.prefix.is_empty() => "1 = 1".to_owned(),
            None => format!("{column} >= {}", dialect.key(&self.prefix)),
        };
        sql += &up_to_prefix(dialect, column, &self.prefix);
        if !self.search.is_empty() {
            sql += &format!(" AND {}", dialect.contains(column, &self.search));
        }
        sql.extend(
            self.lease.iter().map(|lease| format!(" AND {column} = {}", dialect.key(lease))),
        );
        let (schedules, work) = (tables.schedules(), tables.work());
        let mut sets = Vec::new();
        if self.is_paused && clock.pauses.of_all().is_none() {
            sql += &format!(" AND {}", has_pause(tables, clock, column));
        }
        sets.extend(self.with_job.as_deref().map(|it| dialect.key(it)).map(|job| {
            format!(
                "SELECT lease_name FROM {} WHERE is_shared IN (0, 1) AND job = {job} \
                 UNION SELECT w.lease_name FROM {work} w{} \
                    WHERE w.schedule_id IS NULL AND w.job = {job} AND {}",
                tables.names(),
                health::lease_of(tables, "w"),
                is_shown(tables)
            )
        }));
        if self.is_held {
            let is_held = health::is_held(dialect, clock);
            sets.push(format!("SELECT lease_name FROM {} l WHERE {is_held}", tables.leases()));
        }
        sets.extend(
            self.has_retired_job
                .then(|| format!("SELECT lease_name FROM {schedules} s WHERE {IS_REMOVED}")),
        );
        sql.extend(
            sets.iter().map(|set| format!(" AND {column} IN (SELECT lease_name FROM ({set}) p)")),
        );
        sql
    }

    /// The matching lease rows, to follow `FROM`.
    pub(super) fn leases(&self, tables: &Tables, clock: &Clock, after: Option<&str>) -> String {
        self.leases_with(tables, clock, "", after)
    }

    /// The same with a `join`.
    pub(super) fn leases_with(
        &self,
        tables: &Tables,
        clock: &Clock,
        join: &str,
        after: Option<&str>,
    ) -> String {
        let dialect = tables.dialect;
        let leases = by_key(dialect, tables.leases(), "l");
        let matches = self.on(tables, clock, dialect.lease_key(), after);
        format!("{leases}{join} WHERE {} AND {matches}", is_used(dialect))
    }
}

/// Whether the lease in `column` is paused or has a paused job. That is the lease's key, or else a
/// column of a schedule or a work row.
fn has_pause(tables: &Tables, clock: &Clock, column: &str) -> String {
    let leases = tables.leases();
    let is_in = |names: String| format!("{column} IN (SELECT lease_name FROM ({names}) p)");
    let of_jobs = with_paused_job(tables, clock);
    let of_leases = if column != tables.dialect.lease_key() {
        // This reads no finished leases.
        format!(
            "SELECT j.lease_name AS lease_name \
             FROM (SELECT lease_name FROM {} UNION SELECT DISTINCT lease_name FROM {}) j WHERE \
                (SELECT o.paused FROM {leases} o WHERE o.lease_name = j.lease_name) IS NOT NULL",
            tables.schedules(),
            tables.work()
        )
    } else if tables.dialect.syntax() == Syntax::MySql {
        // With a subquery for the paused rows, MySQL would read all leases twice.
        return any_of(once("l.paused IS NOT NULL".to_owned()).chain(of_jobs.map(is_in)));
    } else {
        format!("SELECT lease_name FROM {leases} WHERE paused IS NOT NULL")
    };
    is_in(Vec::from_iter(once(of_leases).chain(of_jobs)).join(" UNION "))
}

/// A query of the leases on which a job is paused by its name. `None` if no job is.
pub(super) fn with_paused_job(tables: &Tables, clock: &Clock) -> Option<String> {
    if clock.pauses.is_empty() {
        return None;
    }
    Some(format!(
        "SELECT lease_name FROM {} s WHERE NOT {IS_RETIRED} AND {} IS NOT NULL \
         UNION SELECT lease_name FROM {} w WHERE schedule_id IS NULL AND {} IS NOT NULL",
        tables.schedules(),
        health::paused_name(tables, clock, "s"),
        tables.work(),
        health::paused_name(tables, clock, "w")
    ))
}

/// Names in byte order.
pub(crate) fn names(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
    after: Option<&str>,
    limit: usize,
) -> Select<(Option<Health>, String)> {
    let (key, leases) = (tables.dialect.lease_key(), filter.leases(tables, clock, after));
    let mut sql = format!("SELECT {key} AS name FROM {leases} ORDER BY 1 LIMIT {limit}");
    sql = format!(
        "SELECT a.name AS name FROM ({sql}) a UNION SELECT b.name FROM \
         (SELECT DISTINCT s.lease_name AS name FROM {} s WHERE {} ORDER BY 1 LIMIT {limit}) b \
         ORDER BY 1 LIMIT {limit}",
        tables.schedules(),
        filter.on(tables, clock, "s.lease_name", after)
    );
    Select { sql, decode: |row| Ok((None, row.text("name")?)) }
}

pub(crate) fn leases(
    tables: &Tables,
    clock: &Clock,
    names: &[String],
) -> Select<(Health, LeaseRow)> {
    let dialect = tables.dialect;
    let bytewise = |column: &str| dialect.bytewise(column);
    let micros = |column: &str| dialect.micros(column);
    let each = |names: &str, suffix: &str, read: &dyn Fn(&str) -> String| {
        join(names.split(' ').map(|name| format!("{} AS {name}{suffix}", read(name))))
    };
    let sql = format!(
        "SELECT {} AS health, {} - {} AS remaining_us, fence_token, {}, {} FROM {} l \
         WHERE l.lease_name IN ({}) AND {}",
        health::of_lease(tables, clock),
        dialect.micros("leased_until"),
        clock.now,
        each("lease_name owner_token holder progress outcome paused", "", &bytewise),
        each("leased_until acquired_at renewed_at ended_at succeeded_at", "_us", &micros),
        tables.leases(),
        keys(dialect, names),
        is_used(dialect)
    );
    Select { sql, decode: |row| Ok((health::decode(row)?, LeaseRow::decode(row)?)) }
}

/// A row, with what its lease and the pauses imply.
pub(crate) struct Judged<T> {
    pub(crate) row: T,
    pub(crate) health: Health,
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) paused_name: Option<String>,
}

fn judged<T: Columns>(row: &Row) -> sqlx::Result<Judged<T>> {
    let (health, obstacle) = (health::decode(row)?, health::decode_obstacle(row)?);
    Ok(Judged { row: T::decode(row)?, health, obstacle, paused_name: row.opt_text("paused_name")? })
}

pub(crate) fn schedules(
    tables: &Tables,
    clock: &Clock,
    names: &[String],
) -> Select<Judged<ScheduleRow>> {
    let sql = format!(
        "SELECT {}, {} AS health, {} AS obstacle, {} AS paused_name, {} AS start_delay FROM {} \
         WHERE s.lease_name IN ({})",
        ScheduleRow::selected(),
        health::of_schedule(tables, clock),
        health::schedule_obstacle(tables, clock),
        health::paused_name(tables, clock, "s"),
        tables.dialect.to_integer(delays::length(clock)),
        health::schedules(tables, clock),
        keys(tables.dialect, names)
    );
    Select { sql, decode: judged }
}

pub(crate) struct ShownWork {
    pub(crate) work: Judged<WorkRow>,
    pub(crate) outcome: Option<String>,
    pub(crate) retry_at: Option<i64>,
    pub(crate) is_running: bool,
    pub(crate) is_hung: bool,
    pub(crate) is_stalled: bool,
    pub(crate) is_exhausted: bool,
    pub(crate) is_listed: bool,
    pub(crate) is_delayed: bool,
    pub(crate) is_latest: bool,
    pub(crate) waits_until: Option<i64>,
    /// It has an entry of its own. Otherwise its schedule's entry describes it.
    pub(crate) is_apart: bool,
    /// How many such rows the lease has, returned or not.
    pub(crate) of_lease: u64,
}

impl ShownWork {
    pub(crate) fn unit(&self) -> Unit<'_> {
        let row = &self.work.row;
        let phase = if self.is_running { Phase::Running } else { row.phase() };
        let &Self { is_listed, is_delayed, waits_until, is_latest, .. } = self;
        Unit { row, phase, is_listed, is_delayed, waits_until, is_latest }
    }
}

/// The work that the leases' schedules try, and the most urgent of their other work.
pub(crate) fn work(tables: &Tables, clock: &Clock, names: &[String]) -> Select<ShownWork> {
    let dialect = tables.dialect;
    let Work {
        is_running,
        is_hung,
        is_stalled,
        is_exhausted,
        is_listed,
        is_delayed,
        outcome,
        retry_at,
        health,
        ..
    } = health::of_work(tables, clock);
    let is_apart = format!(
        "{is_listed} OR w.schedule_id IS NULL \
         OR w.ordinal IS NULL AND w.kind <> 'continuous' AND w.state <> 'dropped' \
         AND w.attempts > 0"
    );
    let flags = [
        ("is_running", &is_running),
        ("is_hung", &is_hung),
        ("is_stalled", &is_stalled),
        ("is_exhausted", &is_exhausted),
        ("is_listed", &is_listed),
        ("is_delayed", &is_delayed),
        ("is_apart", &is_apart),
        ("is_latest", &delays::is_latest_due(tables, clock)),
    ];
    let flags = join(
        flags.iter().map(|(name, test)| format!("CASE WHEN {test} THEN 1 ELSE 0 END AS {name}")),
    );
    let sql = format!(
        "SELECT * FROM (SELECT j.*, COUNT(*) OVER ({part}) AS of_lease, \
            ROW_NUMBER() OVER ({part} ORDER BY j.health, j.is_latest DESC, j.w_work_key) AS place \
            FROM (SELECT {}, {health} AS health, {} AS obstacle, {} AS paused_name, \
                {outcome} AS outcome, {retry_at} AS retry_at, {flags}, \
                {} AS waits_until \
                FROM {} WHERE w.lease_name IN ({}) AND {}) j) r \
         WHERE r.is_apart = 0 OR r.place <= {JOBS_LISTED} ORDER BY r.w_job, r.w_work_key",
        WorkRow::selected(),
        health::work_obstacle(tables, clock),
        health::paused_name(tables, clock, "w"),
        dialect.to_integer(&delays::waits_until(clock)),
        health::work(tables, clock),
        keys(dialect, names),
        is_shown(tables),
        part = "PARTITION BY j.w_lease_name, j.is_apart"
    );
    Select {
        sql,
        decode: |row| {
            Ok(ShownWork {
                work: judged(row)?,
                outcome: row.opt_text("outcome")?,
                retry_at: row.opt_int("retry_at")?,
                is_running: row.int("is_running")? != 0,
                is_hung: row.int("is_hung")? != 0,
                is_stalled: row.int("is_stalled")? != 0,
                is_exhausted: row.int("is_exhausted")? != 0,
                is_listed: row.int("is_listed")? != 0,
                is_delayed: row.int("is_delayed")? != 0,
                is_latest: row.int("is_latest")? != 0,
                waits_until: row.opt_int("waits_until")?,
                is_apart: row.int("is_apart")? != 0,
                of_lease: row.count("of_lease")?,
            })
        },
    }
}
