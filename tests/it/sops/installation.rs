//! Tests SOPS with a hub, agents and real API servers.

mod kit;

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_tests::{ControlPlane, GitRepo, Workdir, scenario};

use super::{ALICE, MARKER, Sops, secret};
use crate::{
    airgap::{Centre, text},
    fleet::{Fleet, Hub, ObjectReader, automated, same},
};

/// Fails if `content` has [`MARKER`], as text or in base64.
pub(crate) fn ensure_no_plaintext(place: &str, content: &[u8]) -> Result<()> {
    let (text, encoded) = (String::from_utf8_lossy(content), STANDARD.encode(MARKER));
    let encoded = encoded.get(..MARKER.len() / 3 * 4).context("base64")?;
    ensure!(!text.contains(MARKER) && !text.contains(encoded), "{place} contains plaintext");
    Ok(())
}

/// Searches every file in a directory, and returns their number.
pub(crate) fn search(path: &Path) -> Result<usize> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| search(&entry?.path())).sum();
    }
    // Sockets cannot be read, and a process may delete a temporary file.
    fs::read(path).map_or(Ok(0), |content| ensure_no_plaintext(&path.display().to_string(), &content).map(|()| 1))
}

async fn windlass(hub: &Hub, arguments: &[&str]) -> Result<String> {
    let (code, printed) = hub.windlass(arguments).await?;
    ensure!(code == 0, "windlass {arguments:?} exited with {code}");
    Ok(printed)
}

async fn set_project(hub: &Hub, name: &str, annotations: Value) -> Result<()> {
    let spec = json!({
        "sourceRepos": ["*"], "destinations": [{"name": "*", "server": "*", "namespace": "*"}],
        "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
    });
    let metadata = json!({"name": name, "namespace": "argocd", "annotations": annotations});
    hub.apply(&json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": metadata, "spec": spec}))
        .await
}

async fn has_password(look: &ObjectReader, namespace: &str, suffix: &str) -> Result<()> {
    let expected = STANDARD.encode(format!("{MARKER}-{suffix}"));
    look.until("secrets", namespace, "db", |secret| same(secret, "/data/password", expected.as_str())).await.map(drop)
}

struct Installation {
    fleet: Fleet,
    sops: Sops,
    repository: GitRepo,
}

impl Installation {
    async fn deploy(&self, name: &str, project: &str, path: &str) -> Result<()> {
        let mut application = self.fleet.application(name, &self.repository, path, automated(true, true))?;
        json::set(&mut application, &["spec", "project"], project.into());
        self.fleet.hub.apply(&application).await
    }

    async fn reports(&self, name: &str, words: &str) -> Result<()> {
        let has_words = |application: &Value| {
            let status = application.get("status").map(Value::to_string).unwrap_or_default();
            ensure_no_plaintext("the status", status.as_bytes())?;
            ensure!(status.contains(words), "no {words:?}");
            Ok(())
        };
        self.fleet.hub.until(name, has_words).await.map(drop)
    }

    fn commit(&self, path: &str, config: &str, content: &str) -> Result<String> {
        self.repository.write(path, &self.sops.encrypt_with(config, "a.enc.yaml", content)?)?;
        self.repository.commit_and_push(path)
    }

    async fn uses_the_cluster_key(&self) -> Result<()> {
        let (hub, look) = (&self.fleet.hub, &self.fleet.first()?.look);
        let config = windlass(hub, &["cluster", "recipients", "-l", "env=test"]).await?;
        let first = self.commit("shop/db.yaml", &config, &secret("db", "one", ""))?;
        set_project(hub, "shop", json!({})).await?;
        self.deploy("shop", "shop", "shop").await?;
        self.reports("shop", "windlass.io/sops-keys").await?;
        set_project(hub, "shop", json!({"windlass.io/sops-keys": "cluster", "windlass.io/sops-kinds": "ConfigMap"}))
            .await?;
        hub.settled("shop", &first).await?;
        has_password(look, "shop", "one").await?;

        // The API server quotes the invalid value in its error.
        let service = format!("apiVersion: v1\nkind: Service\nmetadata: {{name: a}}\nspec:\n  type: {MARKER}\n");
        self.commit("invalid/a.yaml", &config.replace("|type|", "|"), &service)?;
        set_project(hub, "web", json!({"windlass.io/sops-keys": "cluster", "windlass.io/sops-kinds": "Service"}))
            .await?;
        self.deploy("invalid", "web", "invalid").await?;
        self.reports("invalid", "Unsupported value").await?;

        let map = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\ndata:\n  a: {MARKER}\n");
        let second = self.commit("shop/db.yaml", &config, &format!("{}---\n{map}", secret("db", "two", "")))?;
        hub.settled("shop", &second).await?;
        same(&look.get("configmaps", "shop", "a").await?, "/data/a", MARKER)?;

        let changed =
            fs::read_to_string(self.repository.path().join("shop/db.yaml"))?.replace("name: db", "name: moved");
        self.repository.write("changed/db.yaml", &changed)?;
        self.repository.write("changed/plain.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: plain}}")?;
        self.repository.commit_and_push("changed")?;
        self.deploy("changed", "shop", "changed").await?;
        self.reports("changed", "changed/db.yaml: the MAC").await?;
        ensure!(look.find("configmaps", "changed", "plain").await?.is_none(), "a part of the revision was applied");

        // The undecryptable Application must not block the pruning of another one.
        self.repository.write("other/kept.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: kept}}")?;
        self.repository.write("other/gone.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: gone}}")?;
        let both = self.repository.commit_and_push("other")?;
        self.deploy("other", "shop", "other").await?;
        hub.settled("other", &both).await?;
        self.repository.remove("other/gone.yaml")?;
        self.repository.commit_and_push("prune")?;
        look.until_gone("configmaps", "other", "gone").await?;
        Ok(())
    }

    async fn heals_while_a_commit_is_undecryptable(&self) -> Result<()> {
        let (hub, site) = (&self.fleet.hub, self.fleet.first()?);
        let config = windlass(hub, &["cluster", "recipients", "east"]).await?;
        let good = self.commit("healed/db.yaml", &config, &secret("db", "good", ""))?;
        self.deploy("healed", "shop", "healed").await?;
        hub.settled("healed", &good).await?;
        let bad = self.sops.encrypt_with(&config, "a.enc.yaml", secret("other", "bad", ""))?;
        self.repository.write("healed/db.yaml", &bad.replace("name: other", "name: db"))?;
        self.repository.commit_and_push("edited without sops")?;
        self.reports("healed", "healed/db.yaml: the MAC").await?;
        ensure!(!hub.windlass(&["app", "diff", "healed"]).await?.1.contains("Secret"), "the diff shows a deletion");
        site.plane.kubectl(&["delete", "secret", "db", "-n", "healed"]).await?;
        has_password(&site.look, "healed", "good").await?;
        hub.settled("healed", &self.commit("healed/db.yaml", &config, &secret("db", "fixed", ""))?).await?;
        has_password(&site.look, "healed", "fixed").await
    }

    async fn separates_tenants(&self) -> Result<()> {
        let (hub, site) = (&self.fleet.hub, self.fleet.first()?);
        let annotations =
            json!({"windlass.io/sops-keys": "secret:default/keys", "windlass.io/sops-kinds": "ConfigMap"});
        set_project(hub, "tenant", annotations).await?;
        self.deploy("copy", "tenant", "shop").await?;
        self.reports("copy", "not encrypted to any key that is available").await?;
        ensure!(site.look.find("secrets", "copy", "db").await?.is_none());

        self.repository.write("flux/db.yaml", &self.sops.encrypt("a.enc.yaml", secret("db", "flux", ""))?)?;
        let flux = self.repository.commit_and_push("flux")?;
        self.deploy("flux", "tenant", "flux").await?;
        self.reports("flux", "the Secret does not exist").await?;
        let key = format!("--from-literal=age.agekey={}", ALICE.0);
        site.plane.kubectl(&["create", "secret", "generic", "keys", "-n", "default", &key]).await?;
        has_password(&site.look, "flux", "flux").await?;

        // Deleting the key's Secret revokes the key, and restoring it ends that.
        hub.settled("flux", &flux).await?;
        site.plane.kubectl(&["delete", "secret", "keys", "-n", "default"]).await?;
        self.reports("flux", "the Secret does not exist").await?;
        site.plane.kubectl(&["create", "secret", "generic", "keys", "-n", "default", &key]).await?;
        hub.settled("flux", &flux).await?;

        set_project(hub, "tenant", json!({"windlass.io/sops-shared-keys": "secret:default/keys"})).await?;
        self.reports("flux", "windlass_namespaces").await
    }

    async fn uses_a_key_group(&self) -> Result<()> {
        let (hub, look, home) = (&self.fleet.hub, &self.fleet.first()?.look, &self.sops.home);
        let (key_file, restored) = (home.join("group.agekey"), home.join("restored.agekey"));
        let group = async |verb: &str, more: &[&str]| {
            windlass(hub, &[&["key-group", verb, "ring", "--key-file", text(&key_file)?][..], more].concat()).await
        };
        group("create", &[]).await?;
        let config = windlass(hub, &["key-group", "recipients", "ring"]).await?;
        let first = self.commit("ring/db.yaml", &config, &secret("db", "one", ""))?;
        set_project(hub, "ring", json!({"windlass.io/sops-keys": "group:ring"})).await?;
        self.deploy("ring", "ring", "ring").await?;
        self.reports("ring", "not a member of the group").await?;
        group("add", &["east"]).await?;
        hub.settled("ring", &first).await?;

        ensure!(group("rotate", &["--confirm-members", "other"]).await.is_err(), "an unconfirmed member got the key");
        group("rotate", &[]).await?;
        let rotated = windlass(hub, &["key-group", "recipients", "ring"]).await?;
        ensure!(rotated != config);
        hub.settled("ring", &self.commit("ring/db.yaml", &rotated, &secret("db", "two", ""))?).await?;
        has_password(look, "ring", "two").await?;
        hub.patch("ring", &json!({"spec": {"syncPolicy": {"automated": null}}})).await?;
        windlass(hub, &["app", "rollback", "ring"]).await?;
        has_password(look, "ring", "one").await?;

        let (backup, identity) =
            (home.write("backup", group("backup", &["--to", ALICE.1]).await?)?, home.write("id", ALICE.0)?);
        let files = ["--key-file", text(&restored)?, "--from", text(&backup)?, "--identity", text(&identity)?];
        windlass(hub, &[&["key-group", "restore", "ring"][..], &files].concat()).await?;
        ensure!(fs::read(&restored)? == fs::read(&key_file)?);

        // A deleted Cluster loses its annotation in the same way.
        hub.kubectl.run(&["annotate", "clusters.windlass.io", "east", "key-group.windlass.io/ring-"]).await?;
        ensure!(windlass(hub, &["key-group", "list"]).await?.contains("RotationDue"));
        group("add", &["east"]).await?;
        ensure!(windlass(hub, &["key-group", "list"]).await?.contains("Ready"));
        windlass(hub, &["key-group", "remove", "ring", "east"]).await?;
        ensure!(windlass(hub, &["key-group", "list"]).await?.contains("RotationDue"));
        self.reports("ring", "not a member of the group").await?;
        let forged = r#"key-group.windlass.io/ring={"generation":2}"#;
        hub.kubectl.run(&["annotate", "clusters.windlass.io", "east", forged]).await?;
        ensure!(group("rotate", &[]).await.is_err(), "a forged member received the new key");
        let listed = windlass(hub, &["key-group", "list"]).await?;
        ensure!(listed.contains("Ready") && listed.contains("east (outdated)"), "{listed}");
        self.keeps_a_removal_that_the_hub_has_lost(&key_file).await
    }

    async fn keeps_a_removal_that_the_hub_has_lost(&self, key_file: &Path) -> Result<()> {
        let hub = &self.fleet.hub;
        let add = ["key-group", "add", "ring", "east", "--key-file", text(key_file)?];
        let rotate = ["key-group", "rotate", "ring", "--key-file", text(key_file)?];
        windlass(hub, &add).await?;
        let objects = [["configmap", "windlass-key-group-ring"], ["clusters.windlass.io", "east"]];
        let mut patches = Vec::new();
        for [kind, name] in objects {
            let old: Value = serde_json::from_str(&hub.kubectl.run(&["get", kind, name, "-o", "json"]).await?)?;
            let mut patch = json!({"metadata": {"annotations": old["metadata"]["annotations"]}});
            if let Some(data) = old.get("data") {
                patch = json!({"data": data});
                patch["data"]["rotationDue"] = Value::Null;
            }
            patches.push(patch.to_string());
        }
        windlass(hub, &["key-group", "remove", "ring", "east"]).await?;
        for ([kind, name], patch) in objects.into_iter().zip(patches) {
            hub.kubectl.run(&["patch", kind, name, "--type=merge", "-p", &patch]).await?;
        }
        ensure!(windlass(hub, &["key-group", "list"]).await?.contains("RotationDue"));
        ensure!(windlass(hub, &rotate).await.is_err(), "a removed member received the new key");
        ensure!(windlass(hub, &["key-group", "list"]).await?.contains("east (outdated)"));
        windlass(hub, &add).await?;
        windlass(hub, &rotate).await.map(drop)
    }

    async fn reveals_no_plaintext(&self) -> Result<()> {
        let (hub, site) = (&self.fleet.hub, self.fleet.first()?);
        for name in ["shop", "invalid"] {
            let path = format!("/api/v1/applications/{name}/managed-resources");
            let shown = hub.kubectl.run(&["get", "--raw", &path]).await?;
            ensure!(shown.contains("++++++++"), "{shown}");
            ensure_no_plaintext(&path, shown.as_bytes())?;
            for command in [&["diff"][..], &["manifests"], &["manifests", "--source", "live"], &["get", "-o", "json"]] {
                let (_, printed) = hub.windlass(&[&["app"][..], command, &[name]].concat()).await?;
                ensure_no_plaintext(&command.join(" "), printed.as_bytes())?;
            }
        }
        ensure_no_plaintext("events", hub.kubectl.run(&["get", "events", "-A", "-o", "json"]).await?.as_bytes())?;
        let backups = self.sops.home.join("backups");
        fs::create_dir(&backups)?;
        windlass(hub, &["admin", "backup", text(&backups)?]).await?;
        let hub_directory = hub.kubeconfig.ancestors().nth(2).context("the hub's directory")?;
        for directory in [backups.as_path(), hub_directory, site.directory()] {
            ensure!(search(directory)? > 0, "{} is empty", directory.display());
        }
        Ok(())
    }

    async fn decrypts_helm_values_at_the_hub(&self) -> Result<()> {
        let (hub, repository) = (&self.fleet.hub, &self.repository);
        let template = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\ndata: {password: {{ b64enc .Values.p }} }";
        repository.write("chart/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}")?;
        repository.write("chart/templates/a.yaml", template)?;
        repository.write("chart/secrets.yaml", &self.sops.encrypt("a.yaml", format!("p: {MARKER}-helm\n"))?)?;
        repository.commit_and_push("chart")?;
        let key = |project: &str| {
            let metadata =
                json!({"name": "keys", "namespace": "argocd", "labels": {"windlass.io/sops-project": project}});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"a.agekey": ALICE.0}})
        };
        hub.apply(&key("shop")).await?;
        let mut application = self.fleet.application("chart", repository, "chart", automated(true, true))?;
        json::set(&mut application, &["spec", "source", "helm", "valueFiles"], json!(["secrets://secrets.yaml"]));
        hub.apply(&application).await?;
        self.reports("chart", "windlass.io/sops-project").await?;
        hub.apply(&key("default")).await?;
        has_password(&self.fleet.first()?.look, "chart", "helm").await?;

        let printing = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {p: {{ .Values.p }} }";
        repository.write("chart/templates/b.yaml", printing)?;
        repository.commit("unreviewed")?;
        repository.git(&["push", "origin", "HEAD:refs/heads/unreviewed"])?;
        let path = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/chart/manifests?revision=unreviewed";
        let refusal = hub.kubectl.run(&["get", "--raw", path]).await.err().context("the preview was rendered")?;
        ensure!(format!("{refusal:#}").contains("for a preview"), "{refusal:#}");
        Ok(())
    }

    async fn heals_without_a_hub(&mut self) -> Result<()> {
        self.fleet.hub.process.kill()?;
        let site = self.fleet.sites.first_mut().context("a site")?;
        site.agent.kill()?;
        site.plane.kubectl(&["delete", "secret", "db", "-n", "shop"]).await?;
        site.agent.restart()?;
        has_password(&site.look, "shop", "two").await
    }
}

#[test]
fn values_are_decrypted_only_in_the_cluster_and_only_for_their_project() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    scenario(async {
        let fleet = Fleet::start(["east"]).await?;
        let has_key = |cluster: &Value| cluster.pointer("/status/recipient").map(drop).context("no recipient");
        fleet.hub.look.until("clusters", "", "east", has_key).await?;
        let mut installation = Installation { repository: fleet.repository("shop")?, fleet, sops };
        Box::pin(installation.uses_the_cluster_key()).await?;
        Box::pin(installation.heals_while_a_commit_is_undecryptable()).await?;
        Box::pin(installation.separates_tenants()).await?;
        Box::pin(installation.uses_a_key_group()).await?;
        Box::pin(installation.reveals_no_plaintext()).await?;
        Box::pin(installation.decrypts_helm_values_at_the_hub()).await?;
        Box::pin(installation.heals_without_a_hub()).await
    })
}

#[test]
fn a_removal_from_a_key_group_and_a_rotation_wait_for_no_member() -> Result<()> {
    scenario(async {
        let (mut fleet, folder) = (Box::pin(Fleet::start(["east", "west"])).await?, Workdir::new("keys")?);
        for name in ["east", "west"] {
            let has_key = |cluster: &Value| cluster.pointer("/status/recipient").map(drop).context("no recipient");
            fleet.hub.look.until("clusters", "", name, has_key).await?;
        }
        let (key_file, remove) = (folder.join("group.agekey"), ["key-group", "remove", "pair", "west"]);
        windlass(&fleet.hub, &["key-group", "create", "pair", "east", "west", "--key-file", text(&key_file)?]).await?;
        fleet.sites.first_mut().context("a site")?.agent.kill()?;
        windlass(&fleet.hub, &remove).await?;
        let listed = windlass(&fleet.hub, &["key-group", "list"]).await?;
        ensure!(listed.contains("RotationDue") && !listed.contains("west"), "{listed}");
        fleet.hub.restart().await?;
        windlass(&fleet.hub, &["key-group", "rotate", "pair", "--key-file", text(&key_file)?]).await.map(drop)
    })
}

#[test]
fn a_group_key_reaches_an_air_gapped_site() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    scenario(async {
        let (plane, centre) = tokio::try_join!(Box::pin(ControlPlane::start("north")), Box::pin(Centre::start()))?;
        centre.commit("one")?;
        let (mut plant, key_file) = (centre.enrol("north").await?, sops.home.join("group.agekey"));
        centre.run(&["key-group", "create", "plants", "north", "--key-file", text(&key_file)?]).await?;
        set_project(&centre.hub, "default", json!({"windlass.io/sops-keys": "group:plants"})).await?;
        let config = centre.run(&["key-group", "recipients", "plants"]).await?;
        centre
            .repository
            .write("web/secret.yaml", &sops.encrypt_with(&config, "a.enc.yaml", secret("db", "one", ""))?)?;
        let commit = centre.repository.commit_and_push("encrypt")?;
        plant.start(&["--kubeconfig", text(&plane.kubeconfig())?, "--air-gapped"]).await?;
        let (export, _) = centre.export(&plant, "first", &commit).await?;
        ensure_no_plaintext("the preview", plant.import(&export, &["--dry-run"]).await?.as_bytes())?;
        plant.import(&export, &[]).await?;
        has_password(&ObjectReader::new(plane.client()), "web", "one").await?;
        centre.await_synced(&plant, &commit).await?;
        ensure!(search(centre.files.path())? > 0 && search(plant.folder.path())? > 0);
        Ok(())
    })
}
