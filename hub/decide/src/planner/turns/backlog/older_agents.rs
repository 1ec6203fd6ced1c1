//! Delays the targets that remove resources, for agents before 0.4.0. Remove it with the support for those agents.
//!
//! Invariant: a target that removes a resource is not committed before the work of the same or an earlier pass that may
//! add that resource. Later work does not delay it, so a project that is always busy cannot stop another. No removal
//! waits longer than [`HELD_MAX`]; data is protected separately, without a limit.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    ids::NamespacedName,
    manifest::{ResourceKey, Scope},
    permitted::Permitted,
    repository_url::RepositoryUrl,
    resource::Kind,
    sources,
};

use super::{Backlog, Removal};
use crate::planner::{Applications, receivers::Reach, turns::project_of_set};

/// The longest wait of one target. A receiver that is edited again and again would otherwise stop another project.
const HELD_MAX: Millis = Millis::from_secs(600);

/// The origin of the resources that an object can receive. `None` stands for a template.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReceiverClaim {
    project: Option<String>,
    repositories: Option<Vec<String>>,
}

/// The claims of unfinished objects, each with its earliest pass. Thousands of Applications share a few claims.
#[derive(Debug, Default)]
struct ReceiverClaims(BTreeMap<Reach, BTreeMap<ReceiverClaim, u64>>);

impl Backlog {
    /// Returns the Applications among `removals` whose new target must wait.
    pub fn hold(
        &mut self,
        state: &State,
        applications: &Applications,
        removals: Vec<(NamespacedName, Removal)>,
    ) -> BTreeSet<NamespacedName> {
        if removals.is_empty() {
            return BTreeSet::new();
        }
        let mut names = BTreeSet::new();
        for (name, mut removal) in removals {
            if let Some(known) = self.held.get(&name).filter(|known| known.bundle == removal.bundle) {
                if removal.found_at.since(known.found_at) > HELD_MAX {
                    self.held.remove(&name);
                    continue;
                }
                (removal.pass, removal.found_at) = (known.pass.min(removal.pass), known.found_at);
            }
            names.insert(name.clone());
            self.held.insert(name, removal);
        }
        let mut claims = ReceiverClaims::default();
        for (key, since) in self.running.iter().chain(&self.waiting) {
            claims.add(state, applications, key, *since);
        }
        // A held Application may itself be a receiver. Each round removes at least one from `free`.
        let mut free: BTreeMap<&NamespacedName, &Removal> = self.held.iter().collect();
        loop {
            let blocked: Vec<_> =
                free.extract_if(.., |name, it| claims.may_receive(state, applications, name, it)).collect();
            if blocked.is_empty() {
                break;
            }
            for (name, removal) in blocked {
                claims.add(state, applications, &ObjectKey::application(name), removal.pass);
            }
        }
        let free: BTreeSet<NamespacedName> = free.into_keys().filter(|name| names.contains(*name)).cloned().collect();
        self.held.retain(|name, _| !free.contains(name));
        names.retain(|name| !free.contains(name));
        names
    }
}

impl ReceiverClaims {
    fn add(&mut self, state: &State, applications: &Applications, key: &ObjectKey, since: u64) {
        let Some(record) = state.object(key).filter(|record| !record.deleting) else { return };
        let (reach, claim) = if key.kind == Kind::Application {
            let repositories = Some(record.repository_identities().to_vec());
            let claim = ReceiverClaim { project: Some(record.project().to_owned()), repositories };
            (applications.reach(&Applications::destination_of(record)), claim)
        } else {
            let literal = |text: &str| (!text.is_empty() && !text.contains("{{")).then(|| text.to_owned());
            let spec = record.spec().unwrap_or_default();
            let template = json::at(&spec, &["template", "spec"]).unwrap_or(&Value::Null);
            let urls = sources::of(template).iter().map(|source| literal(json::text(source, &["repoURL"])));
            let repositories: Option<Vec<_>> = urls.map(|url| Some(RepositoryUrl::new(&url?).location())).collect();
            let repositories = repositories.filter(|all| !all.is_empty());
            (Reach::AnyCluster, ReceiverClaim { project: literal(project_of_set(record)), repositories })
        };
        let earliest = self.0.entry(reach).or_default().entry(claim).or_insert(since);
        *earliest = since.min(*earliest);
    }

    /// Returns whether an object reads one of the giver's repositories, and may deploy a removed resource.
    fn may_receive(
        &self,
        state: &State,
        applications: &Applications,
        giver: &NamespacedName,
        removal: &Removal,
    ) -> bool {
        let Some((record, runs)) = state.object(&ObjectKey::application(giver)).zip(state.on_agent(giver)) else {
            return false;
        };
        let permits = |permitted: &Permitted| {
            removal.resources.iter().any(|ResourceKey { group, kind, namespace, .. }| {
                let is_global = namespace.is_empty() && permitted.permits_kind(group, kind, Scope::Cluster);
                let namespace = if namespace.is_empty() { &runs.namespace } else { namespace };
                is_global || permitted.check(group, kind, Scope::Namespaced, namespace).is_ok()
            })
        };
        let reaches = [Reach::AnyCluster, Reach::Cluster(runs.cluster.clone())];
        let mut claims = reaches.iter().filter_map(|reach| self.0.get(reach)).flatten();
        claims.any(|(ReceiverClaim { project, repositories }, since)| {
            let is_own = |name: &str| project.as_ref().is_none_or(|project| project == name);
            *since <= removal.pass
                && repositories
                    .as_ref()
                    .is_none_or(|all| all.iter().any(|it| record.repository_identities().contains(it)))
                && applications.permissions(is_own, &runs.cluster).iter().any(permits)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::apply::{Hub, bundle};

    /// Returns a state in which each Application has a project of its name, which may deploy to the listed namespaces.
    fn fleet() -> State {
        let mut hub = Hub::new();
        for (name, repository, namespaces) in [
            ("giver", "mono", &["web"][..]),
            ("slow", "mono", &["web"]),
            ("middle", "mono", &["web", "db"]),
            ("first", "mono", &["db"]),
            ("stranger", "mono", &["other"]),
            ("elsewhere", "own", &["web"]),
        ] {
            let destinations: Vec<_> = namespaces.iter().map(|it| json!({"name": "east", "namespace": it})).collect();
            let spec = json!({"sourceRepos": ["*"], "destinations": destinations});
            hub.create(
                Kind::AppProject,
                "argocd",
                name,
                &format!("of-{name}"),
                json!({"metadata": {"name": name}, "spec": spec}),
            )
            .unwrap();
            let source = json!({"repoURL": format!("https://git.example.com/{repository}"), "path": "."});
            let spec = json!({"project": name, "source": source, "destination": {"name": "east"}});
            hub.create(Kind::Application, "argocd", name, name, json!({"metadata": {"name": name}, "spec": spec}))
                .unwrap();
            hub.target(name, name, "v1", true).unwrap();
        }
        hub.state
    }

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new(Kind::Application, "argocd", name)
    }

    /// Returns the held ones of the Applications that each remove a ConfigMap from a namespace in this pass.
    fn held(backlog: &mut Backlog, state: &State, removals: &[(&str, &str)]) -> String {
        let removals = removals.iter().map(|(name, namespace)| {
            let resource = ResourceKey {
                kind: "ConfigMap".to_owned(),
                namespace: (*namespace).to_owned(),
                ..ResourceKey::default()
            };
            (
                key(name).name,
                Removal {
                    bundle: bundle("v2").digest,
                    resources: vec![resource],
                    pass: backlog.pass(),
                    found_at: Millis::from_secs(backlog.pass()),
                },
            )
        });
        let removals = removals.collect();
        let held = backlog.hold(state, &Applications::new(state), removals);
        held.into_iter().map(|it| it.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_removal_waits_only_for_an_application_that_may_receive_it() {
        let state = fleet();
        for (unfinished, expected) in [("slow", "giver"), ("stranger", ""), ("elsewhere", "")] {
            let mut backlog = Backlog::default();
            backlog.start(key(unfinished));
            assert_eq!(held(&mut backlog, &state, &[("giver", "web")]), expected, "{unfinished}");
        }
    }

    #[test]
    fn a_chain_of_moves_waits_and_ends_as_a_whole() {
        let (state, mut backlog) = (fleet(), Backlog::default());
        let chain = [("first", "db"), ("middle", "web"), ("giver", "web")];
        backlog.start(key("slow"));
        assert_eq!(held(&mut backlog, &state, &chain), "first giver middle");
        backlog.finish(&key("slow"), []);
        assert_eq!(held(&mut backlog, &state, &chain), "");
        assert!(backlog.is_empty());
    }

    #[test]
    fn a_receiver_that_has_missed_the_commit_keeps_its_place_until_the_limit() {
        let (state, mut backlog) = (fleet(), Backlog::default());
        backlog.start(key("slow"));
        backlog.begin_pass(|_| true);
        assert_eq!(held(&mut backlog, &state, &[("giver", "web")]), "giver");
        backlog.finish_batched(key("slow"), 0);
        let is_held = |_: &u64| {
            backlog.begin_pass(|_| true);
            backlog.keep_waiting(key("slow"));
            !held(&mut backlog, &state, &[("giver", "web")]).is_empty()
        };
        assert_eq!((1..1_000).take_while(is_held).last(), Some(HELD_MAX.as_secs()));
    }

    #[test]
    fn a_project_that_is_always_busy_delays_a_removal_by_at_most_two_runs() {
        let (state, mut backlog) = (fleet(), Backlog::default());
        let mut results = Vec::new();
        for _ in 0..3 {
            backlog.begin_pass(|_| true);
            backlog.start(key("slow"));
            backlog.begin_pass(|_| true);
            backlog.wait(key("slow"));
            results.push(held(&mut backlog, &state, &[("giver", "web")]));
            backlog.finish(&key("slow"), []);
            backlog.begin_pass(|_| true);
            backlog.wait(key("slow"));
            results.push(held(&mut backlog, &state, &[("giver", "web")]));
        }
        assert_eq!(results[..4], ["giver", "giver", "giver", ""]);
    }
}
