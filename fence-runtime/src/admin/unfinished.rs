//! Pages of required work that was neither done nor dismissed.

use std::time::SystemTime;

use super::{
    Admin, DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE, UnfinishedCause,
    queries::{check_filters, invalid_cursor},
    values::{at, clean},
};
use crate::{
    backend::{
        Backend,
        admin::unfinished::{self, Filter, UnfinishedRow},
    },
    error::Error,
    model::lease::LeaseName,
};

/// Separates the parts of a cursor. No name has a control character.
const SEPARATOR: &str = "\t";

/// Selects work for [`Admin::unfinished`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct UnfinishedQuery {
    filter: Filter,
    after: Option<String>,
    limit: Option<usize>,
}

impl UnfinishedQuery {
    /// All unfinished work, ordered by lease and job. A job's ranges come before its single keys.
    pub fn new() -> Self {
        Self::default()
    }

    /// Only this lease.
    pub fn lease(mut self, lease: &LeaseName) -> Self {
        self.filter.lease = Some(lease.as_str().to_owned());
        self
    }

    /// Only lease names that begin with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.filter.names.prefix = prefix.into();
        self
    }

    /// Only lease names that contain this text, ignoring ASCII case.
    pub fn search(mut self, text: impl Into<String>) -> Self {
        self.filter.names.search = text.into();
        self
    }

    /// Only jobs with this name.
    pub fn job(mut self, job: impl Into<String>) -> Self {
        self.filter.job = Some(job.into());
        self
    }

    /// Continues at the [`next`](UnfinishedPage::next) cursor of a page with the same filters.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.after = Some(cursor.into());
        self
    }

    /// The page size, limited to 1 to 1,000. Default: 50.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = Some(limit.clamp(1, MAX_PAGE_SIZE));
        self
    }
}

/// A page of [`Admin::unfinished`].
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct UnfinishedPage {
    /// The database's time.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub now: SystemTime,
    /// The units on all pages. A range counts as its occurrences.
    pub total: u64,
    /// The work.
    pub work: Vec<UnfinishedWork>,
    /// The cursor for [`after`](UnfinishedQuery::after). `None` on the last page.
    pub next: Option<String>,
}

/// A unit of required work that is not done and no longer tried, or a range of missed occurrences.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct UnfinishedWork {
    /// The lease name.
    pub lease: String,
    /// The job's name.
    pub job: String,
    /// The work key; of a range, the first.
    pub work_key: String,
    /// The last key of a range; otherwise `work_key`.
    pub last_key: String,
    /// The number of occurrences of a range; otherwise 1.
    pub count: u64,
    /// Where its period starts. `None` for `once` work.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub period_start: Option<SystemTime>,
    /// Where its period ends, which is when it became due; of a range, the last one's.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub period_end: Option<SystemTime>,
    /// Why it is listed.
    pub cause: UnfinishedCause,
    /// The attempts so far, with those of reruns that were given up.
    pub attempts: u64,
    /// How the latest attempt ended: `failed: …`, `lost` and so on.
    pub last_error: Option<String>,
    /// When it was listed or last attempted.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub updated_at: SystemTime,
}

impl<DB: Backend> Admin<DB> {
    /// Returns a page of [unfinished work](crate::manual::unfinished). It needs no history.
    pub async fn unfinished(&self, query: &UnfinishedQuery) -> Result<UnfinishedPage, Error> {
        let UnfinishedQuery { filter, after, limit } = query;
        check_filters(
            [&filter.names.prefix, &filter.names.search]
                .into_iter()
                .chain(&filter.job)
                .chain(after),
        )?;
        let position = after.as_deref().map(|cursor| {
            Vec::from_iter(cursor.split(SEPARATOR)).try_into().map_err(|_| invalid_cursor(cursor))
        });
        let (position, limit) = (position.transpose()?, limit.unwrap_or(DEFAULT_PAGE_SIZE));
        let clock = self.require_schedules("unfinished work").await?;
        let mut rows =
            self.read(unfinished::page(&self.tables, clock, filter, position, limit + 1)).await?;
        let total = self.read(unfinished::total(&self.tables, clock, filter)).await?;
        let has_more = rows.len() > limit;
        rows.truncate(limit);
        Ok(UnfinishedPage {
            now: at(clock.now),
            total: total.iter().sum(),
            next: rows.last().filter(|_| has_more).map(|row| row.position.join(SEPARATOR)),
            work: rows.into_iter().map(UnfinishedWork::read).collect(),
        })
    }

    /// The first page of a lease's rows that may list a key with this prefix.
    pub(super) async fn listed(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        key_prefix: Option<&str>,
    ) -> Result<(Vec<UnfinishedRow>, u64), Error> {
        let [lease, job, key_prefix] =
            [Some(lease.as_str()), job, key_prefix].map(|text| text.map(str::to_owned));
        let filter = Filter { lease, job, key_prefix, ..Filter::default() };
        let clock = self.require_schedules("unfinished work").await?;
        let rows = self.read(unfinished::page(&self.tables, clock, &filter, None, MAX_PAGE_SIZE));
        let total = self.read(unfinished::total(&self.tables, clock, &filter));
        Ok((rows.await?, total.await?.iter().sum()))
    }
}

impl UnfinishedWork {
    fn read(row: UnfinishedRow) -> Self {
        let ([lease, job, _], owed) = (row.position, row.owed.as_ref());
        let of_once = match row.is_given_up {
            true => UnfinishedCause::GivenUp,
            false => UnfinishedCause::NotRetried,
        };
        Self {
            lease,
            job,
            last_key: owed.map_or(&row.key, |it| &it.span.last_key).clone(),
            work_key: row.key,
            count: owed.map_or(1, |it| it.count.unsigned_abs()),
            period_start: owed.map(|it| at(it.span.previous)),
            period_end: owed.map(|it| at(it.span.last)),
            cause: owed.map_or(of_once, |it| it.cause),
            attempts: row.attempts,
            last_error: row.error.map(clean),
            updated_at: at(row.updated_at),
        }
    }
}
