//! Pages and counts of unfinished work, and of its pending retries.

use super::{
    Select, Syntax, Tables,
    health::{self, Clock, Work, is_not_done, is_shown},
    starts_with,
    status::NameFilter,
};
use crate::{
    base::model::status_names::{Obstacle, UnfinishedCause},
    db::Dialect,
    work::{plan::rows::WorkRow, sql::Columns},
};

/// The job of `w` has returned after `retire`. A replica of 0.3 revives a job without giving such
/// periods the cause `while_retired`, so the list does that.
const IS_FROM_ABSENCE: &str =
    "w.cause = 'retired' AND w.attempts = 0 AND w.period_end < s.resumed_at";

/// A range that may have a matching occurrence matches as a whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) names: NameFilter,
    pub(crate) job: Option<String>,
    /// Leaves out the leases that belong to no job.
    pub(crate) needs_job_name: bool,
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
    /// Adds cancelled work, dismissed work with steps, and work that waits for a delay, if the
    /// filter names its lease and its whole key.
    pub(crate) with_dismissed: bool,
    /// Adds required work that is failing.
    pub(crate) with_failing: bool,
}

/// A row's lease and work key.
pub(crate) type Position = [String; 2];

pub(crate) struct UnfinishedRow {
    pub(crate) work: WorkRow,
    pub(crate) cause: UnfinishedCause,
    pub(crate) error: Option<String>,
    pub(crate) obstacle: Option<Obstacle>,
    /// Its backoff or its postponement has not ended yet.
    pub(crate) is_delayed: bool,
}

impl UnfinishedRow {
    pub(crate) fn position(&self) -> Position {
        [self.work.lease_name.clone(), self.work.work_key.clone()]
    }
}

impl Filter {
    /// The lease and the whole key, if the filter has both.
    pub(crate) fn unit(&self) -> Option<(&String, &String)> {
        self.names.lease.as_ref().zip(self.key.as_ref())
    }

    /// Whether it has a key or a time.
    pub(crate) fn selects_work(&self) -> bool {
        self.key.is_some() || self.key_prefix.is_some() || self.at.is_some()
    }

    /// The text that selects one unit in further states, if it is that unit's whole key.
    pub(crate) fn named_key(&self) -> Option<&String> {
        let key = self.key.as_ref().or(self.key_prefix.as_ref());
        key.filter(|_| self.with_dismissed && self.names.lease.is_some())
    }

    /// Tests the lease and the job of `row`, which is `s`, `w` or a name. Any name of the job
    /// matches.
    pub(super) fn scope(&self, tables: &Tables, clock: &Clock, row: &str) -> String {
        let leases = self.names.on(tables, clock, &format!("{row}.lease_name"), None);
        match &self.job {
            Some(_) => format!(
                "{leases} AND {} IS NOT NULL",
                health::name_among(tables, row, self.job.iter())
            ),
            None => leases,
        }
    }

    /// Further conditions on the key and the period of `w`.
    pub(super) fn work(&self, dialect: Dialect) -> String {
        let key = self.key.iter().map(|key| format!("w.work_key = {}", dialect.key(key)));
        let prefix = self.key_prefix.iter().map(|it| starts_with(dialect, "w.work_key", it));
        let keys = key.chain(prefix).map(|test| format!(" AND (w.units > 1 OR {test})"));
        let at = self.at.map(|at| format!(" AND w.period_end > {at} AND w.period_start <= {at}"));
        keys.chain(at).collect()
    }

    /// Whether `w` is selected only because of `with_failing`.
    pub(super) fn is_failing(&self, tables: &Tables, clock: &Clock) -> String {
        if !self.with_failing {
            return "1 = 0".to_owned();
        }
        let Work { is_retriable, is_delayed, .. } = health::of_work(tables, clock);
        match self.named_key() {
            Some(key) => {
                format!(
                    "({is_retriable} AND NOT (w.work_key = {} AND {is_delayed}))",
                    tables.dialect.key(key)
                )
            }
            None => is_retriable,
        }
    }

    /// The selected work, to follow `FROM`.
    pub(super) fn rows(&self, tables: &Tables, clock: &Clock) -> String {
        let Work { mut is_listed, is_delayed, .. } = health::of_work(tables, clock);
        if self.with_failing {
            is_listed = format!("({is_listed} OR {})", self.is_failing(tables, clock));
        }
        let mut is_selected = format!("{is_listed} AND {}", is_shown(tables));
        if let Some(key) = self.named_key() {
            is_selected = format!(
                "({is_selected} OR w.work_key = {} AND {} \
                    AND (w.state = 'dismissed' AND (w.has_steps = 1 OR w.cause = 'cancelled') \
                        OR {is_delayed} AND w.kind IN ('once', 'occurrence', 'extra')))",
                tables.dialect.key(key),
                is_not_done(tables)
            );
        }
        self.rows_where(tables, clock, &is_selected)
    }

    /// The work that passes the filters and this test, to follow `FROM`.
    pub(super) fn rows_where(&self, tables: &Tables, clock: &Clock, is_selected: &str) -> String {
        let is_running = health::of_work(tables, clock).is_running;
        // A scheduler tries failing work anyway, and each attempt changes its time.
        let as_of = self.as_of.map(|time| match self.with_failing {
            true => format!(" AND (w.updated_at <= {time} OR {})", self.is_failing(tables, clock)),
            false => format!(" AND w.updated_at <= {time}"),
        });
        let is_range =
            self.is_range.map(|it| if it { " AND w.units > 1" } else { " AND w.units <= 1" });
        format!(
            "{} WHERE {} AND {is_selected}{}{}{}{}",
            health::work(tables, clock),
            self.scope(tables, clock, "w"),
            self.work(tables.dialect),
            as_of.unwrap_or_default(),
            if self.is_idle { format!(" AND NOT {is_running}") } else { String::new() },
            is_range.unwrap_or_default()
        )
    }
}

/// The number of units. A range counts as its occurrences.
pub(crate) fn total(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<u64> {
    let sum = tables.dialect.to_integer("COALESCE(SUM(w.units), 0)");
    let sql = format!("SELECT {sum} AS n FROM {}", filter.rows(tables, clock));
    Select { sql, decode: |row| row.count("n") }
}

/// A row if the selected leases have had work with the filter's key or time, in any state. Ranges
/// are left to [`ranges`]. A completion record has no period, so the schedules supply its time.
pub(crate) fn find_work(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<()> {
    let dialect = tables.dialect;
    let (scope, work) = (filter.scope(tables, clock, "w"), filter.work(dialect));
    let open = format!("SELECT 1 FROM {} w WHERE {scope} AND w.units <= 1{work}", tables.work());
    let key = filter.key.iter().map(|key| format!("d.work_key = {}", dialect.key(key)));
    let prefix = filter.key_prefix.iter().map(|it| starts_with(dialect, "d.work_key", it));
    let mut leases = filter.names.on(tables, clock, "d.lease_name", None);
    if filter.job.is_some() {
        // A record has no job either. On a lease without a schedule, it may be of any job.
        let of_lease =
            format!("SELECT 1 FROM {} s WHERE s.lease_name = d.lease_name", tables.schedules());
        let of_job = filter.scope(tables, clock, "s");
        leases += &format!(" AND (EXISTS ({of_lease} AND {of_job}) OR NOT EXISTS ({of_lease}))");
    }
    let done = key.chain(prefix).map(|test| {
        format!("EXISTS (SELECT 1 FROM {} d WHERE {leases} AND {test})", tables.done())
    });
    let assigned = filter.at.map(|at| {
        format!(
            "EXISTS (SELECT 1 FROM {} s WHERE {} AND s.assigned_until > {at} \
                AND (s.span_start <= {at} OR COALESCE(s.registered_at, 0) <= {at}))",
            tables.schedules(),
            filter.scope(tables, clock, "s")
        )
    });
    let past = Vec::from_iter(done.chain(assigned).chain(["1 = 1".to_owned()])).join(" AND ");
    let sql = format!("SELECT 1 FROM (SELECT 1 AS one) one WHERE EXISTS ({open}) OR {past}");
    Select { sql, decode: |_| Ok(()) }
}

/// Up to `limit` ranges of occurrences that may match, also dismissed ones.
pub(crate) fn ranges(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Select<WorkRow> {
    let sql = format!(
        "SELECT {} FROM {} w WHERE {} AND w.units > 1{} LIMIT {limit}",
        WorkRow::selected(),
        tables.work(),
        filter.scope(tables, clock, "w"),
        filter.work(tables.dialect)
    );
    Select { sql, decode: WorkRow::decode }
}

/// A further condition, that `w` comes after this position. An index seeks to a key within a lease
/// only for one form of it, which depends on the database.
pub(super) fn following(dialect: Dialect, filter: &Filter, position: Option<&Position>) -> String {
    let Some(position) = position else { return String::new() };
    let [lease, key] = position.each_ref().map(|part| dialect.key(part));
    match dialect.syntax() {
        _ if filter.names.lease.as_ref() == Some(&position[0]) => {
            format!(" AND w.work_key > {key}")
        }
        Syntax::MySql => {
            format!(
                " AND (w.lease_name > {lease} OR w.lease_name = {lease} AND w.work_key > {key})"
            )
        }
        _ => format!(" AND (w.lease_name, w.work_key) > ({lease}, {key})"),
    }
}

pub(crate) fn page(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    after: Option<&Position>,
    limit: usize,
) -> Select<UnfinishedRow> {
    let Work { outcome, last_error, is_delayed, is_listed, .. } = health::of_work(tables, clock);
    let is_failing = filter.is_failing(tables, clock);
    let sql = format!(
        "SELECT {}, CASE WHEN {is_failing} THEN {last_error} ELSE {outcome} END AS outcome, \
            {} AS obstacle, \
            CASE WHEN {is_delayed} THEN 1 ELSE 0 END AS is_delayed, \
            CASE WHEN {is_listed} THEN 1 ELSE 0 END AS is_listed, \
            CASE WHEN {is_failing} THEN 1 ELSE 0 END AS is_failing, \
            CASE WHEN {IS_FROM_ABSENCE} THEN 1 ELSE 0 END AS is_from_absence FROM {}{} \
         ORDER BY w.lease_name, w.work_key LIMIT {limit}",
        WorkRow::selected(),
        health::work_obstacle(tables, clock),
        filter.rows(tables, clock),
        following(tables.dialect, filter, after)
    );
    Select {
        sql,
        decode: |row| {
            let (work, obstacle) = (WorkRow::decode(row)?, health::decode_obstacle(row)?);
            let is_delayed = row.int("is_delayed")? != 0;
            let cause = match work.cause {
                _ if row.int("is_failing")? != 0 => UnfinishedCause::Failing,
                _ if is_delayed && row.int("is_listed")? == 0 => UnfinishedCause::Waiting,
                _ if row.int("is_from_absence")? != 0 => UnfinishedCause::WhileRetired,
                Some(cause) => cause,
                None if work.is_exhausted(work.max_attempts) => UnfinishedCause::GivenUp,
                None => UnfinishedCause::NotRetried,
            };
            Ok(UnfinishedRow { work, cause, error: row.opt_text("outcome")?, obstacle, is_delayed })
        },
    }
}

/// The number of pending retries, of those with an obstacle, and of those that are running or wait
/// for their backoff. `with_unlisted` includes the retries of work that is not unfinished.
pub(crate) fn pending_retries(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    with_unlisted: bool,
) -> Select<[u64; 3]> {
    let dialect = tables.dialect;
    let Work { is_running, is_delayed, .. } = health::of_work(tables, clock);
    let is_retry = match filter.named_key() {
        Some(key) => format!("w.work_key = {}", dialect.key(key)),
        None if with_unlisted => "w.request_kind = 'retry'".to_owned(),
        None => "w.request_kind = 'retry' AND w.cause IS NOT NULL".to_owned(),
    };
    let sql = format!(
        "SELECT COUNT(*) AS pending, COUNT(NULLIF({}, -1)) AS blocked, \
            COUNT(CASE WHEN {is_running} OR {is_delayed} THEN 1 END) AS active \
         FROM {} WHERE w.request_id IS NOT NULL \
            AND (w.required = 1 AND w.cause IS NOT NULL OR {is_retry}) AND {}{} AND {}",
        health::work_obstacle(tables, clock),
        health::work(tables, clock),
        filter.scope(tables, clock, "w"),
        filter.work(dialect),
        is_not_done(tables)
    );
    Select {
        sql,
        decode: |row| Ok([row.count("pending")?, row.count("blocked")?, row.count("active")?]),
    }
}
