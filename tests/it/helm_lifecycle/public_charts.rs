//! Helm installs each public chart in two clusters. Windlass takes over one of them, and both then upgrade and roll back.

use std::{collections::BTreeMap, env, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_model::manifest::ResourceKey;
use windlass_tests::{ControlPlane, GitRepo, scenario, skip};

use super::{helm, windlass, with_lifecycle};
use crate::fleet::Fleet;

/// The words of the templates that expect more than `helm template`.
const FEATURES: [&str; 7] =
    ["lookup ", "randAlphaNum", "genCA", "IsUpgrade", "IsInstall", "pre-upgrade", "post-upgrade"];
/// The fields that the cluster or the deploying tool sets.
const FOREIGN: [&str; 14] = [
    "/status/",
    "/metadata/uid",
    "/metadata/resourceVersion",
    "/metadata/generation",
    "/metadata/creationTimestamp",
    "/metadata/finalizers",
    "/metadata/labels/app.kubernetes.io/managed-by",
    "/metadata/labels/windlass.io/",
    "/metadata/annotations/meta.helm.sh/",
    "/metadata/annotations/argocd.argoproj.io/",
    "/metadata/annotations/windlass.io/",
    "/metadata/annotations/deployment.kubernetes.io/",
    "/metadata/annotations/deprecated.daemonset.",
    "/spec/clusterIP",
];

/// The charts whose rollback differs, as the manual describes: Helm restores a field that only an installation renders.
const OTHER_ROLLBACK: [&str; 1] = ["istio__base"];

/// The scalar fields of a release's objects.
type Fields = BTreeMap<String, Value>;

struct Comparison<'c> {
    program: &'c Path,
    fleet: &'c Fleet,
    of_helm: &'c ControlPlane,
    namespace: String,
    repository: GitRepo,
}

fn has_feature(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_feature(&entry.path())),
        Err(_) => fs::read_to_string(path).is_ok_and(|text| FEATURES.iter().any(|word| text.contains(word))),
    }
}

fn flatten(path: String, value: &Value, fields: &mut Fields) {
    match value {
        Value::Object(map) => map.iter().for_each(|(key, value)| flatten(format!("{path}/{key}"), value, fields)),
        Value::Array(list) => {
            list.iter().zip(0..).for_each(|(value, at)| flatten(format!("{path}/{at}"), value, fields))
        }
        _ if FOREIGN.iter().any(|prefix| path.contains(&format!(" {prefix}"))) => {}
        _ => drop(fields.insert(path, value.clone())),
    }
}

fn differing<'f>(one: &'f Fields, other: &'f Fields) -> impl Iterator<Item = &'f String> {
    let added = other.keys().filter(|path| !one.contains_key(*path));
    one.keys().chain(added).filter(|path| one.get(*path) != other.get(*path))
}

#[test]
fn public_charts_end_as_under_helm() -> Result<()> {
    let (Some(program), Some(folder)) = (skip::peer("WINDLASS_HELM"), skip::shared("conformance/helm")) else {
        return Ok(());
    };
    let selected = env::var("WINDLASS_CHARTS").ok();
    let mut names: Vec<String> =
        fs::read_dir(&folder)?.flatten().filter_map(|it| it.file_name().into_string().ok()).collect();
    names.retain(|name| has_feature(&folder.join(name).join("chart")));
    names.retain(|name| selected.as_ref().is_none_or(|list| list.split(',').any(|it| it == name)));
    names.sort();
    scenario(async {
        let (fleet, of_helm) = tokio::try_join!(Fleet::start(["east"]), ControlPlane::start("helm"))?;
        for plane in [&of_helm, &fleet.first()?.plane] {
            plane.kubectl(&["create", "namespace", "istio-system"]).await?;
        }
        let (mut matching, mut compared, mut failed, mut cpu) = (0, 0, Vec::new(), [Duration::ZERO; 2]);
        for (number, name) in names.iter().enumerate() {
            let namespace = format!("chart-{number}");
            let repository = fleet.repository(&namespace)?;
            let comparison = Comparison { program: &program, fleet: &fleet, of_helm: &of_helm, namespace, repository };
            if let Err(error) = Box::pin(comparison.install(&folder.join(name))).await {
                println!("{name}: Helm cannot install it here: {error:#}");
            } else if let Err(error) = Box::pin(comparison.run(&mut cpu)).await {
                println!("{name}: DIFFERS: {error:#}");
                compared += 1;
                if !OTHER_ROLLBACK.contains(&name.as_str()) || !error.to_string().starts_with("after the rollback") {
                    failed.push(name.as_str());
                }
            } else {
                println!("{name}: matches");
                (matching, compared) = (matching + 1, compared + 1);
            }
            comparison.remove().await?;
        }
        println!("measured: {matching} of {compared} charts match Helm");
        let ratio = cpu[1].as_secs_f64() / cpu[0].as_secs_f64();
        println!("measured: CPU of their upgrades: Helm {:?}, the agent {:?}, ratio {ratio:.2}", cpu[0], cpu[1]);
        ensure!(matching > 0 && failed.is_empty(), "these charts differ: {failed:?}");
        Ok(())
    })
}

/// Returns the CPU time of this process's finished children.
fn children_cpu() -> Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit_once(')').context("the process's name")?.1.split_whitespace();
    Ok(Duration::from_millis(10 * fields.skip(13).take(2).map(|it| it.parse::<u64>().unwrap()).sum::<u64>()))
}

impl Comparison<'_> {
    fn planes(&self) -> [&ControlPlane; 2] {
        [self.of_helm, &self.fleet.sites[0].plane]
    }

    async fn helm(&self, plane: &ControlPlane, arguments: &[&str]) -> Result<String> {
        helm(self.program, plane, &[arguments, &["-n", &self.namespace]].concat()).await
    }

    async fn deploy_with_helm(&self, plane: &ControlPlane) -> Result<String> {
        let chart = self.repository.path().join("chart").display().to_string();
        let flags = ["--create-namespace", "--skip-schema-validation", "--timeout=30s"];
        self.helm(plane, &[&["upgrade", "--install", "rel", &chart], &flags[..]].concat()).await
    }

    async fn install(&self, folder: &Path) -> Result<()> {
        self.repository.copy_from(&folder.join("chart"), "chart")?;
        self.repository.commit_and_push("chart")?;
        let [one, other] = self.planes();
        tokio::try_join!(self.deploy_with_helm(one), self.deploy_with_helm(other)).map(drop)
    }

    /// Returns the fields of the objects in Helm's current manifest, in both clusters.
    async fn fields(&self) -> Result<[Fields; 2]> {
        let manifest = self.helm(self.of_helm, &["get", "manifest", "rel"]).await?;
        let mut both = [Fields::new(), Fields::new()];
        let documents = manifest.split("\n---\n").filter_map(|text| yaml::value(text).ok()).filter(Value::is_object);
        let in_namespace = documents.map(|mut object| {
            let given = object["metadata"]["namespace"].as_str().filter(|it| !it.is_empty());
            object["metadata"]["namespace"] = given.unwrap_or(&self.namespace).into();
            object
        });
        let list = json!({"apiVersion": "v1", "kind": "List", "items": in_namespace.collect::<Vec<_>>()}).to_string();
        for (plane, fields) in self.planes().into_iter().zip(&mut both) {
            let live = plane.kubectl_with_input(&["get", "--ignore-not-found", "-o", "json", "-f", "-"], &list).await?;
            let live: Value = serde_json::from_str(&live).unwrap_or_default();
            for object in &live["items"].as_array().cloned().unwrap_or_else(|| vec![live.clone()]) {
                flatten(format!("{} ", ResourceKey::of(object)), object, fields);
            }
        }
        Ok(both)
    }

    /// Checks that both clusters are equal, apart from the random fields. Of those, Windlass may change only what Helm changes.
    /// Returns the fields.
    async fn compare(&self, step: &str, installed: &[Fields; 2], before: &[Fields; 2]) -> Result<[Fields; 2]> {
        let [theirs, ours] = self.fields().await?;
        let is_explained = |path: &&String| {
            installed[0].get(*path) != installed[1].get(*path)
                && (ours.get(*path) == before[1].get(*path) || theirs.get(*path) != before[0].get(*path))
        };
        let wrong = differing(&theirs, &ours).filter(|path| !is_explained(path));
        let wrong: Vec<_> = wrong.take(3).map(|path| (path, theirs.get(path), ours.get(path))).collect();
        ensure!(wrong.is_empty(), "after the {step}: {wrong:?}");
        Ok([theirs, ours])
    }

    async fn run(&self, cpu: &mut [Duration; 2]) -> Result<()> {
        let (hub, agent, name) = (&self.fleet.hub, &self.fleet.first()?.agent, self.namespace.as_str());
        let installed = self.fields().await?;
        let mut application = with_lifecycle(self.fleet, name, &self.repository, "rel")?;
        application["spec"]["source"]["helm"]["skipSchemaValidation"] = true.into();
        hub.apply(&application).await?;
        windlass(hub, &["app", "sync", name]).await?;
        let [_, taken] = self.fields().await?;
        let changed: Vec<&String> = differing(&installed[1], &taken).take(20).collect();
        ensure!(changed.is_empty(), "the takeover has changed {changed:?}");

        let mut metadata = yaml::value(&fs::read_to_string(self.repository.path().join("chart/Chart.yaml"))?)?;
        metadata["version"] = "999.0.0".into();
        self.repository.write("chart/Chart.yaml", &metadata.to_string())?;
        let before = children_cpu()?;
        if let Err(error) = self.deploy_with_helm(self.of_helm).await {
            // Some charts demand their passwords as values.
            self.repository.commit_and_push("upgrade")?;
            ensure!(hub.windlass(&["app", "sync", name]).await?.0 != 0, "only Helm refuses the upgrade: {error}");
            return Ok(());
        }
        cpu[0] += children_cpu()?.saturating_sub(before);
        let before = agent.cpu_time()?;
        self.repository.commit_and_push("upgrade")?;
        windlass(hub, &["app", "sync", name, "--prune"]).await?;
        cpu[1] += agent.cpu_time()?.saturating_sub(before);
        let upgraded = self.compare("upgrade", &installed, &installed).await?;

        self.helm(self.of_helm, &["rollback", "rel"]).await?;
        windlass(hub, &["app", "rollback", name, "--prune"]).await?;
        self.compare("rollback", &installed, &upgraded).await.map(drop)
    }

    /// Removes the release, whose webhooks would refuse the next one.
    async fn remove(&self) -> Result<()> {
        self.fleet
            .hub
            .kubectl
            .run(&["delete", "applications.argoproj.io", &self.namespace, "--ignore-not-found"])
            .await?;
        for plane in self.planes() {
            plane
                .kubectl(&["delete", "validatingwebhookconfigurations,mutatingwebhookconfigurations", "--all"])
                .await?;
            self.helm(plane, &["uninstall", "rel", "--no-hooks", "--ignore-not-found"]).await?;
        }
        Ok(())
    }
}
