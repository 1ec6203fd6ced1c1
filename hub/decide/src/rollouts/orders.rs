//! Finds the scopes that one project's policy orders, and collects the facts for their [`Order`].

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::Value;
use windlass_hub_core::{
    dependencies::Dependant,
    gating::{Policy, named_by},
    state::{ObjectKey, State},
};
use windlass_model::{ids::NamespacedName, resource::Kind};
use windlass_rollout::{Fleet as _, Order, Peer, PeerApplication, PinnedRevision, Render, Scope, ScopeId};

use super::{
    controller::ApplicationEntry,
    fleet::{HubFleet, Surroundings},
};

/// The Applications of each scope.
pub(super) type ScopeMembers<'a> = BTreeMap<&'a ScopeId, Vec<(&'a NamespacedName, &'a ApplicationEntry)>>;

/// The orders of all projects, for one pass. Each is computed when a step first needs it.
#[derive(Default)]
pub(super) struct Orders<'a> {
    /// The projects that have a policy and several scopes.
    projects: BTreeMap<&'a str, ProjectOrder<'a>>,
    /// For a plan, the scopes as they would be after the change.
    previewed: Option<&'a BTreeMap<ScopeId, Scope>>,
}

#[derive(Default)]
struct ProjectOrder<'a> {
    scopes: ScopeMembers<'a>,
    order: OnceCell<Option<Order>>,
    /// The commits at which the Applications are planned, or `None` while one has not been planned at all.
    planned: OnceCell<Option<BTreeSet<PinnedRevision>>>,
}

impl<'a> Orders<'a> {
    pub(super) fn of(state: &State, scopes: &ScopeMembers<'a>) -> Self {
        let mut projects: BTreeMap<&'a str, ProjectOrder<'a>> = BTreeMap::new();
        for (id, members) in scopes.iter().filter(|_| scopes.len() > 1) {
            for &(name, entry) in members.iter().filter(|(_, entry)| entry.owner.is_some()) {
                projects.entry(entry.object.project()).or_default().scopes.entry(*id).or_default().push((name, entry));
            }
        }
        projects.retain(|name, project| project.scopes.len() > 1 && policy_name(state, name).is_some());
        Self { projects, previewed: None }
    }

    /// Returns the orders as they will be once the planner has committed its results and `scopes` are stored.
    pub(super) fn assume(self, scopes: &'a BTreeMap<ScopeId, Scope>) -> Self {
        Self { previewed: Some(scopes), ..self }
    }

    fn project(&self, state: &State, application: &NamespacedName) -> Option<(&'a str, &ProjectOrder<'a>)> {
        if self.projects.is_empty() {
            return None;
        }
        let record = state.object(&ObjectKey::application(application))?;
        self.projects.get_key_value(record.project()).map(|(name, project)| (*name, project))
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

    fn compute(&self, hub: Surroundings<'_>, project: &str, scopes: &ScopeMembers<'_>) -> Option<Order> {
        let state = hub.state;
        let record = state.object(&ObjectKey { kind: Kind::RolloutPolicy, name: policy_name(state, project)? })?;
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
        Some(Order::new(plan.steps, peers))
    }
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
