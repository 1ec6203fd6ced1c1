//! Builds the manifests of the [stores](Store).

use serde_json::{Value, json};

use super::{ARGO, Manifests, application_set, claim, config_map, merged, with_policy};
use crate::blueprint::{Blueprint, EAST, STORE_PREFIX, Store};

impl Manifests {
    /// Returns the files of the stores, with their paths.
    pub(super) fn store_files(&self, blueprint: &Blueprint) -> Vec<(String, Value)> {
        let mut files = Vec::new();
        for store in Store::all(blueprint).into_iter().filter(|_| self.layout.has_stores) {
            let (name, directory) = (store.name(), format!("stores/{}/{}", store.group, store.name()));
            // The repair changes this value, which replaces any rollout of the stores that has failed.
            files.push((format!("{directory}/marker.yaml"), config_map(&name, &blueprint.database)));
            files.extend(
                (store == blueprint.volume_owner).then(|| (format!("{directory}/volume.yaml"), claim("volume"))),
            );
            let child = json!({"apiVersion": ARGO, "kind": "Application", "metadata": {"namespace": "argocd",
                "annotations": {"argocd.argoproj.io/sync-wave": store.group.to_string()},
                "finalizers": ["resources-finalizer.argocd.argoproj.io"]}});
            let child = merged(child, &self.store_template(&name, &directory));
            files.extend(self.layout.has_parent.then(|| (format!("depot/{name}.yaml"), child)));
        }
        files
    }

    /// Returns the parent or the ApplicationSets of the stores.
    pub(super) fn store_owners(&self) -> Vec<Value> {
        let set = |store: Store| {
            let directories = [json!({"path": format!("stores/{}/*", store.group)})];
            let generator = json!({"git": {"repoURL": self.url, "revision": "main", "directories": directories}});
            let template = self.store_template("{{path.basename}}", "{{path}}");
            with_policy(application_set(&format!("{STORE_PREFIX}set-{}", store.group), &generator, &template))
        };
        match (self.layout.has_stores, self.layout.has_parent) {
            (false, _) => Vec::new(),
            (true, true) => vec![self.parent("depot", "depot")],
            (true, false) => Store::PERMANENT.map(set).into(),
        }
    }

    fn store_template(&self, name: &str, path: &str) -> Value {
        json!({"metadata": {"name": name}, "spec": {"project": "platform", "source": self.source(path),
            "destination": {"name": EAST, "namespace": "store-0"},
            "syncPolicy": {"automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"]}}})
    }
}
