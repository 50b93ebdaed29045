//! The SQL of work.
//!
//! A transaction locks a lease's rows in this order: generation, lease, schedule, delay, work,
//! history, steps. A batch takes its leases in name order, unless it is a set.
//!
//! A write that depends on another table selects its key with a subquery. If that finds nothing,
//! InnoDB locks nothing. With the same test as a further condition, MariaDB would wait for the row.

pub(crate) use self::columns::Columns;
use super::plan::rows::{NameRow, ScheduleRow, Span, WorkRow};
use crate::db::Fragments;

pub(crate) mod columns;
pub(crate) mod delays;
pub(crate) mod finished;
pub(crate) mod handover;
pub(crate) mod history;
pub(crate) mod live_names;
pub(crate) mod prune;
pub(crate) mod requests;
pub(crate) mod schedules;
pub(crate) mod snapshots;
pub(crate) mod steps;
pub(crate) mod transitions;

/// The parts that the statements about work share.
fn fragments() -> Fragments {
    let derived = [("{target_schedule}", snapshots::for_target(snapshots::READ_SCHEDULE))];
    let written = [
        ("{targets}", snapshots::TARGETS),
        ("{snapshot_columns}", snapshots::COLUMNS),
        ("{record_expiry}", finished::RECORD_EXPIRY),
        ("{other_jobs}", snapshots::OTHER_JOBS),
        ("{job_tables}", snapshots::JOB_TABLES),
        ("{is_planned_work}", snapshots::IS_PLANNED_WORK),
        ("{advanced_columns}", schedules::ADVANCED_COLUMNS),
        ("{is_planned_row}", schedules::IS_PLANNED_ROW),
        ("{if_saved}", schedules::IF_SAVED),
        ("{if_held}", transitions::IF_HELD),
        ("{if_live}", transitions::IF_LIVE),
        ("{if_released}", transitions::IF_RELEASED),
        ("{is_not_done}", transitions::IS_NOT_DONE),
        ("{is_held_back}", transitions::IS_HELD_BACK),
        ("{has_no_row}", transitions::HAS_NO_ROW),
    ];
    let lists = [
        ("{is_postponed}", transitions::is_postponed("")),
        ("{s.*}", ScheduleRow::selected()),
        ("{n.*}", NameRow::selected()),
        ("{p.*}", Span::selected()),
        ("{w.*}", WorkRow::selected()),
        ("{schedule_columns}", ScheduleRow::listed("")),
        ("{schedule_values}", ScheduleRow::listed("$")),
        ("{work_columns}", WorkRow::listed("")),
        ("{work_values}", WorkRow::listed("$")),
    ];
    let written = written.map(|(word, sql)| (word, sql.to_owned()));
    derived.into_iter().chain(written).chain(lists).collect()
}

#[cfg(feature = "mysql")]
#[test]
fn the_routines_have_the_statements_that_are_sent_without_them() {
    use transitions::{COMPLETE, START_NEW};

    let of_work = [schedules::ADVANCE, START_NEW, COMPLETE, history::LOG_SUCCESS];
    crate::db::assert_routines_are_current(&of_work);
}
