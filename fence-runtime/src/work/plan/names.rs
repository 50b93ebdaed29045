//! Binds a job's name to a schedule row. All names of a row are one job from then on.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    Step,
    changes::{Changes, ScheduleChange},
    rows::{JobState, NameRow, ScheduleRow},
    rules::Rules,
    snapshot::{Details, Snapshot},
};
use crate::base::{
    error::{Error, ErrorKind},
    model::schedule::Schedule,
};

pub(super) enum Binding {
    /// The name is bound to this row, or the changes bind it and register the row.
    Own(Box<ScheduleRow>),
    /// The changes bind the name to the row of another name.
    Joined,
    NeedsDetails,
    /// Another row of the lease may belong to a job in a list that has not loaded.
    AwaitsLists,
    /// The job is new, and may be the required job with this name, which the process lacks.
    MayBeRenamed(String),
}

impl Snapshot {
    /// A name whose row has only shown an error is not bound for good: once the job is valid, its
    /// schedule may show that it was renamed.
    pub(crate) fn is_bound(&self) -> bool {
        let has_other_names = self.name.as_ref().is_some_and(|it| it.is_shared);
        self.schedule.as_ref().is_some_and(|it| it.schedule.is_some() || has_other_names)
    }

    /// The stored row of the job, or else a new one.
    pub(super) fn own_row(&self, details: &Details, job: &str) -> ScheduleRow {
        self.schedule.clone().unwrap_or_else(|| {
            let ids = details.jobs.iter().map(|it| it.schedule_id);
            let last = ids.chain(details.names.iter().map(|it| it.schedule_id)).max();
            // An operator may have deleted the row that the name is bound to.
            let id =
                self.name.as_ref().map_or(last.unwrap_or(0).saturating_add(1), |it| it.schedule_id);
            ScheduleRow::new(&self.lease_name, id, job, self.now)
        })
    }

    pub(super) fn name_row(&self, job: &str, schedule_id: i64, is_shared: bool) -> NameRow {
        let (lease_name, job) = (self.lease_name.clone(), job.to_owned());
        NameRow { lease_name, job, schedule_id, is_shared, bound_at: self.now }
    }
}

impl Details {
    fn has_name(&self, row: &ScheduleRow, name: &str) -> bool {
        self.names.iter().any(|it| it.schedule_id == row.schedule_id && it.job == name)
    }

    /// The lease's other rows. A name is never bound to another job of its own process, or to the
    /// former name of one. If both jobs declare that name, the one that was added first gets it.
    fn joinable(&self, rules: Rules<'_>, own: &ScheduleRow) -> Vec<&ScheduleRow> {
        let is_neighbour = |row: &ScheduleRow| {
            let declares = |names: &[Arc<str>]| names.iter().any(|it| self.has_name(row, it));
            let is_own_former_name = declares(&rules.policy.renamed_from);
            rules.is_neighbour(&row.job)
                || rules.neighbours.iter().any(|it| {
                    self.has_name(row, &it.name)
                        || (declares(&it.renamed_from) && (it.is_earlier || !is_own_former_name))
                })
        };
        let others = self.jobs.iter().filter(|row| row.schedule_id != own.schedule_id);
        others.filter(|row| !is_neighbour(row)).collect()
    }
}

/// `schedule` is the text of the job's schedule.
pub(super) fn bind(
    of: &Snapshot,
    rules: Rules<'_>,
    schedule: &str,
    changes: &mut Changes,
) -> Binding {
    if let Some(row) = of.schedule.as_ref().filter(|_| of.is_bound()) {
        return apply_late_rename(of, rules, row, changes);
    }
    let (Some(details), job) = (&of.details, &*rules.policy.job) else {
        return Binding::NeedsDetails;
    };
    let own = of.own_row(details, job);
    let others = details.joinable(rules, &own);
    let row_of = |name: &str| others.iter().find(|row| details.has_name(row, name)).copied();
    let mut renamed_from = rules.policy.renamed_from.iter().map(|it| &**it);
    let mut elsewhere = details.names_elsewhere.iter().map(String::as_str);
    let mut unbound = Vec::from_iter(renamed_from.clone().chain(elsewhere.clone()));
    unbound
        .retain(|name| !rules.is_neighbour(name) && details.names.iter().all(|it| it.job != *name));
    unbound.sort_unstable();
    unbound.dedup();

    let same_schedule = others.iter().copied().filter(|row| has_keys_of(row, schedule));
    let declared = renamed_from.find_map(row_of);
    let joined = declared
        .or_else(|| same_schedule.max_by_key(|row| (!row.is_retired(), row.updated_at)))
        .or_else(|| elsewhere.find_map(row_of));
    if rules.awaits_lists && joined.is_some() && declared.is_none() {
        return Binding::AwaitsLists;
    }
    let id = joined.unwrap_or(&own).schedule_id;
    let is_shared = joined.is_some() || !unbound.is_empty();
    // The job's other names are bound too, so that their pauses and a revert find this row.
    let names = (of.name.is_none() || joined.is_some()).then_some(job).into_iter().chain(unbound);
    changes.names = names.map(|name| of.name_row(name, id, is_shared)).collect();
    if let Some(joined) = joined {
        changes.placeholder = of.name.as_ref().map(|it| it.schedule_id);
        let mut row = joined.clone();
        // The job has been back since its rejection under this name.
        if own.state == JobState::Rejected && joined.is_retired() {
            row.job = job.to_owned();
            row.revive(own.state_since, own.state_since);
        }
        // Even an unchanged row gets a new version, so that a replica that plans from memory reads
        // the new name.
        changes.schedule = Some(ScheduleChange::of_row(joined.clone(), row));
        return Binding::Joined;
    }
    // A neighbour with the same schedule continues such a row.
    let schedules = rules.neighbours.iter().filter_map(|it| it.schedule.as_ref());
    let is_continued = |row: &ScheduleRow| schedules.clone().any(|it| has_keys_of(row, it.text()));
    let lacking =
        others.iter().find(|row| row.required && row.schedule.is_some() && !is_continued(row));
    match lacking.filter(|_| !rules.policy.has_name_option) {
        None => Binding::Own(own.into()),
        Some(_) if rules.awaits_lists => Binding::AwaitsLists,
        Some(row) => Binding::MayBeRenamed(row.job.clone()),
    }
}

/// Rejects a new job that may be `other` under a new name.
pub(super) fn undeclared(job: &str, other: &str) -> Step {
    let message = format!(
        "the job `{job}` is new on a lease whose required job `{other}` this process lacks, so it \
         could repeat that job's periods. Add `renamed_from = {other:?}` if it replaces that job, \
         or `name = {job:?}` if it is another one"
    );
    Step::NameInUse(Error::new(ErrorKind::Config, message))
}

/// Applies the names that `renamed_from` has gained since the job's name was bound to `own`.
fn apply_late_rename(
    of: &Snapshot,
    rules: Rules<'_>,
    own: &ScheduleRow,
    changes: &mut Changes,
) -> Binding {
    let job = &rules.policy.job;
    let is_late = |name: &&Arc<str>| {
        *name != job && !rules.is_neighbour(name) && !of.other_names.contains(name)
    };
    let late = BTreeSet::from_iter(rules.policy.renamed_from.iter().filter(is_late));
    if late.is_empty() {
        return Binding::Own(own.clone().into());
    }
    let Some(details) = &of.details else { return Binding::NeedsDetails };
    let others = details.joinable(rules, own);
    let former = rules.policy.renamed_from.iter().find_map(|name| {
        let row =
            others.iter().find(|row| row.schedule.is_some() && details.has_name(row, name))?;
        Some((name, *row))
    });
    // Periods that two rows have assigned can overlap, so such rows cannot become one.
    let has_started = own.ordinal > 0 || own.assigned_until.is_some() || own.is_continuous();
    if let Some((_, former)) = former.filter(|_| !has_started) {
        let names = [job].into_iter().chain(&of.other_names);
        changes.names = names.map(|name| of.name_row(name, former.schedule_id, true)).collect();
        changes.abandoned = Some(own.clone());
        changes.schedule = Some(ScheduleChange::of_row(former.clone(), former.clone()));
        return Binding::Joined;
    }
    changes.late_former_name = former.map(|(name, _)| name.to_string());
    // A former name whose own row has only shown its rejection is freed.
    let is_placeholder =
        |id: i64| others.iter().any(|it| it.schedule_id == id && it.schedule.is_none());
    let rejected = details.names.iter().find(|name| {
        !name.is_shared
            && is_placeholder(name.schedule_id)
            && late.iter().any(|it| ***it == name.job)
    });
    changes.placeholder = rejected.map(|name| name.schedule_id);
    let is_free = |name: &str| {
        details.names.iter().all(|it| it.job != name || Some(it.schedule_id) == changes.placeholder)
    };
    let unbound = late.into_iter().filter(|name| is_free(name));
    changes.names = unbound.map(|name| of.name_row(name, own.schedule_id, true)).collect();
    Binding::Own(own.clone().into())
}

/// Whether the row has this schedule, or had it before an outdated replica replaced it. The zone is
/// no part of a work key, so it does not count.
pub(super) fn has_keys_of(row: &ScheduleRow, schedule: &str) -> bool {
    [&row.schedule, &row.newer_schedule].into_iter().flatten().any(|stored| {
        let both = Schedule::parse(stored).ok().zip(Schedule::parse(schedule).ok());
        stored == schedule || both.is_some_and(|(stored, own)| stored.has_keys_of(&own))
    })
}
