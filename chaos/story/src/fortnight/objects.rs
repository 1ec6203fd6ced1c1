//! The clusters, files and hub objects of the fortnight.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    manifests::{ARGO, claim, deployment, merged, open_project},
    teams::object,
};

/// The ApplicationSets with and without a policy. Each has a directory and a namespace with its name.
pub(super) const GATED: &str = "pos";
pub(super) const UNGATED: &str = "logs";
pub(super) const OLD_CLAIM: &str = "orders";
pub(super) const NEW_CLAIM: &str = "orders-v2";
pub(super) const PLANT: &str = "plant";
const SHOPS: usize = 12;

pub(super) fn shops() -> Vec<String> {
    (1..=SHOPS).map(|number| format!("shop-{number}")).collect()
}

/// Returns the name and the ring of each cluster that has a connection.
pub(super) fn connected_clusters() -> Vec<(String, &'static str)> {
    let others = [("staging", "staging"), ("north", "regions"), ("south", "regions")];
    let others = others.map(|(name, ring)| (name.to_owned(), ring));
    others.into_iter().chain(shops().into_iter().map(|name| (name, "shops"))).collect()
}

pub(super) fn application(cluster: &str) -> String {
    format!("{GATED}-{cluster}")
}

/// Returns the files of a release. A broken image affects only the ApplicationSet that can roll it back.
pub(super) fn files(image: &str, claim_name: &str) -> BTreeMap<String, String> {
    let files = [
        (format!("{GATED}/web.json"), deployment("web", image, 1)),
        (format!("{GATED}/claim.json"), claim(claim_name)),
        (format!("{UNGATED}/web.json"), deployment("web", image.trim_end_matches("-broken"), 1)),
    ];
    files.into_iter().map(|(path, manifest)| (path, manifest.to_string())).collect()
}

/// Returns the objects that the hub gets.
pub(super) fn delivery(repository: &str) -> [Value; 4] {
    let step = |name: &str, ring: &str, rules: Value| {
        merged(json!({"name": name, "clusters": {"matchLabels": {"ring": ring}}}), &rules)
    };
    let steps = [
        step("staging", "staging", json!({})),
        step("regions", "regions", json!({"approval": true})),
        step("pilot", "shops", json!({"take": 1, "soak": "5s"})),
        step("shops", "shops", json!({"maxUpdate": "50%", "soak": "5s"})),
        step(PLANT, PLANT, json!({})),
    ];
    let policy = object("windlass.io/v1alpha1", "RolloutPolicy", "argocd", "retail");
    let set = |name: &str, annotations: Value| {
        let template = json!({"metadata": {"name": format!("{name}-{{{{name}}}}")}, "spec": {
            "project": "retail", "source": {"repoURL": repository, "targetRevision": "main", "path": name},
            "destination": {"name": "{{name}}", "namespace": name},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]}}});
        let clusters = json!({"selector": {"matchExpressions": [{"key": "ring", "operator": "Exists"}]}});
        let spec = json!({"generators": [{"clusters": clusters}], "template": template});
        let fields = json!({"metadata": {"annotations": annotations}, "spec": spec});
        merged(object(ARGO, "ApplicationSet", "argocd", name), &fields)
    };
    [
        open_project("retail"),
        merged(policy, &json!({"spec": {"minReady": "1s", "steps": steps}})),
        set(GATED, json!({"windlass.io/rollout-policy": "retail"})),
        set(UNGATED, json!({})),
    ]
}
