//! Runs the hubs of a StatefulSet as processes, against a real Kubernetes API and with the documented Role.

use std::{collections::BTreeMap, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::Value;
use windlass_tests::{Binaries, ControlPlane, Kubectl, Process, WAIT_DEADLINE, Workdir, free_port, wait_until};

const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

/// The StatefulSet has no real Pods: a scheduling gate keeps them pending.
const MANIFESTS: &str = r#"
{apiVersion: v1, kind: ServiceAccount, metadata: {name: hub}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hub}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [hub-cluster, hub-admin, hub-operator-key, hub-in-cluster]
    verbs: [get, update]
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [hub], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hub}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hub}
subjects: [{kind: ServiceAccount, name: hub, namespace: default}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: hub}
spec:
  replicas: 0
  selector: {matchLabels: {app: hub}}
  template:
    metadata: {labels: {app: hub}}
    spec: {schedulingGates: [{name: example.com/never}], containers: [{name: hub, image: hub}]}
"#;

/// The StatefulSet `hub`, whose Pods the test starts and stops in place of the kubelet.
pub(super) struct Pods {
    pub(super) running: BTreeMap<usize, Process>,
    pub(super) plane: ControlPlane,
    pub(super) dir: Workdir,
    credentials: PathBuf,
    /// The ports for the API and agents, for peers, and for metrics, by ordinal.
    ports: Vec<(u16, u16, u16)>,
}

impl Pods {
    pub(super) async fn install(name: &str, replicas: usize) -> Result<Self> {
        windlass_transport::install_crypto_provider();
        let plane = ControlPlane::start(name).await?;
        plane.apply(MANIFESTS).await?;
        let credentials = plane.service_account_kubeconfig("default", "hub").await?;
        let ports = (0..5).map(|_| Ok((free_port()?, free_port()?, free_port()?))).collect::<Result<_>>()?;
        let pods = Self { running: BTreeMap::new(), plane, dir: Workdir::new(name)?, credentials, ports };
        pods.scale(replicas).await?;
        Ok(pods)
    }

    pub(super) async fn scale(&self, replicas: usize) -> Result<()> {
        self.plane.kubectl(&["scale", "statefulset/hub", &format!("--replicas={replicas}")]).await.map(drop)
    }

    pub(super) fn address(&self, ordinal: usize) -> String {
        format!("127.0.0.1:{}", self.ports[ordinal].0)
    }

    pub(super) fn data(&self, ordinal: usize) -> PathBuf {
        self.dir.join(format!("volume-{ordinal}/hub"))
    }

    /// Returns a `windlass-hub` command with the environment of a Pod.
    pub(super) fn command(&self, ordinal: usize, subcommand: &str) -> Result<Command> {
        let mut command = Command::new(Binaries::locate()?.path("windlass-hub")?);
        command.arg(subcommand).env("KUBECONFIG", &self.credentials).env("WINDLASS_HUB_DATA", self.data(ordinal));
        command.env("WINDLASS_HUB_OPERATOR_KEY_FILE", self.dir.join(format!("run-{ordinal}/operator.key")));
        for (name, value) in [
            ("STATEFUL_SET", "hub".to_owned()),
            ("OPERATOR_KEY_SECRET", "hub-operator-key".to_owned()),
            ("IN_CLUSTER_SECRET", "hub-in-cluster".to_owned()),
            ("NAME", format!("hub-{ordinal}")),
            ("LISTEN_API", self.address(ordinal)),
            ("LISTEN_AGENTS", self.address(ordinal)),
            ("ADVERTISE", self.address(ordinal)),
            ("LISTEN_PEERS", format!("127.0.0.1:{}", self.ports[ordinal].1)),
            ("LISTEN_METRICS", format!("127.0.0.1:{}", self.ports[ordinal].2)),
        ] {
            command.env(format!("WINDLASS_HUB_{name}"), value);
        }
        Ok(command)
    }

    /// Starts new Pods on their existing volumes.
    pub(super) fn start(&mut self, ordinals: impl IntoIterator<Item = usize>) -> Result<()> {
        for ordinal in ordinals {
            self.running.remove(&ordinal);
            let run = self.dir.join(format!("run-{ordinal}"));
            if run.exists() {
                std::fs::remove_dir_all(&run)?;
            }
            std::fs::create_dir(run)?;
            let process = Process::start(&format!("hub-{ordinal}"), self.dir.path(), self.command(ordinal, "serve")?)?;
            self.running.insert(ordinal, process);
        }
        Ok(())
    }

    /// Kills Pods and deletes their volumes.
    pub(super) fn lose(&mut self, ordinals: &[usize]) -> Result<()> {
        self.running.retain(|ordinal, _| !ordinals.contains(ordinal));
        ordinals.iter().try_for_each(|ordinal| Ok(std::fs::remove_dir_all(self.data(*ordinal))?))
    }

    pub(super) async fn wait_for_line(&mut self, ordinal: usize, text: &str) -> Result<String> {
        self.running.get_mut(&ordinal).context("the Pod is not running")?.wait_for_line(text, WAIT_DEADLINE).await
    }

    /// Waits for a key of a Secret, and returns its value.
    pub(super) async fn secret(&self, name: &str, key: &str) -> Result<String> {
        let secrets = Api::<Secret>::namespaced(self.plane.client(), "default");
        wait_until(WAIT_DEADLINE, format!("{key} in the Secret {name}"), async || {
            let value = secrets.get(name).await?.data.unwrap_or_default().remove(key);
            Ok(value.map(|value| String::from_utf8(value.0)).transpose()?)
        })
        .await
    }

    /// Runs kubectl against one hub, with the kubeconfig from the admin's Secret.
    pub(super) async fn hub_kubectl(&self, ordinal: usize, arguments: &[&str]) -> Result<String> {
        let kubeconfig = self.dir.write("admin.kubeconfig", self.secret("hub-admin", "kubeconfig").await?)?;
        let server = format!("--server=https://{}", self.address(ordinal));
        let arguments = [&[server.as_str(), "--request-timeout=10s"], arguments].concat();
        Kubectl::new("hub", &kubeconfig, &self.dir.join("cache"))?.run(&arguments).await
    }

    /// Returns the status of the first hub. Polling it with kubectl would take the CPU time that the hubs need.
    async fn status(&self) -> Result<Value> {
        let roots = reqwest::Certificate::from_pem_bundle(self.secret("hub-admin", "ca.crt").await?.as_bytes())?;
        let client = reqwest::Client::builder().tls_certs_only(roots).no_proxy().timeout(REQUEST_TIME_MAX).build()?;
        let request = client.get(format!("https://{}/hub/status", self.address(0)));
        let response = request.bearer_auth(self.secret("hub-admin", "token").await?).send().await?;
        Ok(response.error_for_status()?.json().await?)
    }

    /// Waits until the first `replicas` Pods are the only members and all vote. Returns the hub cluster ID and the
    /// node IDs by ordinal.
    pub(super) async fn formed(&self, replicas: usize) -> Result<(String, Vec<u64>)> {
        wait_until(WAIT_DEADLINE * 2, format!("{replicas} voters"), async || {
            let status: Value = self.status().await?;
            let hubs = status["status"]["hubs"].as_array().context("no hubs")?;
            let voter = |ordinal: usize| {
                let hub = hubs.iter().find(|hub| hub["name"] == format!("hub-{ordinal}"))?;
                hub["node"].as_u64().filter(|_| hub["kind"] == "voter" && hub["up"] == true)
            };
            let nodes: Vec<u64> = (0..replicas).filter_map(voter).collect();
            ensure!(nodes.len() == replicas && hubs.len() == replicas, "{hubs:?}");
            Ok(Some((status["status"]["clusterId"].as_str().context("no ID")?.to_owned(), nodes)))
        })
        .await
    }

    /// Creates a ConfigMap in the hub's API, which proves that the hub cluster has a majority.
    pub(super) async fn write(&self, name: &str) -> Result<()> {
        let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
        let file = self.dir.write("configmap.yaml", manifest)?.display().to_string();
        wait_until(WAIT_DEADLINE, format!("the ConfigMap {name}"), async || {
            let created = self.hub_kubectl(0, &["create", "--validate=false", "-f", &file]).await;
            if created.is_err() {
                self.read(name).await?;
            }
            Ok(Some(()))
        })
        .await
    }

    pub(super) async fn read(&self, name: &str) -> Result<()> {
        self.hub_kubectl(0, &["get", "configmap", name]).await.map(drop)
    }

    /// Waits until the first hub returns a ConfigMap.
    pub(super) async fn expect(&self, name: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, format!("the ConfigMap {name}"), async || self.read(name).await.map(Some)).await
    }
}
