//! Tests config management plugins against the real `argocd-cmp-server`.

mod plan;
mod remotes;

use std::{fs, os::unix::fs::symlink, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_model::{manifest::ResourceKey, resource::Kind};
use windlass_tests::{GitRepo, GitServer, Process, START_DEADLINE, Workdir, scenario, skip, wait_until};

use crate::{
    embedded::{InProcessAgent, InProcessFleet},
    fleet::{AgentOptions, FleetBuilder, automated, same},
};

const REFRESH: &str = "argocd.argoproj.io/refresh";

/// Two sidecars: `script-v1` runs `generate.sh` and must be named, and `found` discovers and runs `found.sh`.
struct Sidecars {
    /// The sidecar `found`.
    found: Process,
    _script: Process,
    /// The directory of the sockets. Scripts see it as `$SHARED`.
    home: Workdir,
}

impl Sidecars {
    async fn start() -> Result<Option<Self>> {
        let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(None) };
        let home = Workdir::new("cmp")?;
        let start = |name: &str, spec: Value| {
            let plugin = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "ConfigManagementPlugin",
                "metadata": {"name": name}, "spec": spec,
            });
            fs::create_dir(home.join(name))?;
            home.write(format!("{name}/plugin.yaml"), plugin.to_string())?;
            let mut command = Command::new(&argocd);
            command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", home.path()).env("SHARED", home.path());
            command.env("ARGOCD_BINARY_NAME", "argocd-cmp-server").env("ARGOCD_PLUGINSOCKFILEPATH", home.path());
            command.env("ARGOCD_CMP_WORKDIR", home.join(name)).arg("--config-dir-path").arg(home.join(name));
            Process::start(name, home.path(), command).map(Process::into_peer)
        };
        let script = start("script", json!({"version": "v1", "generate": {"command": ["sh", "generate.sh"]}}))?;
        let generate = json!({"command": ["./found.sh"]});
        let found = start(
            "found",
            json!({"discover": {"fileName": "found.sh"}, "generate": generate, "preserveFileMode": true}),
        )?;
        for socket in ["script-v1.sock", "found.sock"] {
            wait_until(START_DEADLINE, socket, async || Ok(home.join(socket).exists().then_some(()))).await?;
        }
        Ok(Some(Self { found, _script: script, home }))
    }
}

/// Returns a shell script that prints the ConfigMap `web`. The shell expands `content`.
fn script(content: &str) -> String {
    format!(
        "#!/bin/sh\ncat <<EOF\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: web}}\ndata:\n  content: '{content}'\nEOF\n"
    )
}

fn named() -> Value {
    json!({"name": "script-v1"})
}

/// An in-process hub with the sidecars, one simulated cluster and one repository.
struct PluginFixture {
    fleet: InProcessFleet,
    agent: InProcessAgent,
    sidecars: Sidecars,
    repository: GitRepo,
    git: GitServer,
}

impl PluginFixture {
    async fn start(timeout_seconds: u64) -> Result<Option<Self>> {
        let Some(sidecars) = Sidecars::start().await? else { return Ok(None) };
        let fleet = InProcessFleet::start_with(|config| {
            config.git_poll = Duration::from_millis(300);
            config.plugins.socket_directory = Some(sidecars.home.path().to_owned());
            config.plugins.timeout_seconds = timeout_seconds;
            config.limits.bundle_bytes = 4 << 20;
        })
        .await?;
        let agent = fleet.join(1, "east", "https://east.example.com").await?;
        let git = GitServer::temporary().await?;
        let repository = git.create("shop")?;
        Ok(Some(Self { fleet, agent, sidecars, repository, git }))
    }

    fn push(&self, path: &str, content: &str) -> Result<String> {
        self.repository.write(path, content)?;
        self.repository.commit_and_push(path)
    }

    /// Creates an Application that deploys the directory `name` to the namespace `name`.
    async fn create(&self, name: &str, project: &str, plugin: Value) -> Result<()> {
        let mut source = json!({"repoURL": self.repository.url(), "path": name, "targetRevision": "main"});
        if !plugin.is_null() {
            source["plugin"] = plugin;
        }
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
            "spec": {
                "project": project, "source": source,
                "destination": {"name": "east", "namespace": name}, "syncPolicy": automated(true, true),
            },
        });
        self.fleet.create(Kind::Application, &application).await
    }

    async fn deployed(&self, name: &str, content: &str) -> Result<Value> {
        let is_deployed = |_: &Value| {
            same(&self.agent.config_map(name, "web").context("the ConfigMap is missing")?, "/data/content", content)
        };
        self.fleet.until(name, is_deployed).await
    }

    async fn has_condition(&self, name: &str, kind: &str, text: &str) -> Result<Value> {
        let is_reported = |application: &Value| {
            let mut conditions = application["status"]["conditions"].as_array().into_iter().flatten();
            ensure!(
                conditions.any(|it| it["type"] == kind && it["message"].as_str().unwrap().contains(text)),
                "no {text}"
            );
            Ok(())
        };
        self.fleet.until(name, is_reported).await
    }
}

#[test]
fn a_plugin_gets_the_repository_and_variables_that_argo_cd_sends() -> Result<()> {
    scenario(async {
        let Some(site) = PluginFixture::start(60).await? else { return Ok(()) };
        site.repository.write("base/word", "linked")?;
        site.repository.write("base/large", &(0..100_000_u64).map(|it| (it * 7919).to_string()).collect::<String>())?;
        let variables = "$ARGOCD_APP_REVISION $ARGOCD_ENV_WHO $PARAM_IMAGE_TAGS_1 $ARGOCD_APP_PARAMETERS $(cat link)";
        site.repository.write("web/generate.sh", &script(variables))?;
        symlink("../base/word", site.repository.path().join("web/link"))?;
        let commit = site.repository.commit_and_push("first")?;
        let plugin = json!({
            "name": "script-v1", "env": [{"name": "WHO", "value": "$ARGOCD_APP_NAME"}],
            "parameters": [{"name": "image-tags", "array": ["a", "b"]}],
        });
        site.create("web", "default", plugin).await?;
        let expected = format!(r#"{commit} web b [{{"array":["a","b"],"name":"image-tags"}}] linked"#);
        same(&site.deployed("web", &expected).await?, "/status/sourceType", "Plugin")?;

        site.create("base", "default", json!({"name": "script"})).await?;
        site.has_condition("base", "ComparisonError", "no config management plugin named \"script\"").await?;
        site.has_condition("base", "ComparisonError", "Did you mean \"script-v1\"?").await?;
        site.push("encrypted/kustomization.yaml", "generators: [ksops.yaml]")?;
        site.create("encrypted", "default", json!({"name": "ksops"})).await?;
        site.has_condition("encrypted", "ComparisonError", "remove spec.source.plugin").await?;
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "team", "annotations": {"windlass.io/plugins": "found"}},
            "spec": {"sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}]},
        });
        site.fleet.create(Kind::AppProject, &project).await?;
        site.push("team/generate.sh", "touch $SHARED/forbidden")?;
        site.create("team", "team", named()).await?;
        site.has_condition("team", "ComparisonError", "plugin script-v1 is not permitted in project team").await?;
        ensure!(!site.sidecars.home.join("forbidden").exists(), "the plugin ran");
        Ok(())
    })
}

#[test]
fn a_failing_plugin_changes_nothing_and_delays_no_other_application() -> Result<()> {
    scenario(async {
        let Some(site) = PluginFixture::start(3600).await? else { return Ok(()) };
        site.push("web/generate.sh", &script("one"))?;
        site.create("web", "default", named()).await?;
        site.deployed("web", "one").await?;
        for (failing, message) in [
            ("echo 'vault is sealed' >&2; exit 3", "vault is sealed"),
            ("kill -9 $$", "killed"),
            ("echo 'password: *hunter2'", "failed to unmarshal manifest"),
            ("echo hello world", "plugin script-v1: the plugin's output"),
            ("echo '{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\"}'", "has no metadata.name"),
            (script("$(head -c 5000000 /dev/zero | tr -c a a)").as_str(), "limits.bundle_bytes"),
        ] {
            site.push("web/generate.sh", failing)?;
            let application = site.has_condition("web", "ComparisonError", message).await?;
            ensure!(!application.to_string().contains("hunter2"), "the status quotes the plugin's output");
            site.deployed("web", "one").await?;
        }

        let waiting = "touch $SHARED/started; while [ -d $SHARED ] && [ ! -e $SHARED/open ]; do sleep 0.1; done";
        site.repository.write("other/generate.sh", &script("other"))?;
        site.push("web/generate.sh", &format!("{waiting}\n{}", script("two")))?;
        let started = site.sidecars.home.join("started");
        wait_until(START_DEADLINE, "the plugin", async || Ok(started.exists().then_some(()))).await?;
        site.create("other", "default", named()).await?;
        site.deployed("other", "other").await?;
        site.sidecars.home.write("open", "")?;
        site.deployed("web", "two").await.map(drop)
    })
}

#[test]
fn a_plugin_that_hangs_is_reported_with_its_standard_error() -> Result<()> {
    scenario(async {
        let Some(site) = PluginFixture::start(3).await? else { return Ok(()) };
        site.push("web/generate.sh", "echo 'waiting for the lock' >&2; sleep 100")?;
        site.create("web", "default", named()).await?;
        site.has_condition("web", "ComparisonError", "did not finish within 3 s").await?;
        site.has_condition("web", "ComparisonError", "waiting for the lock").await.map(drop)
    })
}

#[test]
fn a_discovered_source_is_never_rendered_without_its_plugin() -> Result<()> {
    scenario(async {
        let Some(mut site) = PluginFixture::start(60).await? else { return Ok(()) };
        let plain = |content: &str| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"content": content}})
                .to_string()
        };
        for name in ["web", "plain"] {
            site.push(&format!("{name}/web.yaml"), &plain("plain"))?;
            site.create(name, "default", Value::Null).await?;
            site.deployed(name, "plain").await?;
        }
        site.repository.write("web/found.sh", &script("found"))?;
        ensure!(Command::new("chmod").arg("+x").arg(site.repository.path().join("web/found.sh")).status()?.success());
        site.repository.commit_and_push("use the plugin")?;
        site.deployed("web", "found").await?;

        site.sidecars.found.kill()?;
        site.push("plain/web.yaml", &plain("newer"))?;
        site.has_condition("web", "ComparisonError", "cannot connect to its sidecar").await?;
        site.deployed("plain", "newer").await?;
        site.has_condition("plain", "SourceWarning", "the discovery of plugin found failed").await?;

        fs::remove_file(site.sidecars.home.join("found.sock"))?;
        site.push("README.md", "")?;
        site.has_condition("web", "ComparisonError", "plugin found has rendered this Application so far").await?;
        site.deployed("web", "found").await?;
        site.push("new/web.yaml", &plain("plain"))?;
        site.create("new", "default", Value::Null).await?;
        site.has_condition("new", "ComparisonError", "plugin found may discover this source").await?;
        site.fleet.change("web", |it| it["metadata"]["annotations"] = json!({REFRESH: "hard"})).await?;
        site.deployed("web", "plain").await.map(drop)
    })
}

#[test]
fn only_a_hard_refresh_replaces_the_output_and_no_rollback_undoes_it() -> Result<()> {
    scenario(async {
        let Some(sidecars) = Sidecars::start().await? else { return Ok(()) };
        let section = format!("[plugins]\nsocket_directory = {:?}\n", sidecars.home.path());
        let builder = FleetBuilder::new().hub_config(move |config| Ok(config + &section));
        let mut fleet = builder.start_fleet(["east"], AgentOptions::default()).await?;
        let repository = fleet.repository("shop")?;
        let counting = script("$(echo >>$SHARED/runs; wc -l <$SHARED/runs)");
        repository.write("web/generate.sh", &format!("[ ! -e $SHARED/sealed ] || exit 3\n{counting}"))?;
        let commit = repository.commit_and_push("first")?;
        let mut application = fleet.application("web", &repository, "web", automated(true, true))?;
        application["spec"]["source"]["plugin"] = named();
        fleet.hub.apply(&application).await?;
        fleet.hub.settled("web", &commit).await?;

        fleet.hub.restart().await?;
        for (refresh, runs) in [("normal", "1"), ("hard", "2"), ("normal", "2")] {
            fleet.hub.patch("web", &json!({"metadata": {"annotations": {REFRESH: refresh}}})).await?;
            let is_refreshed = |it: &Value| same(it, "/metadata/annotations/argocd.argoproj.io~1refresh", Value::Null);
            fleet.hub.until("web", is_refreshed).await?;
            let counted = fs::read_to_string(sidecars.home.join("runs"))?.lines().count().to_string();
            ensure!(counted == runs, "the plugin has run {counted} times after a {refresh} refresh");
            fleet.first()?.look.until("configmaps", "web", "web", |it| same(it, "/data/content", runs)).await?;
            let has_entries = |it: &Value| {
                ensure!(it["status"]["history"].as_array().map_or(0, Vec::len).to_string() == runs, "no history entry");
                Ok(())
            };
            fleet.hub.until("web", has_entries).await?;
        }

        // A new leader continues a hard refresh that has failed so far.
        sidecars.home.write("sealed", "")?;
        fleet.hub.patch("web", &json!({"metadata": {"annotations": {REFRESH: "hard"}}})).await?;
        let has_failed = |it: &Value| {
            same(it, "/metadata/annotations/argocd.argoproj.io~1refresh", Value::Null)?;
            same(it, "/status/conditions/0/type", "ComparisonError")
        };
        fleet.hub.until("web", has_failed).await?;
        fleet.hub.restart().await?;
        fs::remove_file(sidecars.home.join("sealed"))?;
        fleet.first()?.look.until("configmaps", "web", "web", |it| same(it, "/data/content", "3")).await?;
        fleet.hub.until("web", |it| same(it, "/status/history/2/id", 2)).await?;

        ensure!(fleet.hub.windlass(&["app", "rollback", "web", "0"]).await?.0 != 0, "the rollback reported success");
        let is_refused = |it: &Value| {
            ensure!(it["status"]["operationState"].to_string().contains("a hard refresh has since replaced"));
            Ok(())
        };
        fleet.hub.until("web", is_refused).await?;
        ensure!(fleet.hub.windlass(&["app", "rollback", "web", "2"]).await?.0 == 0, "the newest output was refused");
        Ok(())
    })
}

#[test]
fn data_that_moves_into_a_remote_base_beside_a_plugin_is_not_pruned() -> Result<()> {
    scenario(async {
        let Some(site) = PluginFixture::start(60).await? else { return Ok(()) };
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let claim =
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec});
        let shared = site.git.create("shared")?;
        shared.write("base/kustomization.yaml", "configMapGenerator: [{name: base}]")?;
        shared.write("giver/claim.yaml", &claim.to_string())?;
        shared.write("giver/map.yaml", &crate::plan::config_map("giver", "").to_string())?;
        shared.commit_and_push("first")?;
        site.repository
            .write("overlay/kustomization.yaml", &format!("resources: ['{}//base?ref=main']", shared.url()))?;
        let gate = "while [ -e $SHARED/closed ]; do sleep 0.1; done";
        site.push("web/generate.sh", &format!("{gate}\n{}", script("one")))?;
        let source = |url: &str, path: &str| json!({"repoURL": url, "path": path, "targetRevision": "main"});
        let mut mixed = json!([source(site.repository.url(), "web"), source(site.repository.url(), "overlay")]);
        mixed[0]["plugin"] = named();
        let is_synced = |it: &Value| same(it, "/status/sync/status", "Synced");
        for (name, sources) in [("web", mixed), ("giver", json!([source(shared.url(), "giver")]))] {
            let application = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
                "spec": {
                    "project": "default", "sources": sources,
                    "destination": {"name": "east", "namespace": "web"}, "syncPolicy": automated(true, true),
                },
            });
            site.fleet.create(Kind::Application, &application).await?;
            site.fleet.until(name, is_synced).await?;
        }

        let key =
            ResourceKey { kind: "PersistentVolumeClaim".to_owned(), ..crate::embedded::config_map("web", "data") };
        let live = || site.agent.cluster.with(|cluster| cluster.get(&key).map(|it| (**it).clone())).context("no claim");
        let uid = live()?["metadata"]["uid"].take();
        shared.git(&["mv", "giver/claim.yaml", "base"])?;
        shared.write("base/kustomization.yaml", "resources: [claim.yaml]")?;
        let gate = site.sidecars.home.write("closed", "")?;
        let commit = shared.commit_and_push("move")?;
        site.has_condition("giver", "PrunePending", "web").await?;
        fs::remove_file(gate)?;
        let has_claim = |it: &Value| {
            ensure!(live()?["metadata"]["annotations"].to_string().contains("web:"), "the claim has another owner");
            is_synced(it)
        };
        site.fleet.until("web", has_claim).await?;
        site.fleet
            .until("giver", |it| same(it, "/status/sync/revisions/0", commit.as_str()).and_then(|()| is_synced(it)))
            .await?;
        same(&live()?, "/metadata/uid", uid)
    })
}

#[test]
fn a_resource_without_data_waits_for_the_plugin_that_takes_it_over() -> Result<()> {
    scenario(async {
        let Some(site) = PluginFixture::start(60).await? else { return Ok(()) };
        let map = |name: &str| {
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "shop"}})
                .to_string()
        };
        let generator = format!("while [ -e $SHARED/closed ]; do sleep 0.1; done\n{}", script("one"));
        site.repository.write("shop/stays.yaml", &map("stays"))?;
        site.repository.write("shop/moves.yaml", &map("moves"))?;
        site.push("web/generate.sh", &generator)?;
        site.create("shop", "default", Value::Null).await?;
        site.create("web", "default", named()).await?;
        site.deployed("web", "one").await?;
        site.fleet.until("shop", |it| same(it, "/status/sync/status", "Synced")).await?;
        let live = || site.agent.config_map("shop", "moves").context("the ConfigMap is missing");
        let uid = live()?["metadata"]["uid"].clone();

        let gate = site.sidecars.home.write("closed", "")?;
        site.repository.git(&["rm", "shop/moves.yaml"])?;
        site.push("web/generate.sh", &format!("{generator}echo ---\necho '{}'\n", map("moves")))?;
        site.has_condition("shop", "PruneDelayed", "argocd/web").await?;
        fs::remove_file(gate)?;
        site.fleet.until("web", |_| same(&live()?, "/metadata/labels/windlass.io~1owner", "web")).await?;
        same(&live()?, "/metadata/uid", uid)
    })
}
