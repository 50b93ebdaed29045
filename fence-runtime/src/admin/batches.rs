//! Walks through selected unfinished work in batches, and gives each selected part of a range a row
//! of its own first.

use std::collections::HashSet;

use super::{
    Admin, Obstacle, Selector,
    actions::{BATCH, TRIES, keeps_changing},
    queries::Reader,
    split::Split,
};
use crate::{
    admin::sql::{
        health::Clock,
        unfinished::{Position, UnfinishedRow},
    },
    base::error::Error,
    work::plan::rows::WorkRow,
};

/// How many rows one transaction splits off, apart from those of its last range.
const PARTS_AT_ONCE: usize = 1000;

/// What needs a row of its own.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cut {
    /// Each selected series of occurrences.
    Parts,
    /// Each selected occurrence, if a retry can be stored for it.
    Occurrences,
}

pub(super) struct Batches<'a> {
    selector: &'a Selector,
    cut: Cut,
    after: Option<Position>,
    /// The rows after that position that the caller is done with.
    settled: HashSet<Position>,
    /// The reads since the last progress.
    tries: usize,
}

impl<'a> Batches<'a> {
    pub(super) fn new(selector: &'a Selector, cut: Cut) -> Self {
        Self { selector, cut, after: None, settled: HashSet::new(), tries: 0 }
    }

    /// A row that is not settled comes again, as it is by then.
    pub(super) fn settle(&mut self, row: &UnfinishedRow) {
        self.settled.insert(row.position());
        self.tries = 0;
    }

    pub(super) async fn next<DB>(
        &mut self,
        admin: &Admin<DB>,
        clock: &Clock,
    ) -> Result<Option<Vec<UnfinishedRow>>, Error> {
        while self.tries < TRIES {
            self.tries += 1;
            let mut end = self.after.clone();
            let mut rows =
                admin.rows_after(Reader::BulkAction, clock, self.selector, &mut end, BATCH).await?;
            rows.retain(|row| {
                !self.settled.contains(&row.position())
                    && !self.selector.parts(&row.work).is_empty()
                    && admin.may_change(&row.work)
            });
            let mut room = PARTS_AT_ONCE;
            let ranges = rows.iter().filter_map(|row| self.split(row)).take_while(|split| {
                let has_room = room > 0;
                room = room.saturating_sub(split.parts.len());
                has_room
            });
            let ranges = Vec::from_iter(ranges);
            if !ranges.is_empty() {
                let parts = admin.split(ranges).await?;
                // In a repeated hour, a later occurrence can have an earlier key.
                let parts = parts.into_iter().map(|it| [it.lease_name, it.work_key]);
                if let Some([lease, mut key]) =
                    parts.min().filter(|first| Some(first) <= self.after.as_ref())
                {
                    key.pop();
                    self.after = Some([lease, key]);
                }
            } else if !rows.is_empty() {
                return Ok(Some(rows));
            } else if end.is_some() {
                self.settled.retain(|position| Some(position) > end.as_ref());
                (self.after, self.tries) = (end, 0);
            } else {
                return Ok(None);
            }
        }
        Err(keeps_changing())
    }

    /// All parts of a range, if it needs to be divided.
    fn split<'r>(
        &self,
        UnfinishedRow { work: row, obstacle, .. }: &'r UnfinishedRow,
    ) -> Option<Split<'r>> {
        let mut parts = self.selector.parts(row);
        if self.cut == Cut::Occurrences {
            let is_retried = obstacle.is_none_or(Obstacle::stores_retry);
            parts = parts
                .iter()
                .filter(|_| is_retried)
                .flat_map(WorkRow::occurrences)
                .take(BATCH)
                .collect();
        }
        let parts = row.split(&parts);
        (parts.len() > 1).then_some(Split { range: row, parts })
    }
}
