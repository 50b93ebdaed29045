//! Divides a number of leases by the word for their health. Unfinished and given-up leases have the
//! same [`Health`], but the command and the dashboard count them apart. None of this is public API.

use super::{Counts, Health, JobSummary};

/// A number of leases, and the word for them.
#[doc(hidden)]
#[derive(Debug)]
pub struct Part {
    pub health: Health,
    pub word: &'static str,
    pub leases: u64,
}

#[cfg(feature = "dashboard")]
impl Part {
    /// The empty part with this word.
    pub(crate) fn parse(word: &str) -> Result<Self, crate::base::error::Error> {
        let is_unfinished = word == Health::GivenUp.word(1);
        let health = if is_unfinished { Health::GivenUp } else { word.parse()? };
        Ok(Self { health, word: health.word(is_unfinished.into()), leases: 0 })
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        self.word != self.health.word(0)
    }
}

impl Counts {
    /// At least one part for each health, the most urgent first.
    #[doc(hidden)]
    #[must_use]
    pub fn parts(&self) -> Vec<Part> {
        split(|health| self.count(health), self.unfinished_leases)
    }
}

impl JobSummary {
    /// At least one part for each health, the most urgent first.
    #[doc(hidden)]
    #[must_use]
    pub fn parts(&self) -> Vec<Part> {
        split(|health| self.count(health), self.unfinished_leases)
    }

    /// Such as `5 overdue in all`, if some of those leases are in a more urgent part,
    /// `running on 2` likewise, and `disabled on 3`.
    #[doc(hidden)]
    #[must_use]
    pub fn totals(&self) -> Vec<String> {
        let paused = if self.pause.is_some() { 0 } else { self.with_pause };
        let totals = [(self.late, Health::Overdue), (paused, Health::Paused)].into_iter();
        let hidden = totals.filter(|(total, health)| *total > self.count(*health));
        let hidden = hidden.map(|(total, health)| format!("{total} {health} in all"));
        let disabled = (self.disabled > 0).then(|| format!("disabled on {}", self.disabled));
        let running = self.is_also_running().then(|| format!("running on {}", self.with_run));
        hidden.chain(running).chain(disabled).collect()
    }

    /// Whether it is running on a lease that counts under another health.
    #[doc(hidden)]
    #[must_use]
    pub fn is_also_running(&self) -> bool {
        self.with_run > self.running
    }
}

fn split(count: impl Fn(Health) -> u64, unfinished: u64) -> Vec<Part> {
    let mut parts = Vec::new();
    for &health in Health::ALL {
        let leases = count(health);
        if health == Health::GivenUp && (1..leases).contains(&unfinished) {
            parts.push(Part { health, word: health.word(unfinished), leases: unfinished });
            parts.push(Part { health, word: health.word(0), leases: leases - unfinished });
        } else {
            parts.push(Part { health, word: health.word(unfinished), leases });
        }
    }
    parts
}
