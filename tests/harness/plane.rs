//! A real local Kubernetes control plane: kube-apiserver, kube-controller-manager and etcd, with one node simulated by
//! kwok.
//!
//! RBAC, ServiceAccount tokens, controllers and garbage collection work. There is no networking and no scheduler: an
//! admission policy assigns every Pod to the node. Containers do not run; kwok only reports Pod status (see
//! `plane/stages.yaml`).

mod credentials;
mod etcd;

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use kube::{Client, Config, config::KubeConfigOptions, config::Kubeconfig};

use self::{
    credentials::{kubeconfig, signing_key, token},
    etcd::Etcd,
};
use crate::{Kubectl, Process, START_DEADLINE, Tools, Workdir, free_port, wait_until};

const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";

/// A running Kubernetes control plane. Dropping it stops its processes.
pub struct ControlPlane {
    name: String,
    url: String,
    client: Client,
    // Fields are dropped in order, so clients stop before the servers that they use.
    node: Option<Process>,
    controllers: Option<Process>,
    scheduler: Option<Process>,
    api_server: Process,
    etcd: Arc<Etcd>,
    dir: Workdir,
    tools: Tools,
    kubectl: Kubectl,
}

impl ControlPlane {
    /// Starts a control plane with its own etcd. `name` must be a DNS label.
    pub async fn start(name: &str) -> Result<Self> {
        Self::start_with(name, &[]).await
    }

    /// Like [`Self::start`], with more flags for the API server.
    pub async fn start_with(name: &str, flags: &[String]) -> Result<Self> {
        Self::start_over(Arc::new(Etcd::start().await?), name, flags).await
    }

    /// Starts several control planes concurrently on one etcd, which is cheaper than one etcd each. Their data is
    /// isolated.
    pub async fn start_all<const N: usize>(names: [&str; N]) -> Result<[Self; N]> {
        let etcd = Arc::new(Etcd::start().await?);
        let planes = try_join_all(names.map(|name| Self::start_over(Arc::clone(&etcd), name, &[]))).await?;
        planes.try_into().ok().context("as many planes as names")
    }

    /// Runs one of several tests that share this control plane, and then deletes its ConfigMaps and workloads from the
    /// namespace `default`. Starting a control plane costs more than most tests do.
    pub async fn share(&self, test: impl AsyncFnOnce(&Self) -> Result<()>) -> Result<()> {
        let name = std::any::type_name_of_val(&test);
        Box::pin(test(self)).await.context(name)?;
        // The Lease records a generation, below which the next test's agent would not write.
        self.kubectl(&["delete", "leases", "--all", "--namespace=windlass-system"]).await?;
        self.kubectl(&["delete", "configmaps,deployments,statefulsets,daemonsets,jobs", "--all"]).await.map(drop)
    }

    /// Returns the name that the control plane was started with.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the API server's URL, `https://127.0.0.1:PORT`, which survives a restart.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the path of the administrator's kubeconfig (group `system:masters`).
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join(ADMIN_KUBECONFIG)
    }

    /// Returns a client that is authenticated as the administrator.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Writes a kubeconfig with a one-hour token for an existing ServiceAccount, and returns its path.
    pub async fn service_account_kubeconfig(&self, namespace: &str, name: &str) -> Result<PathBuf> {
        let token = self.kubectl(&["create", "token", name, "--namespace", namespace]).await?;
        let config = kubeconfig(&self.name, &self.url, &authority(&self.dir)?, token.trim());
        self.dir.write(format!("{namespace}-{name}.kubeconfig"), config.to_string())
    }

    /// Runs kubectl as the administrator and returns its stdout. If it fails, the error contains its stderr.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        self.kubectl.run(arguments).await
    }

    /// As [`Self::kubectl`], with `input` on its standard input (for `-f -`).
    pub async fn kubectl_with_input(&self, arguments: &[&str], input: &str) -> Result<String> {
        self.kubectl.run_with_input(arguments, input).await
    }

    /// Applies one or more YAML documents with `kubectl apply -f -`.
    pub async fn apply(&self, manifests: &str) -> Result<String> {
        self.kubectl.apply(manifests).await
    }

    /// Returns the audit events of all requests by the ServiceAccount `windlass-system/windlass-agent`.
    pub fn agent_requests(&self) -> Result<Vec<serde_json::Value>> {
        let log = fs::read_to_string(self.dir.join("audit.log")).context("read the audit log")?;
        let complete = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        Ok(complete.map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    /// Kills the API server to simulate an outage. The other components keep running.
    pub fn stop_api_server(&mut self) -> Result<()> {
        self.api_server.kill()
    }

    /// Restarts the API server with the same URL, certificate and data, and waits until it is ready.
    pub async fn start_api_server(&mut self) -> Result<()> {
        self.api_server.restart()?;
        self.wait_until_ready().await
    }

    /// Saves the data of etcd, which no other control plane may share.
    pub fn save_etcd(&mut self) -> Result<()> {
        Arc::get_mut(&mut self.etcd).context("etcd is shared")?.save()
    }

    /// Returns etcd to the saved data, and restarts the components, whose caches are then ahead of it.
    pub async fn restore_etcd(&mut self) -> Result<()> {
        self.stop_api_server()?;
        Arc::get_mut(&mut self.etcd).context("etcd is shared")?.restore()?;
        self.start_api_server().await?;
        [&mut self.controllers, &mut self.scheduler, &mut self.node]
            .into_iter()
            .flatten()
            .try_for_each(Process::restart)
    }

    /// Returns the API server's process, for pausing or measuring it.
    pub fn api_server(&mut self) -> &mut Process {
        &mut self.api_server
    }

    /// Returns the CPU time of all components, including the whole etcd even if other control planes share it.
    pub fn cpu_time(&self) -> Result<Duration> {
        let servers = [&self.api_server, &self.etcd.process];
        servers.into_iter().chain(&self.controllers).chain(&self.node).map(Process::cpu_time).sum()
    }

    async fn start_over(etcd: Arc<Etcd>, name: &str, flags: &[String]) -> Result<Self> {
        let tools = Tools::locate()?;
        let dir = Workdir::new(name)?;
        let token = token()?;
        dir.write("tokens.csv", format!("{token},admin,admin,system:masters\n"))?;
        dir.write("service-accounts.pem", signing_key()?)?;
        dir.write("stages.yaml", include_str!("plane/stages.yaml"))?;
        dir.write("audit-policy.yaml", include_str!("plane/audit-policy.yaml"))?;
        let port = free_port()?;
        let url = format!("https://127.0.0.1:{port}");
        let mut command = api_server_command(&tools, &dir, &etcd, name, port)?;
        command.args(flags);
        let mut api_server = start_peer(name, "kube-apiserver", &dir, command)?;
        let client = connect(name, &url, &token, &dir, &mut api_server).await?;
        let kubectl = Kubectl::new(name, &dir.join(ADMIN_KUBECONFIG), &dir.join("kubectl-cache"))?;
        let mut plane = Self {
            kubectl,
            name: name.to_owned(),
            url,
            client,
            node: None,
            controllers: None,
            scheduler: None,
            api_server,
            etcd,
            dir,
            tools,
        };
        plane.wait_until_ready().await?;
        plane.start_controllers()?;
        plane.start_node().await?;
        Ok(plane)
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let client = self.client();
        let what = format!("{}: readiness of the API server", self.name);
        wait_until(START_DEADLINE, what, async || {
            self.api_server.ensure_running()?;
            let request = http::Request::get("/readyz").body(Vec::new())?;
            let answer = client.request_text(request).await?;
            ensure!(answer == "ok", "{answer}");
            Ok(Some(()))
        })
        .await
    }

    fn start_controllers(&mut self) -> Result<()> {
        let mut command = Command::new(server_path(&self.tools, "kube-controller-manager")?);
        command
            .arg("--kubeconfig")
            .arg(self.kubeconfig())
            .arg("--service-account-private-key-file")
            .arg(self.dir.join("service-accounts.pem"))
            .arg("--root-ca-file")
            .arg(self.dir.join("certificates/apiserver.crt"))
            .args([
                "--leader-elect=false",
                "--secure-port=0",
                "--kube-api-qps=500",
                "--kube-api-burst=1000",
                // There is no cloud, and kwok keeps the node alive.
                "--controllers=*,-cloud-node-lifecycle-controller,-node-ipam-controller,-node-lifecycle-controller,\
                 -node-route-controller,-service-lb-controller,-taint-eviction-controller,-ttl-controller",
            ]);
        self.controllers = Some(start_peer(&self.name, "kube-controller-manager", &self.dir, command)?);
        Ok(())
    }

    /// Starts kwok, creates the node, and waits until Pods can run on it.
    async fn start_node(&mut self) -> Result<()> {
        let mut command = Command::new(self.tools.path("kwok")?);
        command.arg("--kubeconfig").arg(self.kubeconfig()).arg("--config").arg(self.dir.join("stages.yaml")).args([
            "--manage-all-nodes=true",
            "--node-lease-duration-seconds=0", // Nothing uses node leases here.
        ]);
        command.env("HOME", self.dir.path()); // Keeps kwok from reading the user's configuration.
        self.node = Some(start_peer(&self.name, "kwok", &self.dir, command)?);
        let mut manifests = include_str!("plane/node.yaml");
        if let Some(directory) = other_kubernetes() {
            let mut command = Command::new(directory.join("kube-scheduler"));
            command.arg("--kubeconfig").arg(self.kubeconfig()).args(["--leader-elect=false", "--secure-port=0"]);
            self.scheduler = Some(start_peer(&self.name, "kube-scheduler", &self.dir, command)?);
            manifests = manifests.split_once("---").context("the node precedes the policy")?.0;
        }
        self.kubectl_with_input(&["create", "-f", "-"], manifests).await?;

        let what = format!("{}: a node that accepts Pods", self.name);
        wait_until(START_DEADLINE, what, async || {
            for process in [&mut self.controllers, &mut self.node].into_iter().flatten() {
                process.ensure_running()?;
            }
            // This succeeds only once the controllers have created the default ServiceAccount and the admission policy
            // is active.
            let probe = ["run", "probe", "--image=probe", "--dry-run=server", "--output=jsonpath={.spec.nodeName}"];
            let node = self.kubectl(&probe).await?;
            ensure!(node == "node-0" || self.scheduler.is_some(), "the pod is on node {node:?}");
            let ready = "--output=jsonpath={.status.conditions[?(@.type=='Ready')].status}";
            let ready = self.kubectl(&["get", "node", "node-0", ready]).await?;
            ensure!(ready == "True", "the node is ready: {ready:?}");
            Ok(Some(()))
        })
        .await
    }
}

impl fmt::Debug for ControlPlane {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, url, api_server, .. } = self;
        formatter
            .debug_struct("ControlPlane")
            .field("name", name)
            .field("url", url)
            .field("api_server", api_server)
            .finish_non_exhaustive()
    }
}

/// Waits for the API server's certificate, then writes the administrator's kubeconfig and returns a client.
async fn connect(name: &str, url: &str, token: &str, dir: &Workdir, server: &mut Process) -> Result<Client> {
    let what = format!("{name}: the certificate of the API server");
    wait_until(START_DEADLINE, what, async || {
        server.ensure_running()?;
        // The key is written after the certificate, so its presence means that the certificate is complete.
        ensure!(dir.join("certificates/apiserver.key").is_file(), "the key file does not exist yet");
        Ok(Some(()))
    })
    .await?;
    let config = kubeconfig(name, url, &authority(dir)?, token);
    let path = dir.write(ADMIN_KUBECONFIG, config.to_string())?;
    let config = Kubeconfig::read_from(path).context("read the kubeconfig back")?;
    let config = Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

/// Returns the directory with the servers of another Kubernetes version. Its scheduler replaces the admission policy.
fn other_kubernetes() -> Option<PathBuf> {
    std::env::var_os("WINDLASS_KUBERNETES").map(PathBuf::from)
}

fn server_path(tools: &Tools, name: &str) -> Result<PathBuf> {
    other_kubernetes().map_or_else(|| tools.path(name), |directory| Ok(directory.join(name)))
}

fn authority(dir: &Workdir) -> Result<Vec<u8>> {
    fs::read(dir.join("certificates/apiserver.crt")).context("read the certificate of the API server")
}

fn start_peer(plane: &str, program: &str, dir: &Workdir, command: Command) -> Result<Process> {
    Ok(Process::start(&format!("{plane}-{program}"), dir.path(), command)?.into_peer())
}

fn api_server_command(tools: &Tools, dir: &Workdir, etcd: &Etcd, name: &str, port: u16) -> Result<Command> {
    let file = |flag: &str, path: &Path| format!("--{flag}={}", path.display());
    let keys = dir.join("service-accounts.pem");
    let mut command = Command::new(server_path(tools, "kube-apiserver")?);
    command.args([
        &format!("--etcd-servers={}", etcd.url()),
        &format!("--etcd-prefix=/{name}"),
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        &format!("--secure-port={port}"),
        // The API server generates a self-signed certificate here and reuses it after a restart.
        &file("cert-dir", &dir.join("certificates")),
        &file("token-auth-file", &dir.join("tokens.csv")),
        "--authorization-mode=RBAC",
        &file("audit-policy-file", &dir.join("audit-policy.yaml")),
        &file("audit-log-path", &dir.join("audit.log")),
        "--service-account-issuer=https://kubernetes.default.svc",
        &file("service-account-key-file", &keys),
        &file("service-account-signing-key-file", &keys),
        "--service-cluster-ip-range=10.0.0.0/16",
        "--endpoint-reconciler-type=none", // A loopback address is not a valid endpoint.
        "--disable-admission-plugins=TaintNodesByCondition", // the node would stay tainted
        // The node has no such address, so a request for logs fails without a DNS lookup of the node's name.
        "--kubelet-preferred-address-types=ExternalIP",
        "--allow-privileged=true",
        "--shutdown-watch-termination-grace-period=0s",
    ]);
    if other_kubernetes().is_none() {
        // A MutatingAdmissionPolicy assigns Pods to the node, because no scheduler runs. It is a beta API in Kubernetes 1.34.
        command.args([
            "--feature-gates=MutatingAdmissionPolicy=true",
            "--runtime-config=admissionregistration.k8s.io/v1beta1=true",
        ]);
    }
    Ok(command)
}
