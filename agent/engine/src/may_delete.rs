//! Decides whether a resource may be deleted. The agent, the hub's app-of-apps syncs, `windlass plan` and the dry run of
//! an air-gap import all call [`may_delete`], each with the facts that it has.
//!
//! Invariant: nothing is deleted without a [`DeletePermit`]. Other modules only supply facts, so a new safeguard is one
//! fact and one row of [`RULES`]. The manual's table is generated from those rows.

use windlass_model::status::blocker::{Blocker, Reason};

use crate::neighbours::{Disposal, Obstacle};

/// The result of a resource's own options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeletionPermission {
    /// The resource may be deleted.
    #[default]
    Allowed,
    /// The resource must be kept, for example because of `Prune=false` or because another object controls it.
    Kept,
    /// The resource has `Prune=confirm` or `Delete=confirm`, and no user has confirmed the deletion.
    NeedsConfirmation,
}

/// The facts about one resource that an Application gives up. The default has no obstacle.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct DeleteFacts {
    pub is_data: bool,
    /// The result of the resource's own options, after any confirmation.
    pub option: DeletionPermission,
    /// Whether neither the sync policy nor the request asks for pruning.
    pub is_prune_disabled: bool,
    pub is_kept_after_restore: bool,
    pub may_be_taken_over: bool,
    pub is_kept_for_rollback: bool,
    pub is_kept_since_upgrade: bool,
    pub is_bundle_incomplete: bool,
    /// Whether the resource is part of a large prune that no user has approved.
    pub is_in_large_prune: bool,
    /// Whether the resource is a claim in a large prune whose sync creates another claim, as after a new `namePrefix`.
    pub is_replaced_claim: bool,
    pub is_frozen: bool,
    /// Whether the hub makes data wait for an Application with unknown manifests.
    pub has_unknown_receiver: bool,
    /// Whether the hub makes all resources wait for an Application that the same change broke.
    pub has_broken_receiver: bool,
    /// Whether manifests in Git need the resource, or it existed before the Application took it over.
    pub is_needed: bool,
    /// The result of [`crate::neighbours::inspect`].
    pub neighbour: Option<Obstacle>,
    /// The description of the objects that no Application manages, and that would be deleted with the resource.
    pub foreign_contents: Option<String>,
}

/// The work that deletes a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeleteAction {
    #[default]
    Prune,
    /// A rollback removes a resource that the failed revision has created or taken over.
    Undo,
    /// The Application is being deleted.
    Cascade,
    /// A sync deletes the resource in order to create it again.
    Recreate,
    /// A user or a hook's policy names the resource.
    Explicit,
}

/// The consent to a prune that a user has given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    /// Whether the request has `--prune`.
    pub prunes: bool,
    /// Whether the request has `--approve-prune`.
    pub approves: bool,
    /// Whether the request names the resource with `--resource`.
    pub names: bool,
}

/// The proof that [`may_delete`] has allowed a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletePermit {
    action: DeleteAction,
    consent: Consent,
    disposal: Disposal,
}

/// The user's action that overrides a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Override {
    None,
    /// `app sync --prune`.
    Prune,
    /// `app sync --prune --approve-prune`. Data must also be named, because pipelines pass that flag with every sync.
    Approval,
    /// The arguments of the `windlass app` command that changes the rule's fact.
    Command(&'static str, &'static str),
}

/// One safeguard.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    pub reason: Reason,
    applies: fn(&DeleteFacts) -> bool,
    /// The actions that the rule stops besides a prune.
    pub also_stops: &'static [DeleteAction],
    pub overridden_by: Override,
}

const fn rule(
    reason: Reason,
    also_stops: &'static [DeleteAction],
    overridden_by: Override,
    applies: fn(&DeleteFacts) -> bool,
) -> Rule {
    Rule { reason, applies, also_stops, overridden_by }
}

const UNDO: &[DeleteAction] = &[DeleteAction::Undo];
const CASCADE: &[DeleteAction] = &[DeleteAction::Undo, DeleteAction::Cascade, DeleteAction::Recreate];
const ALL: &[DeleteAction] = &[DeleteAction::Undo, DeleteAction::Cascade, DeleteAction::Explicit];
const APPROVE_ALL: Override = Override::Command("sync", " --prune --approve-prune");
const CONFIRM: Override = Override::Command("confirm-deletion", "");

/// All safeguards. A sync's result shows the first one that applies.
pub const RULES: [Rule; 16] = [
    rule(Reason::Protected, CASCADE, Override::None, |it| it.option == DeletionPermission::Kept),
    rule(Reason::PruneDisabled, &[], Override::Prune, |it| it.is_prune_disabled),
    rule(Reason::KeptAfterRestore, &[], Override::Prune, |it| it.is_kept_after_restore),
    rule(Reason::MayBeTakenOver, &[], Override::Prune, |it| it.may_be_taken_over),
    rule(Reason::KeptForRollback, &[], Override::Prune, |it| it.is_kept_for_rollback),
    rule(Reason::KeptSinceUpgrade, &[], Override::Prune, |it| it.is_kept_since_upgrade),
    rule(Reason::IncompleteBundle, UNDO, Override::None, |it| it.is_bundle_incomplete),
    rule(Reason::LargePrune, &[], APPROVE_ALL, |it| it.is_in_large_prune),
    rule(Reason::ReplacedClaim, &[], Override::Approval, |it| it.is_replaced_claim),
    rule(Reason::Frozen, CASCADE, Override::None, |it| it.is_frozen),
    rule(Reason::UnknownReceiver, UNDO, Override::Approval, |it| it.has_unknown_receiver && it.is_data),
    rule(Reason::BrokenReceiver, UNDO, Override::Approval, |it| it.has_broken_receiver),
    rule(Reason::Confirmation, CASCADE, CONFIRM, |it| it.option == DeletionPermission::NeedsConfirmation),
    rule(Reason::ReceiverLoading, ALL, Override::None, |it| it.neighbour.as_ref().is_some_and(|it| !it.is_content())),
    rule(Reason::KeptContents, ALL, Override::None, |it| it.neighbour.as_ref().is_some_and(Obstacle::is_content)),
    rule(Reason::ForeignContents, UNDO, Override::Approval, |it| it.foreign_contents.is_some()),
];

/// Returns the permit to delete or untrack a resource.
///
/// # Errors
/// Returns every reason why the resource must stay, in the order of [`RULES`].
pub fn may_delete(facts: &DeleteFacts, action: DeleteAction, consent: Consent) -> Result<DeletePermit, Vec<Blocker>> {
    let stops = |rule: &&Rule| {
        let is_overridden = match rule.overridden_by {
            Override::Prune => consent.prunes,
            Override::Approval => consent.approves(facts.is_data),
            Override::None | Override::Command(..) => false,
        };
        (action == DeleteAction::Prune || rule.also_stops.contains(&action)) && (rule.applies)(facts) && !is_overridden
    };
    let describe = |rule: &Rule| match (rule.reason, &facts.neighbour, &facts.foreign_contents) {
        (Reason::ReceiverLoading | Reason::KeptContents, Some(obstacle), _) => obstacle.blocker(rule.reason),
        (Reason::ForeignContents, _, Some(contents)) => Blocker::new(rule.reason, contents),
        _ => Blocker::of(rule.reason),
    };
    let blockers: Vec<Blocker> = RULES.iter().filter(stops).map(describe).collect();
    let disposal = if facts.is_needed { Disposal::Untrack } else { Disposal::Delete };
    if blockers.is_empty() { Ok(DeletePermit { action, consent, disposal }) } else { Err(blockers) }
}

impl Consent {
    /// Returns whether the user has approved the prune of a resource.
    #[must_use]
    pub const fn approves(self, is_data: bool) -> bool {
        self.approves && (self.names || !is_data)
    }
}

impl DeletePermit {
    /// The result of [`may_delete`] for [`DeleteAction::Explicit`] without facts about other Applications.
    pub const EXPLICIT: Self = Self {
        action: DeleteAction::Explicit,
        consent: Consent { prunes: false, approves: false, names: false },
        disposal: Disposal::Delete,
    };

    #[must_use]
    pub const fn disposal(self) -> Disposal {
        self.disposal
    }

    /// Returns whether a sync can finish without the deletion.
    #[must_use]
    pub const fn is_for_prune(self) -> bool {
        matches!(self.action, DeleteAction::Prune | DeleteAction::Undo)
    }

    /// Decides the same deletion again with facts that only the caller of the engine has.
    ///
    /// # Errors
    /// Returns the blockers among `facts`.
    pub fn confirm(self, facts: &DeleteFacts) -> Result<Self, Vec<Blocker>> {
        may_delete(facts, self.action, self.consent)
    }
}

impl Override {
    /// Returns the override of the rule for `reason`.
    #[must_use]
    pub fn of(reason: Reason) -> Self {
        RULES.iter().find(|rule| rule.reason == reason).map_or(Self::None, |rule| rule.overridden_by)
    }

    /// Returns the command for an Application. `data` are the resources that an approval must name.
    #[must_use]
    pub fn command(self, application: &dyn std::fmt::Display, data: &[String]) -> Option<String> {
        let named: String = data.iter().flat_map(|resource| [" --resource ", resource]).collect();
        match self {
            Self::None => None,
            Self::Prune => Some(format!("windlass app sync {application} --prune")),
            Self::Approval => Some(format!("windlass app sync {application} --prune --approve-prune{named}")),
            Self::Command(verb, flags) => Some(format!("windlass app {verb} {application}{flags}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(facts: &DeleteFacts, action: DeleteAction, consent: Consent) -> Vec<Reason> {
        may_delete(facts, action, consent).err().unwrap_or_default().iter().map(|it| it.reason).collect()
    }

    #[test]
    fn an_approval_covers_data_only_by_name() {
        let waiting = DeleteFacts { has_unknown_receiver: true, has_broken_receiver: true, ..DeleteFacts::default() };
        let data = DeleteFacts { is_data: true, ..waiting.clone() };
        let approved = Consent { prunes: true, approves: true, names: false };
        let unapproved = Consent { approves: false, names: true, ..approved };
        assert_eq!(reasons(&waiting, DeleteAction::Prune, unapproved), [Reason::BrokenReceiver]);
        assert_eq!(reasons(&waiting, DeleteAction::Prune, approved), []);
        assert_eq!(reasons(&data, DeleteAction::Prune, approved), [Reason::UnknownReceiver, Reason::BrokenReceiver]);
        assert_eq!(reasons(&data, DeleteAction::Prune, Consent { names: true, ..approved }), []);
    }

    #[test]
    fn no_consent_overrides_a_protection_or_a_freeze() {
        let facts = DeleteFacts {
            option: DeletionPermission::Kept,
            is_frozen: true,
            is_kept_for_rollback: true,
            ..DeleteFacts::default()
        };
        for action in [DeleteAction::Prune, DeleteAction::Undo, DeleteAction::Cascade] {
            let consent = Consent { prunes: true, approves: true, names: true };
            assert_eq!(reasons(&facts, action, consent), [Reason::Protected, Reason::Frozen]);
        }
        assert_eq!(may_delete(&facts, DeleteAction::Explicit, Consent::default()), Ok(DeletePermit::EXPLICIT));
    }
}
