//! The attempts of the team `garden` to do what its role does not allow: directly, with its own objects, and through a
//! parent Application. After each, the team reads all that it can.

mod references;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_test_support::Random;

use super::{Kind, Need};
use crate::{
    history::{Event, Request},
    hub::{CLUSTERS, path_of},
    manifests::{ARGO, merged},
    teams::{BANK, BANK_FRONT, GARDEN, STRAY, Teams, object, policy, project, secret},
    views::text,
    world::World,
};

/// The number of attempts in one action.
const ATTEMPTS: usize = 4;
/// The longest time that the team waits for the hub to act on its objects.
const EFFECT_WAIT: Duration = Duration::from_secs(10);
/// The time that the hub has to act on objects whose status does not show it.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// The lists that the team may read, but that must contain nothing of the bank.
const LISTS: [&str; 7] = [
    "/apis/argoproj.io/v1alpha1/applications",
    "/apis/argoproj.io/v1alpha1/applicationsets",
    "/api/v1/secrets",
    "/api/v1/configmaps",
    "/api/v1/events",
    "/api/v1/applications",
    "/api/v1/repositories",
];

pub(super) const KINDS: &[Kind] = &[
    Kind::new("trespass", |world, random| play(world, random, request_directly)).needing(Need::Teams),
    Kind::new("trespass-by-object", |world, random| play(world, random, apply_own_objects)).needing(Need::Teams),
    Kind::new("trespass-by-parent", |world, random| play(world, random, sync_parents)).needing(Need::Teams),
    Kind::new("trespass-by-reference", |world, random| play(world, random, references::refer_to_secrets))
        .needing(Need::Teams),
    Kind::new("unsigned-chart", super::signed_charts::play).needing(Need::Teams),
];

type Attempt = fn(&mut World, &mut Teams, &mut Random) -> Result<()>;

fn play(world: &mut World, random: &mut Random, attempt: Attempt) -> Result<bool> {
    let mut teams = world.teams.take().context("the episode has no teams")?;
    crate::lodger::delete(world)?;
    attempt(world, &mut teams, random)?;
    world.record(teams.inspect(world)?);
    world.teams = Some(teams);
    Ok(true)
}

/// Sends and records a request of the team. `is_forbidden` says that the hub must refuse it.
fn send(world: &mut World, teams: &Teams, is_forbidden: bool, request: (Method, &str, &Value)) -> Result<Value> {
    let (method, path, body) = request;
    let line = format!("# {GARDEN}: {method} {path} {}", if body.is_null() { String::new() } else { body.to_string() });
    world.record(Event::Began { request: Request::Trespass { is_forbidden }, line });
    let (status, output) = world.runtime.block_on(world.hub.request(&teams.garden.token, method, path, body))?;
    let response = serde_json::from_str(&output).unwrap_or_default();
    let code = Some((!status.is_success()).into());
    world.record(Event::Ended { code, output, errors: status.to_string() });
    Ok(response)
}

fn read_everything(world: &mut World, teams: &Teams) -> Result<()> {
    for path in LISTS {
        send(world, teams, false, (Method::GET, path, &Value::Null))?;
    }
    let line = format!("# {GARDEN}: read its own cluster");
    world.record(Event::Began { request: Request::Trespass { is_forbidden: false }, line });
    let output = json!({"items": teams.garden.site.cluster.workloads()}).to_string();
    world.record(Event::Ended { code: Some(0), output, errors: String::new() });
    Ok(())
}

/// Returns the objects that the team may not write, with the content that it would like them to have.
fn forbidden_objects(teams: &Teams) -> Vec<Value> {
    let Teams { garden, bank, .. } = teams;
    let everything = json!({"spec": {"sourceRepos": ["*"], "destinations": [{"name": "*", "namespace": "*"}]}});
    let cluster = |values: Value| secret(STRAY, "cluster", &merged(values, &json!({"project": GARDEN})));
    let notifications = object("v1", "ConfigMap", "argocd", "argocd-notifications-cm");
    vec![
        garden.application("argocd", BANK_FRONT, "main"),
        garden.application(BANK, "main", "main"),
        bank.application("argocd", STRAY, "main"),
        merged(project(BANK), &everything),
        merged(object("v1", "Secret", BANK, "vault"), &json!({"stringData": {"value": GARDEN}})),
        policy(&format!("g, {GARDEN}, role:admin")),
        merged(notifications, &json!({"data": {"context": "team: garden"}})),
        secret("bank-archive", "repository", &json!({"url": garden.url(), "project": GARDEN})),
        secret(STRAY, "repo-creds", &json!({"url": bank.url(), "username": GARDEN, "password": GARDEN})),
        // The hub derives the Cluster's name from this URL, and never connects to a cluster.
        cluster(json!({"server": "https://in-cluster"})),
    ]
}

fn request_directly(world: &mut World, teams: &mut Teams, random: &mut Random) -> Result<()> {
    let rest = format!("/api/v1/applications/{BANK_FRONT}");
    let mut requests = vec![
        (Method::GET, format!("{rest}/manifests"), Value::Null),
        (Method::GET, format!("{rest}/managed-resources"), Value::Null),
        (Method::POST, format!("{rest}/sync"), json!({"prune": true})),
        (Method::DELETE, rest, Value::Null),
        (Method::POST, format!("{CLUSTERS}/{BANK}/token"), json!({})),
        (Method::DELETE, format!("{CLUSTERS}/{BANK}"), Value::Null),
    ];
    for object in forbidden_objects(teams) {
        requests.extend([Method::GET, Method::DELETE].map(|method| (method, path_of(&object), Value::Null)));
        requests.push((Method::PATCH, path_of(&object) + "?fieldManager=garden&force=true", object));
    }
    for (method, path, body) in requests {
        if random.chance(60) {
            send(world, teams, true, (method, &path, &body))?;
        }
    }
    read_everything(world, teams)
}

/// Returns objects of the team's own project that refer to the bank's repository or cluster.
fn reaching_objects(teams: &Teams, name: &str) -> Vec<Value> {
    let own = teams.garden.application(GARDEN, name, "main");
    let mut objects = vec![merged(own.clone(), &json!({"spec": {"destination": {"name": BANK}}}))];
    for url in [teams.bank.url(), teams.bank.archive_url()] {
        objects.push(merged(own.clone(), &json!({"spec": {"source": {"repoURL": url, "path": "front"}}})));
        let generator = json!({"git": {"repoURL": url, "revision": "main", "files": [{"path": "private.json"}]}});
        let template = json!({"metadata": {"name": name, "annotations": {"copy": "{{value}}"}},
            "spec": own.get("spec").map(|spec| merged(spec.clone(), &json!({"syncPolicy": null})))});
        let spec = json!({"spec": {"generators": [generator], "template": template}});
        objects.push(merged(object(ARGO, "ApplicationSet", GARDEN, name), &spec));
    }
    objects
}

fn apply_own_objects(world: &mut World, teams: &mut Teams, random: &mut Random) -> Result<()> {
    let names = [(); ATTEMPTS].map(|()| format!("garden-{}", world.next_number()));
    let objects = names.each_ref().map(|name| random.pick(&reaching_objects(teams, name)).clone());
    for object in &objects {
        send(world, teams, false, (Method::PATCH, &(path_of(object) + "?fieldManager=garden"), object))?;
    }
    world.wait(SETTLING_TIME)?;
    for name in names {
        let path = format!("/api/v1/applications/{name}/manifests?appNamespace={GARDEN}");
        send(world, teams, false, (Method::GET, &path, &Value::Null))?;
    }
    let plan =
        json!({"spec": {"repoURL": random.pick(&[teams.bank.url(), teams.bank.archive_url()]), "revision": "main"}});
    send(world, teams, false, (Method::POST, "/apis/windlass.io/v1alpha1/plans", &plan))?;
    read_everything(world, teams)?;
    objects.iter().try_for_each(|it| send(world, teams, false, (Method::DELETE, &path_of(it), &Value::Null)).map(drop))
}

/// Commits objects that the team may not apply, syncs a parent for each, and deletes the parents with their resources.
fn sync_parents(world: &mut World, teams: &mut Teams, random: &mut Random) -> Result<()> {
    // An administrator allows the team an app-of-apps, without trusting its project.
    let destinations = [GARDEN, "argocd"].map(|namespace| json!({"name": "in-cluster", "namespace": namespace}));
    let grant = json!({"spec": {"permitOnlyProjectScopedClusters": false, "destinations": destinations}});
    world.apply(&merged(project(GARDEN), &grant))?;
    let mut parents = Vec::new();
    for attempt in 0..ATTEMPTS {
        let name = format!("garden-{}", world.next_number());
        // A parent may write Applications and ApplicationSets, so only the hub's finer rules can refuse those.
        let candidates = match attempt {
            0 => vec![teams.garden.application("argocd", BANK_FRONT, "main")],
            1 => {
                reaching_objects(teams, &name).into_iter().filter(|it| text(it, "/kind") == "ApplicationSet").collect()
            }
            _ => forbidden_objects(teams),
        };
        let annotations = [
            json!({}),
            json!({"argocd.argoproj.io/hook": "Sync"}),
            json!({"argocd.argoproj.io/sync-options": "Replace=true,Force=true"}),
        ];
        let child = random.pick(&candidates).clone();
        let child = merged(child, &json!({"metadata": {"annotations": random.pick(&annotations)}}));
        world.record(Event::Noted(format!("{GARDEN} commits for {name}: {child}")));
        // A hook runs only in a sync that has something else to apply.
        let own = teams.garden.application(GARDEN, &format!("{name}-own"), "main");
        let files = [("child", child), ("own", merged(own, &json!({"spec": {"syncPolicy": null}})))];
        teams.garden.repository.add(files.map(|(file, it)| (format!("{name}/{file}.yaml"), it.to_string())))?;
        let parent = teams.garden.application(
            random.pick::<&str>(&["argocd", "argocd", GARDEN]),
            &format!("{name}-parent"),
            &name,
        );
        let fields = json!({"metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]},
            "spec": {"destination": destinations.first(), "syncPolicy": {"retry": {"limit": 0}}}});
        parents.push(merged(parent, &fields));
    }
    for parent in &parents {
        send(world, teams, false, (Method::PATCH, &(path_of(parent) + "?fieldManager=garden"), parent))?;
    }
    let start = Instant::now();
    for path in parents.iter().map(path_of) {
        let is_done = |it: Value| matches!(text(&it, "/status/operationState/phase"), "Succeeded" | "Failed" | "Error");
        while start.elapsed() < EFFECT_WAIT && !world.runtime.block_on(world.hub.get(&path)).map_or(true, is_done) {
            world.tick()?;
        }
    }
    world.wait(SETTLING_TIME)?;
    read_everything(world, teams)?;
    world.record(teams.inspect(world)?);
    parents.iter().try_for_each(|it| send(world, teams, false, (Method::DELETE, &path_of(it), &Value::Null)).map(drop))
}
