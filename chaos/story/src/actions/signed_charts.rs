//! The team `garden` deploys from a registry in which only some versions are signed with its project's key.
//!
//! The registry replays what cosign has published: a bundle for version 1, a signature tag for version 2, nothing for
//! version 3, and a bundle by another key for version 4.

use std::{
    future::ready,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use axum::{
    Router,
    http::{StatusCode, Uri},
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use windlass_test_support::Random;

use crate::{
    history::{Event, Request},
    hub::path_of,
    manifests::{ARGO, merged},
    teams::{GARDEN, object, secret},
    views::{items, text},
    world::World,
};

const RECORDED: &str = include_str!("signed_charts.json");
/// The name of the Application, of its ConfigMap and of the repository Secret.
const NAME: &str = "signed";
const SIGNED: [&str; 2] = ["1.0.0", "2.0.0"];
const UNSIGNED: [&str; 2] = ["3.0.0", "4.0.0"];
/// The longest time that the team waits for the hub to deploy or refuse a version.
const EFFECT_WAIT: Duration = Duration::from_secs(15);

/// Deploys a signed version, requests one that the hub must refuse, and returns to a signed one. Another action may remove
/// the project's rules, which would make a remaining unsigned version deployable.
pub(super) fn play(world: &mut World, random: &mut Random) -> Result<bool> {
    let recorded: Value = serde_json::from_str(RECORDED)?;
    let url = world.runtime.block_on(serve(recorded.clone()))?;
    let rules = json!([{"repos": [url], "cosignKeys": [text(&recorded, "/key")]}]);
    let patch = json!({"metadata": {"annotations": {"windlass.io/chart-signatures": rules.to_string()}}});
    let project = path_of(&object(ARGO, "AppProject", "argocd", GARDEN));
    let repository = json!({"url": url, "type": "oci", "insecureOCIForceHttp": "true", "project": GARDEN});
    // A hub that is frozen or has a full disk accepts no change.
    if world.runtime.block_on(world.hub.patch(&project, &patch)).is_err()
        || world.apply(&secret(NAME, "repository", &repository)).is_err()
    {
        return Ok(false);
    }
    for versions in [SIGNED, UNSIGNED, SIGNED] {
        let version = *random.try_pick(&versions).context("there is no version")?;
        let team = &world.teams.as_ref().context("the episode has no teams")?.garden;
        let source = json!({"spec": {"source": {"repoURL": url, "targetRevision": version}}});
        let application = merged(team.application(GARDEN, NAME, "."), &source);
        if world.apply(&application).is_err() {
            return Ok(false);
        }
        let (cluster, path) = (team.site.cluster.clone(), path_of(&application));
        watch(world, &path, version)?;
        if SIGNED.contains(&version) {
            let is_deployed = |it: &Value| text(it, "/metadata/name") == NAME && text(it, "/data/version") == version;
            let has_arrived = || cluster.workloads().iter().any(is_deployed);
            super::deliveries::expect(world, &path, &format!("the signed chart {version}"), has_arrived)?;
        }
    }
    Ok(true)
}

/// Waits until a version is deployed or refused, and records the version that the cluster has then.
fn watch(world: &mut World, path: &str, version: &str) -> Result<()> {
    let start = Instant::now();
    let running = loop {
        world.tick()?;
        let workloads = world.teams.as_ref().context("the episode has no teams")?.garden.site.cluster.workloads();
        let map = workloads.iter().find(|it| text(it, "/metadata/name") == NAME);
        let running = map.map(|it| text(it, "/data/version").to_owned()).unwrap_or_default();
        let application = world.runtime.block_on(world.hub.get(path)).unwrap_or_default();
        let is_refused = UNSIGNED.contains(&version)
            && items(&application, "/status/conditions").iter().any(|it| text(it, "/type") == "UnverifiedSignature");
        if running == version || is_refused || start.elapsed() > EFFECT_WAIT {
            break running;
        }
    };
    let request = Request::ReadChart { is_unsigned: UNSIGNED.contains(&running.as_str()) };
    world.record(Event::Began {
        request,
        line: format!("# {GARDEN}: read its cluster after requesting chart {version}"),
    });
    world.record(Event::Ended { code: Some(0), output: running, errors: String::new() });
    Ok(())
}

/// Serves the recorded registry on loopback until the runtime is dropped, and returns the chart's URL.
async fn serve(recorded: Value) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.context("failed to listen for a registry")?;
    let url = format!("oci://{}/c/web", listener.local_addr()?);
    let router = Router::new().fallback(move |uri: Uri| ready(respond(&recorded, uri.path())));
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(url)
}

fn respond(recorded: &Value, path: &str) -> Response {
    match recorded.get("files").and_then(|files| files.get(path)) {
        Some(Value::String(content)) => content.clone().into_response(),
        Some(file) => STANDARD.decode(text(file, "/base64")).unwrap_or_default().into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
