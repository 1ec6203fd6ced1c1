//! Slots that tasks and threads share through a [`FairShare`]. The futures work with any runtime.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use super::{Contention, FairShare};

/// A number of slots. Clones share them.
#[derive(Clone, Debug)]
pub struct FairPool(Arc<Mutex<PoolState>>);

/// A slot of a [`FairPool`], or a place in its queue. Dropping it frees either.
#[derive(Debug)]
pub struct FairPermit {
    pool: FairPool,
    tenant: String,
    ticket: u64,
}

#[derive(Debug)]
struct PoolState {
    share: FairShare,
    per_tenant: usize,
    /// The tenants that wait, with their tickets. A tenant moves to the back when it is served.
    queues: VecDeque<(String, BTreeSet<u64>)>,
    /// The tickets that wait. Each belongs to a live future, so the callers' limits bound them.
    waiting: BTreeMap<u64, Option<Waker>>,
    tickets: u64,
}

impl FairPool {
    #[must_use]
    pub fn new(slots: usize) -> Self {
        Self::limited(slots, slots)
    }

    /// Creates a pool of which one tenant never gets more than `per_tenant` slots.
    #[must_use]
    pub fn limited(slots: usize, per_tenant: usize) -> Self {
        let (share, queues, waiting) = (FairShare::new(slots), VecDeque::new(), BTreeMap::new());
        Self(Arc::new(Mutex::new(PoolState { share, per_tenant, queues, waiting, tickets: 0 })))
    }

    /// Returns the number of free slots.
    #[must_use]
    pub fn free(&self) -> usize {
        self.state().share.free()
    }

    /// Returns a slot, unless the tenant has used up its share.
    #[must_use]
    pub fn try_acquire(&self, tenant: &str, contention: Contention) -> Option<FairPermit> {
        let mut state = self.state();
        (state.is_below_limit(tenant) && state.share.try_take(tenant, 1, contention))
            .then(|| self.permit(&mut state, tenant))
    }

    /// Waits for a slot. A free slot goes to the tenant that has fewest, and tenants with equally many take turns.
    pub async fn acquire(&self, tenant: &str) -> FairPermit {
        let permit = self.enqueue(tenant);
        self.serve();
        poll_fn(|context| match self.state().waiting.get_mut(&permit.ticket) {
            Some(waker) => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
        permit
    }

    fn permit(&self, state: &mut PoolState, tenant: &str) -> FairPermit {
        state.tickets += 1;
        FairPermit { pool: self.clone(), tenant: tenant.to_owned(), ticket: state.tickets }
    }

    fn enqueue(&self, tenant: &str) -> FairPermit {
        let mut state = self.state();
        let permit = self.permit(&mut state, tenant);
        state.waiting.insert(permit.ticket, None);
        match state.queues.iter_mut().find(|(name, _)| name == tenant) {
            Some((_, tickets)) => drop(tickets.insert(permit.ticket)),
            None => state.queues.push_back((tenant.to_owned(), BTreeSet::from([permit.ticket]))),
        }
        permit
    }

    /// Gives a free slot to the next ticket. Each call follows one new ticket or one freed slot.
    fn serve(&self) {
        let waker = self.state().serve();
        waker.into_iter().for_each(Waker::wake);
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PoolState {
    fn is_below_limit(&self, tenant: &str) -> bool {
        self.share.used_by(tenant) < self.per_tenant
    }

    fn serve(&mut self) -> Option<Waker> {
        let tenants = self.queues.iter().map(|(name, _)| name.as_str());
        let next = self.share.next(tenants).filter(|next| self.share.free() > 0 && self.is_below_limit(next))?;
        let index = self.queues.iter().position(|(name, _)| name == next)?;
        let (tenant, mut tickets) = self.queues.remove(index)?;
        let ticket = tickets.pop_first()?;
        self.share.take(&tenant, 1);
        if !tickets.is_empty() {
            self.queues.push_back((tenant, tickets));
        }
        self.waiting.remove(&ticket)?
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        if state.waiting.remove(&self.ticket).is_some() {
            state.queues.retain_mut(|(_, tickets)| {
                tickets.remove(&self.ticket);
                !tickets.is_empty()
            });
        } else {
            state.share.release(&self.tenant, 1);
        }
        drop(state);
        self.pool.serve();
    }
}
