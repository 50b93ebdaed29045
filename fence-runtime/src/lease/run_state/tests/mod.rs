//! `world` models a job and its database, `properties` checks every state of that model, and
//! `examples` pins the verdicts that no property decides. `transitions` checks which processes an
//! impossible transition ends.

mod examples;
mod properties;
mod transitions;
mod world;
