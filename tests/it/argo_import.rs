//! Tests `migrate check` and `admin import` with a real API server that contains Argo CD's objects, and with the export
//! that the real `argocd` writes from it.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{ControlPlane, GitServer, WAIT_DEADLINE, Workdir, scenario, skip};

use crate::fleet::{AgentOptions, Hub, Site, automated, same};

const PASSWORD: &str = "not-for-the-report";

fn argo(kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": kind});
    object["metadata"] = json!({"name": name, "namespace": "argocd"});
    object["spec"] = spec;
    object
}

fn core(kind: &str, name: &str, data: Value) -> Value {
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "argocd"}});
    object[if kind == "Secret" { "stringData" } else { "data" }] = data;
    object
}

fn spec(url: &str, namespace: &str) -> Value {
    json!({
        "project": "team", "source": {"repoURL": url, "path": "web", "targetRevision": "main"},
        "destination": {"name": "east", "namespace": namespace},
    })
}

/// Returns the objects of an Argo CD that deploys the repository at `url` to `server`, and has once deployed `commit`.
fn installation(url: &str, server: &str, commit: &str) -> Vec<Value> {
    let config = json!({"bearerToken": PASSWORD}).to_string();
    let limited = json!({"name": "east", "server": server, "namespaces": "default, shop", "config": config});
    let mut cluster = core("Secret", "cluster-east", limited);
    cluster["metadata"]["labels"] = json!({"argocd.argoproj.io/secret-type": "cluster"});
    let mut web = argo("Application", "web", spec(url, "default"));
    let entry =
        json!({"id": 4, "revision": commit, "source": web["spec"]["source"], "deployedAt": "2024-05-01T10:00:00Z"});
    web["status"] = json!({"history": [entry]});
    let mut outside = argo("Application", "outside", spec(url, "kube-public"));
    outside["spec"]["syncPolicy"] = automated(false, false);
    let mut tenant = argo("Application", "own", spec(url, "shop"));
    tenant["metadata"]["namespace"] = json!("team-a");
    let mut root = argo("Application", "root", spec(url, "argocd"));
    root["spec"]["project"] = json!("default");
    root["spec"]["destination"] = json!({"server": "https://kubernetes.default.svc", "namespace": "argocd"});
    root["status"] = json!({"resources": [{"group": "argoproj.io", "kind": "AppProject", "name": "team"}]});
    let mut template =
        json!({"metadata": {"name": "{{region}}", "labels": {"from": "set"}}, "spec": spec(url, "shop")});
    template["spec"]["source"]["path"] = json!("{{region}}");
    let generators = json!([{"list": {"elements": [{"region": "north"}]}}]);
    let project = json!({
        "sourceNamespaces": ["team-a"], "sourceRepos": ["*"], "destinations": [{"name": "*", "namespace": "*"}],
    });
    let mut all = vec![cluster, web, outside, tenant, root, argo("AppProject", "team", project)];
    all.extend([
        argo("Application", "north", spec(url, "shop")),
        argo("ApplicationSet", "regions", json!({"generators": generators, "template": template})),
        core("ConfigMap", "argocd-cmd-params-cm", json!({"application.namespaces": "team-*"})),
        core("ConfigMap", "argocd-cm", json!({"jsonnet.enable": "false"})),
        core("Secret", "argocd-secret", json!({"webhook.github.secret": PASSWORD})),
    ]);
    let empty = ["argocd-rbac-cm", "argocd-ssh-known-hosts-cm", "argocd-tls-certs-cm"];
    all.extend(empty.map(|name| core("ConfigMap", name, json!({}))));
    all
}

async fn install(plane: &ControlPlane, objects: &[Value]) -> Result<()> {
    let definition = |kind: &str| {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.argoproj.io")},
            "spec": {
                "group": "argoproj.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}],
            },
        })
    };
    let namespace = |name: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let list = |items: &[Value]| json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
    plane.apply(&list(&["Application", "ApplicationSet", "AppProject"].map(definition))).await?;
    plane.apply(&list(&["argocd", "team-a"].map(namespace))).await?;
    plane.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]).await?;
    plane.apply(&list(objects)).await.map(drop)
}

async fn export(argocd: &Path, plane: &ControlPlane, file: &str) -> Result<()> {
    let mut command = tokio::process::Command::new(argocd);
    command.args(["admin", "export", "-n", "argocd", "-o", file]).env("KUBECONFIG", plane.kubeconfig());
    let output = tokio::time::timeout(WAIT_DEADLINE, command.kill_on_drop(true).output()).await??;
    ensure!(output.status.success(), "argocd admin export: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Runs `migrate check`, and returns the names of the objects with their results.
async fn check(hub: &Hub, source: &[&str]) -> Result<Value> {
    let (code, printed) = hub.windlass(&[&["migrate", "check", "-o", "json"][..], source].concat()).await?;
    ensure!(code == 1, "jsonnet.enable is unsupported, but the exit code is {code}");
    ensure!(!printed.contains(PASSWORD), "the report contains a secret");
    let report: Value = serde_json::from_str(&printed)?;
    let objects = report["objects"].as_array().context("no objects")?.iter();
    Ok(objects.map(|it| (it["name"].as_str().unwrap_or_default().to_owned(), it["result"].clone())).collect())
}

async fn import(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, printed) = hub.windlass(&[&["admin", "import"][..], arguments].concat()).await?;
    ensure!(code == 0, "the import with {arguments:?} failed: {printed}");
    Ok(printed)
}

#[test]
fn an_argo_cd_installation_is_checked_and_imported() -> Result<()> {
    let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(()) };
    scenario(async {
        let (plane, hub) = tokio::try_join!(ControlPlane::start("east"), Box::pin(Hub::start()))?;
        let dir = Workdir::new("argo-import")?;
        let git = GitServer::start(dir.path()).await?;
        let repository = git.create("shop")?;
        let mut commits = Vec::new();
        for version in ["old", "new"] {
            let map =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"v": version}});
            repository.write("web/map.yaml", &map.to_string())?;
            commits.push(repository.commit_and_push(version)?);
        }
        install(&plane, &installation(repository.url(), plane.url(), &commits[0])).await?;
        let (file, kubeconfig) =
            (dir.join("export.yaml").display().to_string(), plane.kubeconfig().display().to_string());
        export(&argocd, &plane, &file).await?;
        let live = ["--argocd-kubeconfig", kubeconfig.as_str()];

        let (of_file, mut of_live) = (check(&hub, &[&file]).await?, check(&hub, &live).await?);
        for (name, result) in [("web", "Works"), ("cluster-east", "NeedsAction"), ("argocd-cm", "Unsupported")] {
            same(&of_file, &format!("/{name}"), result)?;
        }
        let omitted = of_live.as_object_mut().and_then(|all| all.remove("argocd-cmd-params-cm"));
        ensure!(omitted.is_some() && of_live == of_file, "the export has {of_file}, but the cluster {of_live}");

        let preview = crate::backup::run("windlass", &hub.kubeconfig, &["admin", "import", &file, "--dry-run"])?;
        let is_offered = preview.err.contains("--trust default") && !preview.err.contains("is trusted");
        ensure!(preview.code == 0 && is_offered, "{}", preview.err);
        ensure!(hub.look.find("namespaces", "", "team-a").await?.is_none(), "a dry run has written");
        let imported =
            crate::backup::run("windlass", &hub.kubeconfig, &["admin", "import", &file, "--trust", "default"])?;
        ensure!(imported.code == 0 && imported.err.matches("jsonnet.enable").count() == 1, "{}", imported.err);
        hub.look.get("applications", "team-a", "own").await?;
        hub.look.get("clusters", "", "in-cluster").await?;
        same(&hub.look.get("configmaps", "argocd", "argocd-cm").await?, "/data/windlass.trustedProjects", "default")?;
        let north = hub.until("north", |north| same(north, "/spec/source/path", "north")).await?;
        same(&north, "/metadata/ownerReferences/0/name", "regions")?;

        let site = Site::join(&hub, plane, &AgentOptions::default()).await?;
        hub.until("web", |web| same(web, "/status/sync/status", "OutOfSync")).await?;
        ensure!(hub.windlass(&["app", "rollback", "web", "4"]).await?.0 == 0, "cannot roll back to Argo CD's entry");
        site.look.until("configmaps", "default", "web", |map| same(map, "/data/v", "old")).await?;
        hub.until("outside", |outside| {
            ensure!(outside["status"].to_string().contains("namespace kube-public is not permitted"), "not refused");
            Ok(())
        })
        .await?;
        ensure!(site.look.find("configmaps", "kube-public", "web").await?.is_none(), "deployed outside the limit");

        let before = hub.until("web", |web| same(web, "/status/operationState/phase", "Succeeded")).await?;
        hub.until("web", |web| {
            ensure!(web["status"]["reconciledAt"] != before["status"]["reconciledAt"], "reconciledAt has not advanced");
            Ok(())
        })
        .await?;

        let shown = hub.look.get("applications", "argocd", "web").await?;
        let paused = json!({"annotations": {"argocd.argoproj.io/skip-reconcile": "true"}});
        hub.patch("web", &json!({"metadata": paused, "spec": {"source": {"path": "other"}}})).await?;
        let kept = hub.look.get("applications", "argocd", "web").await?;
        let [shown, kept] = [&shown, &kept].map(|web| web["status"]["reconciledAt"].as_str());
        ensure!(kept >= shown, "an update has moved reconciledAt back from {shown:?} to {kept:?}");

        ensure!(hub.windlass(&["proj", "untrust", "default"]).await?.0 == 0, "cannot revoke the trust");
        let repeated = import(&hub, &[&live[..], &["--observe"][..]].concat()).await?;
        ensure!(repeated.contains("argocd/argocd-cmd-params-cm created"), "{repeated}");
        let settings = hub.look.get("configmaps", "argocd", "argocd-cm").await?;
        ensure!(settings["data"]["windlass.trustedProjects"].is_null(), "the import has restored the trust");
        same(&hub.look.get("clusters", "", "east").await?, "/spec/mode", "Observe")?;
        let again = hub.until("north", |north| same(north, "/spec/source/path", "north")).await?;
        same(&again, "/metadata/uid", north["metadata"]["uid"].clone())
    })
}

#[test]
fn the_check_needs_no_permission_for_an_image_updater_that_is_not_installed() -> Result<()> {
    scenario(async {
        let (plane, dir) = (ControlPlane::start("east").await?, Workdir::new("argo-check")?);
        install(&plane, &installation("https://git.invalid/shop", plane.url(), "main")).await?;
        for line in [
            "create serviceaccount reader -n argocd",
            "create clusterrole reader --verb=get,list --resource=configmaps,secrets,applications,applicationsets,appprojects",
            "create clusterrolebinding reader --clusterrole=reader --serviceaccount=argocd:reader",
        ] {
            plane.kubectl(&line.split(' ').collect::<Vec<_>>()).await?;
        }
        let mut config: Value =
            serde_json::from_str(&plane.kubectl(&["config", "view", "--flatten", "-o", "json"]).await?)?;
        config["users"][0]["user"] =
            json!({"token": plane.kubectl(&["create", "token", "reader", "-n", "argocd"]).await?.trim()});
        let file = dir.write("reader", config.to_string())?;
        let ended = crate::backup::run(
            "windlass",
            &file,
            &["migrate", "check", "--argocd-kubeconfig", crate::backup::text(&file)?],
        )?;
        ensure!(ended.code == 1 && !ended.out.contains("ImageUpdater"), "{}{}", ended.out, ended.err);
        Ok(())
    })
}
