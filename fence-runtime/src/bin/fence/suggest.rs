//! Suggests a lease for a mistyped name.

use fence_runtime::admin::{MAX_PAGE_SIZE, StatusQuery};
use strsim::osa_distance;

use crate::{
    database::{AnyAdmin, call},
    exit::{Exit, Failure, Result},
};

const MOST_PAGES: usize = 20;

pub(crate) async fn unknown_lease(admin: &AnyAdmin, typed: &str) -> Failure {
    let containing = StatusQuery::new().search(typed).limit(2);
    let containing = call!(admin, status(&containing)).map(|page| page.leases).unwrap_or_default();
    let suggestion = match &*containing {
        [] => closest(admin, typed).await.ok().flatten(),
        [only] => Some(only.name.clone()),
        _ => None,
    };
    let fix = match suggestion {
        Some(name) => format!("Did you mean {name:?}?"),
        None if containing.is_empty() => "`fence status` lists the leases.".to_owned(),
        None => format!("Several contain that text: `fence status {typed:?}` lists them."),
    };
    Exit::Usage.because(format!("there is no lease {typed:?}. {fix}"))
}

/// The most similar name, or part of a name between colons.
async fn closest(admin: &AnyAdmin, typed: &str) -> Result<Option<String>> {
    // One mistake leaves one half intact, which finds the name among very many leases.
    let letters: Vec<_> = typed.chars().collect();
    let (head, tail) = letters.split_at(letters.len() / 2);
    let (mut best, mut to_beat) = (None, (letters.len() / 3).clamp(1, 4) + 1);
    for part in [head, tail, &[]] {
        let mut query = StatusQuery::new().search(String::from_iter(part)).limit(MAX_PAGE_SIZE);
        for _ in 0..MOST_PAGES {
            let page = call!(admin, status(&query))?;
            for name in page.leases.iter().flat_map(|it| it.name.split(':').chain([&*it.name])) {
                let distance = osa_distance(name, typed);
                if distance < to_beat {
                    (best, to_beat) = (Some(name.to_owned()), distance);
                }
            }
            if to_beat <= 1 {
                return Ok(best);
            }
            let Some(next) = page.next else { break };
            query = query.after(next);
        }
    }
    Ok(best)
}
