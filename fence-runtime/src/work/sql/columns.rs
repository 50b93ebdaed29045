//! Maps the row types of [`plan::rows`](crate::work::plan::rows) to their columns, which have the
//! names of their fields.

use crate::{
    base::model::status_names::{RequestKind, UnfinishedCause},
    db::{Dialect, Note, Row, Values, response::invalid, values, values::parameters},
    work::plan::rows::{
        JobState, NameRow, ScheduleRow, Span, SpanKind, WorkKind, WorkRow, WorkState,
    },
};

pub(crate) trait Columns: Sized {
    /// The table's alias in queries.
    const ALIAS: &'static str;
    const NAMES: &'static [&'static str];

    /// A parameter for each column.
    fn values(&self) -> Values;
    /// Reads the [`selected`](Self::selected) columns. `None` if an outer join has found no row.
    fn find(row: &Row) -> sqlx::Result<Option<Self>>;

    fn decode(row: &Row) -> sqlx::Result<Self> {
        Self::find(row)?.ok_or_else(|| invalid("lease_name"))
    }

    /// `w.job AS w_job, …`
    fn selected() -> String {
        let alias = Self::ALIAS;
        Vec::from_iter(Self::NAMES.iter().map(|it| format!("{alias}.{it} AS {alias}_{it}")))
            .join(", ")
    }

    /// The names, each after this prefix.
    fn listed(prefix: &str) -> String {
        Vec::from_iter(Self::NAMES.iter().map(|it| format!("{prefix}{it}"))).join(", ")
    }

    /// One statement that inserts those of the rows that meet a condition on their alias `v`.
    fn insert(dialect: Dialect, table: &str, rows: &[Self], condition: &str) -> String {
        let rows = constant_table(dialect, Self::NAMES, rows.iter().map(Self::values));
        format!("INSERT INTO {table} ({}) SELECT * FROM {rows} WHERE {condition}", Self::listed(""))
    }
}

/// A table `v` with these rows, to follow `FROM`. SQLite allows 500.
pub(crate) fn constant_table(
    dialect: Dialect,
    columns: &[&str],
    rows: impl Iterator<Item = Values>,
) -> String {
    if dialect.has_values_table() {
        let rows = Vec::from_iter(rows.map(|values| {
            let literals =
                Vec::from_iter(columns.iter().map(|name| dialect.literal(&values[*name])));
            format!("({})", literals.join(", "))
        }));
        return format!("(VALUES {}) v ({})", rows.join(", "), columns.join(", "));
    }
    let selects = rows.enumerate().map(|(at, values)| {
        let column = |name: &&str| match dialect.literal(&values[*name]) {
            literal if at == 0 => format!("{literal} AS {name}"),
            literal => literal,
        };
        format!("SELECT {}", Vec::from_iter(columns.iter().map(column)).join(", "))
    });
    format!("({}) v", Vec::from_iter(selects).join(" UNION ALL "))
}

trait Column: Sized {
    fn read(row: &Row, name: &str) -> sqlx::Result<Option<Self>>;
}

impl<T: Column> Column for Option<T> {
    fn read(row: &Row, name: &str) -> sqlx::Result<Option<Self>> {
        T::read(row, name).map(Some)
    }
}

macro_rules! readers {
    ($($type:ty => $read:ident($convert:expr),)+) => {$(
        impl Column for $type {
            fn read(row: &Row, name: &str) -> sqlx::Result<Option<Self>> {
                Ok(row.$read(name)?.map($convert))
            }
        }
    )+};
}

parameters! {
    JobState => Key(|it| it.as_str().into()),
    WorkState => Key(|it| it.as_str().into()),
    WorkKind => Key(|it| it.as_str().into()),
    SpanKind => Key(|it| it.as_str().into()),
}

// A word that this release does not know must not fail a query over many jobs.
readers! {
    i64 => opt_int(|it| it),
    bool => opt_int(|it| it != 0),
    String => opt_text(|it| it),
    JobState => opt_text(|it| Self::from_word(&it)),
    WorkState => opt_text(|it| Self::from_word(&it)),
    WorkKind => opt_text(|it| Self::from_word(&it)),
    SpanKind => opt_text(|it| Self::from_word(&it)),
    UnfinishedCause => opt_text(|it| it.parse().unwrap_or(Self::GivenUp)),
    RequestKind => opt_text(|it| it.parse().unwrap_or(Self::Trigger)),
}

fn joined<T: Column + Default>(row: &Row, name: &str) -> sqlx::Result<T> {
    if row.has(name) { Ok(T::read(row, name)?.unwrap_or_default()) } else { Ok(T::default()) }
}

/// The columns after the semicolon are free text. A field after `+` is from another table, and has
/// its default unless the query has read that table.
macro_rules! columns {
    ($type:ty as $alias:literal: $($name:ident)+ $(; $($note:ident)+)? $(+ $($joined:ident)+)?) => {
        impl Columns for $type {
            const ALIAS: &'static str = $alias;
            const NAMES: &'static [&'static str] =
                &[$(stringify!($name),)+ $($(stringify!($note),)+)?];

            fn values(&self) -> Values {
                values!($($name: self.$name,)+ $($($note: self.$note.as_deref().map(Note),)+)?)
            }

            fn find(row: &Row) -> sqlx::Result<Option<Self>> {
                if row.opt_text(concat!($alias, "_lease_name"))?.is_none() {
                    return Ok(None);
                }
                Ok(Some(Self {
                    $($name: Column::read(row, concat!($alias, "_", stringify!($name)))?
                        .unwrap_or_default(),)+
                    $($($note: row.opt_text(concat!($alias, "_", stringify!($note)))?,)+)?
                    $($($joined: joined(row, stringify!($joined))?,)+)?
                }))
            }
        }
    };
}

columns! { ScheduleRow as "s":
    lease_name schedule_id job state state_since schedule required allows_extra_runs catch_up
    max_attempts starts_at has_max_runtime has_scheduler assigned_until last_key ordinal next_due_at
    span_start span_first_due_at early_from skipped_key registered_at due_after retired_at
    retired_name resumed_at edited_at newer_schedule succeeded_at on_track_at overdue_at version
    updated_at; error delay + start_delay
}
columns! { NameRow as "n": lease_name job schedule_id is_shared bound_at }
columns! {
    Span as "p": lease_name schedule_id kind starts_at ends_at schedule first_due_at last_key
}
columns! { WorkRow as "w":
    lease_name work_key job kind schedule_id state cause required has_steps has_scheduler
    completion_key retention schedule period_start period_end first_due_at next_due_at previous_key
    last_key units ordinal attempts forgiven_attempts max_attempts backoff retry_at owner_token
    started_at request_id request_kind requested_at version updated_at; outcome request_reason
}
