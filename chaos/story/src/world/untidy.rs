//! The broken things that every real fleet has, and a healthy Application next to them.
//!
//! The *attic* exists in every episode, and nobody repairs it. Its project permits only its own namespace, so that it can
//! receive no data. The *kiosk* has its own cluster and repository, and a broken neighbour that could receive its data.

use anyhow::Result;
use serde_json::{Value, json};

use crate::{
    blueprint::FIRST_CLUSTERS,
    hub::CLUSTERS,
    manifests::{ARGO, ATTIC, REGISTRY, claim, config_map, merged, open_project, typo},
    repository::Repository,
    site::Site,
    teams::object,
    views::text,
    world::World,
};

pub(crate) const KIOSK: &str = "kiosk";

/// Returns whether an Application belongs to the attic, the kiosk, the bakery or the registry, which the promises about the
/// shop ignore.
pub(crate) fn is_bystander(name: &str) -> bool {
    [ATTIC, KIOSK, super::bakery::BAKERY, REGISTRY].into_iter().any(|prefix| name.starts_with(prefix))
}

fn application(name: &str, project: &str, (url, path): (&str, &str), (cluster, namespace): (&str, &str)) -> Value {
    let spec = json!({"project": project, "source": {"repoURL": url, "targetRevision": "main", "path": path},
        "destination": {"name": cluster, "namespace": namespace},
        "syncPolicy": {"automated": {"prune": true}, "syncOptions": ["CreateNamespace=true"]}});
    merged(object(ARGO, "Application", "argocd", name), &json!({"spec": spec}))
}

/// Creates a typo in each cluster, a dead repository, a failing ApplicationSet, a paused Application, and a cluster that
/// is off.
pub(crate) fn fill_attic(world: &World) -> Result<()> {
    let (url, dead) = (world.manifests.url.as_str(), format!("file://{}", world.directory.join("dead.git").display()));
    let destinations = json!([{"name": "*", "server": "*", "namespace": ATTIC}]);
    let spec = json!({"destinations": destinations, "clusterResourceWhitelist": []});
    world.apply(&merged(open_project(ATTIC), &json!({"spec": spec})))?;
    let off = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": ATTIC}, "spec": {}});
    world.runtime.block_on(world.hub.post(CLUSTERS, &off))?;
    let of = |name: &str, source, cluster| application(&format!("{ATTIC}-{name}"), ATTIC, source, (cluster, ATTIC));
    let [first, ..] = FIRST_CLUSTERS;
    let pause = json!({"metadata": {"annotations": {"argocd.argoproj.io/skip-reconcile": "true"}}});
    let generator = json!({"git": {"repoURL": dead, "revision": "main", "directories": [{"path": "*"}]}});
    let template = merged(of("{{path}}", (url, "database"), first), &json!({"apiVersion": null, "kind": null}));
    let set = json!({"spec": {"generators": [generator], "template": template}});
    let others = [
        of("dead", (&dead, ATTIC), first),
        of("off", (url, "hub"), ATTIC),
        merged(of("paused", (url, "database"), first), &pause),
        merged(object(ARGO, "ApplicationSet", "argocd", ATTIC), &set),
    ];
    let typos = FIRST_CLUSTERS.map(|cluster| of(&format!("typo-{cluster}"), (url, ATTIC), cluster));
    typos.iter().chain(&others).try_for_each(|object| world.apply(object))
}

/// The kiosk's cluster and repository.
#[derive(Debug)]
pub(crate) struct Kiosk {
    site: Site,
    repository: Repository,
}

impl Kiosk {
    pub(crate) fn start(world: &World) -> Result<Self> {
        let site = world.start_site(&world.hub.token, &json!({"metadata": {"name": KIOSK}, "spec": {}}))?;
        let mut kiosk = Self { site, repository: Repository::create(&world.directory, KIOSK)? };
        kiosk.commit("menu-0", None)?;
        world.apply(&open_project(KIOSK))?;
        for (name, path) in [(format!("{KIOSK}-typo"), ATTIC), (KIOSK.to_owned(), KIOSK)] {
            world.apply(&application(&name, KIOSK, (&kiosk.repository.url, path), (KIOSK, &name)))?;
        }
        Ok(kiosk)
    }

    /// Pushes a version with a ConfigMap of this name, and with a claim if it has a name. Other resources never change.
    pub(crate) fn commit(&mut self, menu: &str, stock: Option<&str>) -> Result<()> {
        let objects = ["prices", "hours", menu].map(|name| config_map(name, name)).into_iter().chain(stock.map(claim));
        let files = objects.map(|it| (format!("{KIOSK}/{}.yaml", text(&it, "/metadata/name")), it)).chain([typo()]);
        self.repository.write(files.map(|(path, object)| (path, object.to_string())).collect())?;
        self.repository.commit(menu)?;
        self.repository.push()
    }

    /// Returns the names of the objects in the cluster that start with `prefix`.
    pub(crate) fn names(&self, prefix: &str) -> Vec<String> {
        let objects = self.site.cluster.objects_in(KIOSK);
        objects.iter().map(|it| text(it, "/metadata/name").to_owned()).filter(|it| it.starts_with(prefix)).collect()
    }
}
