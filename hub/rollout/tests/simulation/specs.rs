//! Edits of the sync rules among all other events, and the oracle for invariant 11: an agent gains a permission only
//! through the gates, and every edit takes effect in the end.

use std::collections::{BTreeMap, BTreeSet};

use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_protocol::message::Automated;
use windlass_rollout::{Action, EventKind, IgnoreRule, IgnoredField, Render, RolloutId, SyncRules, Transition, Write};

use crate::{
    events::Mix,
    hub::Hub,
    oracle::{Rule, Violation},
    policy::{ENVIRONMENTS, Policy},
    random::Choices,
    setting,
    world::World,
};

/// A set of permissions, one for each bit.
pub(crate) type Permissions = u8;

const PRUNE: Permissions = 1;
const CORRECT_REPLICAS: Permissions = 2;
const SKIP_DEPENDENCY: Permissions = 4;
const ALL: [Permissions; 3] = [PRUNE, CORRECT_REPLICAS, SKIP_DEPENDENCY];

pub(crate) fn rules(permissions: Permissions) -> SyncRules {
    let replicas = || IgnoreRule {
        group: String::new(),
        kind: String::new(),
        namespace: String::new(),
        name: String::new(),
        field: IgnoredField::JsonPointer("/spec/replicas".to_owned()),
    };
    SyncRules {
        automated: Some(Automated { prune: permissions & PRUNE != 0, ..Automated::default() }),
        ignored: (permissions & CORRECT_REPLICAS == 0).then(replicas).into_iter().collect(),
        depends_on: (permissions & SKIP_DEPENDENCY == 0).then(|| "db".to_owned()).into_iter().collect(),
        ..SyncRules::default()
    }
}

fn permissions(of: &SyncRules) -> Permissions {
    (0..8).find(|permissions| rules(*permissions) == *of).expect("the simulation has no other rules")
}

/// The permissions of one Application.
#[derive(Clone, Debug, Default)]
struct Grants {
    /// The permissions that the hub has released to the assignment.
    released: Permissions,
    /// The oracle's record of each permission that has passed the gates, with the rollout that released it.
    passed: BTreeMap<Permissions, RolloutId>,
}

#[derive(Debug, Default)]
pub(crate) struct Specs {
    by_uid: BTreeMap<String, Grants>,
    /// The steps for which a user has approved a permission, since Git last lacked it.
    approved: BTreeSet<(usize, Permissions)>,
    /// The planted bug: agents get the current spec, whatever was released.
    is_ungated: bool,
}

impl World {
    /// Returns the permissions in the spec that the planner has read last.
    pub(crate) fn requested(&self, name: &NamespacedName) -> Option<Permissions> {
        self.git.permissions_at(self.applications.get(name)?.rendered?)
    }

    /// Returns the permissions that an Application's agent has, if the run has specs.
    pub(crate) fn effective(&self, name: &NamespacedName) -> Option<Permissions> {
        let released = self.specs.by_uid.get(&self.facts.get(name)?.uid).map_or(0, |grants| grants.released);
        self.requested(name).map(|requested| if self.specs.is_ungated { requested } else { released & requested })
    }

    fn grants(&mut self, name: &NamespacedName) -> &mut Grants {
        self.specs.by_uid.entry(self.facts[name].uid.clone()).or_default()
    }

    /// Releases the rules of the target, as a manual sync does.
    pub(crate) fn sync_rules(&mut self, name: &NamespacedName) {
        let Render::Done(version) = &self.facts[name].render else { return };
        let Some(released) = version.rules().map(permissions) else { return };
        let passed = ALL.into_iter().filter(|it| released & it != 0).map(|it| (it, RolloutId::default())).collect();
        *self.grants(name) = Grants { released, passed };
    }
}

impl Hub {
    /// Copies the rules of a stored transition to the assignments, and checks the gates of each new permission.
    pub(crate) fn store_rules(&mut self, transition: &Transition) {
        for event in &transition.events {
            let EventKind::Requested(Action::Decide(decision), _) = &event.kind else { continue };
            let steps = match decision {
                Decision::Approve | Decision::Promote => event.step..event.step + 1,
                Decision::Emergency | Decision::Skip => 0..self.world.policy.steps.len(),
                _ => continue,
            };
            let members = transition.scope.members(event.rollout);
            let shown =
                members.filter_map(|(_, it)| it.version.as_ref()?.rules()).fold(0, |all, it| all | permissions(it));
            let shown = ALL.into_iter().filter(|it| shown & it != 0);
            self.world.specs.approved.extend(shown.flat_map(|it| steps.clone().map(move |step| (step, it))));
        }
        for write in &transition.writes {
            let Write::Track(name, track, deploy) = write else { continue };
            let Some((facts, rules)) = self.world.facts.get(name).zip(track.running_rules()) else { continue };
            if deploy.map_or(track.ordinal, |deploy| deploy.replaces) == facts.ordinal {
                self.world.grants(name).released = permissions(rules);
            }
            if deploy.is_some() && !track.is_rolled_back {
                self.note_release(name, track.reached, permissions(rules));
            }
        }
    }

    fn note_release(&mut self, name: &NamespacedName, id: RolloutId, released: Permissions) {
        let member = self.scope().member(id, name).cloned();
        // A first install has nothing to lose, and the main oracle checks its gates.
        let is_first = self.world.applications[name].released.is_none();
        for permission in ALL.into_iter().filter(|it| released & it != 0) {
            let is_new = !self.world.grants(name).passed.contains_key(&permission);
            let is_approved = member.as_ref().is_some_and(|member| {
                !self.world.policy.steps[member.step].rules.approval
                    || member.is_late
                    || self.world.specs.approved.contains(&(member.step, permission))
            });
            let is_open = is_approved && self.scope().pause().is_none();
            if is_new && self.world.is_governed && !is_first && !is_open {
                let message = format!("{name} gets the permission {permission} without its gates");
                self.report(Err(Violation::new(Rule::Permissions, message)));
            }
            if is_new {
                self.count("permission released");
                self.world.grants(name).passed.insert(permission, id);
            }
        }
    }

    /// Checks that no agent has a permission that has not passed the gates since the leader last saw a spec without it.
    fn check_permissions(&mut self) {
        let scope = self.scope().clone();
        for name in self.world.names() {
            let Some((requested, effective)) = self.world.requested(&name).zip(self.world.effective(&name)) else {
                continue;
            };
            if self.world.facts[&name].render != Render::Pending {
                // The revert of an open rollout takes effect only once it is complete and the rollout is not paused.
                let is_open = |id: &RolloutId| scope.rollouts().any(|(other, it)| other >= *id && it.is_open());
                self.world.grants(&name).passed.retain(|permission, id| requested & permission != 0 || is_open(id));
            }
            let passed = self.world.grants(&name).passed.keys().fold(0, |all, it| all | it);
            if effective & !passed != 0 && self.world.is_governed {
                let message =
                    format!("{name} has the permissions {effective}, but only {passed} have passed the gates");
                self.report(Err(Violation::new(Rule::Permissions, message)));
            }
        }
    }

    fn edit_spec(&mut self, random: &mut Choices) {
        let (old, toggled) = (self.world.git.permissions_at(self.world.git.head()).unwrap_or(0), random.pick(&ALL));
        let new = old ^ toggled ^ if random.chance(20) { random.pick(&ALL) } else { 0 };
        self.count(if new & !old == 0 { "spec permits less" } else { "spec permits more" });
        self.log(|_| format!("the next commit has the permissions {new}"));
        let file = random.chance(30).then_some(((crate::git::Kind::Base, 0), None));
        self.commit(file.as_slice());
        let head = self.world.git.head();
        self.world.git.permissions.insert(head, new);
        if self.scope().rollouts().all(|(_, rollout)| rollout.is_finished()) {
            self.world.specs.approved.retain(|(_, permission)| old & permission != 0);
        }
        self.render_all();
        self.tick(1, || true);
    }
}

fn run(seed: u64, is_ungated: bool, is_traced: bool) -> Hub {
    let mut random = Choices::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let policy = Policy::random(&mut random);
    let environments: Vec<usize> = (0..2 + random.below(3)).map(|_| random.below(ENVIRONMENTS)).collect();
    let mut world = World::new(policy, &environments, 1, None);
    world.specs.is_ungated = is_ungated;
    world.git.permissions.insert(0, random.pick(&[0, PRUNE, 7]));
    for name in world.names() {
        world.render(&name);
        world.sync_rules(&name);
    }
    let (mut hub, mix) = (Hub::new(world, is_traced), Mix::random(&mut random));
    for _ in 0..random.pick(&[10, 20, 30]) {
        if random.chance(25) {
            hub.edit_spec(&mut random);
        } else {
            hub.random_event(&mut random, mix);
        }
        hub.check_permissions();
        if hub.violation.is_some() {
            return hub;
        }
    }
    hub.converge();
    hub
}

impl World {
    /// Returns whether an Application's agent has the permissions of its spec.
    pub(crate) fn has_requested_rules(&self, name: &NamespacedName) -> bool {
        !self.is_governed || self.effective(name) == self.requested(name)
    }
}

#[test]
fn permissions_are_gained_only_through_the_gates() {
    let (first, seeds) = (setting("SIM_FIRST", 0), setting("SIM_SEEDS", 300));
    let (mut failures, mut released) = (Vec::new(), 0);
    for seed in first..first + seeds {
        let hub = run(seed, false, false);
        released += hub.counters.get("permission released").copied().unwrap_or(0);
        if let Some(violation) = &hub.violation {
            println!("seed {seed} breaks {:?}: {}", violation.rule, violation.message);
            failures.push((hub.scope().serial(), seed));
        }
    }
    let trace = failures.iter().min().and_then(|(_, seed)| run(*seed, false, true).trace);
    assert!(failures.is_empty(), "{} runs fail; the shortest:\n{}", failures.len(), trace.unwrap_or_default());
    assert!(released >= seeds - 1, "only {released} permissions were released");
}

#[test]
fn the_oracle_notices_an_edit_that_passes_no_gate() {
    assert!((0..50).any(|seed| run(seed, true, false).violation.is_some_and(|it| it.rule == Rule::Permissions)));
}
