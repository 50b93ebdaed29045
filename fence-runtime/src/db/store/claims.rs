//! Takes a batch of released leases, and starts their work, in one transaction.

use std::collections::HashSet;

use crate::{
    base::{model::pauses::rule_of, order::Order},
    db::{Link, List, Response, Statement, Wanted, values},
};

/// The statements for one of the wanted leases.
struct Entry {
    index: usize,
    list: List,
}

/// For each lease that it gets, it returns the index and whether its work has started. The
/// bookkeeping of each has one of the statements `starts`, whose row shows that.
pub(crate) async fn take_all(
    link: &mut Link<'_>,
    wanted: &[Wanted],
    holder: &str,
    starts: &[Statement],
) -> sqlx::Result<Vec<(usize, bool)>> {
    let dialect = link.dialect();
    let take = [dialect.take_lease()];
    let entries = entries(link, wanted, holder);
    let one_by_one = |entries: &[&Entry]| List::from_iter(entries.iter().map(|it| it.list.clone()));

    let (in_set, others): (Vec<_>, Vec<_>) = entries.iter().partition(|it| it.list.has_set_form());
    let lists = Vec::from_iter(in_set.iter().map(|it| &it.list));
    if let Some(set) = dialect.as_set(link.tables, &lists) {
        match link.write(set.then(one_by_one(&others)).durable(true)).await {
            Err(error) if dialect.is_contention(&error) => {}
            response => {
                let response = response?;
                let taken = changed_by_sets(&response, &take)?;
                let started = changed_by_sets(&response, starts)?;
                let name = |entry: &Entry| wanted[entry.index].claim.name.as_str();
                let of_set = in_set.into_iter().filter(|it| taken.contains(name(it)));
                let of_set = of_set.map(|it| (it.index, started.contains(name(it))));
                return Ok(of_set
                    .chain(taken_one_by_one(&response, &others, &take, starts))
                    .collect());
            }
        }
    }
    let all = Vec::from_iter(&entries);
    let response = link.write(one_by_one(&all).durable(true)).await?;
    Ok(taken_one_by_one(&response, &all, &take, starts))
}

/// In the order of the leases' names.
fn entries(link: &Link<'_>, wanted: &[Wanted], holder: &str) -> Vec<Entry> {
    let dialect = link.dialect();
    let mut order = Vec::from_iter(0..wanted.len());
    order.order_by_key(|&at| &wanted[at].claim.name);
    let mut last_job = None;
    Vec::from_iter(order.into_iter().map(|index| {
        let Wanted { claim, job, token, valid, ttl } = &wanted[index];
        let values = values!(
            lease: claim.name, owner: claim.owner, token: token, ttl: ttl, holder: holder,
            rule: rule_of(job), valid_from: valid.start(), valid_until: valid.end(),
        );
        let list = List::default()
            .and_if(last_job.replace(job) != Some(job), dialect.before_take(), &values)
            .and(&[dialect.take_lease()], &values)
            .then(claim.bookkeeping.after_take(claim, holder));
        Entry { index, list }
    }))
}

fn taken_one_by_one(
    response: &Response,
    entries: &[&Entry],
    take: &[Statement],
    starts: &[Statement],
) -> Vec<(usize, bool)> {
    let results = entries.iter().zip(response.of(take)).zip(response.of(starts));
    let taken = results.filter(|((_, take), _)| take.changed > 0);
    taken.map(|((entry, _), start)| (entry.index, start.changed > 0)).collect()
}

/// The leases whose rows these statements have changed in their form for a set.
fn changed_by_sets(response: &Response, statements: &[Statement]) -> sqlx::Result<HashSet<String>> {
    let sets = statements.iter().filter_map(|it| Some(Statement { name: it.set_name?, ..*it }));
    let sets = Vec::from_iter(sets);
    let rows = response.of(&sets).flat_map(|result| &result.rows);
    rows.map(|row| row.text("changed_lease")).collect()
}
