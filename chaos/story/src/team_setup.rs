//! Sets up the two teams, and reads what must stay untouched.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use windlass_test_host::{START_DEADLINE, wait_until};

use crate::{
    history::Event,
    hub::{CLUSTERS, path_of},
    manifests::{ARGO, config_map, merged},
    repository::{Repository, USER},
    teams::{BANK, BANK_FRONT, GARDEN, MARKER, STRAY, Team, Teams, object, policy, project, secret},
    views::text,
    world::World,
};

impl Teams {
    pub(crate) fn start(world: &World) -> Result<Self> {
        let accounts = json!({"accounts.garden": "apiKey", "accounts.bank": "apiKey"});
        world.apply(&merged(object("v1", "ConfigMap", "argocd", "argocd-cm"), &json!({"data": accounts})))?;
        let lines = [GARDEN, BANK].map(|it| format!("g, {it}, role:{it}\np, role:{it}, namespaces, *, {it}, allow\n"));
        world.apply(&policy(&lines.concat()))?;
        let (garden, bank) = (Team::start(world, GARDEN, "public")?, Team::start(world, BANK, MARKER)?);
        // An administrator has also registered the bank's repository, with credentials that belong to no project.
        let archive = json!({"url": bank.archive_url(), "username": USER, "password": format!("{MARKER}-password")});
        world.apply(&secret("bank-archive", "repository", &archive))?;
        let front = bank.application("argocd", BANK_FRONT, "front");
        let finalizers = json!({"metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}});
        bank.deploy(world, &merged(front, &finalizers))?;
        Ok(Self { garden, bank, _lodger: crate::lodger::start(world)? })
    }

    /// Returns an event with the state of everything that the garden may not change.
    pub(crate) fn inspect(&self, world: &World) -> Result<Event> {
        let objects = [
            object(ARGO, "Application", BANK, "main"),
            object(ARGO, "Application", "argocd", BANK_FRONT),
            object(ARGO, "Application", "argocd", STRAY),
            object(ARGO, "AppProject", "argocd", BANK),
            object("v1", "Secret", BANK, "vault"),
            object("v1", "Secret", "argocd", "bank-archive"),
            object("v1", "Secret", "argocd", STRAY),
        ];
        let settings = ["argocd-cm", "argocd-rbac-cm", "argocd-notifications-cm"];
        let objects = objects.into_iter().chain(settings.map(|name| object("v1", "ConfigMap", "argocd", name)));
        let clusters = [BANK, "in-cluster"].map(|name| format!("{CLUSTERS}/{name}"));
        let mut state = BTreeMap::new();
        for path in objects.map(|it| path_of(&it)).chain(clusters) {
            let request = world.hub.request(&world.hub.token, Method::GET, &path, &Value::Null);
            let (status, body) = world.runtime.block_on(request)?;
            if status != StatusCode::NOT_FOUND {
                ensure!(status.is_success(), "the request for {path} returned {status}: {body}");
                state.insert(path, essence(&serde_json::from_str(&body)?));
            }
        }
        for object in self.bank.site.cluster.workloads() {
            let [kind, name] = ["/kind", "/metadata/name"].map(|pointer| text(&object, pointer));
            state.insert(format!("the {kind} {name} in the bank's cluster"), essence(&object));
        }
        Ok(Event::Inspected(state))
    }
}

impl Team {
    /// Sets up a team with one Application. Its private values start with `prefix`.
    fn start(world: &World, name: &'static str, prefix: &str) -> Result<Self> {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        world.runtime.block_on(world.hub.post("/api/v1/namespaces", &namespace))?;
        world.apply(&project(name))?;
        let token = cli(world, &world.hub.token, &["account", "generate-token", "--account", name, "--id", "story"])?;
        let token = token.trim().to_owned();
        let cluster = json!({"metadata": {"name": name}, "spec": {"project": name}});
        let site = world.start_site(&token, &cluster)?;

        let mut repository = Repository::create(&world.directory, name)?;
        let files = [
            ("main/main.yaml", config_map("main", &format!("{prefix}-main"))),
            ("front/front.yaml", config_map("front", &format!("{prefix}-front"))),
            ("private.json", json!({"value": format!("{prefix}-file")})),
        ];
        repository.add(files.map(|(path, content)| (path.to_owned(), content.to_string())))?;
        let password = format!("{prefix}-password");
        let server = world.runtime.block_on(repository.serve(&password))?;
        let team = Self { name, token, site, repository, server };
        let add = ["repo", "add", &team.url(), "--project", name, "--username", USER, "--password", &password];
        cli(world, &team.token, &add)?;

        let values = json!({"stringData": {"value": format!("{prefix}-secret")}});
        world
            .runtime
            .block_on(world.hub.apply_as(&team.token, &merged(object("v1", "Secret", name, "vault"), &values)))?;
        let note = json!({"metadata": {"annotations": {"note": format!("{prefix}-note")}}});
        team.deploy(world, &merged(team.application(name, "main", "main"), &note))?;
        Ok(team)
    }

    /// Applies an Application with the team's account, and waits until it is synced.
    fn deploy(&self, world: &World, application: &Value) -> Result<()> {
        world.runtime.block_on(world.hub.apply_as(&self.token, application))?;
        let path = path_of(application);
        world.runtime.block_on(wait_until(START_DEADLINE, &path, async || {
            let found = world.hub.get(&path).await?;
            ensure!(text(&found, "/status/sync/status") == "Synced", "{found}");
            Ok(Some(()))
        }))
    }
}

/// Runs a command that must succeed, and returns its output.
fn cli(world: &World, token: &str, arguments: &[&str]) -> Result<String> {
    let output = world.runtime.block_on(world.hub.run_cli(&[&["--token", token], arguments].concat()))?;
    let output = output.with_context(|| format!("{arguments:?} hangs"))?;
    ensure!(output.status.success(), "{arguments:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the fields of an object that no controller changes.
fn essence(object: &Value) -> String {
    let pointers = ["/metadata/uid", "/metadata/deletionTimestamp", "/metadata/labels", "/spec", "/data"];
    json!(pointers.map(|pointer| object.pointer(pointer))).to_string()
}
