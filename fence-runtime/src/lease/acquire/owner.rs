//! The owner token under which a run tries to acquire its lease.

use std::sync::Arc;

use crate::{
    base::model::lease::{LeaseName, OwnerToken, Settings},
    db::Claim,
    lease::keeper::Keeper,
};

/// All tries have one owner token, because a try whose response was lost may have succeeded.
/// Dropping this value releases such a lease, which would otherwise have to expire.
pub(super) struct PendingOwner<'a> {
    keeper: &'a Keeper,
    pub(super) settings: Settings,
    /// With the bookkeeping of the latest try.
    pub(super) claim: Claim,
    /// The latest try has no response which shows that the lease was not acquired.
    pub(super) may_hold_lease: bool,
    /// The response to an earlier try was lost, and that try may still reach the server, whatever
    /// later ones have found. If it acquires the lease, its token is above this one.
    pub(super) floor_of_lost_try: Option<i64>,
}

impl<'a> PendingOwner<'a> {
    pub(super) fn new(keeper: &'a Keeper, lease: &LeaseName, settings: Settings) -> Self {
        let owner = OwnerToken::fresh();
        let claim = Claim { name: lease.clone(), owner, bookkeeping: Arc::new(()) };
        Self { keeper, settings, claim, may_hold_lease: false, floor_of_lost_try: None }
    }
}

impl Drop for PendingOwner<'_> {
    fn drop(&mut self) {
        if self.may_hold_lease || self.floor_of_lost_try.is_some() {
            self.keeper.release_late(self.claim.clone(), self.settings);
        }
    }
}
