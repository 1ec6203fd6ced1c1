//! Groups planned changes into commands. The changes of one owner become one Rollout, even if they need several log
//! entries.

use std::collections::BTreeMap;

use windlass_hub_core::{
    apply::{PLAN_PARTS_MAX, ROLLOUT_MEMBERS_MAX},
    command::{Command, ENVELOPE_BYTES_MAX, PlannedChange, TargetChange},
    gating::PolicyIndex,
    state::{ObjectKey, ObjectRecord, Owner, State},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{Kind, RolloutCause},
};

/// The limits for splitting a plan into Raft log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanLimits {
    /// The maximum number of changes per log entry. Applying an entry blocks other requests for a few milliseconds.
    pub changes: usize,
    /// The maximum size of the changes in one log entry. An entry is limited to 1 MiB.
    pub bytes: usize,
    /// The maximum number of changes in one plan.
    pub plan: usize,
}

impl Default for PlanLimits {
    fn default() -> Self {
        Self { changes: 100, bytes: 600 * 1024, plan: ROLLOUT_MEMBERS_MAX }
    }
}

/// A collector that groups planned changes by owner and turns them into commands.
#[derive(Debug)]
pub struct Plans {
    cause: RolloutCause,
    limits: PlanLimits,
    owners: Owners,
    open: BTreeMap<Owner, Plan>,
    whole: Vec<Command>,
}

/// The changes collected so far for one owner.
#[derive(Debug)]
struct Plan {
    rollout: NamespacedName,
    uid: String,
    parts: u32,
    planned: usize,
    changes: Vec<PlannedChange>,
    bytes: usize,
    /// Whether any Application in the plan is deployed for the first time.
    has_new_application: bool,
}

impl Plans {
    /// Creates an empty collector for the owners in `state`.
    #[must_use]
    pub fn new(state: &State, cause: RolloutCause, limits: PlanLimits) -> Self {
        Self { cause, limits, owners: Owners::of(state), open: BTreeMap::new(), whole: Vec::new() }
    }

    /// Adds the planned change of an Application. If a part is full, returns the command that stages it, which must be
    /// proposed before the commands from [`Self::finish`]. `name` supplies the name and UID for an owner's new Rollout.
    pub fn add(
        &mut self,
        record: &ObjectRecord,
        planned: PlannedChange,
        name: impl FnOnce(&ObjectKey) -> (NamespacedName, String),
    ) -> Option<Command> {
        let cluster = planned.change.cluster.as_deref().unwrap_or_default();
        let owner = self.owners.owner(&planned.change.application, record, cluster);
        let size = size(&planned.change);
        let limits = self.limits;
        let mut staged = None;
        if let Some(plan) = self.open.get_mut(&owner) {
            let is_full = plan.changes.len() >= limits.changes || plan.bytes + size > limits.bytes;
            let is_last = plan.parts >= PLAN_PARTS_MAX;
            if plan.planned >= limits.plan || (is_full && is_last) {
                self.close(&owner);
            } else if is_full {
                let (changes, part) = (std::mem::take(&mut plan.changes), plan.parts);
                (plan.bytes, plan.parts) = (0, part.saturating_add(1));
                staged = Some(Command::Stage { plan: plan.uid.clone(), part, changes });
            }
        }
        let plan = self.open.entry(owner).or_insert_with_key(|owner| {
            let (rollout, uid) = name(&owner.key);
            Plan { rollout, uid, parts: 0, planned: 0, changes: Vec::new(), bytes: 0, has_new_application: false }
        });
        plan.has_new_application |= planned.replaces.is_none();
        plan.planned += 1;
        plan.bytes += size;
        plan.changes.push(planned);
        staged
    }

    /// Returns the commands that activate the plans. Propose them once all staged parts are committed, and call
    /// [`proceed`] after each.
    ///
    /// Plans with new Applications come first, because those may adopt resources that the same commit removes from
    /// another Application.
    #[must_use]
    pub fn finish(mut self) -> Vec<Command> {
        let mut open: Vec<Owner> = self.open.keys().cloned().collect();
        open.sort_by_key(|owner| self.open.get(owner).is_none_or(|plan| !plan.has_new_application));
        open.iter().for_each(|owner| self.close(owner));
        self.whole
    }

    fn close(&mut self, owner: &Owner) {
        let Some(Plan { rollout, uid: rollout_uid, parts, changes, .. }) = self.open.remove(owner) else { return };
        let (owner, cause) = (owner.key.clone(), self.cause);
        self.whole.push(Command::Activate { rollout, rollout_uid, owner, cause, parts, changes });
    }
}

/// A lookup of the owner under which each Application is planned.
#[derive(Debug)]
struct Owners {
    /// The ApplicationSets, keyed by UID.
    sets: BTreeMap<String, ObjectKey>,
    /// The rollout policies in effect.
    governed: PolicyIndex,
}

impl Owners {
    fn of(state: &State) -> Self {
        let sets = state.objects(Kind::ApplicationSet, None);
        let governed = PolicyIndex::of(state);
        Self { sets: sets.map(|(key, record)| (record.uid.clone(), key.clone())).collect(), governed }
    }

    /// Returns an Application's owner for planning: its ApplicationSet, else the project whose rollout policy it
    /// follows, else the Application itself.
    fn owner(&self, application: &NamespacedName, record: &ObjectRecord, cluster: &str) -> Owner {
        let mut sets = record.owners.iter().filter_map(|uid| self.sets.get(uid));
        if let Some(set) = sets.find(|set| set.name.namespace == application.namespace) {
            return set.clone().into();
        }
        let key = ObjectKey::application(application);
        let governed = self.governed.follows(&key, record, cluster);
        governed.map_or_else(|| key.into(), |(owner, _)| owner)
    }
}

/// Splits Applications into groups that are planned one after another, so that the first need not wait for all the
/// others and few plans are staged at once.
///
/// The Applications of one owner stay together, because they form one Rollout. A group ends once it has at least `size`
/// Applications. Owners with new Applications come first, as in [`Plans::finish`].
#[must_use]
pub fn groups(
    state: &State,
    applications: impl IntoIterator<Item = NamespacedName>,
    size: usize,
) -> Vec<Vec<NamespacedName>> {
    let owners = Owners::of(state);
    let mut owned: BTreeMap<Owner, Vec<NamespacedName>> = BTreeMap::new();
    for name in applications {
        let key = ObjectKey::application(&name);
        if let Some(record) = state.object(&key) {
            let cluster = state.assignment(&key.name).map(|known| known.cluster.as_str()).unwrap_or_default();
            owned.entry(owners.owner(&key.name, record, cluster)).or_default().push(key.name);
        }
    }
    let mut groups: Vec<Vec<NamespacedName>> = Vec::new();
    let mut owned: Vec<Vec<NamespacedName>> = owned.into_values().collect();
    owned.sort_by_key(|names| names.iter().all(|name| state.assignment(name).is_some()));
    for names in owned {
        match groups.last_mut().filter(|group| group.len() < size) {
            Some(group) => group.extend(names),
            None => groups.push(names),
        }
    }
    groups
}

/// Returns the next command that continues an activated plan, even one that an earlier leader started.
#[must_use]
pub fn proceed(state: &State) -> Option<Command> {
    let mut begun = state.plans().filter_map(|(uid, record)| Some((uid, record.next?)));
    begun.next().map(|(uid, part)| Command::Proceed { plan: uid.clone(), part })
}

/// Estimates the encoded size of a change in bytes.
fn size(change: &TargetChange) -> usize {
    windlass_protocol::codec::named_len(change, ENVELOPE_BYTES_MAX).unwrap_or(ENVELOPE_BYTES_MAX) + 1024
}
