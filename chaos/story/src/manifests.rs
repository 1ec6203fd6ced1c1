//! Builds the files of the repository and the objects of the hub.

mod smoke_test;
mod stores;

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::{Value, json};

use crate::{
    blueprint::{Blueprint, Layout, STAGING, Shape, Spec, application},
    worker::PodSpec,
};

/// The directory, project and namespace of the broken Applications that nobody repairs.
pub(crate) const ATTIC: &str = "attic";
/// The project and cluster of the tenant that must not get the platform's Secret.
pub(crate) const LODGER: &str = "lodger";
/// The name of the platform's Secret, and of the project, ApplicationSet, namespace and label that deploy it.
pub(crate) const REGISTRY: &str = "registry";
pub(crate) const ARGO: &str = "argoproj.io/v1alpha1";
const POLICY_ANNOTATION: &str = "windlass.io/rollout-policy";
const LOCAL_SERVER: &str = "https://kubernetes.default.svc";

/// The settings of the RolloutPolicy.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) needs_approval: bool,
    pub(crate) is_window_closed: bool,
    pub(crate) has_canary: bool,
    pub(crate) has_check: bool,
    pub(crate) max_failures: u64,
    pub(crate) deadline_seconds: u64,
    /// Further fields of the spec.
    pub(crate) defaults: Value,
}

impl Policy {
    /// Returns a policy without gates, whose deadline a healthy change does not miss even on a busy machine.
    pub(crate) fn patient() -> Self {
        Self {
            needs_approval: false,
            is_window_closed: false,
            has_canary: false,
            has_check: false,
            max_failures: 0,
            deadline_seconds: 300,
            defaults: json!({}),
        }
    }
}

/// The settings of the shop's AppProject.
#[derive(Clone, Debug, Default)]
pub(crate) struct Project {
    /// The tenant that a sync window blocks, and whether the window allows manual syncs.
    pub(crate) deny_window: Option<(String, bool)>,
    pub(crate) forbids_config_maps: bool,
}

/// The builder of the manifests of one episode.
#[derive(Debug)]
pub(crate) struct Manifests {
    pub(crate) layout: Layout,
    /// The URL of the repository.
    pub(crate) url: String,
}

/// Returns a kustomization that names a missing file.
pub(crate) fn typo() -> (String, Value) {
    (format!("{ATTIC}/kustomization.yaml"), json!({"resources": ["deploymnet.yaml"]}))
}

impl Manifests {
    /// Returns the content of every file in the repository.
    pub(crate) fn files(&self, blueprint: &Blueprint) -> BTreeMap<String, String> {
        let mut objects = vec![
            ("chart/Chart.yaml".to_owned(), json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0"})),
            ("database/database.yaml".to_owned(), deployment("database", &blueprint.database, 1)),
            ("hub/notes.txt".to_owned(), json!("The parent deploys this directory.")),
            ("notes.txt".to_owned(), json!(blueprint.notes)),
            typo(),
        ];
        let templates = [
            ("web", Some(deployment("web", &blueprint.web, blueprint.replicas))),
            ("side", Some(deployment("side", "{{ .Values.side }}", 1))),
            ("own", Some(deployment("own", "{{ .Values.own }}", 1))),
            ("worker", Some(worker(&blueprint.worker))),
            ("claim", blueprint.has_claim.then(|| claim("data"))),
            ("hook", self.layout.has_hook.then(|| hook(&blueprint.web))),
            ("smoke", Some(smoke_test::template())),
            ("settings", blueprint.settings.as_ref().map(|value| config_map("settings", value))),
            ("typo", (!blueprint.is_renderable).then(|| json!("{{ unknown }}"))),
        ];
        objects
            .extend(templates.into_iter().filter_map(|(name, it)| Some((format!("chart/templates/{name}.yaml"), it?))));
        if matches!(self.layout.shape, Shape::TenantFiles | Shape::SetPerEnvironment) {
            objects.extend(blueprint.tenants.iter().map(|(name, tenant)| {
                let path = format!("tenants/{}/{name}.yaml", environment(&tenant.cluster));
                (path, json!({"tenant": name, "cluster": tenant.cluster, "own": tenant.own}))
            }));
        }
        if self.layout.has_parent {
            objects.extend(self.specs(blueprint).into_iter().map(|(name, spec)| (format!("hub/{name}.yaml"), spec)));
        }
        objects.extend(self.store_files(blueprint));
        objects.into_iter().map(|(path, object)| (path, format!("{object:#}\n"))).collect()
    }

    /// Returns the shop's ApplicationSets or child Applications, by name.
    pub(crate) fn specs(&self, blueprint: &Blueprint) -> BTreeMap<String, Value> {
        if !blueprint.has_sets {
            return BTreeMap::new();
        }
        let spec = &blueprint.spec;
        let by_files = |name: &str, directory: &str| {
            let files = [json!({"path": format!("tenants/{directory}/*.yaml")})];
            let generator = json!({"git": {"repoURL": self.url, "revision": "main", "files": files}});
            self.set(name, &generator, &self.template(spec, "{{tenant}}", "{{cluster}}", "{{own}}"))
        };
        let by_label = json!({"clusters": {"selector": {"matchLabels": {"shop": "yes"}}}});
        match self.layout.shape {
            Shape::TenantFiles => [by_files("shop", "*")].into(),
            Shape::SetPerEnvironment => ["staging", "production"].map(|name| by_files(name, name)).into(),
            Shape::Clusters | Shape::RollingSync => {
                [self.set("shop", &by_label, &self.template(spec, "{{name}}", "{{name}}", "own:0"))].into()
            }
            Shape::Children => (blueprint.tenants.iter())
                .map(|(name, tenant)| {
                    let head = json!({"apiVersion": ARGO, "kind": "Application", "metadata": {"namespace": "argocd",
                        "finalizers": ["resources-finalizer.argocd.argoproj.io"]}});
                    (application(name), merged(head, &self.template(spec, name, &tenant.cluster, &tenant.own)))
                })
                .collect(),
        }
    }

    fn set(&self, name: &str, generator: &Value, template: &Value) -> (String, Value) {
        let set = application_set(name, generator, template);
        let mut set = if self.uses_project_policy() { set } else { with_policy(set) };
        if self.layout.shape == Shape::RollingSync {
            let steps = ["staging", "production"]
                .map(|ring| json!({"matchExpressions": [{"key": "ring", "operator": "In", "values": [ring]}]}));
            let strategy = json!({"type": "RollingSync", "deletionOrder": "Reverse", "rollingSync": {"steps": steps}});
            let template = json!({"metadata": {"labels": {"ring": "{{metadata.labels.ring}}"}}});
            merge(&mut set, &json!({"spec": {"strategy": strategy, "template": template}}));
        }
        (name.to_owned(), set)
    }

    fn template(&self, spec: &Spec, tenant: &str, cluster: &str, own: &str) -> Value {
        // Under a rule, the agent finds a removed field in `managedFields`, which the simulated clusters lack.
        let ignored =
            json!([{"group": "apps", "kind": "Deployment", "name": "web", "jsonPointers": ["/spec/replicas"]}]);
        let dependency = self.layout.has_database.then(|| format!("database-{cluster}"));
        let labels = json!({"labels": {"edition": spec.namespace_label.to_string()}});
        let template = json!({
            "metadata": {"name": application(tenant), "annotations": dependency.map(|it| json!({"windlass.io/depends-on": it}))},
            "spec": {
                "project": "shop",
                "source": {"repoURL": self.url, "targetRevision": spec.target_revision, "path": "chart",
                    "helm": {"valuesObject": {"side": spec.side, "own": own}}},
                "destination": {"name": cluster, "namespace": format!("{tenant}-{}", spec.namespace)},
                "ignoreDifferences": spec.ignores_replicas.then_some(ignored),
                "revisionHistoryLimit": spec.history_limit,
                "syncPolicy": {
                    "automated": {"prune": spec.prunes, "selfHeal": spec.heals},
                    "retry": {"limit": spec.retries},
                    "syncOptions": ["CreateNamespace=true", spec.sync_option],
                    "managedNamespaceMetadata": (spec.namespace_label > 0).then_some(labels),
                },
            },
        });
        // Merging drops the null fields.
        merged(json!({}), &template)
    }

    const fn uses_project_policy(&self) -> bool {
        matches!(self.layout.shape, Shape::SetPerEnvironment | Shape::Children)
    }

    pub(crate) fn policy(&self, policy: &Policy) -> Value {
        let window = policy.is_window_closed.then(|| json!({"schedule": distant_schedule(), "duration": "1h"}));
        let gates = json!({"approval": policy.needs_approval, "window": window});
        let gated = |step: Value| merged(step, &gates);
        let mut steps = vec![json!({"name": "staging", "clusters": {"matchLabels": {"ring": "staging"}}})];
        steps.extend(policy.has_canary.then(|| gated(json!({"name": "canary", "take": 1}))));
        steps.push(gated(json!({"name": "production"})));
        let mut spec = json!({"minReady": "1s", "deadline": format!("{}s", policy.deadline_seconds)});
        let checks = smoke_test::checks(policy);
        merge(&mut spec, &json!({"checks": checks, "maxFailures": policy.max_failures}));
        merge(&mut spec, &policy.defaults);
        merge(
            &mut spec,
            &if self.layout.shape == Shape::RollingSync { gates.clone() } else { json!({"steps": steps}) },
        );
        json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy",
            "metadata": {"name": "careful", "namespace": "argocd"}, "spec": spec})
    }

    pub(crate) fn project(&self, settings: &Project) -> Value {
        let windows = settings.deny_window.iter().map(|(tenant, manual)| {
            json!({"kind": "deny", "schedule": "* * * * *", "duration": "24h", "applications": [application(tenant)],
                "manualSync": manual})
        });
        let forbidden = settings.forbids_config_maps.then(|| json!({"group": "", "kind": "ConfigMap"}));
        let annotations = json!({POLICY_ANNOTATION: self.uses_project_policy().then_some("careful")});
        let spec =
            json!({"syncWindows": Vec::from_iter(windows), "namespaceResourceBlacklist": Vec::from_iter(forbidden)});
        merged(open_project("shop"), &json!({"metadata": {"annotations": annotations}, "spec": spec}))
    }

    /// Returns the objects that never change: the parents, the databases, the ApplicationSets of the stores and their project.
    pub(crate) fn platform(&self) -> Vec<Value> {
        let annotations = json!({"windlass.io/child-projects": "shop", "windlass.io/allow-dependants": "shop"});
        let project = merged(open_project("platform"), &json!({"metadata": {"annotations": annotations}}));
        let ours = json!({"matchExpressions": [{"key": "ring", "operator": "Exists"}]});
        let databases = json!({"apiVersion": ARGO, "kind": "ApplicationSet",
            "metadata": {"name": "database", "namespace": "argocd", "annotations": {POLICY_ANNOTATION: "careful"}},
            "spec": {"generators": [{"clusters": {"selector": ours}}], "template": {"metadata": {"name": "database-{{name}}"},
                "spec": {"project": "platform", "source": self.source("database"),
                    "destination": {"name": "{{name}}", "namespace": "database-0"},
                    "syncPolicy": {"automated": {"selfHeal": true}, "syncOptions": ["CreateNamespace=true"]}}}}});
        let optional = [
            self.layout.has_database.then_some(databases),
            self.layout.has_parent.then(|| self.parent("parent", "hub")),
        ];
        std::iter::once(project).chain(optional.into_iter().flatten()).chain(self.store_owners()).collect()
    }

    fn parent(&self, name: &str, path: &str) -> Value {
        json!({"apiVersion": ARGO, "kind": "Application", "metadata": {"name": name, "namespace": "argocd"},
            "spec": {"project": "platform", "source": self.source(path),
                "destination": {"server": LOCAL_SERVER, "namespace": "argocd"},
                "syncPolicy": {"automated": {"prune": true, "selfHeal": true, "allowEmpty": true}}}})
    }

    fn source(&self, path: &str) -> Value {
        json!({"repoURL": self.url, "targetRevision": "main", "path": path})
    }
}

fn application_set(name: &str, generator: &Value, template: &Value) -> Value {
    json!({"apiVersion": ARGO, "kind": "ApplicationSet", "metadata": {"name": name, "namespace": "argocd",
        "annotations": {"windlass.io/deletion-budget": "unlimited", "windlass.io/undelete-hold": "2s"}},
        "spec": {"generators": [generator], "template": template}})
}

fn with_policy(set: Value) -> Value {
    merged(set, &json!({"metadata": {"annotations": {POLICY_ANNOTATION: "careful"}}}))
}

/// Returns the environment that a cluster has when it is added.
pub(crate) fn environment(cluster: &str) -> &'static str {
    if cluster == STAGING { "staging" } else { "production" }
}

/// Applies a JSON merge patch (RFC 7386).
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else {
        target.clone_from(patch);
        return;
    };
    let mut result = if let Value::Object(existing) = target.take() { existing } else { serde_json::Map::new() };
    for (name, value) in fields {
        if value.is_null() {
            result.remove(name);
        } else {
            merge(result.entry(name).or_insert(Value::Null), value);
        }
    }
    *target = Value::Object(result);
}

pub(crate) fn merged(mut target: Value, patch: &Value) -> Value {
    merge(&mut target, patch);
    target
}

pub(crate) fn open_project(name: &str) -> Value {
    json!({"apiVersion": ARGO, "kind": "AppProject", "metadata": {"name": name, "namespace": "argocd"},
        "spec": {"sourceRepos": ["*"], "destinations": [{"name": "*", "server": "*", "namespace": "*"}],
            "clusterResourceWhitelist": [{"group": "*", "kind": "*"}]}})
}

pub(crate) fn deployment(name: &str, image: &str, replicas: u64) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": image}]}}}})
}

fn worker(pod: &PodSpec) -> Value {
    merged(deployment("worker", "", 1), &json!({"spec": {"template": {"spec": pod.0}}}))
}

pub(crate) fn claim(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

pub(crate) fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}})
}

fn hook(image: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "migration", "annotations": {"argocd.argoproj.io/hook": "PreSync"}},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]}})
}

/// Returns a cron schedule whose next time is three or four days away.
fn distant_schedule() -> String {
    let days = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 86_400;
    // Day 0 was a Thursday, which is weekday 4.
    format!("0 0 * * {}", (days + 4 + 4) % 7)
}
