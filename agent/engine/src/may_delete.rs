//! Decides whether a resource may be deleted. The agent, the hub's app-of-apps syncs, `windlass plan` and the dry run of
//! an air-gap import all call [`may_delete`].
//!
//! The facts have no default. A reconciler collects its [`DeleteFacts`] in `sync/decision/delete_facts.rs`, and the agent adds the
//! [`ClusterFacts`]. The hub builds them in [`crate::forecast`], and a site's dry run in [`crate::prune::PruneForecast::facts`].
//!
//! Invariant: nothing is deleted without a [`DeletePermit`]. Other modules only supply facts, so a new safeguard is one
//! fact and one row of [`RULES`]. The manual's table is generated from those rows.

use windlass_formats::{command, command_line::CommandLine};
use windlass_model::{
    confirmed_deletions::ConfirmedDeletions,
    manifest::ResourceKey,
    status::blocker::{Blocker, Reason},
};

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

/// The facts about one resource that an Application gives up.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct DeleteFacts {
    pub is_data: bool,
    /// The result of the resource's own options, after any confirmation.
    pub option: DeletionPermission,
    /// Whether neither the sync policy nor the request asks for pruning.
    pub is_prune_disabled: bool,
    pub is_kept_after_restore: bool,
    /// Whether the data has returned to the cluster after its prune.
    pub is_restored_data: bool,
    /// Whether the resource left Git before Windlass took over from Argo CD.
    pub is_leftover: bool,
    pub may_be_taken_over: bool,
    pub is_kept_for_rollback: bool,
    pub is_kept_since_upgrade: bool,
    pub is_bundle_incomplete: bool,
    /// Whether the resource is part of a large prune that no user has approved.
    pub is_in_large_prune: bool,
    /// Whether an empty copy replaces the resource, as after a new `namePrefix`, and no user has approved that.
    pub is_replaced_data: bool,
    pub is_frozen: bool,
    /// Whether the hub makes the prune wait for an Application with unknown manifests.
    pub has_unknown_receiver: bool,
    /// Whether the hub makes all resources wait for an Application that the same change broke.
    pub has_broken_receiver: bool,
    /// The result of [`is_unconfirmed`].
    pub is_unconfirmed: bool,
    /// Whether manifests in Git need the resource, or it existed before the Application took it over.
    pub is_needed: bool,
}

impl DeleteFacts {
    /// Returns the facts about a resource that is not pruned, so that neither earlier syncs nor moves matter.
    pub(crate) const fn without_history(is_data: bool, option: DeletionPermission) -> Self {
        Self {
            is_data,
            option,
            is_prune_disabled: false,
            is_kept_after_restore: false,
            is_restored_data: false,
            is_leftover: false,
            may_be_taken_over: false,
            is_kept_for_rollback: false,
            is_kept_since_upgrade: false,
            is_bundle_incomplete: false,
            is_in_large_prune: false,
            is_replaced_data: false,
            is_frozen: false,
            has_unknown_receiver: false,
            has_broken_receiver: false,
            is_unconfirmed: false,
            is_needed: false,
        }
    }
}

/// Returns whether a resource is outside the `limit` of a request, or `is_kept` by an earlier one and not pruned by a user.
pub(crate) fn is_unconfirmed(
    limit: Option<&ConfirmedDeletions>,
    key: &ResourceKey,
    is_kept: bool,
    consent: Consent,
) -> bool {
    limit.is_some_and(|limit| !limit.contains(key)) || (is_kept && !consent.prunes)
}

/// The facts about a resource that only the owner of all reconcilers of a cluster has.
#[derive(Clone, Debug)]
pub struct ClusterFacts {
    pub is_data: bool,
    /// Whether the hub makes a deleted Application keep the resource for an Application with unknown manifests.
    pub has_unknown_receiver: bool,
    /// Whether an agent before 0.4.0 may have kept this resource of a deleted Application.
    pub is_kept_since_upgrade: bool,
    /// The result of [`crate::neighbours::inspect`].
    pub neighbours: Result<Disposal, Obstacle>,
    /// The description of the data that would be deleted with the resource, and that this deletion does not cover.
    pub foreign_contents: Option<String>,
}

/// The work that deletes a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeleteAction {
    #[default]
    Prune,
    /// A rollback removes a resource that the failed revision has created or taken over.
    Undo,
    /// The same, for a resource without data that a revision has created after which the agent reaches no hub.
    Rescue,
    /// The Application is being deleted.
    Cascade,
    /// A sync deletes the resource in order to create it again.
    Recreate,
    /// A hook is replaced or cleaned up.
    Hook,
    /// A user names the resource.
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
    /// Whether the user has been told of the foreign contents. Otherwise the approval was meant for another safeguard.
    knows_contents: bool,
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
    applies_in_cluster: fn(&ClusterFacts) -> bool,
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
    Rule { reason, applies, applies_in_cluster: |_| false, also_stops, overridden_by }
}

const fn cluster_rule(
    reason: Reason,
    also_stops: &'static [DeleteAction],
    overridden_by: Override,
    applies: fn(&ClusterFacts) -> bool,
) -> Rule {
    rule(reason, also_stops, overridden_by, |_| false).or_in_cluster(applies)
}

impl Rule {
    const fn or_in_cluster(self, applies_in_cluster: fn(&ClusterFacts) -> bool) -> Self {
        Self { applies_in_cluster, ..self }
    }

    /// Returns whether the rule stops an action if it applies.
    fn stops(&self, action: DeleteAction, consent: Consent, is_data: bool) -> bool {
        let is_overridden = match self.overridden_by {
            Override::Prune => consent.prunes,
            Override::Approval => consent.approves(is_data),
            Override::None | Override::Command(..) => false,
        };
        let action = match (action, self.reason) {
            // Only a hub can end these waits, and the resource may be the one that blocks the connection.
            (DeleteAction::Rescue, Reason::UnknownReceiver | Reason::BrokenReceiver | Reason::ReceiverLoading)
                if !is_data =>
            {
                return false;
            }
            (DeleteAction::Rescue, _) => DeleteAction::Undo,
            _ => action,
        };
        (action == DeleteAction::Prune || self.also_stops.contains(&action)) && !is_overridden
    }
}

const UNDO: &[DeleteAction] = &[DeleteAction::Undo];
const MOVE: &[DeleteAction] = &[DeleteAction::Undo, DeleteAction::Cascade];
const CASCADE: &[DeleteAction] = &[DeleteAction::Undo, DeleteAction::Cascade, DeleteAction::Recreate];
const WRITE: &[DeleteAction] = &[DeleteAction::Undo, DeleteAction::Recreate];
const ALL: &[DeleteAction] = &[DeleteAction::Undo, DeleteAction::Cascade, DeleteAction::Hook];
const PROTECTED: &[DeleteAction] =
    &[DeleteAction::Undo, DeleteAction::Cascade, DeleteAction::Recreate, DeleteAction::Hook];
const CONFIRM: Override = Override::Command("confirm-deletion", "");

/// All safeguards. A sync's result shows the first one that applies.
pub const RULES: [Rule; 19] = [
    rule(Reason::Protected, PROTECTED, Override::None, |it| it.option == DeletionPermission::Kept),
    rule(Reason::PruneDisabled, &[], Override::Prune, |it| it.is_prune_disabled),
    rule(Reason::KeptAfterRestore, &[], Override::Prune, |it| it.is_kept_after_restore),
    rule(Reason::MayBeTakenOver, &[], Override::Prune, |it| it.may_be_taken_over),
    rule(Reason::KeptForRollback, &[], Override::Prune, |it| it.is_kept_for_rollback),
    rule(Reason::KeptSinceUpgrade, &[DeleteAction::Cascade], Override::Prune, |it| it.is_kept_since_upgrade)
        .or_in_cluster(|it| it.is_kept_since_upgrade),
    rule(Reason::LeftByArgoCd, &[], Override::Prune, |it| it.is_leftover),
    rule(Reason::RestoredData, &[], Override::Approval, |it| it.is_restored_data),
    rule(Reason::IncompleteBundle, UNDO, Override::None, |it| it.is_bundle_incomplete),
    rule(Reason::LargePrune, &[], Override::Approval, |it| it.is_in_large_prune),
    rule(Reason::ReplacedClaim, &[], Override::Approval, |it| it.is_replaced_data),
    rule(Reason::Frozen, CASCADE, Override::None, |it| it.is_frozen),
    rule(Reason::UnknownReceiver, MOVE, Override::Approval, |it| it.has_unknown_receiver)
        .or_in_cluster(|it| it.has_unknown_receiver),
    rule(Reason::BrokenReceiver, UNDO, Override::Approval, |it| it.has_broken_receiver),
    rule(Reason::Unconfirmed, WRITE, Override::Command("sync", "--prune"), |it| it.is_unconfirmed),
    rule(Reason::Confirmation, CASCADE, CONFIRM, |it| it.option == DeletionPermission::NeedsConfirmation),
    cluster_rule(Reason::ReceiverLoading, ALL, Override::None, |it| {
        it.neighbours.as_ref().is_err_and(|it| !it.is_content())
    }),
    cluster_rule(Reason::KeptContents, ALL, Override::None, |it| {
        it.neighbours.as_ref().is_err_and(Obstacle::is_content)
    }),
    cluster_rule(Reason::ForeignContents, UNDO, Override::Approval, |it| it.foreign_contents.is_some()),
];

/// Returns the permit to delete or untrack a resource.
///
/// # Errors
/// Returns every reason why the resource must stay, in the order of [`RULES`].
pub fn may_delete(facts: &DeleteFacts, action: DeleteAction, consent: Consent) -> Result<DeletePermit, Vec<Blocker>> {
    let stopping = RULES.iter().filter(|rule| (rule.applies)(facts) && rule.stops(action, consent, facts.is_data));
    let mut blockers: Vec<Blocker> = stopping.map(|rule| Blocker::of(rule.reason)).collect();
    if blockers.iter().any(|it| it.reason == Reason::LargePrune) {
        // No forecast can have listed the deletion, and another sync would not carry it out.
        blockers.retain(|it| it.reason != Reason::Unconfirmed);
    }
    let disposal = if facts.is_needed { Disposal::Untrack } else { Disposal::Delete };
    if blockers.is_empty() {
        Ok(DeletePermit { action, consent, disposal, knows_contents: false })
    } else {
        Err(blockers)
    }
}

impl Consent {
    /// Returns whether the user has approved the prune of a resource.
    #[must_use]
    pub const fn approves(self, is_data: bool) -> bool {
        self.approves && (self.names || !is_data)
    }
}

impl DeletePermit {
    /// The permit for a resource that a user has named, and for no other.
    pub const EXPLICIT: Self = Self {
        action: DeleteAction::Explicit,
        consent: Consent { prunes: false, approves: false, names: false },
        disposal: Disposal::Delete,
        knows_contents: false,
    };

    /// Lets the permit's approval cover the foreign contents, if they were the cause of the `last` refusal.
    pub(crate) fn after_refusal(self, last: Option<&Blocker>) -> Self {
        Self { knows_contents: last.is_some_and(|it| it.reason == Reason::ForeignContents), ..self }
    }

    #[must_use]
    pub const fn disposal(self) -> Disposal {
        self.disposal
    }

    /// Returns whether a sync can finish without the deletion.
    #[must_use]
    pub const fn is_for_prune(self) -> bool {
        matches!(self.action, DeleteAction::Prune | DeleteAction::Undo | DeleteAction::Rescue)
    }

    /// Decides the same deletion again with facts that only the caller of the engine has.
    ///
    /// # Errors
    /// Returns the blockers among `facts`.
    pub fn confirm(self, facts: &ClusterFacts) -> Result<Self, Vec<Blocker>> {
        let mut blockers = Vec::new();
        for rule in &RULES {
            let is_news = rule.reason == Reason::ForeignContents && !self.knows_contents;
            let consent = if is_news { Consent::default() } else { self.consent };
            if !(rule.applies_in_cluster)(facts) || !rule.stops(self.action, consent, facts.is_data) {
                continue;
            }
            blockers.push(match (rule.reason, &facts.neighbours, &facts.foreign_contents) {
                (Reason::ReceiverLoading | Reason::KeptContents, Err(obstacle), _) => obstacle.blocker(rule.reason),
                (Reason::ForeignContents, _, Some(contents)) => Blocker::new(rule.reason, contents),
                (Reason::KeptSinceUpgrade, ..) => {
                    Blocker::new(rule.reason, "the resource may have moved to another Application (KeptSinceUpgrade)")
                }
                _ => Blocker::of(rule.reason),
            });
        }
        // A prune can wait for the contents, but the deletion of an Application must end.
        let leaves_contents = self.action == DeleteAction::Cascade && facts.foreign_contents.is_some();
        let stays = leaves_contents || facts.neighbours == Ok(Disposal::Untrack);
        let disposal = if stays { Disposal::Untrack } else { self.disposal };
        if blockers.is_empty() { Ok(Self { disposal, ..self }) } else { Err(blockers) }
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
        let command = match self {
            Self::None => return None,
            Self::Prune => command!("windlass app sync {} --prune", application),
            Self::Approval => command!("windlass app sync {} --prune --approve-prune", application)
                .with(data.iter().map(|resource| command!("--resource {}", resource))),
            Self::Command(verb, flags) => {
                command!("windlass app {} {}", verb, application).and(CommandLine::new(flags, &[]))
            }
        };
        Some(command.to_string())
    }
}
