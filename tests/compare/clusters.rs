//! The two clusters to which every product deploys.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, ListParams},
};
use serde_json::json;
use tokio::time::sleep;
use windlass_tests::{ControlPlane, wait_until};

use crate::{
    observer::{CONFIG_MAP, DEPLOYMENT, Observer, STEP_TIMEOUT},
    repository::{Change, OBJECTS, application_name},
};

pub(crate) const CLUSTER_NAMES: [&str; 2] = ["east", "west"];
/// The period over which [`wait_for_quiet`] measures.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const QUIET_PERIODS_MAX: usize = 60;
/// The CPU time per period below which the control planes are considered idle.
const QUIET_CPU_TIME: Duration = Duration::from_millis(600);

/// Returns the name of the cluster to which an Application deploys.
pub(crate) fn cluster_of(application: usize) -> &'static str {
    let [even, odd] = CLUSTER_NAMES;
    if application.is_multiple_of(2) { even } else { odd }
}

/// The control planes of the clusters, and the watches on them.
pub(crate) struct Clusters {
    observer: Observer,
    pub(crate) planes: Vec<ControlPlane>,
}

impl Clusters {
    pub(crate) async fn start() -> Result<Self> {
        let planes = try_join_all(CLUSTER_NAMES.map(ControlPlane::start)).await?;
        let mut observer = Observer::default();
        for plane in &planes {
            observer.watch(&plane.client());
        }
        Ok(Self { observer, planes })
    }

    /// Returns the control plane to which an Application deploys.
    pub(crate) fn plane_of(&self, application: usize) -> Result<&ControlPlane> {
        self.planes.iter().find(|plane| plane.name() == cluster_of(application)).context("the cluster does not exist")
    }

    /// Returns the time at which the last object of the workload was created.
    pub(crate) async fn wait_for_all(&self, applications: usize) -> Result<Instant> {
        self.observer.wait_for(applications * OBJECTS, |_, _| true).await
    }

    /// Returns the time at which a change of the base reached the last ConfigMap or Deployment.
    pub(crate) async fn wait_for_base(&self, applications: usize, change: &Change) -> Result<Instant> {
        self.observer.wait_for(applications * 2, |_, object| object.fields.release == change.value).await
    }

    /// Returns the time at which a change of an overlay reached its ConfigMap.
    pub(crate) async fn wait_for_overlay(&self, change: &Change) -> Result<Instant> {
        self.observer.wait_for(1, |_, object| object.fields.overlay == change.value).await
    }

    /// Edits one object in each of these Applications. Half of the edits change a ConfigMap, and the others scale
    /// a Deployment.
    pub(crate) async fn edit(&self, numbers: Range<usize>) -> Result<()> {
        for number in numbers {
            let namespace = application_name(number);
            let (path, patch) = if number % 4 < 2 {
                (format!("/api/v1/namespaces/{namespace}/configmaps/web"), json!({"data": {"release": "edited"}}))
            } else {
                (format!("/apis/apps/v1/namespaces/{namespace}/deployments/web"), json!({"spec": {"replicas": 3}}))
            };
            let request = http::Request::patch(path).header("Content-Type", "application/merge-patch+json");
            self.plane_of(number)?.client().request_text(request.body(patch.to_string().into_bytes())?).await?;
        }
        Ok(())
    }

    /// Returns the time at which the last of `count` edits since `begun` was reverted.
    pub(crate) async fn wait_for_healing(&self, count: usize, begun: Instant) -> Result<Instant> {
        // An object that changed since the start and has no edited value must have been edited and then healed.
        self.observer
            .wait_for(count, |kind, object| {
                let is_original = (kind == CONFIG_MAP && object.fields.release != "edited")
                    || (kind == DEPLOYMENT && object.fields.replicas == Some(1));
                is_original && object.since > begun
            })
            .await
    }

    /// Deletes the namespaces of the workload, so that the next product starts with the same clusters as the last one.
    pub(crate) async fn clear(&self) -> Result<()> {
        eprintln!("deleting the workload");
        try_join_all(self.planes.iter().map(delete_namespaces)).await?;
        self.observer.wait_for(0, |_, _| true).await?;
        wait_for_quiet_planes(&self.planes).await
    }
}

/// Returns the CPU time of the API servers, etcd, the controllers and kwok.
pub(crate) fn cpu_time_of(planes: &[ControlPlane]) -> Result<Duration> {
    planes.iter().map(ControlPlane::cpu_time).sum()
}

/// Waits until the controllers have finished the work that follows a change.
pub(crate) async fn wait_for_quiet_planes(planes: &[ControlPlane]) -> Result<()> {
    wait_for_quiet("Kubernetes", QUIET_CPU_TIME, || cpu_time_of(planes)).await
}

async fn delete_namespaces(plane: &ControlPlane) -> Result<()> {
    let api: Api<Namespace> = Api::all(plane.client());
    let list = async || -> Result<Vec<String>> {
        let names = api.list_metadata(&ListParams::default()).await?.into_iter().map(|namespace| namespace.name_any());
        Ok(names.filter(|name| name != "default" && !name.starts_with("kube-")).collect())
    };
    for name in list().await? {
        api.delete(&name, &DeleteParams::default()).await?;
    }
    wait_until(STEP_TIMEOUT, format!("the deletion of the namespaces in {}", plane.name()), async || {
        // Deleting namespaces takes many seconds, and frequent list requests would slow the API server down.
        sleep(Duration::from_secs(1)).await;
        let left = list().await?.len();
        ensure!(left == 0, "{left} namespaces are left");
        Ok(Some(()))
    })
    .await
}

/// Waits until `cpu_time` grows by less than `limit` in one period, for at most two minutes.
pub(crate) async fn wait_for_quiet(name: &str, limit: Duration, cpu_time: impl Fn() -> Result<Duration>) -> Result<()> {
    for _ in 0..QUIET_PERIODS_MAX {
        let before = cpu_time()?;
        // CPU use is a rate, so it can only be measured over a period.
        sleep(QUIET_PERIOD).await;
        if cpu_time()?.saturating_sub(before) < limit {
            return Ok(());
        }
    }
    eprintln!("warning: {name} is still busy after two minutes, so the next measurement may be too high");
    Ok(())
}
