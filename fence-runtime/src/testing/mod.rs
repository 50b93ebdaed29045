#![doc = page!("api/testing")]

mod assert_fenced;
mod bypasses;
mod cuts;
mod explore;
mod failure;
mod loops;
mod occurrence;
mod pool_writes;
mod recording;
mod scenarios;
mod sql;
mod stopping;
mod subject;
mod takeover;
mod transaction;
mod trial;

pub use self::{
    assert_fenced::{AssertFenced, assert_fenced},
    explore::{Explore, Report, explore, explore_periods},
    failure::Failure,
    occurrence::{ForOccurrence, occurrence},
    stopping::{make_due, pause},
    takeover::takeover,
    transaction::{lease, transaction},
};
pub use crate::base::model::fault::{Fault, Point};
