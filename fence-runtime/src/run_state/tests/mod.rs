//! `world` models a job and its database, `properties` checks every state of that model, and
//! `examples` pins the verdicts that no property decides.

mod examples;
mod properties;
mod world;
