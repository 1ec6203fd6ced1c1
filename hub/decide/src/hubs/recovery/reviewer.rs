//! Builds a review from the changes of the owners, and from the manifests of each held Application.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_hub_core::{
    ObjectKey, ObjectRecord, State, app_of_apps,
    deletion_safeguard::changes_placement,
    holds::{AgentReport, Hold},
};
use windlass_model::{
    data_kinds::DataKinds, ids::Digest, kinds::ManifestKind, manifest::ResourceKey, resource::Kind,
    status::ResourceStatus, windows::Moment,
};
use windlass_protocol::message::{AssignmentPolicy, BundleRef};
use windlass_rollout::{Placement, SyncRules, Version};

use super::{
    EffectDiff, HeldItem, ObjectChange, Obstacle, RecoveryReview, ResumeEffect, agents,
    owners::{Hierarchy, prunes},
    selection::cluster_name,
};
use crate::{
    agents::rules::{access::masked_annotations, data_kinds},
    planner::{Applications, PreparedApplication, removal_gate::deletes_resources},
    projects::has_secret,
    rollouts::{DiffBuilder, PendingChange, changed_resources, rule_states},
};

/// The changes of an owner by object, or the reason why they are unknown.
type OwnerChanges = Result<BTreeMap<ObjectKey, ObjectChange>, Obstacle>;

/// The manifests that an Application's agent runs and would get. For a parent, they are only the agent's share.
#[derive(Debug)]
pub struct Manifests {
    pub running: Result<Vec<Value>, Obstacle>,
    pub target: Result<Vec<Value>, Obstacle>,
    /// The resources in the agent's status, if it has reported one during the hold.
    pub live: Vec<ResourceStatus>,
}

impl Manifests {
    /// Returns the manifests of an object that has no agent.
    #[must_use]
    pub const fn none() -> Self {
        Self { running: Ok(Vec::new()), target: Ok(Vec::new()), live: Vec::new() }
    }

    /// Returns the reason why a hold does not have the release that its cluster runs.
    #[must_use]
    pub const fn unreported(hold: &Hold) -> Option<Obstacle> {
        match hold.agent {
            AgentReport::Unknown => Some(Obstacle::AgentSilent),
            AgentReport::Absent => Some(Obstacle::NotOnAgent),
            AgentReport::Runs(_) => None,
        }
    }
}

/// A [`RecoveryReview`] to which objects are being added.
#[derive(Debug)]
pub struct Reviewer {
    state: Arc<State>,
    applications: Applications,
    hierarchy: Hierarchy,
    masked: Vec<String>,
    data_kinds: DataKinds,
    owners: BTreeMap<ObjectKey, OwnerChanges>,
    /// The Applications whose agents would get other rules.
    other_rules: BTreeSet<ObjectKey>,
    items: Vec<HeldItem>,
    /// Each effect has its own size limits, so that harmless diffs never displace harmful ones.
    diffs: BTreeMap<(ResumeEffect, &'static str), DiffBuilder>,
}

impl Reviewer {
    #[must_use]
    pub fn new(state: Arc<State>, applications: Applications) -> Self {
        let (hierarchy, masked, data_kinds) = (Hierarchy::of(&state), masked_annotations(&state), data_kinds(&state));
        let (owners, items, diffs) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        Self { state, applications, hierarchy, masked, data_kinds, owners, other_rules: BTreeSet::new(), items, diffs }
    }

    /// Returns the ApplicationSets and parents among and above `keys`. Record their changes before you add an object.
    #[must_use]
    pub fn owners_of(&self, keys: &[ObjectKey]) -> BTreeSet<ObjectKey> {
        let above = keys.iter().flat_map(|key| self.hierarchy.links(&self.state, key)).map(|(_, owner)| owner);
        let is_owner = |key: &ObjectKey| {
            self.state.object(key).is_some_and(|it| !it.deleting)
                && (key.kind == Kind::ApplicationSet
                    || self.state.assignment(&key.name).is_some_and(|it| it.cluster == app_of_apps::CLUSTER))
        };
        above.chain(keys.iter().cloned()).filter(is_owner).collect()
    }

    /// Compares the rules that the agents have for these objects with the hub's. Call this before you add an object.
    pub fn compare_rules(&mut self, keys: &[ObjectKey], moment: Moment<'_>) {
        self.other_rules = agents::with_other_rules(&self.state, keys, moment);
    }

    pub fn record_owner(&mut self, owner: ObjectKey, changes: Result<Vec<ObjectChange>, Obstacle>) {
        self.owners.insert(owner, changes.map(|all| all.into_iter().map(|it| (it.key.clone(), it)).collect()));
    }

    /// Adds a held object. An ApplicationSet's diff has only the Applications for which `is_shown` is true.
    pub fn add(&mut self, key: &ObjectKey, manifests: Manifests, is_shown: impl Fn(&ObjectChange) -> bool) {
        let state = Arc::clone(&self.state);
        let Some((record, hold)) = state.object(key).zip(state.hold(key)) else { return };
        let (is_dropped, waits) = self.owner_verdict(key);
        let is_deleted = is_dropped || state.needs_deletion_confirmation(key);
        let own = self.owners.get(key).filter(|_| !is_deleted);
        let written: Vec<&ObjectChange> = own.into_iter().flatten().flat_map(BTreeMap::values).collect();
        let unknown = own.and_then(|own| own.as_ref().err());
        let unknown = unknown.or_else(|| manifests.target.as_ref().and(manifests.running.as_ref()).err()).copied();
        let mut change = self.change(key, record, hold);
        let (has_other_rules, has_other_policy) = (self.other_rules.contains(key), rule_states(&change).is_some());
        let is_unblocked = (has_other_rules || has_other_policy) && agents::is_unapplied(&state, key);
        let unknown = unknown.or_else(|| is_unblocked.then_some(Obstacle::ReleaseUnapplied)).filter(|_| !is_deleted);
        let suspended = (!is_deleted && self.reveals_secret(key, hold, &manifests)).then_some(Obstacle::AgentSuspended);
        let (mut before, mut after) = match manifests {
            Manifests { running, .. } if is_deleted => {
                Arc::make_mut(&mut change.to).extension.is_absent = true;
                (running.ok().filter(|_| deletes_resources(record)).unwrap_or_default(), Vec::new())
            }
            Manifests { running: Ok(mut running), target: Ok(target), live } => {
                // The agent keeps those with data until a user prunes them.
                let mut pruned = agents::leftovers(&live, running.iter().chain(&target));
                pruned.retain(|it| prunes(record) && !self.data_kinds.contains(&ResourceKey::of(it)));
                running.append(&mut pruned);
                (running, target)
            }
            Manifests { .. } => (Vec::new(), Vec::new()),
        };
        for change in written.iter().filter(|it| key.kind == Kind::Application || is_shown(it)) {
            before.extend(change.before.clone());
            after.extend(change.after.clone());
        }
        let is_leaving = prunes(record) && leaves_namespace(&change);
        let leaves_data = is_leaving && before.iter().any(|it| self.data_kinds.contains(&ResourceKey::of(it)));
        let resources = changed_resources(before, after, &self.masked);
        let prunes_data =
            prunes(record) && resources.iter().any(|it| it.states.after.is_null() && self.data_kinds.contains(&it.key));
        let is_moved = change.from.as_ref().is_some_and(|from| from.placement != change.to.placement);
        let has_diff = !resources.is_empty() || is_moved || has_other_policy;
        let effects = [
            (is_deleted || leaves_data || prunes_data, ResumeEffect::Deletion),
            (is_leaving, ResumeEffect::Prune),
            (returns_to_backup(&state, key, hold), ResumeEffect::Downgrade),
            (unknown.is_some(), ResumeEffect::Unknown),
            (has_diff || has_other_rules, ResumeEffect::Change),
        ];
        let effects = effects.into_iter().filter_map(|(applies, effect)| applies.then_some(effect));
        let effect = effects
            .chain(written.iter().map(|it| effect_of(it)))
            .fold(ResumeEffect::of(&resources, prunes(record)), Ord::min);
        let has_unknown_deletions = unknown.is_some() && (key.kind == Kind::ApplicationSet || prunes(record));
        let warning = if has_other_rules { agents::OTHER_RULES } else { undone_warning(&state, key, hold) };
        let mut item = HeldItem { has_unknown_deletions, warning, ..item(&state, key, hold, effect) };
        let unconfirmed = item.may_delete().then_some(Obstacle::DeletionUnconfirmed);
        let lost = (key.kind == Kind::Application && state.has_lost_freeze(&key.name)).then_some(Obstacle::FreezeLost);
        item.set_obstacle(suspended.or(waits).or(unknown).or(lost).or(unconfirmed));
        if has_diff {
            self.diffs.entry((effect, item.kind)).or_default().add(&state, &change, &resources);
        }
        self.items.push(item);
    }

    /// Returns whether a resume would send a suspended agent manifests with a Secret that it does not have.
    fn reveals_secret(&self, key: &ObjectKey, hold: &Hold, manifests: &Manifests) -> bool {
        let Some(target) = fresh_target(&self.state, key) else { return false };
        let cluster = self.state.assignment(&key.name).map_or("", |it| it.cluster.as_str());
        let may_have_secret = match &manifests.target {
            Ok(all) => has_secret(&ManifestKind::of_all(all)),
            Err(obstacle) => *obstacle != Obstacle::NotCompared,
        };
        may_have_secret
            && hold.running_bundle().is_none_or(|running| running.digest != target.digest)
            && self.applications.has_suspended_agent(&self.state, cluster)
    }

    /// Returns whether the owner of an object no longer has it, and the obstacle if the object must wait for an owner.
    fn owner_verdict(&self, key: &ObjectKey) -> (bool, Option<Obstacle>) {
        // A deletion in progress does not depend on the spec.
        if self.state.needs_deletion_confirmation(key) {
            return (false, None);
        }
        let mut is_dropped = false;
        for (child, owner) in self.hierarchy.links(&self.state, key) {
            let change = match self.owners.get(&owner) {
                None => continue,
                Some(Err(Obstacle::NotCompared)) => return (is_dropped, Some(Obstacle::NotCompared)),
                Some(Err(_)) => return (is_dropped, Some(Obstacle::OwnerPending)),
                Some(Ok(changes)) => changes.get(&child),
            };
            let Some(change) = change else { continue };
            is_dropped |= change.after.is_none();
            // The deletion by an owner that is not held waits for the end of this object's hold.
            if change.after.is_some() || self.state.hold(&owner).is_some() {
                return (is_dropped, Some(Obstacle::OwnerPending));
            }
        }
        (is_dropped, None)
    }

    /// Returns the destination and the sync rules that an Application's agent has and would get. Both sides are equal if
    /// either is unknown.
    fn change(&self, key: &ObjectKey, record: &ObjectRecord, hold: &Hold) -> PendingChange {
        let assignment = self.state.assignment(&key.name).filter(|_| key.kind == Kind::Application);
        let current = assignment.map(|it| Placement {
            cluster: it.cluster.clone(),
            namespace: it.namespace.clone(),
            ..Placement::default()
        });
        let known = assignment.filter(|it| it.cluster != app_of_apps::CLUSTER).zip(hold.running());
        let versions = known.and_then(|(assignment, running)| {
            let PreparedApplication::Render(wanted) = self.applications.prepare(&key.name, record) else { return None };
            let wanted = wanted.change();
            let from = version(&assignment.cluster, &running.namespace, &running.policy);
            Some((from, version(wanted.cluster.as_ref()?, &wanted.namespace, &wanted.policy)))
        });
        let (from, to) = versions.unwrap_or_else(|| {
            let same = Version::new(no_bundle(), current.unwrap_or_default());
            (same.clone(), same)
        });
        let (from, to) = (Some(Arc::new(from)), Arc::new(to));
        PendingChange { application: key.name.clone(), step: String::new(), from, to, keeps_resources: false }
    }

    #[must_use]
    pub fn finish(mut self) -> RecoveryReview {
        self.items.sort_by(|left, right| (left.effect, &left.key).cmp(&(right.effect, &right.key)));
        let diffs = self.diffs.into_iter().map(|((effect, kind), it)| EffectDiff { effect, kind, diff: it.finish() });
        RecoveryReview { items: self.items, diffs: diffs.collect(), partial: false, credentials: None }
    }
}

fn item(state: &State, key: &ObjectKey, hold: &Hold, effect: ResumeEffect) -> HeldItem {
    let revision = |bundle: Option<&BundleRef>| bundle.map(|it| it.revision.clone()).unwrap_or_default();
    HeldItem {
        key: key.clone(),
        has_unknown_deletions: false,
        warning: "",
        kind: key.kind.info().name,
        name: key.name.to_string(),
        cluster: cluster_name(state, key).cloned().unwrap_or_default(),
        effect,
        running_revision: revision(hold.running_bundle()),
        target_revision: revision(fresh_target(state, key)),
        obstacle: None,
        message: String::new(),
        resumed: false,
    }
}

fn fresh_target<'a>(state: &'a State, key: &ObjectKey) -> Option<&'a BundleRef> {
    let is_fresh = key.kind == Kind::Application && state.has_fresh_target(&key.name);
    state.assignment(&key.name).filter(|_| is_fresh)?.target.as_ref()
}

/// Returns the effect of an owner's write, apart from the versions in it.
fn effect_of(change: &ObjectChange) -> ResumeEffect {
    match (change.key.kind, &change.before, &change.after) {
        (Kind::Application | Kind::ApplicationSet, _, None) => ResumeEffect::Deletion,
        (Kind::Application, Some(before), Some(after)) if changes_placement(before, after) => ResumeEffect::Prune,
        _ => ResumeEffect::Change,
    }
}

fn leaves_namespace(change: &PendingChange) -> bool {
    change.from.as_ref().is_some_and(|from| from.placement.namespace != change.to.placement.namespace)
}

/// Returns whether an Application would return to manifests of the backup, although its cluster runs later ones.
fn returns_to_backup(state: &State, key: &ObjectKey, hold: &Hold) -> bool {
    let target = fresh_target(state, key);
    // The first known bundle is the backup's target.
    let is_of_backup = target.zip(hold.known.first()).is_some_and(|(target, first)| target.digest == first.digest);
    is_of_backup && hold.running_bundle().is_some() && !hold.has_manifests()
}

/// Returns a warning if the cluster ran the target at the time of the backup, and has returned to an earlier revision.
fn undone_warning(state: &State, key: &ObjectKey, hold: &Hold) -> &'static str {
    let is_undone = fresh_target(state, key).zip(hold.running_bundle()).is_some_and(|(target, running)| {
        let application = state.object(key).map(|record| record.value()).unwrap_or_default();
        let history = windlass_model::application_status::ApplicationStatus::of(&application).history();
        let position =
            |revision: &str| history.iter().rposition(|it| it.get("revision").is_some_and(|it| it == revision));
        position(&running.revision).is_some_and(|running| position(&target.revision) > Some(running))
    });
    if is_undone {
        "the Application was rolled back after the backup, and resuming deploys that revision again"
    } else {
        ""
    }
}

/// Returns a version without manifests, for the diff of its destination and sync rules.
fn version(cluster: &str, namespace: &str, policy: &AssignmentPolicy) -> Version {
    let (labels, annotations) = (policy.namespace_labels.clone(), policy.namespace_annotations.clone());
    let placement = Placement { cluster: cluster.to_owned(), namespace: namespace.to_owned(), labels, annotations };
    Version::new(no_bundle(), placement).with_rules(SyncRules::of(policy, ""))
}

const fn no_bundle() -> BundleRef {
    BundleRef::new(Digest([0; 32]), String::new())
}
