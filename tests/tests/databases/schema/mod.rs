//! Building a fence: migrations, upgrades and verification.

#[cfg(feature = "servers")]
mod privileges;
pub(crate) mod setup;
pub(crate) mod upgrade;
