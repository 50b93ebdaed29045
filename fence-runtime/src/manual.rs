//! The manual. Its pages are the Markdown files in `docs/`, so their examples are compiled.

#[doc = include_str!("../docs/command_line.md")]
pub mod command_line {}

#[doc = include_str!("../docs/connections.md")]
pub mod connections {}

#[doc = include_str!("../docs/cost.md")]
pub mod cost {}

#[doc = include_str!("../docs/dashboard.md")]
pub mod dashboard {}

#[doc = include_str!("../docs/generations.md")]
pub mod generations {}

#[doc = include_str!("../docs/guarantee.md")]
pub mod guarantee {}

#[doc = include_str!("../docs/hazards.md")]
pub mod hazards {}

#[doc = include_str!("../docs/history.md")]
pub mod history {}

#[doc = include_str!("../docs/hosting.md")]
pub mod hosting {}

#[doc = include_str!("../docs/incidents.md")]
pub mod incidents {}

#[doc = include_str!("../docs/methods.md")]
pub mod methods {}

#[doc = include_str!("../docs/monitoring.md")]
pub mod monitoring {}

#[doc = include_str!("../docs/mysql.md")]
pub mod mysql {}

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}

#[doc = include_str!("../docs/protected_tables.md")]
pub mod protected_tables {}

#[doc = include_str!("../docs/retention.md")]
pub mod retention {}

#[doc = include_str!("../docs/returning.md")]
pub mod returning {}

#[doc = include_str!("../docs/schedules.md")]
pub mod schedules {}

#[doc = include_str!("../docs/service.md")]
pub mod service {}

#[doc = include_str!("../docs/side_effects.md")]
pub mod side_effects {}

#[doc = include_str!("../docs/steps.md")]
pub mod steps {}

#[doc = include_str!("../docs/still_compiles.md")]
pub mod still_compiles {}

#[doc = include_str!("../docs/testing.md")]
pub mod testing {}

#[doc = include_str!("../docs/unfinished.md")]
pub mod unfinished {}

#[doc = include_str!("../docs/upgrading.md")]
pub mod upgrading {}
