//! Tests the charts in `deploy/charts` with the values in `tests/data/chart-values`, without running their Pods.
//!
//! The first line of each file in a directory `refused` is `# error: TEXT`, where `TEXT` is a part of the expected error.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_tests::{Binaries, ControlPlane, scenario, skip, workspace_root};

const HUB: &str = "windlass-hub";
const CHARTS: [&str; 2] = [HUB, "windlass-agent"];
const NAMESPACE: &str = "windlass";

/// A chart with one values file.
struct ChartCase {
    chart: &'static str,
    values: PathBuf,
}

impl ChartCase {
    /// Returns the cases of both charts in a subdirectory of their values.
    fn list(subdirectory: &str) -> Result<Vec<Self>> {
        let mut cases = Vec::new();
        for chart in CHARTS {
            let directory = workspace_root().join("tests/data/chart-values").join(chart).join(subdirectory);
            let entries = fs::read_dir(&directory).with_context(|| format!("list {}", directory.display()))?;
            let files: BTreeSet<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<BTreeSet<_>>>()?;
            cases.extend(files.into_iter().filter(|file| file.is_file()).map(|values| Self { chart, values }));
            ensure!(cases.iter().any(|case| case.chart == chart), "{} has no values", directory.display());
        }
        Ok(cases)
    }

    fn hub(file: &str) -> Self {
        Self { chart: HUB, values: workspace_root().join("tests/data/chart-values").join(HUB).join(file) }
    }

    /// Runs the subcommand `template` of Helm or of `windlass helm`.
    fn template(&self, mut helm: Command, release: &str) -> Result<Output> {
        let home = tempfile::tempdir()?;
        helm.env_clear().env("HOME", home.path()).stdin(Stdio::null());
        helm.args(["template", release]).arg(chart_directory(self.chart));
        helm.args(["--namespace", NAMESPACE, "--kube-version", "1.34.3", "--values"]).arg(&self.values);
        helm.output().context("run helm template")
    }

    fn manifests(&self, helm: Command, release: &str) -> Result<String> {
        let output = self.template(helm, release)?;
        ensure!(output.status.success(), "{}: {}", self.values.display(), String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn objects(&self, release: &str) -> Result<Vec<Value>> {
        parse_objects(&self.manifests(our_helm()?, release)?)
    }
}

fn chart_directory(chart: &str) -> PathBuf {
    workspace_root().join("deploy/charts").join(chart)
}

fn our_helm() -> Result<Command> {
    let mut command = Command::new(Binaries::locate()?.path("windlass")?);
    command.arg("helm");
    Ok(command)
}

fn parse_objects(manifests: &str) -> Result<Vec<Value>> {
    let documents: Vec<Value> = manifests.split("\n---\n").map(yaml::value).collect::<Result<_, _>>()?;
    Ok(documents.into_iter().filter(Value::is_object).collect())
}

fn read_yaml(file: &Path) -> Result<Value> {
    Ok(yaml::value(&fs::read_to_string(file)?)?)
}

fn of_kind<'a>(objects: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    objects.iter().filter(move |object| object["kind"] == kind)
}

#[test]
fn helm_and_windlass_render_the_same_manifests() -> Result<()> {
    let Some(helm) = skip::peer("WINDLASS_REFERENCE_HELM") else { return Ok(()) };
    for case in ChartCase::list("")? {
        let expected = case.manifests(Command::new(&helm), "windlass")?;
        ensure!(!parse_objects(&expected)?.is_empty(), "{} renders no object", case.values.display());
        assert_eq!(case.manifests(our_helm()?, "windlass")?, expected, "{}", case.values.display());
    }
    Ok(())
}

#[test]
fn helm_and_windlass_refuse_bad_values() -> Result<()> {
    let helm = skip::peer("WINDLASS_HELM");
    for case in ChartCase::list("refused")? {
        let name = case.values.display();
        let text = fs::read_to_string(&case.values)?;
        let expected = text.lines().next().and_then(|line| line.strip_prefix("# error: "));
        let expected = expected.with_context(|| format!("{name} does not start with `# error: `"))?;
        for program in helm.iter().map(Command::new).chain([our_helm()?]) {
            let renderer = program.get_program().display().to_string();
            let output = case.template(program, "windlass")?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(!output.status.success(), "{renderer} accepts {name}");
            ensure!(error.contains(expected), "{renderer} refuses {name} for another reason: {error}");
        }
    }
    Ok(())
}

#[test]
fn kubernetes_accepts_the_objects_and_restricted_pods() -> Result<()> {
    scenario(async {
        let mut objects = Vec::new();
        for case in ChartCase::list("")? {
            objects.extend(case.objects("windlass")?);
        }
        // These kinds need the CRDs of the Prometheus Operator and of the Gateway API.
        objects.retain(|object| object["kind"] != "ServiceMonitor" && object["kind"] != "HTTPRoute");
        let pods: Vec<Value> = objects.iter().filter_map(pod_of).collect();
        ensure!(pods.len() >= ChartCase::list("")?.len(), "a case has no Pod");

        let plane = ControlPlane::start("charts").await?;
        let list = |items: &[Value]| json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
        plane.apply(&list(&prerequisites(&objects, &pods))).await?;
        let create = ["create", "--dry-run=server", "--validate=strict", "--namespace", NAMESPACE, "-f", "-"];
        plane.kubectl_with_input(&create, &list(&pods)).await?;
        let apply = ["apply", "--server-side", "--dry-run=server", "--validate=strict", "-f", "-"];
        plane.kubectl_with_input(&apply, &list(&objects)).await?;

        let mut as_root = pods[0].clone();
        as_root["spec"]["securityContext"]["runAsUser"] = json!(0);
        let refusal = plane.kubectl_with_input(&create, &as_root.to_string()).await.err();
        ensure!(refusal.is_some_and(|error| error.to_string().contains("PodSecurity")), "the level is not enforced");
        Ok(())
    })
}

/// Returns the Pod that the controller of a workload would create.
fn pod_of(workload: &Value) -> Option<Value> {
    let mut pod = workload.pointer("/spec/template")?.clone();
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = workload["metadata"]["name"].clone();
    for claim in workload["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let name = &claim["metadata"]["name"];
        let volume = json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        pod["spec"]["volumes"].as_array_mut()?.push(volume);
    }
    Some(pod)
}

/// Returns the Namespaces of the objects, which enforce the level `restricted`, and the ServiceAccounts of the Pods.
fn prerequisites(objects: &[Value], pods: &[Value]) -> Vec<Value> {
    let namespaces: BTreeSet<&str> =
        objects.iter().filter_map(|object| object["metadata"]["namespace"].as_str()).collect();
    let accounts: BTreeSet<&str> = pods.iter().filter_map(|pod| pod["spec"]["serviceAccountName"].as_str()).collect();
    let object = |kind: &str, metadata: Value| json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
    let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    let namespaces = namespaces.into_iter().map(|name| object("Namespace", json!({"name": name, "labels": labels})));
    let accounts =
        accounts.into_iter().map(|name| object("ServiceAccount", json!({"name": name, "namespace": NAMESPACE})));
    namespaces.chain(accounts).collect()
}

#[test]
fn the_hub_accepts_its_configuration_file() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("hub.toml");
    for case in ChartCase::list("")?.into_iter().filter(|case| case.chart == HUB) {
        let objects = case.objects("windlass")?;
        let text = of_kind(&objects, "ConfigMap").find_map(|object| object["data"]["hub.toml"].as_str());
        let text = text.context("the chart has no hub.toml")?;
        fs::write(&file, text)?;
        let flags = windlass_hub::config::Flags { config: Some(file.clone()), ..Default::default() };
        windlass_hub::config::Config::load(&flags).with_context(|| format!("{}:\n{text}", case.values.display()))?;
    }
    Ok(())
}

#[test]
fn scaling_and_blocking_agents_restart_no_hub() -> Result<()> {
    let template = |file: &str| -> Result<Value> {
        let objects = ChartCase::hub(file).objects("windlass")?;
        let set = of_kind(&objects, "StatefulSet").next().context("the chart has no StatefulSet")?;
        Ok(set["spec"]["template"].clone())
    };
    assert_eq!(template("one-blocked-hub.yaml")?, template("default.yaml")?);
    Ok(())
}

#[test]
fn the_service_for_agents_has_tcp_but_does_not_expose_the_api() -> Result<()> {
    let objects = ChartCase::hub("default.yaml").objects("windlass")?;
    let service = of_kind(&objects, "Service").find(|service| service["metadata"]["name"] == "windlass-hub-agents");
    let tcp = &service.context("no Service for agents")?["spec"]["ports"][1];
    assert_eq!(*tcp, json!({"name": "agents-tcp", "protocol": "TCP", "port": 7443, "targetPort": "agents-tcp"}));
    let set = of_kind(&objects, "StatefulSet").next().context("the chart has no StatefulSet")?;
    let ports = set["spec"]["template"]["spec"]["containers"][0]["ports"].as_array().context("no ports")?;
    assert!(ports.contains(&json!({"name": "agents-tcp", "containerPort": 7445, "protocol": "TCP"})));
    assert!(of_kind(&objects, "ConfigMap").any(|map| map["data"].to_string().contains("[::]:7445")));
    Ok(())
}

#[test]
fn service_monitors_find_the_hubs_under_the_job_that_the_alerts_expect() -> Result<()> {
    let supplied = parse_objects(&fs::read_to_string(workspace_root().join("deploy/monitoring/hubs.yaml"))?)?;
    for (release, job) in [
        ("windlass", "argocd-windlass-hub"),
        ("windlass-hub", "argocd-windlass-hub"),
        ("staging", "argocd-staging-windlass-hub"),
    ] {
        let objects = ChartCase::hub("everything.yaml").objects(release)?;
        for source in [&objects, &supplied] {
            let monitor = of_kind(source, "ServiceMonitor").next().context("no ServiceMonitor")?;
            let selector = monitor["spec"]["selector"]["matchLabels"].as_object().context("no selector")?;
            let selected: Vec<(&Value, &Value)> = of_kind(&objects, "Service")
                .filter(|service| selector.iter().all(|(key, value)| service["metadata"]["labels"][key] == *value))
                .map(|service| (&service["metadata"]["name"], &service["spec"]["ports"][0]["name"]))
                .collect();
            assert_eq!(selected, [(&json!(job), &monitor["spec"]["endpoints"][0]["port"])], "{release}");
        }
    }
    Ok(())
}

#[test]
fn the_route_sends_grpc_to_a_port_with_http2() -> Result<()> {
    let objects = ChartCase::hub("gateway.yaml").objects("windlass")?;
    let route = of_kind(&objects, "HTTPRoute").next().context("no HTTPRoute")?;
    for (rule, protocol) in [(0, "kubernetes.io/h2c"), (1, "http")] {
        let backend = &route["spec"]["rules"][rule]["backendRefs"][0];
        let service = of_kind(&objects, "Service").find(|it| it["metadata"]["name"] == backend["name"]);
        let ports = service.and_then(|it| it["spec"]["ports"].as_array()).context("no Service")?;
        assert!(
            ports.iter().any(|port| port["port"] == backend["port"] && port["appProtocol"] == protocol),
            "{protocol}"
        );
    }
    Ok(())
}

#[test]
fn the_charts_have_the_current_version() -> Result<()> {
    for name in CHARTS {
        let chart = read_yaml(&chart_directory(name).join("Chart.yaml"))?;
        assert_eq!([&chart["version"], &chart["appVersion"]], [env!("CARGO_PKG_VERSION"); 2], "{name}");
    }
    Ok(())
}
