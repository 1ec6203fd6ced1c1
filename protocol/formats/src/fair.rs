//! Divides a shared resource between tenants, such as projects.
//!
//! Invariant: whatever one tenant requests, another tenant that uses nothing is served.
//!
//! | resource | methods |
//! |---|---|
//! | slots or space that cannot be taken back | [`FairShare::try_take`] and [`FairShare::release`] |
//! | workers that tenants wait for | [`FairShare::next`] when one becomes free |
//! | time, whose cost is known only afterwards | [`FairShare::admits`], [`FairShare::take`] and [`FairShare::drain`] |

mod pool;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::pool::{FairPermit, FairPool};

/// The divisor of the capacity that gives the reserve. A quarter is enough for several small tenants.
const RESERVE_DIVISOR: usize = 4;

/// Whether other tenants may need a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contention {
    /// The tenant may use the whole capacity.
    Alone,
    /// The last part of the capacity is reserved for tenants that use little.
    Shared,
}

impl Contention {
    /// Returns `Shared` if `tenants` has two different items.
    pub fn among<T: PartialEq>(tenants: impl IntoIterator<Item = T>) -> Self {
        let mut tenants = tenants.into_iter();
        let first = tenants.next();
        if tenants.any(|other| Some(other) != first) { Self::Shared } else { Self::Alone }
    }
}

/// Returns the name under which an account shares resources. The roles of a project share one, because its owners can
/// add roles.
#[must_use]
pub fn tenant_of(account: &str) -> &str {
    account.rsplit_once(':').filter(|_| account.starts_with("proj:")).map_or(account, |(project, _)| project)
}

/// The use of one resource by each tenant.
#[derive(Clone, Debug)]
pub struct FairShare {
    capacity: usize,
    /// The last part of the capacity, which goes to tenants that use little.
    reserve: usize,
    /// The tenants that use something. The map therefore grows only with the resource's use.
    accounts: BTreeMap<String, usize>,
    total: usize,
}

impl FairShare {
    #[must_use]
    pub const fn new(capacity: usize) -> Self {
        Self::with_reserve(capacity, capacity.div_ceil(RESERVE_DIVISOR))
    }

    #[must_use]
    pub const fn with_reserve(capacity: usize, reserve: usize) -> Self {
        Self { capacity, reserve, accounts: BTreeMap::new(), total: 0 }
    }

    #[must_use]
    pub fn used_by(&self, tenant: &str) -> usize {
        self.accounts.get(tenant).copied().unwrap_or_default()
    }

    /// Returns the capacity that no tenant uses.
    #[must_use]
    pub const fn free(&self) -> usize {
        self.capacity.saturating_sub(self.total)
    }

    /// Returns the amount that a tenant may take now. It gets a part of the reserve only while it uses less than is free.
    #[must_use]
    pub fn available(&self, tenant: &str, contention: Contention) -> usize {
        let free = self.free();
        match contention {
            Contention::Alone => free,
            Contention::Shared => {
                free.saturating_sub(self.reserve).max(free.saturating_sub(self.used_by(tenant)).div_ceil(2))
            }
        }
    }

    /// Takes `amount` if it is available, and returns whether it was.
    pub fn try_take(&mut self, tenant: &str, amount: usize, contention: Contention) -> bool {
        let is_available = amount <= self.available(tenant, contention);
        if is_available {
            self.take(tenant, amount);
        }
        is_available
    }

    /// Returns whether a tenant may start work of an unknown cost. Only its own debt makes it wait: it may owe an equal
    /// part of the capacity.
    #[must_use]
    pub fn admits(&self, tenant: &str) -> bool {
        self.used_by(tenant) <= self.capacity / self.accounts.len().max(1)
    }

    /// Records a use, which may exceed the capacity.
    pub fn take(&mut self, tenant: &str, amount: usize) {
        let amount = amount.min(usize::MAX - self.total);
        if amount > 0 {
            *self.accounts.entry(tenant.to_owned()).or_default() += amount;
            self.total += amount;
        }
    }

    pub fn release(&mut self, tenant: &str, amount: usize) {
        let Some(used) = self.accounts.get_mut(tenant) else { return };
        let amount = amount.min(*used);
        *used -= amount;
        self.total -= amount;
        if *used == 0 {
            self.accounts.remove(tenant);
        }
    }

    /// Releases `amount` in equal parts. The part that a tenant does not need goes to the others.
    pub fn drain(&mut self, mut amount: usize) {
        let mut accounts: Vec<(usize, String)> = self.accounts.iter().map(|(name, it)| (*it, name.clone())).collect();
        accounts.sort();
        for (remaining, (used, tenant)) in (1..=accounts.len()).rev().zip(&accounts) {
            let part = amount.div_ceil(remaining).min(*used);
            self.release(tenant, part);
            amount -= part;
        }
    }

    /// Returns the waiting tenant that uses least. Of several, it returns the first.
    pub fn next<'a>(&self, waiting: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
        waiting.into_iter().min_by_key(|tenant| self.used_by(tenant))
    }
}
