//! Finds the scopes of a project that one policy orders, and collects the facts for their [`Order`].

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::Value;
use windlass_hub_core::{
    dependencies::Dependant,
    gating::{Policy, PolicyIndex, named_by},
    state::{ObjectKey, State},
};
use windlass_model::{ids::NamespacedName, resource::Kind};
use windlass_rollout::{Fleet as _, IdleReason, Order, Peer, PeerApplication, PinnedRevision, Render, Scope, ScopeId};

use super::{
    controller::ApplicationEntry,
    fleet::{HubFleet, Surroundings},
};

/// The Applications of each scope.
pub(super) type ScopeMembers<'a> = BTreeMap<&'a ScopeId, Vec<(&'a NamespacedName, &'a ApplicationEntry)>>;

/// The orders of all projects, for one pass. Each is computed when a step first needs it.
#[derive(Default)]
pub(super) struct Orders<'a> {
    groups: BTreeMap<GroupKey<'a>, ProjectOrder<'a>>,
    /// The policy of each scope that names one itself, and is ordered.
    named: BTreeMap<&'a ScopeId, NamespacedName>,
    policies: Option<&'a PolicyIndex>,
    /// For a plan, the scopes as they would be after the change.
    previewed: Option<&'a BTreeMap<ScopeId, Scope>>,
}

/// A project, with the policy that its scopes name if it has none of its own.
type GroupKey<'a> = (&'a str, Option<NamespacedName>);

#[derive(Default)]
struct ProjectOrder<'a> {
    scopes: ScopeMembers<'a>,
    order: OnceCell<Option<Order>>,
    /// The commits at which the Applications are planned, or `None` while one has not been planned at all.
    planned: OnceCell<Option<BTreeSet<PinnedRevision>>>,
}

impl<'a> Orders<'a> {
    pub(super) fn of(state: &State, policies: &'a PolicyIndex, scopes: &ScopeMembers<'a>) -> Self {
        let (mut groups, mut named) = (BTreeMap::<GroupKey<'a>, ProjectOrder<'a>>::new(), BTreeMap::new());
        for (id, members) in scopes.iter().filter(|_| scopes.len() > 1) {
            let mut governed = members.iter().filter(|(_, entry)| entry.owner.is_some()).peekable();
            let own = governed.peek().and_then(|(name, _)| policies.of_application(state, name)?.1);
            for &(name, entry) in governed {
                let project = entry.object.project();
                let key = if policy_name(state, project).is_some() {
                    (project, None)
                } else if own.is_some() {
                    (project, own.clone())
                } else {
                    continue;
                };
                groups.entry(key).or_default().scopes.entry(*id).or_default().push((name, entry));
            }
            named.extend(own.map(|policy| (*id, policy)));
        }
        // Scopes that name a policy themselves need an order only if one of them leaves a step to the others.
        groups.retain(|(_, policy), group| {
            group.scopes.len() > 1 && (policy.is_none() || group.scopes.keys().any(|id| has_unfilled_step(state, id)))
        });
        Self { groups, named, policies: Some(policies), previewed: None }
    }

    /// Returns the orders as they will be once the planner has committed its results and `scopes` are stored.
    pub(super) fn assume(self, scopes: &'a BTreeMap<ScopeId, Scope>) -> Self {
        Self { previewed: Some(scopes), ..self }
    }

    fn project(&self, state: &State, application: &NamespacedName) -> Option<(&GroupKey<'a>, &ProjectOrder<'a>)> {
        if self.groups.is_empty() {
            return None;
        }
        let project = state.object(&ObjectKey::application(application))?.project();
        let mut groups = self.groups.iter().filter(|((name, _), _)| *name == project).peekable();
        if groups.peek()?.0.1.is_none() {
            return groups.next();
        }
        let scope = ScopeId::from(&self.policies?.of_application(state, application)?.0);
        let policy = self.named.get(&scope);
        groups.find(|((_, named), _)| named.as_ref() == policy)
    }

    pub(super) fn contains(&self, state: &State, application: &NamespacedName) -> bool {
        self.project(state, application).is_some()
    }

    /// Returns whether no Application of the project has resolved one of this Application's references to another commit.
    pub(super) fn is_aligned(&self, hub: Surroundings<'_>, application: &NamespacedName) -> bool {
        let Some((_, project)) = self.project(hub.state, application) else { return true };
        let collect = || {
            let mut all = BTreeSet::new();
            for &(name, entry) in project.scopes.values().flatten().filter(|(_, entry)| !entry.is_skipped) {
                let revisions = hub.renders.revisions(name);
                if revisions.is_empty() && hub.renders.render(name, &entry.object) == Render::Pending {
                    return None;
                }
                all.extend(revisions.iter().cloned());
            }
            Some(all)
        };
        let Some(all) = project.planned.get_or_init(collect) else { return false };
        hub.renders.revisions(application).iter().all(|own| {
            let from = all.range(PinnedRevision { resolved: String::new(), ..own.clone() }..);
            from.take_while(|it| it.repository == own.repository && it.reference == own.reference).all(|it| it == own)
        })
    }

    /// Returns the order that an Application takes part in.
    pub(super) fn get(&self, hub: Surroundings<'_>, application: &NamespacedName) -> Option<&Order> {
        let (name, project) = self.project(hub.state, application)?;
        project.order.get_or_init(|| self.compute(hub, name, &project.scopes)).as_ref()
    }

    fn compute(
        &self,
        hub: Surroundings<'_>,
        (project, named): &GroupKey<'_>,
        scopes: &ScopeMembers<'_>,
    ) -> Option<Order> {
        let state = hub.state;
        let name = named.clone().or_else(|| policy_name(state, project))?;
        let record = state.object(&ObjectKey { kind: Kind::RolloutPolicy, name })?;
        let policy = Policy::read(record.value().get("spec").unwrap_or(&Value::Null)).ok()?;
        let fleets = scopes.iter().map(|(id, members)| {
            let fleet = HubFleet::new(hub, id, members);
            (*id, if self.previewed.is_some() { fleet.assume_committed() } else { fleet })
        });
        let fleets: Vec<(&ScopeId, HubFleet<'_>)> = fleets.collect();
        let labels = fleets.iter().flat_map(|(_, it)| it.applications().keys().map(move |name| it.labels(name)));
        let plan = policy.plan(&labels.collect::<Vec<_>>(), &|_| true);
        let (mut selections, empty, mut peers) = (plan.selections.into_iter(), Scope::default(), Vec::new());
        for (id, fleet) in &fleets {
            let applications = fleet.applications().iter().zip(&mut selections);
            let applications = applications.map(|((name, facts), selection)| PeerApplication {
                name,
                render: facts.render.clone(),
                revisions: hub.renders.revisions(name),
                is_excluded: facts.is_excluded() && state.assignment(name).is_some(),
                failed_revision: fleet.failed_revision(name).map(str::to_owned),
                selection,
                awaited: awaited_dependencies(state, name),
            });
            let previewed = self.previewed.and_then(|scopes| scopes.get(*id));
            let scope = previewed.or_else(|| state.ledger().scope(id)).unwrap_or(&empty);
            peers.push(Peer { id, scope, is_consistent: fleet.is_consistent(), applications: applications.collect() });
        }
        Some(Order::new(plan.steps, peers, named.is_some()))
    }
}

/// Returns whether the newest rollout of a scope has found a step that selects none of the scope's Applications.
fn has_unfilled_step(state: &State, id: &ScopeId) -> bool {
    let newest = state.ledger().scope(id).and_then(|scope| scope.rollouts().rfind(|(_, it)| it.name.is_some()));
    newest.is_some_and(|(_, it)| it.extension.idle_steps.iter().any(|step| step.reason != IdleReason::Unaffected))
}

fn policy_name(state: &State, project: &str) -> Option<NamespacedName> {
    let key = state.control_key(Kind::AppProject, project);
    named_by(&key, state.object(&key)?)
}

/// Returns the dependencies whose release an Application's agent waits for, together with their own dependencies.
fn awaited_dependencies<'s>(state: &'s State, application: &NamespacedName) -> Vec<&'s NamespacedName> {
    let Some(dependant) = Dependant::of(state, application) else { return Vec::new() };
    let mut open: Vec<_> = dependant.requires().iter().filter(|it| dependant.awaits_release_of(it)).collect();
    let mut found = BTreeSet::new();
    while let Some(name) = open.pop() {
        if found.insert(name) {
            open.extend(Dependant::of(state, name).map(|it| it.requires()).unwrap_or_default());
        }
    }
    found.into_iter().collect()
}
