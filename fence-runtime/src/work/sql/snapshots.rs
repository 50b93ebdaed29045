//! Reads what a plan needs to know about a job.

use std::{collections::BTreeMap, sync::Arc};

use super::finished;
use crate::{
    base::model::{completion::Completion, pauses::rule_of},
    db::{
        Dialect, Link, List, Response, Row, Statement, Values, hex, statement::Syntax, statements,
        values,
    },
    work::{
        plan::{
            phase::Phase,
            rows::{NameRow, ScheduleRow, Span, WorkRow},
            snapshot::{Details, LeaseState, Snapshot, Target},
        },
        sql::Columns,
    },
};

/// `{snapshot_columns}`: of a lease `l`, a name `n`, another name `m` of that job, a schedule `s`,
/// a work row `w`, the completion record `wd` of that row, and another one `d`.
pub(super) const COLUMNS: &str = "
    {now} AS now_us, l.fence_token, l.owner_token AS lease_owner,
    {micros l.leased_until} AS until_us, length(l.paused) AS is_paused,
    {bytes l.outcome} AS lease_outcome, {bytes l.holder} AS lease_holder,
    {micros l.acquired_at} AS lease_acquired_us,
    CASE WHEN n.is_shared = 1 THEN (
        SELECT MIN(o.job) FROM {names} o JOIN {leases} r ON r.lease_name = {rule_of o.job}
        WHERE o.lease_name = $lease AND o.schedule_id = n.schedule_id AND r.paused IS NOT NULL)
    END AS paused_name, m.job AS other_name,
    d.work_key AS done_key, d.fence_token AS done_token, {micros d.done_at} AS done_us,
    wd.fence_token AS row_done_token, {micros wd.done_at} AS row_done_us, {n.*}, {s.*}, {w.*}";

/// `{other_jobs}`: the columns that show whether the lease has other schedules, and work of those.
/// MySQL reads all work of the lease for each row of the result, so that is left out if it can be.
pub(super) const OTHER_JOBS: &str = "
    (SELECT MIN(j.schedule_id) FROM {schedules} j
        WHERE j.lease_name = $lease AND j.schedule_id <> COALESCE(n.schedule_id, 0)) AS other_id,
    CASE WHEN EXISTS (SELECT 1 FROM {schedules} j
        WHERE j.lease_name = $lease AND j.schedule_id <> n.schedule_id)
    THEN (SELECT MIN(v.schedule_id) FROM {work} v WHERE v.lease_name = $lease
        AND v.work_key > COALESCE(s.last_key, '') AND v.schedule_id <> n.schedule_id)
    END AS other_work_id";

/// `{job_tables}`: `l`, `n`, `m` and `s`, to follow `FROM`.
pub(super) const JOB_TABLES: &str = "
    (SELECT 1 AS one) one
    LEFT JOIN {leases} l ON l.lease_name = $lease
    LEFT JOIN {names} n ON n.lease_name = $lease AND n.job = $job
    LEFT JOIN {names} m ON n.is_shared = 1 AND m.lease_name = $lease
        AND m.schedule_id = n.schedule_id AND m.job <> $job
    LEFT JOIN {schedules} s ON s.lease_name = $lease AND s.schedule_id = n.schedule_id";

/// `{is_planned_work}`: the schedule tries `w` or may try it again, or has yet to remove it. Older
/// unfinished work and its retries can be many rows, and concern no plan.
pub(super) const IS_PLANNED_WORK: &str = "
    (w.work_key = s.last_key OR w.schedule_id = s.schedule_id
        AND (w.ordinal >= s.ordinal - s.catch_up
            OR w.state IN ('waiting', 'running', 'dropped')
                AND (w.cause IS NULL OR w.request_id IS NULL)))";

/// `{targets}`: the table `t`. Each parameter has names in hexadecimal, with `:` between them.
pub(super) const TARGETS: &str = r#"
    (SELECT convert_from(decode(lease, 'hex'), 'UTF8') COLLATE "default" AS lease,
        convert_from(decode(job, 'hex'), 'UTF8') COLLATE "default" AS job, place
    FROM unnest(string_to_array($leases, ':'), string_to_array($jobs, ':'))
        WITH ORDINALITY AS hex (lease, job, place) OFFSET 0) t"#;

/// A statement about `$lease` and `$job`, rewritten for a row of [`TARGETS`]. It must fill in
/// every fragment that has one of those parameters.
pub(super) fn for_target(statement: Statement) -> String {
    statement
        .sql
        .replace("{snapshot_columns}", COLUMNS)
        .replace("{other_jobs}", OTHER_JOBS)
        .replace("{job_tables}", JOB_TABLES)
        .replace("$lease", "t.lease")
        .replace("$job", "t.job")
}

statements! {
    with super::fragments;

    /// The newest records whose keys are times.
    READ_COMPLETIONS = "
        SELECT work_key AS done_key, fence_token AS done_token, {micros done_at} AS done_us
        FROM {done}
        WHERE lease_name = $lease AND work_key < ':' AND work_key LIKE '____-__-__T__:__:__%'
        ORDER BY work_key DESC LIMIT 200";

    /// A delayed job needs further closed rows: the periods that wait, the latest one that is due,
    /// and those that it takes up again when it returns to its list.
    pub(super) READ_SCHEDULE = "
        SELECT {snapshot_columns}, {other_jobs}, y.start_delay AS start_delay FROM {job_tables}
        LEFT JOIN {delays} y ON y.lease_name = $lease AND y.schedule_id = s.schedule_id
        LEFT JOIN {done} d ON d.lease_name = $lease AND d.work_key = s.last_key
        LEFT JOIN {work} w ON w.lease_name = $lease AND ({is_planned_work}
            OR w.schedule_id = y.schedule_id AND w.ordinal IS NOT NULL
                AND (w.next_due_at > {now} - y.start_delay OR w.cause = 'retired'))
        LEFT JOIN {done} wd ON wd.lease_name = $lease AND wd.work_key = w.completion_key";

    /// `READ_SCHEDULE` for many jobs, on PostgreSQL. `OFFSET 0` keeps the planner from replacing
    /// the lookups by joins, which would read whole tables.
    READ_SCHEDULES = "
        SELECT t.place, r.* FROM {targets}, LATERAL ({target_schedule} OFFSET 0) r";

    READ_UNIT = "
        SELECT {snapshot_columns}, {record_expiry} FROM {job_tables}
        LEFT JOIN {done} d ON d.lease_name = $lease AND d.work_key = $key
        LEFT JOIN {work} w ON w.lease_name = $lease AND w.work_key = $key
        LEFT JOIN {done} wd ON wd.lease_name = $lease AND wd.work_key = w.completion_key";

    FIND_PAUSE = "SELECT 1 FROM {leases} WHERE lease_name = $rule AND paused IS NOT NULL";

    READ_SPANS = "
        SELECT {p.*} FROM {spans} p WHERE p.lease_name = $lease AND p.schedule_id = $schedule_id
        ORDER BY p.ends_at";

    READ_JOBS = "
        SELECT {s.*} FROM {schedules} s WHERE s.lease_name = $lease ORDER BY s.schedule_id";

    READ_NAMES = "SELECT {n.*} FROM {names} n WHERE n.lease_name = $lease";

    /// The leases of a job have had the same names, so a sample is enough.
    READ_NAMES_ELSEWHERE = "
        SELECT DISTINCT o.job AS job FROM (SELECT lease_name, schedule_id FROM {names}
            WHERE is_shared = 1 AND job = $job ORDER BY lease_name LIMIT 20) n
        JOIN {names} o ON o.lease_name = n.lease_name AND o.schedule_id = n.schedule_id
        WHERE o.job <> $job ORDER BY 1";

    FIND_STEP = "SELECT 1 FROM {steps} WHERE lease_name = $lease AND work_key = $key LIMIT 1";
}

fn of(Target { lease, job, key, .. }: &Target) -> Values {
    values!(lease: lease, job: job, key: key)
}

/// One snapshot for each target, in order and without details. If it `may_combine`, PostgreSQL
/// reads all schedules in one statement, because starting one costs it more than running it.
pub(crate) async fn read(
    link: &mut Link<'_>,
    targets: &[Target],
    may_combine: bool,
) -> sqlx::Result<Vec<Snapshot>> {
    let response = link.read(read_statements(link.dialect(), targets, may_combine)).await?;
    let mut schedules = rows_of_schedules(&response)?.into_iter();
    let mut units = response.of(&[READ_UNIT]).map(|result| Vec::from_iter(&result.rows));
    let mut pauses = response.of(&[FIND_PAUSE]);
    Result::from_iter(targets.iter().map(|target| {
        let rows = if target.key.is_some() { units.next() } else { schedules.next() };
        let mut snapshot = decode(target, &rows.unwrap_or_default())?;
        for (name, pause) in target.renamed_from.iter().zip(pauses.by_ref()) {
            snapshot.paused_name =
                snapshot.paused_name.or(pause.rows.first().map(|_| name.to_string()));
        }
        Ok(snapshot)
    }))
}

fn read_statements(dialect: Dialect, targets: &[Target], may_combine: bool) -> List {
    let (units, schedules): (Vec<_>, Vec<_>) = targets.iter().partition(|it| it.key.is_some());
    let mut list = List::default();
    if dialect.syntax() == Syntax::Postgres && may_combine && schedules.len() > 1 {
        let leases = Vec::from_iter(schedules.iter().map(|it| hex(it.lease.as_str())));
        let jobs = Vec::from_iter(schedules.iter().map(|it| hex(&it.job)));
        list =
            list.and(&[READ_SCHEDULES], &values!(leases: leases.join(":"), jobs: jobs.join(":")));
    } else {
        for target in schedules {
            list = list.and(&[READ_SCHEDULE], &of(target));
        }
    }
    for target in units {
        list = list.and(&[READ_UNIT], &of(target));
    }
    for name in targets.iter().flat_map(|target| target.renamed_from.iter()) {
        list = list.and(&[FIND_PAUSE], &values!(rule: rule_of(name)));
    }
    list
}

/// The rows of each target without a key, in order. Every target has at least one.
fn rows_of_schedules(response: &Response) -> sqlx::Result<Vec<Vec<&Row>>> {
    let Some(combined) = response.of(&[READ_SCHEDULES]).next() else {
        let results = response.of(&[READ_SCHEDULE]);
        return Ok(results.map(|result| Vec::from_iter(&result.rows)).collect());
    };
    let mut by_place = BTreeMap::<i64, Vec<_>>::new();
    for row in &combined.rows {
        by_place.entry(row.int("place")?).or_default().push(row);
    }
    Ok(by_place.into_values().collect())
}

fn decode(target: &Target, rows: &[&Row]) -> sqlx::Result<Snapshot> {
    let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
    let mut snapshot = Snapshot {
        now: row.int("now_us")?,
        lease_name: target.lease.as_str().to_owned(),
        name: NameRow::find(row)?,
        schedule: ScheduleRow::find(row)?,
        has_other_jobs: target.key.is_none() && row.opt_int("other_id")?.is_some(),
        has_other_work: target.key.is_none() && row.opt_int("other_work_id")?.is_some(),
        paused_name: row.opt_text("paused_name")?,
        ..Snapshot::default()
    };
    if let Some(token) = row.opt_int("fence_token")? {
        snapshot.lease = Some(LeaseState {
            token,
            owner: row.text("lease_owner")?,
            holder: row.text("lease_holder")?,
            acquired_at: row.int("lease_acquired_us")?,
            until: row.int("until_us")?,
            is_paused: row.opt_int("is_paused")?.is_some(),
            outcome: row.opt_text("lease_outcome")?,
        });
    }
    if row.opt_int("done_token")?.is_some() {
        snapshot.completions.push(completion_in(row)?);
    }
    if target.key.is_some() {
        snapshot.kept_until = finished::kept_until(row)?;
    }
    // The query returns each work row once for each other name.
    let first_name = row.opt_text("other_name")?;
    for row in rows {
        let name = row.opt_text("other_name")?;
        let is_repeat = name != first_name;
        let name = name.map(Arc::from).filter(|it| !snapshot.other_names.contains(it));
        snapshot.other_names.extend(name);
        let Some(work) = WorkRow::find(row)?.filter(|_| !is_repeat) else { continue };
        if let Some(token) = row.opt_int("row_done_token")? {
            let (key, done_at) = (work.completion_key.clone(), row.int("row_done_us")?);
            snapshot.completions.push(Completion { key, token, done_at });
        }
        snapshot.work.push(work);
    }
    Ok(snapshot)
}

/// The statements that read the details of this snapshot.
fn detail_statements(target: &Target, snapshot: &Snapshot) -> &'static [Statement] {
    let is_dismissed =
        |row: &WorkRow| matches!(row.phase(), Phase::Dismissed(_) | Phase::Cancelled);
    let has_dismissed = snapshot.work.iter().any(|it| is_dismissed(it) && it.has_steps);
    match (&target.key, snapshot.is_bound()) {
        (Some(_), _) if has_dismissed => &[FIND_STEP],
        (Some(_), _) => &[],
        (None, true) if target.declares_rename => {
            &[READ_SPANS, READ_COMPLETIONS, READ_NAMES, READ_JOBS]
        }
        (None, true) => &[READ_SPANS, READ_COMPLETIONS],
        // Names first: one that is bound in between then conflicts with the plan's own binding.
        (None, false) => &[READ_NAMES, READ_JOBS, READ_NAMES_ELSEWHERE, READ_COMPLETIONS],
    }
}

/// Returns the snapshots with their details, and with the newest completion records of a schedule.
pub(crate) async fn read_details(
    link: &mut Link<'_>,
    read: &[(Target, Snapshot)],
) -> sqlx::Result<Vec<Snapshot>> {
    let list = List::from_iter(read.iter().map(|(target, snapshot)| {
        let id = snapshot.schedule.as_ref().map(|it| it.schedule_id);
        List::of(detail_statements(target, snapshot), &values!(..of(target), schedule_id: id))
    }));
    let response = if list.items.is_empty() { Response::new() } else { link.read(list).await? };
    let mut results = response.of(&[
        READ_SPANS,
        READ_COMPLETIONS,
        READ_JOBS,
        READ_NAMES,
        READ_NAMES_ELSEWHERE,
        FIND_STEP,
    ]);
    Result::from_iter(read.iter().map(|(target, snapshot)| {
        let (mut snapshot, mut details) = (snapshot.clone(), Details::default());
        for (statement, result) in detail_statements(target, &snapshot).iter().zip(results.by_ref())
        {
            for row in &result.rows {
                match *statement {
                    it if it == READ_SPANS => details.spans.push(Span::decode(row)?),
                    it if it == READ_COMPLETIONS => snapshot.completions.push(completion_in(row)?),
                    it if it == READ_JOBS => details.jobs.push(ScheduleRow::decode(row)?),
                    it if it == READ_NAMES => details.names.push(NameRow::decode(row)?),
                    it if it == READ_NAMES_ELSEWHERE => {
                        details.names_elsewhere.push(row.text("job")?)
                    }
                    _ => details.has_dismissed_steps = true,
                }
            }
        }
        Ok(Snapshot { details: Some(details), ..snapshot })
    }))
}

fn completion_in(row: &Row) -> sqlx::Result<Completion> {
    let (token, done_at) = (row.int("done_token")?, row.int("done_us")?);
    Ok(Completion { key: row.text("done_key")?, token, done_at })
}
