//! Retires a batch of jobs with a few statements.

use super::{
    Select, Tables, Write,
    actions::{self, Action},
    any_of, delays,
    health::{self, Clock, IS_REMOVED, is_shown},
    join, keys,
    unfinished::Filter,
};
use crate::{
    base::model::lease::LeaseName,
    db::List,
    work::{
        plan::rows::{ScheduleRow, new_version},
        sql::Columns,
    },
};

/// The leases and jobs that `retire` would change, in order. A job's former names are not among
/// them.
pub(crate) fn unretired(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    (lease, job): &(String, String),
    limit: usize,
) -> Select<(String, String)> {
    let dialect = tables.dialect;
    let (lease, job) = (dialect.key(lease), dialect.key(job));
    let page = |row: &str, from: String, test: &str| {
        let name =
            filter.job.as_ref().map(|name| format!(" AND {row}.job = {}", dialect.key(name)));
        format!(
            "SELECT * FROM (SELECT DISTINCT {row}.lease_name AS lease_name, {row}.job AS job \
             FROM {from} WHERE {}{} AND {test} AND {row}.lease_name >= {lease} \
             AND ({row}.lease_name > {lease} OR {row}.job > {job}) \
             ORDER BY 1, 2 LIMIT {limit}) {row}",
            filter.names.on(tables, clock, &format!("{row}.lease_name"), None),
            name.unwrap_or_default()
        )
    };
    let is_optional = format!("w.schedule_id IS NULL AND w.required = 0 AND {}", is_shown(tables));
    let sql = format!(
        "{} UNION {} ORDER BY 1, 2 LIMIT {limit}",
        page("s", format!("{} s", tables.schedules()), &format!("NOT {IS_REMOVED}")),
        page("w", health::work(tables, clock), &is_optional)
    );
    Select { sql, decode: |row| Ok((row.text("lease_name")?, row.text("job")?)) }
}

pub(crate) fn schedules(tables: &Tables, clock: &Clock, leases: &[String]) -> Select<ScheduleRow> {
    let sql = format!(
        "SELECT {}, {} AS start_delay FROM {} s{} WHERE s.lease_name IN ({})",
        ScheduleRow::selected(),
        tables.dialect.to_integer(delays::length(clock)),
        tables.schedules(),
        delays::join(tables, clock),
        keys(tables.dialect, leases)
    );
    Select { sql, decode: ScheduleRow::decode }
}

/// What one transaction retires.
pub(crate) struct Retirement<'a> {
    /// Each selects a lease, and a job or all its jobs.
    pub(crate) actions: &'a [Action],
    /// The schedules of those jobs, as they were read. Their work is no longer tried.
    pub(crate) schedules: &'a [ScheduleRow],
    /// The `schedule_id` of those among them that stay monitored.
    pub(crate) spared: &'a [i64],
    /// The job's name, if it is retired on all its leases.
    pub(crate) name: Option<&'a str>,
    /// Required `once` work stays listed. It always does if it has steps.
    pub(crate) keeps_required: bool,
    /// When the operator's form was opened. What has changed since then stays as it is.
    pub(crate) shown_at: Option<i64>,
}

/// The leases on which what the retirement would close has changed after a time.
pub(crate) fn changed_since(tables: &Tables, it: &Retirement<'_>, time: i64) -> Select<String> {
    let is_selected = it.is_selected(tables);
    let spared = join(it.spared.iter().chain(&[0]).map(i64::to_string));
    let sql = format!(
        "SELECT lease_name FROM {} WHERE {is_selected} AND updated_at > {time} \
            AND schedule_id NOT IN ({spared}) \
         UNION SELECT lease_name FROM {} WHERE {is_selected} AND NOT {} \
            AND (schedule_id IS NOT NULL OR NOT {})",
        tables.schedules(),
        tables.work(),
        is_older_than(time),
        it.is_kept()
    );
    Select { sql, decode: |row| row.text("lease_name") }
}

/// Tests a work row. A change of a schedule's work shows in that schedule's row.
fn is_older_than(time: i64) -> String {
    format!(
        "(COALESCE(requested_at, 0) <= {time} \
         AND (schedule_id IS NOT NULL OR updated_at <= {time}))"
    )
}

/// Returns the lease and the ID of each schedule that was still as it had been read. It is safe to
/// repeat with the same actions.
pub(crate) fn retire(
    tables: &Tables,
    clock: &Clock,
    it: &Retirement<'_>,
) -> Write<Option<(String, i64)>> {
    let dialect = tables.dialect;
    let (now, until, work) = (clock.now, dialect.micros("leased_until"), tables.work());
    let leases = join(it.actions.iter().map(|action| dialect.key(action.lease.as_str())));
    let is_selected = it.is_selected(tables);
    let is_kept = it.is_kept();
    // Another job's failure, or that of work which stays listed, may be only in the lease's row.
    let mut is_own = format!(
        " AND owner_token NOT IN (SELECT owner_token FROM {work} WHERE lease_name IN ({leases}) \
         AND owner_token IS NOT NULL AND ({is_kept} OR NOT {is_selected}))"
    );
    let mut is_shown = String::new();
    if let Some(time) = it.shown_at {
        is_own += &format!(" AND {} <= {time}", dialect.micros("acquired_at"));
        is_shown = format!(" AND {}", is_older_than(time));
    }
    // In the order in which a run locks the rows.
    let mut sql = List::text(format!(
        "UPDATE {}{} SET outcome = 'retired', \
            ended_at = CASE WHEN {until} > 0 THEN leased_until ELSE ended_at END \
         WHERE lease_name IN ({leases}) AND {until} <= {now} AND {}{is_own}",
        tables.leases(),
        dialect.force_index("PRIMARY"),
        health::has_failed(dialect, "", now),
    ));
    let version = new_version();
    let is_idle = format!(
        "(state <> 'running' OR owner_token NOT IN (SELECT l.owner_token FROM {} l \
            WHERE l.lease_name IN ({leases}) AND {} > {now})){is_shown}",
        tables.leases(),
        dialect.micros("l.leased_until")
    );
    // MySQL assigns from left to right, so no column is read after it was set.
    let close = format!(
        "UPDATE {work} SET version = {version}, request_id = NULL, \
            outcome = CASE WHEN state = 'running' THEN 'lost' ELSE outcome END"
    );
    let schedules = tables.schedules();
    sql = sql
        .then(it.retire_schedules(tables, now, version))
        .and_text(format!(
            "{close}, updated_at = {now}, \
                cause = CASE WHEN required = 1 THEN COALESCE(cause, 'retired') \
                ELSE 'retired' END, \
                state = CASE WHEN required = 1 THEN 'unfinished' ELSE 'dropped' END \
             WHERE lease_name IN ({leases}) AND state IN ('waiting', 'running', 'dropped') \
                AND {is_idle} AND (lease_name, schedule_id) IN ( \
                    SELECT s.lease_name, s.schedule_id FROM {schedules} s \
                    WHERE s.lease_name IN ({leases}) AND s.version = {version})"
        ))
        // The attempts stay, so work that has used them up does not run again.
        .and_text(format!(
            "{close}, required = 0, cause = NULL, \
                state = CASE WHEN state = 'unfinished' THEN 'dismissed' ELSE 'dropped' END \
             WHERE {is_selected} AND schedule_id IS NULL AND state <> 'dismissed' \
                AND NOT {is_kept} AND has_steps = 0 AND kind <> 'conflict' AND {is_idle} \
                AND NOT EXISTS (SELECT 1 FROM {} h WHERE {})",
            tables.history(),
            any_of(it.actions.iter().take(1).map(|it| it.is_entry(dialect)))
        ))
        .and_text(actions::insert(tables, it.actions, "1 = 1"))
        .and_text(format!(
            "SELECT lease_name, schedule_id FROM {schedules} \
             WHERE lease_name IN ({leases}) AND version = {version}"
        ));
    // PostgreSQL's durable transaction returns a row of its own.
    Write {
        sql: sql.durable(true),
        decode: |row| Ok(row.text("lease_name").ok().zip(row.int("schedule_id").ok())),
    }
}

impl Retirement<'_> {
    /// Tests a work row or a schedule row.
    fn is_selected(&self, tables: &Tables) -> String {
        let dialect = tables.dialect;
        any_of(self.actions.iter().map(|Action { lease, job, .. }| {
            let job = job.as_ref().map(|job| format!(" AND job = {}", dialect.key(job)));
            format!("lease_name = {}{}", dialect.key(lease.as_str()), job.unwrap_or_default())
        }))
    }

    fn is_kept(&self) -> &'static str {
        if self.keeps_required { "required = 1" } else { "has_steps = 1" }
    }

    fn retire_schedules(&self, tables: &Tables, now: i64, version: i64) -> List {
        let name = self.name.map_or("NULL".to_owned(), |it| tables.dialect.key(it));
        let retired = format!(
            ", state = 'retired', state_since = {now}, retired_at = {now}, retired_name = {name}, \
             error = NULL, delay = NULL"
        );
        let is_read = |row: &ScheduleRow| {
            let (lease, id, version) =
                (tables.dialect.key(&row.lease_name), row.schedule_id, row.version);
            format!("lease_name = {lease} AND schedule_id = {id} AND version = {version}")
        };
        let (spared, others): (Vec<_>, Vec<_>) =
            self.schedules.iter().partition(|it| self.spared.contains(&it.schedule_id));
        let updates = [(others, &*retired), (spared, "")];
        List::from_iter(updates.into_iter().filter(|it| !it.0.is_empty()).map(|(rows, set)| {
            List::text(format!(
                "UPDATE {} SET version = {version}, updated_at = {now}{set} WHERE {}",
                tables.schedules(),
                any_of(rows.into_iter().map(is_read))
            ))
        }))
    }
}

/// A row if the lease has work without a schedule that a retirement could close.
pub(crate) fn find_unscheduled(
    tables: &Tables,
    lease: &LeaseName,
    job: Option<&str>,
) -> Select<()> {
    let dialect = tables.dialect;
    let sql = format!(
        "SELECT 1 FROM {} WHERE lease_name = {} AND schedule_id IS NULL AND has_steps = 0 \
            AND kind <> 'conflict' AND state <> 'dismissed' \
            AND (state <> 'dropped' OR cause IS NOT NULL){} LIMIT 1",
        tables.work(),
        dialect.key(lease.as_str()),
        job.map(|job| format!(" AND job = {}", dialect.key(job))).unwrap_or_default()
    );
    Select { sql, decode: |_| Ok(()) }
}
