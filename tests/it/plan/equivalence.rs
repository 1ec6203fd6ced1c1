//! The property that a plan equals what the merged commit then does to the hub and the clusters.
//!
//! `WINDLASS_PLAN_SEED` and `WINDLASS_PLAN_ROUNDS` select the generated changes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{CLUSTERS, Fixture, config_map, items};
use crate::embedded;

const SERVICES: usize = 3;
const CHILDREN: usize = 2;
/// The names of all ConfigMaps that a repository can contain.
const MAPS: [&str; 4] = ["shared", "own", "extra", "chart"];

/// The content of the repository. Every field has the values 0 to 2, and for a service or child, 0 means absent.
#[derive(Clone, Copy, Debug)]
struct Content {
    base: u8,
    /// The ApplicationSet's template: plain, with a common label, or with a label on the Applications.
    template: u8,
    /// An overlay: absent, plain, or with a further resource.
    services: [u8; SERVICES],
    /// A child Application with a chart and a second source for its values: absent, or in one of two namespaces.
    children: [u8; CHILDREN],
    values: [u8; CHILDREN],
    unrelated: u8,
}

impl Content {
    /// Changes up to three fields.
    fn mutate(&mut self, seed: u64, round: u64) {
        let random = *blake3::hash(format!("{seed} {round}").as_bytes()).as_bytes();
        let scalars = [&mut self.base, &mut self.template, &mut self.unrelated].into_iter();
        let mut fields: Vec<&mut u8> =
            scalars.chain(&mut self.services).chain(&mut self.children).chain(&mut self.values).collect();
        for pair in random[1..].chunks(2).take(usize::from(random[0] % 3) + 1) {
            let index = usize::from(pair[0]) % fields.len();
            *fields[index] = (*fields[index] + 1 + pair[1] % 2) % 3;
        }
    }

    /// Replaces the working tree, and returns the number of Applications.
    fn write(&self, fixture: &Fixture) -> Result<usize> {
        fixture.repository.git(&["rm", "-r", "--quiet", "--ignore-unmatch", "."])?;
        fixture.repository.write("README.md", &self.unrelated.to_string())?;
        fixture.write("base/map.yaml", &config_map("shared", self.base))?;
        fixture.write("base/kustomization.yaml", &json!({"resources": ["map.yaml"]}))?;
        let mut set = fixture.set();
        set["metadata"]["annotations"] =
            json!({"windlass.io/deletion-budget": "100%", "windlass.io/undelete-hold": "0s"});
        match self.template {
            1 => set["spec"]["template"]["spec"]["source"]["kustomize"] = json!({"commonLabels": {"on": "{{name}}"}}),
            2 => set["spec"]["template"]["metadata"]["labels"] = json!({"team": "shop"}),
            _ => {}
        }
        fixture.write("apps/set.yaml", &set)?;
        // One service always exists, because an empty generator needs an approval.
        let services = self.services.iter().chain(&[1]).enumerate().filter(|(_, kind)| **kind > 0);
        for (number, kind) in services.clone() {
            let resources = &["../../base", "own.yaml", "extra.yaml"][..usize::from(*kind + 1)];
            fixture.write(&format!("services/s{number}/kustomization.yaml"), &json!({"resources": resources}))?;
            fixture.write(&format!("services/s{number}/own.yaml"), &config_map("own", number))?;
            fixture.write(&format!("services/s{number}/extra.yaml"), &config_map("extra", self.unrelated))?;
        }
        fixture.write("chart/Chart.yaml", &json!({"apiVersion": "v2", "name": "chart", "version": "1.0.0"}))?;
        fixture.write("chart/templates/map.yaml", &config_map("chart", "{{ .Values.value }}"))?;
        for (number, (kind, value)) in self.children.iter().zip(self.values).enumerate() {
            fixture.write(&format!("values/{number}.yaml"), &json!({"value": value}))?;
            let (mut child, mut chart) = (fixture.application(&format!("c{number}")), fixture.source("chart"));
            chart["helm"] = json!({"valueFiles": [format!("$values/values/{number}.yaml")]});
            child["spec"].as_object_mut().unwrap().remove("source");
            child["spec"]["sources"] = json!([chart, {"repoURL": fixture.repository.url(), "ref": "values"}]);
            child["spec"]["destination"]["namespace"] = json!(format!("c{number}-{kind}"));
            if *kind > 0 {
                fixture.write(&format!("apps/c{number}.yaml"), &child)?;
            }
        }
        Ok(1 + services.count() * CLUSTERS.len() + self.children.iter().filter(|kind| **kind > 0).count())
    }
}

/// Waits until the merged content is deployed. An Application can sync the commit before its parent has changed its spec.
async fn converge(fixture: &Fixture, content: &Content, commit: &str, count: usize) -> Result<()> {
    wait_until(WAIT_DEADLINE, "the specs of the commit", async || {
        for application in fixture.applications().await? {
            let (metadata, spec) = (&application["metadata"], &application["spec"]);
            let name = metadata["name"].as_str().unwrap();
            if let Some(number) = name.strip_prefix('c') {
                let namespace = format!("{name}-{}", content.children[number.parse::<usize>()?]);
                ensure!(spec["destination"]["namespace"] == namespace, "{spec}");
                // The two sources follow different references, which can advance one after the other.
                let revisions = &application["status"]["sync"]["revisions"];
                ensure!(*revisions == json!([commit, commit]), "{name}: {revisions}");
            } else if name.starts_with('s') {
                let found = (spec["source"]["kustomize"].is_object(), metadata["labels"]["team"].is_string());
                ensure!(found == (content.template == 1, content.template == 2), "{metadata} {spec}");
            }
        }
        let observed = observe(fixture).await?;
        for (name, map) in observed.iter().filter(|(name, _)| !name.starts_with("Application")) {
            match name.split_once(" c").and_then(|(_, rest)| rest.split_once('/')?.0.split_once('-')) {
                Some((number, kind)) => {
                    ensure!(content.children[number.parse::<usize>()?] == kind.parse::<u8>()?, "{name}")
                }
                None => ensure!(map[1].is_string() == (content.template == 1), "{name}: {map}"),
            }
        }
        Ok(Some(()))
    })
    .await?;
    fixture.settle(commit, count).await
}

/// The Applications on the hub and the ConfigMaps in the clusters, by a name that includes their place.
async fn observe(fixture: &Fixture) -> Result<BTreeMap<String, Value>> {
    let mut found = BTreeMap::new();
    for application in fixture.applications().await? {
        let name = application["metadata"]["name"].as_str().unwrap();
        let mut manifests =
            fixture.group.api().get(0, &format!("{}/applications/{name}/manifests", super::ARGO)).await?;
        let content = json!([application["spec"], application["metadata"]["labels"], manifests["items"].take()]);
        found.insert(format!("Application argocd/{name}"), content);
    }
    let services = (0..=SERVICES).map(|number| format!("s{number}"));
    let children = (0..CHILDREN).flat_map(|number| [1, 2].map(|kind| format!("c{number}-{kind}")));
    for namespace in services.chain(children) {
        for ((site, cluster), name) in fixture.sites.iter().zip(CLUSTERS).flat_map(|site| MAPS.map(|name| (site, name)))
        {
            let key = embedded::config_map(&namespace, name);
            let map = site
                .cluster()
                .with(|cluster| cluster.get(&key).map(|map| json!([map["data"], map["metadata"]["labels"]["on"]])));
            found.extend(map.map(|map| (format!("{cluster} {namespace}/{name}"), map)));
        }
    }
    Ok(found)
}

fn happened(before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>) -> BTreeSet<String> {
    let changes = before.keys().chain(after.keys()).filter_map(|name| match (before.get(name), after.get(name)) {
        (None, _) => Some(format!("Create {name}")),
        (_, None) => Some(format!("Delete {name}")),
        (old, new) => (old != new).then(|| format!("Update {name}")),
    });
    changes.collect()
}

fn predicted(plan: &Value) -> BTreeSet<String> {
    let text = |value: &Value, field: &str| value[field].as_str().unwrap().to_owned();
    let mut changes = BTreeSet::new();
    for application in items(&plan["applications"]) {
        changes.insert(format!("{} Application {}", text(application, "action"), text(application, "name")));
        for it in items(&application["resources"]).filter(|resource| resource["kind"] == "ConfigMap") {
            let (action, cluster) = (text(it, "action"), text(application, "cluster"));
            changes.insert(format!("{action} {cluster} {}/{}", text(it, "namespace"), text(it, "name")));
        }
    }
    changes
}

/// Checks that each diff shows manifests that its example had before and has after the merge.
fn check_diffs(plan: &Value, before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>) -> Result<()> {
    for group in items(&plan["groups"]) {
        let name = format!("Application {}", group["example"].as_str().unwrap());
        for diff in items(&group["diffs"]).filter(|diff| diff["kind"] == "ConfigMap") {
            for (shown, actual) in [(&diff["before"], before.get(&name)), (&diff["after"], after.get(&name))] {
                let actual =
                    actual.into_iter().flat_map(|it| items(&it[2])).find(|it| it["metadata"]["name"] == diff["name"]);
                ensure!(shown["data"] == actual.unwrap_or(&Value::Null)["data"], "{name}: {shown} is {actual:?}");
            }
        }
    }
    Ok(())
}

#[test]
fn a_plan_equals_what_the_merged_commit_does() -> Result<()> {
    let setting = |name: &str, default: u64| {
        std::env::var(format!("WINDLASS_PLAN_{name}")).map_or(default, |it| it.parse().unwrap())
    };
    let (seed, rounds) = (setting("SEED", 1), setting("ROUNDS", 12));
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let mut content =
            Content { base: 0, template: 0, services: [1, 2, 0], children: [1, 0], values: [0, 0], unrelated: 0 };
        let count = content.write(&fixture)?;
        let commit = fixture.push("main")?;
        fixture.create_root().await?;
        fixture.settle(&commit, count).await?;
        let (mut before, mut actions) = (observe(&fixture).await?, BTreeSet::new());
        for round in 0..rounds {
            content.mutate(seed, round);
            let count = content.write(&fixture)?;
            let (_, local) = fixture.plan(&["--local", fixture.repository.path().to_str().unwrap()]).await?;
            fixture.push("change")?;
            let (code, plan) = fixture.plan(&["--revision", "change"]).await?;
            let case = format!("seed {seed}, round {round}, {content:?}: {plan:#}");
            ensure!(plan["problems"] == json!([]), "{case}");
            ensure!(["applications", "groups"].iter().all(|it| local[it] == plan[it]), "--local has {local:#}\n{case}");
            let touched = happened(&before, &observe(&fixture).await?);
            ensure!(touched.is_empty(), "the plan changed {touched:?}: {case}");

            converge(&fixture, &content, &fixture.merge("main")?, count).await?;
            let after = observe(&fixture).await?;
            let (expected, actual) = (predicted(&plan), happened(&before, &after));
            ensure!(expected == actual, "planned {expected:#?}, but got {actual:#?}\n{case}");
            ensure!(code == i32::from(!actual.is_empty()), "exit code {code}: {case}");
            check_diffs(&plan, &before, &after)?;
            actions.extend(actual.iter().filter_map(|change| change.split(' ').next().map(str::to_owned)));
            before = after;
        }
        ensure!(actions.len() == 3, "the generated changes only include {actions:?}");
        Ok(())
    })
}
