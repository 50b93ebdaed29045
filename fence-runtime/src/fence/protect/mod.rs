//! Installs and verifies the triggers of protected tables.

#[cfg(feature = "migrate")]
mod install;
mod plan;

#[cfg(feature = "migrate")]
pub(super) use install::install;
pub(super) use plan::Plan;

use crate::base::{
    error::Error,
    model::protect::{Protect, Rule},
};

const TARGET: &str = "fence_runtime::protect";

/// The builder's protections, validated.
pub(super) struct Rules {
    added: Vec<Rule>,
    removed: Vec<Rule>,
}

impl Rules {
    pub(super) fn new(added: &[Protect], removed: &[Protect]) -> Result<Self, Error> {
        let validate = |all: &[Protect]| all.iter().map(Rule::new).collect::<Result<_, _>>();
        Ok(Self { added: validate(added)?, removed: validate(removed)? })
    }
}
