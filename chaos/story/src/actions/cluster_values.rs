//! A site's installer publishes a value, which an Application on that cluster uses for a while.

use std::time::{Duration, Instant};

use anyhow::Result;
use reqwest::Method;
use serde_json::{Value, json};
use windlass_test_support::Random;

use super::Kind;
use crate::{
    history::{Event, Request},
    hub::path_of,
    manifests::{ARGO, config_map, merged, open_project},
    repository::Repository,
    teams::object,
    views::text,
    world::World,
};

/// The longest wait for the value. A pause, a freeze or an invalid value rightly keeps it from arriving.
const DELIVERY_WAIT: Duration = Duration::from_secs(8);

pub(super) const KINDS: &[Kind] = &[Kind::new("cluster-value", use_value)];

fn use_value(world: &mut World, random: &mut Random) -> Result<bool> {
    let running: Vec<String> = world.sites.keys().filter(|name| world.is_running(name)).cloned().collect();
    let Some(cluster) = random.try_pick(&running).cloned() else { return Ok(false) };
    let (number, is_valid) = (world.next_number(), random.chance(70));
    let value = if is_valid { format!("{cluster}-{number}") } else { (*random.pick::<&str>(&["", "a b"])).to_owned() };
    let (name, kubernetes) = (format!("locale-{number}"), world.site(&cluster)?.cluster.clone());
    let mut repository = Repository::create(&world.directory, &name)?;
    repository.add([("locale.yaml".to_owned(), config_map(&name, "${ZONE}").to_string())])?;
    let source = json!({"repoURL": repository.url, "path": ".", "clusterValues": {"substitute": ["ZONE"]}});
    let spec = json!({"project": "locale", "source": source, "destination": {"name": cluster, "namespace": "locale"},
        "syncPolicy": {"automated": {"prune": false}, "syncOptions": ["CreateNamespace=true"]}});
    let application = merged(object(ARGO, "Application", "argocd", &name), &json!({"spec": spec}));

    kubernetes.publish_values(&json!({"ZONE": value}));
    world.patch_cluster(&cluster, &json!({"spec": {"publishValues": true}}))?;
    world.apply(&open_project("locale"))?;
    world.apply(&application)?;
    let deployed = || kubernetes.workloads().into_iter().find(|it| text(it, "/metadata/name") == name);
    let start = Instant::now();
    while start.elapsed() < DELIVERY_WAIT && deployed().is_none() {
        world.tick()?;
    }
    let found = deployed();
    if let Some(found) = &found {
        let line = format!("# {cluster} publishes {value:?}");
        world.record(Event::Began { request: Request::ClusterValue(cluster.clone()), line });
        world.record(Event::Ended {
            code: Some(0),
            output: text(found, "/data/value").to_owned(),
            errors: String::new(),
        });
    }
    world.runtime.block_on(world.hub.request(
        &world.hub.token,
        Method::DELETE,
        &path_of(&application),
        &Value::Null,
    ))?;
    world.patch_cluster(&cluster, &json!({"spec": {"publishValues": null}}))?;
    Ok(found.is_some() || !is_valid)
}
