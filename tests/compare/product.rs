//! A running product, which is controlled and measured in the same way whether it is Argo CD, Flux or Windlass.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, PostParams},
};
use ring::hmac;
use serde_json::{Value, json};
use windlass_tests::{GitRepo, Process, Workdir, wait_until};

use crate::{
    clusters::{CLUSTER_NAMES, cluster_of, wait_for_quiet},
    flux::Flux,
    observer::STEP_TIMEOUT,
    repository::{Change, Repository, application_name},
    status::{Status, StatusObserver},
};

pub(crate) const WEBHOOK_SECRET: &str = "compare";
/// The CPU time in two seconds below which a product is considered to have finished its work.
const QUIET_CPU_TIME: Duration = Duration::from_millis(200);

/// The processes and the API clients of a product. Dropping it stops the processes.
pub(crate) struct Product {
    pub(crate) name: &'static str,
    pub(crate) control: Control,
    pub(crate) processes: Vec<Process>,
    pub(crate) _directory: Workdir,
}

/// The API through which a product gets its work.
pub(crate) enum Control {
    Applications(ApplicationApi),
    Flux(Flux),
}

/// The API of Argo CD, which Windlass serves too.
pub(crate) struct ApplicationApi {
    /// The client of the API that stores Applications.
    pub(crate) api: Client,
    /// The client of the server that receives webhooks.
    pub(crate) webhooks: Client,
}

impl Product {
    /// Returns the CPU time of all processes, including their exited children such as `git` and `kustomize`.
    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        self.processes.iter().map(Process::cpu_time).sum()
    }

    /// Returns the resident memory of all processes, in KiB.
    pub(crate) fn memory_kib(&self) -> Result<u64> {
        self.processes.iter().map(|process| Ok(process.memory_kib()?.0)).sum()
    }

    /// Returns the part of the resident memory that no file backs, in KiB. It excludes the mapped binaries.
    pub(crate) fn anonymous_kib(&self) -> Result<u64> {
        self.processes.iter().map(Process::anonymous_kib).sum()
    }

    /// Fails if a process has exited, because the measurements would then be wrong.
    fn ensure_running(&mut self) -> Result<()> {
        self.processes.iter_mut().try_for_each(Process::ensure_running)
    }

    /// Makes the product clone the repository and read both clusters, before the measurements.
    pub(crate) async fn warm_up(&self, repository: &Repository) -> Result<()> {
        for cluster in CLUSTER_NAMES {
            match &self.control {
                Control::Applications(api) => api.create(repository.warm_up_application(cluster)).await?,
                Control::Flux(flux) => flux.create(cluster, "warm-up", "warm-up").await?,
            }
        }
        self.wait_until_settled(CLUSTER_NAMES.len()).await.map(drop)
    }

    /// Starts to watch the statuses that the product shows.
    pub(crate) fn watch_statuses(&self) -> StatusObserver {
        match &self.control {
            Control::Applications(api) => {
                StatusObserver::start(vec![api.resource("Application")], Status::of_application)
            }
            Control::Flux(flux) => StatusObserver::start(flux.kustomizations(), Status::of_kustomization),
        }
    }

    /// Deploys every overlay.
    pub(crate) async fn deploy(&self, repository: &Repository) -> Result<()> {
        match &self.control {
            Control::Applications(api) => api.create(repository.application_set()).await,
            Control::Flux(flux) => {
                for (number, name) in (0..repository.applications).map(application_name).enumerate() {
                    flux.create(cluster_of(number), &name, &format!("overlays/{name}")).await?;
                }
                Ok(())
            }
        }
    }

    /// Pushes a commit, and notifies the product.
    pub(crate) async fn publish(&self, git: &GitRepo, change: &Change) -> Result<()> {
        git.push()?;
        match &self.control {
            Control::Applications(api) => api.send_webhook(git.url(), change).await,
            Control::Flux(flux) => flux.fetch(&change.after).await,
        }
    }

    /// Waits until the product is idle and shows `count` Applications as Synced and Healthy. Returns its CPU time from
    /// before that last list request, which is not part of the product's work.
    pub(crate) async fn wait_until_settled(&self, count: usize) -> Result<Duration> {
        wait_until(STEP_TIMEOUT, format!("the Applications of {}", self.name), async || {
            wait_for_quiet(self.name, QUIET_CPU_TIME, || self.cpu_time()).await?;
            let cpu_time = self.cpu_time()?;
            let settled = match &self.control {
                Control::Applications(api) => api.count_settled().await?,
                Control::Flux(flux) => flux.count_settled().await?,
            };
            ensure!(settled == count, "{settled} of {count} are Synced and Healthy");
            Ok(Some(cpu_time))
        })
        .await
    }

    /// Returns the CPU time that the product uses in `period`.
    pub(crate) async fn measure_idle(&mut self, period: Duration) -> Result<Duration> {
        eprintln!("{}: idle for {} s", self.name, period.as_secs());
        let before = self.cpu_time()?;
        // This period is the measurement, not a wait for an event.
        tokio::time::sleep(period).await;
        self.ensure_running()?;
        Ok(self.cpu_time()?.saturating_sub(before))
    }
}

impl ApplicationApi {
    /// Creates an Application or an ApplicationSet.
    pub(crate) async fn create(&self, object: Value) -> Result<()> {
        let kind = object.get("kind").and_then(Value::as_str).context("the object has no kind")?;
        self.resource(kind).create(&PostParams::default(), &serde_json::from_value(object)?).await?;
        Ok(())
    }

    /// Sends the webhook that GitHub would send.
    async fn send_webhook(&self, url: &str, change: &Change) -> Result<()> {
        let event = json!({
            "ref": "refs/heads/main", "before": change.before, "after": change.after,
            "repository": {"clone_url": url, "html_url": url.trim_end_matches(".git"), "default_branch": "main"},
            "commits": [{"id": change.after, "added": [], "removed": [], "modified": change.files}],
        });
        let body = event.to_string().into_bytes();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, WEBHOOK_SECRET.as_bytes()), &body);
        let digits: Vec<String> = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let headers = [
            ("Content-Type", "application/json".to_owned()),
            ("X-GitHub-Event", "push".to_owned()),
            ("X-Hub-Signature-256", format!("sha256={}", digits.concat())),
        ];
        let request = headers
            .into_iter()
            .fold(http::Request::post("/api/webhook"), |request, (name, value)| request.header(name, value));
        let response = self.webhooks.request_text(request.body(body)?).await;
        response.map(drop).context("the webhook was rejected")
    }

    /// Returns the number of Applications that are Synced and Healthy, and whose hooks have finished.
    async fn count_settled(&self) -> Result<usize> {
        let is_settled = |application: &&DynamicObject| Status::of_application(&application.data).is_settled;
        Ok(self.resource("Application").list(&ListParams::default()).await?.iter().filter(is_settled).count())
    }

    fn resource(&self, kind: &str) -> Api<DynamicObject> {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("argoproj.io", "v1alpha1", kind));
        Api::namespaced_with(self.api.clone(), "argocd", &resource)
    }
}

/// Waits until a GET request for `path` succeeds.
pub(crate) async fn wait_for_path(client: &Client, path: &str) -> Result<()> {
    wait_until(windlass_tests::START_DEADLINE, path, async || {
        client.request_text(http::Request::get(path).body(Vec::new())?).await?;
        Ok(Some(()))
    })
    .await
}
