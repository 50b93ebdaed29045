//! Selects the leases of an overview page, ordered by health and then by name.

use super::source::Source;
use crate::{
    admin::{Health, StatusPage, StatusQuery},
    error::Error,
};

const PAGE_SIZE: usize = 50;
/// Up to this many leases, one query ranks them all.
const FEW_LEASES: u64 = 500;
/// What [`StatusPage::next`] has before the name of a healthy lease.
const OK_CURSOR: &str = "ok:";

/// Ranking all of many leases is slow. Usually most are healthy, so this ranks only the others
/// and fills the page from the index of names.
pub(super) async fn page(
    source: &dyn Source,
    names: &StatusQuery,
    health: &[Health],
    after: Option<&str>,
    total: u64,
) -> Result<StatusPage, Error> {
    let query = |health: &[Health], after: Option<&str>, limit| {
        after.into_iter().fold(names.clone().health(health).limit(limit), StatusQuery::after)
    };
    if let Some(urgent) = health.strip_suffix(&[Health::Ok]).filter(|_| total > FEW_LEASES) {
        let after_name = after.and_then(|cursor| cursor.strip_prefix(OK_CURSOR));
        let mut leases = Vec::new();
        if after_name.is_none() && !urgent.is_empty() {
            let page = source.status(&query(urgent, after, PAGE_SIZE)).await?;
            if page.next.is_some() {
                return Ok(page);
            }
            leases = page.leases;
        }
        let mut named = source.status(&query(&[], after_name, 3 * PAGE_SIZE)).await?;
        // A lease may have recovered between the two queries.
        named
            .leases
            .retain(|it| it.health == Health::Ok && leases.iter().all(|l| l.name != it.name));
        let room = PAGE_SIZE - leases.len();
        let has_more = named.leases.len() > room;
        if has_more || named.next.is_none() {
            named.leases.truncate(room);
            let last = named.leases.last().map_or("", |lease| &lease.name);
            let next = has_more.then(|| format!("{OK_CURSOR}{last}"));
            leases.append(&mut named.leases);
            return Ok(StatusPage { leases, next, ..named });
        }
    }
    source.status(&query(health, after, PAGE_SIZE)).await
}
