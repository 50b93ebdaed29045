//! `fenced_job_live_names`: which names of a schedule row are in use.

use crate::{
    base::order::Order,
    db::{Link, List, statement::Syntax, values},
    work::{plan::conflict::Sighting, sql::columns::constant_table},
};

/// The most sightings in one statement. SQLite allows 500 rows in a table of constants.
pub(crate) const MOST_SIGHTINGS: usize = 400;

/// Who reports, which decides when a name has been away and starts afresh.
#[derive(Clone, Copy)]
pub(crate) enum Reporter {
    /// A scheduler that keeps running. The name was away if that has started after the last report.
    Scheduler,
    /// A single plan. The name was away only if the last report has expired.
    Plan,
}

/// Stores up to [`MOST_SIGHTINGS`] with one statement.
pub(crate) async fn report(
    link: &mut Link<'_>,
    reporter: Reporter,
    sightings: &[Sighting],
) -> sqlx::Result<()> {
    let dialect = link.dialect();
    // All replicas lock the rows in one order, and PostgreSQL rejects a row that comes twice.
    let mut sorted = Vec::from_iter(sightings);
    sorted.order_by_key(|it| (&it.lease, &it.job, &it.other_job));
    sorted.dedup_by_key(|it| (&it.lease, &it.job, &it.other_job));
    let rows = sorted.into_iter().map(|it| {
        values!(
            lease_name: it.lease, job: it.job, other_job: it.other_job, required: it.is_required,
            declared: it.is_declared.map(i64::from), live_since: it.live_since,
            lifetime: it.lifetime,
        )
    });
    let given =
        ["lease_name", "job", "other_job", "required", "declared", "live_since", "lifetime"];
    let now = dialect.now();
    let new_rows = format!(
        "SELECT lease_name, job, other_job, required, declared, live_since, {now} AS seen_at, \
            {now} + lifetime AS expires_at FROM {}",
        constant_table(dialect, &given, rows)
    );

    let table = link.tables.live_names();
    let columns = "lease_name, job, other_job, required, declared, live_since, seen_at, expires_at";
    let (insert, old) = if dialect.syntax() == Syntax::MySql {
        let insert = format!(
            "INSERT INTO {table} ({columns}) SELECT * FROM ({new_rows}) excluded \
             ON DUPLICATE KEY UPDATE"
        );
        (insert, table.as_str())
    } else {
        // Without the WHERE, SQLite would read ON as part of a join.
        let insert = format!(
            "INSERT INTO {table} AS t ({columns}) {new_rows} WHERE 1 = 1 \
             ON CONFLICT (lease_name, job, other_job) DO UPDATE SET"
        );
        (insert, "t")
    };
    let was_away = match reporter {
        Reporter::Scheduler => format!("{old}.seen_at < excluded.live_since"),
        Reporter::Plan => format!("{old}.expires_at < excluded.seen_at"),
    };
    // MySQL assigns from left to right, so `live_since` comes first.
    let sql = format!(
        "{insert} live_since = CASE WHEN {was_away} OR excluded.live_since < {old}.live_since \
                THEN excluded.live_since ELSE {old}.live_since END, \
            required = excluded.required, declared = COALESCE(excluded.declared, {old}.declared), \
            seen_at = excluded.seen_at, expires_at = excluded.expires_at"
    );
    link.write(List::text(sql)).await.map(drop)
}
