//! Divides ranges of missed occurrences, so that an action can change a part of one.

use super::Admin;
use crate::{admin::sql::work, base::error::Error, work::plan::rows::WorkRow};

const NOT_DIVIDED: &str = "a range of missed work could not be divided; it is safe to repeat this";

pub(super) struct Split<'a> {
    pub(super) range: &'a WorkRow,
    /// All its parts, in order.
    pub(super) parts: Vec<WorkRow>,
}

impl<DB> Admin<DB> {
    /// Returns the parts that it has tried to store. The caller reads the rows again afterwards.
    ///
    /// A part cannot have a key that another job has used: it would get no row, or count as done.
    /// So a range with such keys is divided at those first, and each becomes a conflict.
    pub(super) async fn split(&self, splits: Vec<Split<'_>>) -> Result<Vec<WorkRow>, Error> {
        let ranges = Vec::from_iter(splits.iter().map(|it| it.range));
        let taken = self.read(work::taken_keys(&self.tables, &ranges)).await?;
        let mut all = Vec::new();
        for Split { range, parts } in splits {
            let of_lease = taken.iter().filter(|it| it.lease == range.lease_name);
            let of_range = of_lease.filter(|it| it.range_key == range.work_key);
            all.push(range.split_off_conflicts(of_range.map(|it| &*it.key)).unwrap_or(parts));
        }
        self.execute(NOT_DIVIDED, work::split(&self.tables, &all)).await?;
        Ok(all.concat())
    }
}
