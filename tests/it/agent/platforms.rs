//! Tests the manifest and the charts on a real API server that has the admission rules of managed platforms.

use anyhow::{Result, ensure};
use windlass_tests::{ControlPlane, WAIT_DEADLINE, Workdir, scenario, wait_until, workspace_root};

use crate::fleet::Hub;

async fn has_pod(plane: &ControlPlane, namespace: &str, name: &str) -> Result<()> {
    wait_until(WAIT_DEADLINE, format!("a Pod of {namespace}/{name}"), async || {
        let pods = plane.kubectl(&["get", "pods", "-n", namespace]).await?;
        ensure!(pods.contains(name), "{}", plane.kubectl(&["get", "events", "-n", namespace]).await?);
        Ok(Some(()))
    })
    .await
}

/// Waits until each rule refuses a Pod that breaks it.
async fn rules_apply(plane: &ControlPlane) -> Result<()> {
    for (namespace, spec, refusal) in [
        ("default", r#"{"priorityClassName": "system-cluster-critical"}"#, "insufficient quota"),
        ("default", r#"{"securityContext": {"runAsUser": 65532}}"#, "the namespace assigns the IDs"),
        ("kube-public", "{}", "violates PodSecurity"),
    ] {
        let overrides = format!(r#"--overrides={{"spec": {spec}}}"#);
        wait_until(WAIT_DEADLINE, refusal.to_owned(), async || {
            let result =
                plane.kubectl(&["run", "a", "--image=a", "--dry-run=server", "-n", namespace, &overrides]).await;
            ensure!(format!("{result:?}").contains(refusal), "{result:?}");
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

#[test]
fn the_default_installations_pass_the_admission_of_managed_platforms() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("admission")?;
        let rules = folder.write("admission.yaml", include_str!("platform-admission.yaml"))?;
        let flags = [format!("--admission-control-config-file={}", rules.display())];
        let (plane, hub) = tokio::join!(ControlPlane::start_with("east", &flags), Box::pin(Hub::start()));
        let (plane, hub) = (plane?, hub?);
        let windlass = async |words: &str| hub.windlass(&words.split_whitespace().collect::<Vec<_>>()).await;
        plane.apply(include_str!("openshift-policy.yaml")).await?;
        rules_apply(&plane).await?;

        plane.kubectl(&["create", "namespace", "windlass-system"]).await?;
        plane.kubectl(&["create", "quota", "no-pods", "--hard=pods=0", "-n", "windlass-system"]).await?;
        let add = format!(
            "cluster add east --kube-context east --image a:1 --timeout 2s --cluster-kubeconfig {}",
            plane.kubeconfig().display()
        );
        wait_until(WAIT_DEADLINE, "the refusal of the Pod", async || {
            let (code, printed) = windlass(&add).await?;
            ensure!(code == 1 && printed.contains("refuses the agent's Pod") && printed.contains("quota"), "{printed}");
            Ok(Some(()))
        })
        .await?;
        plane.kubectl(&["delete", "quota", "no-pods", "-n", "windlass-system"]).await?;
        has_pod(&plane, "windlass-system", "windlass-agent").await?;

        let agent = format!("--set hubs={{a:1}},token.value=t,rootPin=sha256:{}", "0".repeat(64));
        for (namespace, apis) in [("plain", ""), ("openshift", "--api-versions security.openshift.io/v1")] {
            plane.kubectl(&["create", "namespace", namespace]).await?;
            for (name, values) in [("windlass-hub", ""), ("windlass-agent", agent.as_str())] {
                let chart = workspace_root().join("deploy/charts").join(name);
                let template = format!("helm template {name} {} -n {namespace} {apis} {values}", chart.display());
                let (code, manifests) = windlass(&template).await?;
                ensure!(code == 0, "{manifests}");
                plane.apply(&manifests).await?;
                has_pod(&plane, namespace, name).await?;
            }
        }
        Ok(())
    })
}
