//! Tests that the agent of an air-gapped site renders charts, and renews the certificates of a release that it has taken over.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_model::generated_values::CertificateFacts;
use windlass_tests::{Binaries, ControlPlane, WAIT_DEADLINE, scenario, skip, wait_until, workspace_root};

use super::{OPTION, decoded, helm};
use crate::{
    airgap::{Centre, Plant, text},
    fleet::{ObjectReader, revision, same},
};

/// A Pod whose image only an upgrade has, and one whose image the cluster chooses.
const IMAGES: &str = r#"{{- $chosen := dig "data" "image" "" (lookup "v1" "ConfigMap" .Release.Namespace "local") }}
{{- range $name, $image := dict "later" (ternary "later:1" "" .Release.IsUpgrade) "chosen" $chosen }}{{ if $image }}
---
{apiVersion: v1, kind: PodTemplate, metadata: {name: {{ $name }} }, template: {spec: {containers: [{name: a, image: "{{ $image }}"}]}}}
{{- end }}{{ end }}
"#;
const CERTIFICATES: &str = r#"{{- $authority := genCA "shop" 30 }}{{ $issued := genSignedCert "web" nil nil 30 $authority }}
{apiVersion: v1, kind: Secret, metadata: {name: tls},
 data: {ca: {{ b64enc $authority.Cert }}, crt: {{ b64enc $issued.Cert }}, key: {{ b64enc $issued.Key }} }}
{{- if eq .Release.Namespace "copied" }}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: trust}, data: {ca: {{ quote $authority.Cert }} }}
{{- end }}
"#;

fn values(colour: &str) -> String {
    json!({"colour": colour, "fails": ""}).to_string()
}

struct ChartSite {
    centre: Centre,
    plant: Plant,
    plane: ControlPlane,
    look: ObjectReader,
}

impl ChartSite {
    /// Starts a site without an Application. The repository has the test chart with one more template.
    async fn start(template: &str) -> Result<Self> {
        let (plane, centre) = tokio::try_join!(Box::pin(ControlPlane::start("north")), Box::pin(Centre::start()))?;
        centre.repository.copy_from(&workspace_root().join("tests/data/helm-lifecycle"), "chart")?;
        centre.repository.write("chart/templates/more.yaml", template)?;
        let plant = centre.register("north").await?;
        let mut site = Self { centre, plant, look: ObjectReader::new(plane.client()), plane };
        site.start_agent(&[]).await?;
        // A chart is rendered again once the hub knows the site's Kubernetes version.
        let (export, _) = site.centre.export_when(&site.plant, "empty", &[], |_| true).await?;
        site.plant.import(&export, &[]).await?;
        wait_until(WAIT_DEADLINE, "the site's Kubernetes version", async || {
            site.centre.carry_report(&site.plant, &[]).await?;
            let cluster = site.centre.hub.look.get("clusters", "", "north").await?;
            Ok(cluster["status"]["facts"]["kubernetesVersion"].is_string().then_some(()))
        })
        .await?;
        Ok(site)
    }

    async fn start_agent(&mut self, variables: &[(&str, &str)]) -> Result<()> {
        let kubeconfig = self.plane.kubeconfig();
        self.plant.start_with(&["--air-gapped", "--kubeconfig", text(&kubeconfig)?], variables).await
    }

    /// Creates an Application for the release `shop` in the namespace `name`.
    async fn deploy(&self, name: &str) -> Result<()> {
        let source = json!({"repoURL": self.centre.repository.url(), "path": "chart", "helm": {"releaseName": "shop"}});
        let policy = json!({"automated": {"prune": true, "selfHeal": true}, "syncOptions": [OPTION]});
        let destination = json!({"name": "north", "namespace": name});
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name, "namespace": "argocd"},
            "spec": {"project": "default", "source": source, "destination": destination, "syncPolicy": policy},
        });
        self.centre.hub.apply(&application).await
    }

    fn commit(&self, colour: &str) -> Result<String> {
        self.centre.repository.write("chart/values.yaml", &values(colour))?;
        self.centre.repository.commit_and_push(colour)
    }

    /// Imports a commit once `count` Applications have it, and returns it.
    async fn deliver(&self, commit: String, count: usize) -> Result<String> {
        let export = self.centre.export_when(&self.plant, &commit, &[], |index| {
            let released = index.desired.assignments.iter().filter_map(|it| it.released.as_ref());
            released.filter(|bundle| bundle.revision == commit).count() == count
        });
        self.plant.import(&export.await?.0, &[]).await.map(|_| commit)
    }

    /// Carries reports until an Application has synced `commit`, and returns its status.
    async fn synced(&self, name: &str, commit: &str) -> Result<Value> {
        wait_until(WAIT_DEADLINE, "a report of the sync", async || {
            self.centre.carry_report(&self.plant, &[]).await?;
            let status = self.centre.hub.look.get("applications", "argocd", name).await?["status"].take();
            same(&status, "/operationState/syncResult/revision", commit)?;
            same(&status, "/operationState/phase", "Succeeded")?;
            same(&status, "/sync/status", "Synced").map(|()| Some(status))
        })
        .await
    }

    /// Returns the password, the revision, the template of the Pods and the UIDs of the hooks.
    async fn release(&self, namespace: &str) -> Result<(String, Value, Value, Vec<String>)> {
        Ok((
            decoded(&self.look.get("secrets", namespace, "db").await?, "password"),
            self.look.get("configmaps", namespace, "settings").await?["data"]["release"].take(),
            self.look.get("deployments", namespace, "web").await?["spec"]["template"].take(),
            self.look.list("jobs", namespace).await?.iter().map(|job| revision(job).0).collect(),
        ))
    }
}

#[test]
fn a_site_installs_and_upgrades_a_release_without_a_hub() -> Result<()> {
    scenario(async {
        let site = Box::pin(ChartSite::start(IMAGES)).await?;
        site.plane.kubectl(&["create", "namespace", "shop"]).await?;
        site.plane.kubectl(&["create", "configmap", "local", "-n", "shop", "--from-literal=image=own:1"]).await?;
        let commit = site.commit("red")?;
        site.deploy("shop").await?;
        let status = site.synced("shop", &site.deliver(commit, 1).await?).await?;
        let warnings = status["conditions"].to_string();
        ensure!(warnings.contains("PodTemplate chosen") && !warnings.contains("Deployment"), "{warnings}");
        let (password, release, _, hooks) = site.release("shop").await?;
        ensure!(release == "revision 1, install true, upgrade false" && hooks.len() == 4, "{release} {hooks:?}");

        let status = site.synced("shop", &site.deliver(site.commit("blue")?, 1).await?).await?;
        ensure!(!status["conditions"].to_string().contains("PodTemplate later"), "{}", status["conditions"]);
        let (kept, release, _, hooks) = site.release("shop").await?;
        ensure!(release == "revision 2, install false, upgrade true" && hooks.len() == 8, "{release} {hooks:?}");
        ensure!(kept == password, "the upgrade has changed the password");
        site.look.get("podtemplates", "shop", "later").await?;

        let mut export = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        export.args(["airgap", "export", "--cluster", "north", "--images", "--skip-image", "*", "-o", "images"]);
        export.env("WINDLASS_KUBECONFIG", &site.centre.hub.kubeconfig).current_dir(site.centre.files.path());
        let printed = export.env("XDG_STATE_HOME", site.centre.files.join("state")).output().await?.stderr;
        let printed = String::from_utf8(printed)?;
        ensure!(printed.contains("skipped image later:1"), "{printed}");
        Ok(())
    })
}

fn not_after(secret: &Value) -> Result<i64> {
    Ok(CertificateFacts::of(decoded(secret, "crt").as_bytes()).context("no certificate")?.not_after)
}

async fn take_over(site: &ChartSite, program: &Path, namespaces: [&str; 2]) -> Result<Vec<Value>> {
    let (chart, mut secrets) = (site.centre.repository.path().join("chart"), Vec::new());
    let commit = site.commit("red")?;
    for namespace in namespaces {
        helm(program, &site.plane, &["install", "shop", text(&chart)?, "-n", namespace, "--create-namespace"]).await?;
        secrets.push(site.look.get("secrets", namespace, "tls").await?);
        site.deploy(namespace).await?;
    }
    let commit = site.deliver(commit, 2).await?;
    for (namespace, secret) in namespaces.into_iter().zip(&secrets) {
        site.synced(namespace, &commit).await?;
        same(&site.look.get("secrets", namespace, "tls").await?, "/data", secret["data"].clone())?;
    }
    Ok(secrets)
}

#[test]
fn helms_certificates_stay_in_a_takeover_and_are_renewed_before_they_expire() -> Result<()> {
    let (Some(program), Some(library)) = (skip::peer("WINDLASS_HELM"), skip::peer("WINDLASS_LIBFAKETIME")) else {
        return Ok(());
    };
    scenario(async {
        let (mut site, namespaces) = (Box::pin(ChartSite::start(CERTIFICATES)).await?, ["alone", "copied"]);
        let of_helm = Box::pin(take_over(&site, &program, namespaces)).await?;
        let before = [site.release("alone").await?, site.release("copied").await?];
        let clock = [
            ("LD_PRELOAD", text(&library)?),
            ("FAKETIME", "+28d"),
            ("NO_FAKE_STAT", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("FAKETIME_FORCE_MONOTONIC_FIX", "0"),
        ];
        site.start_agent(&clock).await?;
        for ((namespace, old), before) in namespaces.into_iter().zip(&of_helm).zip(before) {
            let renewed = site.look.until("secrets", namespace, "tls", |secret| {
                ensure!(not_after(secret)? > not_after(old)?, "the certificate in {namespace} is not renewed");
                Ok(())
            });
            let authority = decoded(&renewed.await?, "ca");
            ensure!(authority != decoded(old, "ca"), "the certificate has lost its authority");
            if namespace == "copied" {
                site.look
                    .until("configmaps", namespace, "trust", |it| same(it, "/data/ca", authority.as_str()))
                    .await?;
            }
            ensure!(site.release(namespace).await? == before, "the renewal has changed the release in {namespace}");
        }
        Ok(())
    })
}
