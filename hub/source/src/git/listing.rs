//! Shares one reference listing among all pollers of a repository. Polling a thousand branches then costs the server
//! the same as polling one, and refreshing one branch also updates the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::{sync::Notify, time::Instant};

use super::reference::{ListedRef, RefSelection, TargetRevision};
use crate::credentials::repository::Fingerprint;

/// The registered pollers of one repository and the latest reference listing, which they share.
#[derive(Debug, Default)]
pub(crate) struct Listings {
    shared: Mutex<ListingsState>,
    /// Wakes the other pollers when a new listing is available.
    pub(crate) updated: Notify,
}

#[derive(Debug, Default)]
struct ListingsState {
    followers: BTreeMap<u64, (Fingerprint, TargetRevision)>,
    next: u64,
    newest: Option<Listing>,
}

#[derive(Debug)]
struct Listing {
    credentials: Fingerprint,
    began: Instant,
    refs: Arc<Vec<ListedRef>>,
    /// The number of pollers that have not read this listing yet. The last reader drops it.
    unread: usize,
}

/// A poller's registration for one reference of the repository. Dropping it unregisters the poller.
#[derive(Debug)]
pub(crate) struct Follower {
    listings: Arc<Listings>,
    number: u64,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.listings.shared().followers.remove(&self.number);
    }
}

impl Listings {
    pub(crate) fn follow(self: &Arc<Self>, who: Fingerprint, wanted: &TargetRevision) -> Follower {
        let mut shared = self.shared();
        let number = shared.next;
        shared.next += 1;
        shared.followers.insert(number, (who, wanted.clone()));
        Follower { listings: Arc::clone(self), number }
    }

    /// Returns the references in `listed` that are polled with these credentials.
    pub(crate) fn followed(&self, who: Fingerprint, listed: &[ListedRef]) -> Vec<ListedRef> {
        let wanted: Vec<TargetRevision> =
            self.shared().followers.values().filter(|(of, _)| *of == who).map(|(_, wanted)| wanted.clone()).collect();
        let selected = wanted.iter().filter_map(|wanted| match wanted.select(listed) {
            RefSelection::Ref(chosen) => Some(chosen),
            RefSelection::Abbreviated(_) | RefSelection::Unknown => None,
        });
        selected.collect()
    }

    /// Stores a new listing for the other pollers and wakes them.
    pub(crate) fn share(&self, who: Fingerprint, began: Instant, refs: &Arc<Vec<ListedRef>>) {
        let mut shared = self.shared();
        let unread = shared.followers.len().saturating_sub(1);
        shared.newest = (unread > 0).then(|| Listing { credentials: who, began, refs: Arc::clone(refs), unread });
        drop(shared);
        self.updated.notify_waiters();
    }

    /// Returns the latest listing and its start time, if it was made with these credentials and started at or after
    /// `since`.
    pub(crate) fn read(&self, who: Fingerprint, since: Instant) -> Option<(Instant, Arc<Vec<ListedRef>>)> {
        let mut shared = self.shared();
        let listing = shared.newest.as_mut().filter(|listing| listing.credentials == who && listing.began >= since)?;
        listing.unread = listing.unread.saturating_sub(1);
        let (began, refs, unread) = (listing.began, Arc::clone(&listing.refs), listing.unread);
        if unread == 0 {
            shared.newest = None;
        }
        Some((began, refs))
    }

    /// Returns the start time of the latest listing if it was made with these credentials. Pollers with other
    /// credentials must contact the server themselves.
    pub(crate) fn newest(&self, who: Fingerprint) -> Option<Instant> {
        self.shared().newest.as_ref().filter(|listing| listing.credentials == who).map(|listing| listing.began)
    }

    fn shared(&self) -> MutexGuard<'_, ListingsState> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
