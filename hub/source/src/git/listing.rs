//! One listing of a repository serves all of its references that are followed: a thousand branches cost a server what one does, and
//! who is asked to look at one sees the others, too.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::{sync::Notify, time::Instant};

use super::reference::{ListedRef, Selected, Wanted};
use crate::credentials::repository::Fingerprint;

/// What pollers of one repository share.
#[derive(Debug, Default)]
pub(crate) struct Listings {
    shared: Mutex<Shared>,
    /// Wakes the others when one has listed.
    pub(crate) news: Notify,
}

#[derive(Debug, Default)]
struct Shared {
    followers: BTreeMap<u64, (Fingerprint, Wanted)>,
    next: u64,
    newest: Option<Listing>,
}

#[derive(Debug)]
struct Listing {
    who: Fingerprint,
    began: Instant,
    refs: Arc<Vec<ListedRef>>,
    /// Followers that have not read it yet; the last one drops it.
    unread: usize,
}

/// Somebody who polls a reference of the repository, until it is dropped.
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
    pub(crate) fn follow(self: &Arc<Self>, who: Fingerprint, wanted: &Wanted) -> Follower {
        let mut shared = self.shared();
        let number = shared.next;
        shared.next += 1;
        shared.followers.insert(number, (who, wanted.clone()));
        Follower { listings: Arc::clone(self), number }
    }

    /// What everybody with these credentials follows, as it is listed now.
    pub(crate) fn followed(&self, who: Fingerprint, listed: &[ListedRef]) -> Vec<ListedRef> {
        let wanted: Vec<Wanted> =
            self.shared().followers.values().filter(|(of, _)| *of == who).map(|(_, wanted)| wanted.clone()).collect();
        let selected = wanted.iter().filter_map(|wanted| match wanted.select(listed) {
            Selected::Ref(chosen) => Some(chosen),
            Selected::Abbreviated(_) | Selected::Unknown => None,
        });
        selected.collect()
    }

    /// Gives a new listing to the other followers.
    pub(crate) fn share(&self, who: Fingerprint, began: Instant, refs: &Arc<Vec<ListedRef>>) {
        let mut shared = self.shared();
        let unread = shared.followers.len().saturating_sub(1);
        shared.newest = (unread > 0).then(|| Listing { who, began, refs: Arc::clone(refs), unread });
        drop(shared);
        self.news.notify_waiters();
    }

    /// What these credentials were listed and when, if that began no earlier.
    pub(crate) fn read(&self, who: Fingerprint, since: Instant) -> Option<(Instant, Arc<Vec<ListedRef>>)> {
        let mut shared = self.shared();
        let listing = shared.newest.as_mut().filter(|listing| listing.who == who && listing.began >= since)?;
        listing.unread = listing.unread.saturating_sub(1);
        let (began, refs, unread) = (listing.began, Arc::clone(&listing.refs), listing.unread);
        if unread == 0 {
            shared.newest = None;
        }
        Some((began, refs))
    }

    /// When the newest listing began, if these credentials made it: others have to show the server their own.
    pub(crate) fn newest(&self, who: Fingerprint) -> Option<Instant> {
        self.shared().newest.as_ref().filter(|listing| listing.who == who).map(|listing| listing.began)
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
