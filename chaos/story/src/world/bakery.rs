//! A healthy service with a staging and a production cluster of its own, on which ordinary things disturb rollouts.

use anyhow::Result;
use serde_json::{Value, json};

use crate::{
    kubernetes::Kubernetes,
    manifests::{ARGO, config_map, deployment, merged, open_project},
    repository::Repository,
    site::Site,
    teams::object,
    views::text,
    world::World,
};

pub(crate) const BAKERY: &str = "bakery";
/// The time within which an Application must be healthy. Every disturbance lasts longer.
pub(crate) const DEADLINE_SECONDS: u64 = 20;

#[derive(Debug)]
pub(crate) struct Bakery {
    sites: [Site; 2],
    repository: Repository,
}

/// One version of the bakery's manifests.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recipe {
    pub(crate) image: String,
    pub(crate) setting: String,
}

impl Bakery {
    pub(crate) fn start(world: &World) -> Result<Self> {
        let start = |step: &str| {
            let metadata = json!({"name": format!("{BAKERY}-{step}"), "labels": {BAKERY: step}});
            world.start_site(&world.hub.token, &json!({"metadata": metadata, "spec": {}}))
        };
        let sites = [start("staging")?, start("production")?];
        let mut bakery = Self { sites, repository: Repository::create(&world.directory, BAKERY)? };
        bakery.commit(&Recipe { image: "bread:0".to_owned(), setting: "plain".to_owned() })?;
        let steps = json!([{"name": "staging", "clusters": {"matchLabels": {BAKERY: "staging"}}, "soak": "6s"},
            {"name": "production", "approval": true}]);
        let spec = json!({"minReady": "0s", "deadline": format!("{DEADLINE_SECONDS}s"), "steps": steps});
        let policy = merged(object("windlass.io/v1alpha1", "RolloutPolicy", "argocd", BAKERY), &json!({"spec": spec}));
        let selector = json!({"matchExpressions": [{"key": BAKERY, "operator": "Exists"}]});
        let template = json!({"metadata": {"name": "{{name}}"}, "spec": {"project": BAKERY,
            "source": {"repoURL": bakery.repository.url, "targetRevision": "main", "path": BAKERY},
            "destination": {"name": "{{name}}", "namespace": BAKERY},
            "syncPolicy": {"automated": {"prune": true}, "syncOptions": ["CreateNamespace=true"]}}});
        let set = json!({"metadata": {"annotations": {"windlass.io/rollout-policy": BAKERY}},
            "spec": {"generators": [{"clusters": {"selector": selector}}], "template": template}});
        let set = merged(object(ARGO, "ApplicationSet", "argocd", BAKERY), &set);
        [open_project(BAKERY), policy, set].iter().try_for_each(|object| world.apply(object))?;
        Ok(bakery)
    }

    pub(crate) fn commit(&mut self, recipe: &Recipe) -> Result<()> {
        let job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"},
            "spec": {"schedule": "0 3 * * *"}});
        let objects = [deployment("oven", &recipe.image, 2), config_map("flour", &recipe.setting), job];
        let files = objects.map(|it| (format!("{BAKERY}/{}.yaml", text(&it, "/metadata/name")), it.to_string()));
        self.repository.write(files.into())?;
        self.repository.commit(&recipe.image)?;
        self.repository.push()
    }

    /// Returns the clusters of staging and production.
    pub(crate) fn clusters(&self) -> [Kubernetes; 2] {
        self.sites.each_ref().map(|site| site.cluster.clone())
    }
}

/// Returns the version that a cluster of the bakery runs.
pub(crate) fn running(cluster: &Kubernetes) -> Recipe {
    let objects = cluster.workloads();
    let field = |name: &str, pointer: &str| {
        let found = objects.iter().find(|it: &&Value| text(it, "/metadata/name") == name);
        found.map_or("", |it| text(it, pointer)).to_owned()
    };
    Recipe { image: field("oven", "/spec/template/spec/containers/0/image"), setting: field("flour", "/data/value") }
}
