//! Decides whether an Application is restrained, and why. Every place that releases, prunes or deletes consults
//! [`State::restraint`].
//!
//! | | frozen | held |
//! |---|---|---|
//! | new target | stored and compared | stored |
//! | automatic release, move, prune or deletion | waits | waits |
//! | rollback | proceeds | waits |
//! | manual sync or deletion | needs the permission `override` | refused |

use windlass_model::ids::NamespacedName;

use crate::State;

/// The subject of the commands that `windlass plan` applies to a copy of the state. A plan shows the deletions that a
/// restraint only postpones.
pub const PLAN_SUBJECT: &str = "plan";

/// The reason why the hub releases, prunes and deletes nothing of an Application on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restraint {
    /// A user has frozen the Application.
    Frozen,
    /// The hub may be behind the Application's agent, as after a restore.
    Held,
}

impl Restraint {
    /// Returns whether the Application may be rolled back.
    #[must_use]
    pub const fn allows_rollback(self) -> bool {
        matches!(self, Self::Frozen)
    }
}

impl State {
    /// Returns the restraint of an Application. A hold takes precedence over a freeze, because it permits less.
    #[must_use]
    pub fn restraint(&self, application: &NamespacedName) -> Option<Restraint> {
        let held = self.application_hold(application).map(|_| Restraint::Held);
        held.or_else(|| self.frozen(application).map(|_| Restraint::Frozen))
    }

    /// Returns whether a restraint forbids the sync in an Application's `operation`, unless that is a dry run.
    #[must_use]
    pub fn is_sync_restrained(&self, application: &NamespacedName) -> bool {
        let is_permitted = || {
            self.frozen(application).is_some_and(|frozen| frozen.has_permitted_operation)
                && !self.would_rollback_move(application)
        };
        self.restraint(application).is_some_and(|restraint| restraint != Restraint::Frozen || !is_permitted())
    }

    /// Returns whether a frozen Application's requested rollback would be rendered for a namespace that it has not moved to.
    #[must_use]
    pub fn would_rollback_move(&self, application: &NamespacedName) -> bool {
        let namespaces = self.postponed_placement(application).zip(self.assignment(application));
        self.frozen(application).is_some_and(|frozen| frozen.has_rollback_request)
            && namespaces.is_some_and(|(postponed, record)| postponed.namespace != record.namespace)
    }

    /// Returns whether a restraint stops the deletion of a Terminating Application.
    #[must_use]
    pub fn is_deletion_restrained(&self, application: &NamespacedName) -> bool {
        let is_permitted = || self.frozen(application).is_some_and(|frozen| frozen.has_permitted_deletion);
        self.restraint(application).is_some_and(|restraint| restraint != Restraint::Frozen || !is_permitted())
    }

    /// Returns whether a freeze postpones the deletion of an Application, or of something that takes it along.
    #[must_use]
    pub fn is_deletion_frozen(&self, application: &NamespacedName) -> bool {
        self.frozen(application).is_some_and(|frozen| !frozen.has_permitted_deletion)
            && self.is_deletion_requested(application)
    }

    /// Returns the reason why an Application is restrained and the command that ends the restraint, as a clause about
    /// "the Application".
    #[must_use]
    pub fn restraint_message(&self, application: &NamespacedName) -> Option<String> {
        Some(match self.restraint(application)? {
            Restraint::Frozen => self.freeze_message(application),
            Restraint::Held => self.hold_message(application)?,
        })
    }
}
