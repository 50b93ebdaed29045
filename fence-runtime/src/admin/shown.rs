//! Limits an action to the state that a form has shown.
//!
//! A form carries a digest of each *state* that its action depends on: a text with the facts that
//! matter to the decision, and no others. When the form is sent, the action computes the state of
//! what it has just read, and continues only if the form has that digest. Each row's write is
//! conditional on that same read, so a row that changes during the action stays as it is.
//!
//! | action | state | condition of the write |
//! |---|---|---|
//! | retry, dismiss, cancel | [each unit](work_state) | the unit's row |
//! | trigger, rerun | the unit, its completion, the latest such request | the row, or the history |
//! | pause, resume | the latest pause or resume | the history |
//! | revoke | the run's token, and whether it has ended | the lease's owner |
//! | retire | none: the job's rows must be older than the form | those rows |

use std::{collections::BTreeSet, fmt, sync::Arc};

use super::{Admin, HistoryOutcome, sql::actions};
use crate::{
    base::error::{Error, Refusal},
    db::tables::digest,
    work::plan::rows::WorkRow,
};

pub(crate) const OUTDATED: &str = "the state has changed since the form was opened: open it again";
/// They take 130 kB of a form.
const MOST_STATES: usize = 10_000;
/// Replaces the digests of a form that has too many.
const TOO_MANY: &str = "all";

/// What a form has shown.
pub(crate) struct Shown {
    /// The database's time before the form's first read.
    at: i64,
    /// `None` if there are too many. The form then covers the units that are older than it.
    digests: Option<BTreeSet<String>>,
}

impl Shown {
    pub(crate) fn add(&mut self, state: &str) {
        if let Some(digests) = &mut self.digests {
            digests.insert(digest(state));
        }
        self.digests.take_if(|digests| digests.len() > MOST_STATES);
    }

    pub(crate) fn add_work(&mut self, row: &WorkRow) {
        self.add(&work_state(row));
    }

    fn has(&self, state: &str) -> bool {
        self.digests.as_ref().is_some_and(|digests| digests.contains(&digest(state)))
    }

    fn has_work(&self, row: &WorkRow) -> bool {
        match self.digests {
            Some(_) => self.has(&work_state(row)),
            None => row.updated_at <= self.at && row.requested_at <= Some(self.at),
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (at, digests) = text.split_once('.')?;
        let digests = (digests != TOO_MANY).then(|| digests.split('.').map(String::from).collect());
        Some(Self { at: at.parse().ok()?, digests })
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.digests {
            Some(all) => write!(f, "{}.{}", self.at, Vec::from_iter(all.iter().cloned()).join(".")),
            None => write!(f, "{}.{TOO_MANY}", self.at),
        }
    }
}

/// It changes when a unit is requested, given up, dismissed or cancelled. The attempts of open work
/// do not change it, or the form of work that fails every few seconds could never be sent.
pub(super) fn work_state(row: &WorkRow) -> String {
    let WorkRow { lease_name, schedule_id, requested_at, .. } = row;
    let closed = (!row.is_open()).then_some((row.state.as_str(), row.updated_at));
    // An action divides a range of missed periods into parts, which have other keys.
    let is_missed = closed.is_some() && row.attempts == 0 && row.times().is_some();
    let key = if is_missed { "" } else { &row.work_key };
    format!("{lease_name}\n{key}\n{schedule_id:?} {closed:?} {requested_at:?}")
}

pub(super) fn outdated() -> Error {
    Error::refused(Refusal::OutdatedForm, OUTDATED)
}

impl<DB> Admin<DB> {
    /// Starts a form. Add its states before you read the facts that it displays, or with them.
    pub(crate) async fn start_form(&self) -> Result<Shown, Error> {
        Ok(Shown { at: self.clock().await?.now, digests: Some(BTreeSet::new()) })
    }

    /// Returns a handle whose actions change only what the form has shown.
    pub(crate) fn for_form(&self, shown: Shown) -> Self {
        Self { shown: Some(Arc::new(shown)), ..self.clone() }
    }

    /// When the form was opened, if this handle has one.
    pub(super) fn shown_at(&self) -> Option<i64> {
        self.shown.as_ref().map(|shown| shown.at)
    }

    pub(super) fn may_change(&self, row: &WorkRow) -> bool {
        self.shown.as_ref().is_none_or(|shown| shown.has_work(row))
    }

    pub(super) fn require_shown(&self, state: &str) -> Result<(), Error> {
        match &self.shown {
            Some(shown) if !shown.has(state) => Err(outdated()),
            _ => Ok(()),
        }
    }

    /// Returns a condition in SQL that holds until the lease has another action of these kinds. It
    /// also serves as a state. `subject` is a column of the history, and its value.
    pub(super) async fn no_later_action(
        &self,
        lease: &str,
        kinds: &[HistoryOutcome],
        subject: Option<(&str, &str)>,
    ) -> Result<String, Error> {
        let latest = actions::latest(&self.tables, lease, kinds, subject);
        let query = latest.sql.clone();
        Ok(format!("({query}) = {}", self.read(latest).await?.pop().unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_with_too_many_states_keeps_only_its_time() {
        let mut shown = Shown { at: 7, digests: Some(BTreeSet::new()) };
        (0..MOST_STATES).for_each(|state| shown.add(&state.to_string()));
        assert!(Shown::parse(&shown.to_string()).unwrap().has("0"));
        shown.add("one more");
        assert_eq!(shown.to_string(), "7.all");
    }
}
