//! Tests which file `windlass image promote` edits when production inherits a version.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use axum::{Router, http::Uri};
use serde_json::{Value, json};
use windlass_tests::{Workdir, scenario};

use super::{ARGO, Fixture, images::deployment};

const OVERLAY: &str = "resources:\n- ../../base\n";

/// Serves the chart `queue`, whose version 1.N.0 has the image `queue:N`. Returns the repository's URL.
async fn serve_charts(folder: &Workdir) -> Result<String> {
    let mut entries = Vec::new();
    for number in [1, 2] {
        let (version, archive) = (format!("1.{number}.0"), format!("queue-{number}.tgz"));
        folder
            .write("queue/Chart.yaml", json!({"apiVersion": "v2", "name": "queue", "version": version}).to_string())?;
        folder.write("queue/templates/queue.yaml", deployment("queue", &format!("queue:{number}")).to_string())?;
        ensure!(Command::new("tar").current_dir(folder.path()).args(["czf", &archive, "queue"]).status()?.success());
        entries.push(json!({"name": "queue", "version": version, "urls": [archive]}));
    }
    folder.write("index.yaml", json!({"apiVersion": "v1", "entries": {"queue": entries}}).to_string())?;
    let (root, listener) = (folder.path().to_owned(), tokio::net::TcpListener::bind("127.0.0.1:0").await?);
    let url = format!("http://{}", listener.local_addr()?);
    let file = move |uri: Uri| std::future::ready(fs::read(root.join(&uri.path()[1..])).unwrap_or_default());
    tokio::spawn(axum::serve(listener, Router::new().fallback(file)).into_future());
    Ok(url)
}

fn umbrella(charts: &str, version: &str) -> String {
    format!(
        "apiVersion: v2\nname: all\nversion: 1.0.0\ndependencies:\n- name: queue\n  version: {version}\n  repository: {charts}\n"
    )
}

impl Fixture {
    /// Creates an ApplicationSet with the steps `staging` and `production`. `{{env}}` in a source is the step.
    pub(super) async fn create_environments(&self, sources: Value) -> Result<()> {
        self.create_services(sources, &[""]).await
    }

    /// Creates the same steps with one Application for each prefix. `{{name}}` in a source is the prefix and the step.
    async fn create_services(&self, sources: Value, prefixes: &[&str]) -> Result<()> {
        let elements = Vec::from_iter(prefixes.iter().flat_map(|prefix| {
            ["staging", "production"].map(|step| json!({"env": step, "name": format!("{prefix}{step}")}))
        }));
        let steps = json!([{"name": "staging", "applications": {"matchLabels": {"env": "staging"}}, "soak": "1s"}, {"name": "production"}]);
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
            "spec": {"minReady": "0s", "steps": steps},
        });
        self.create("/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies", &policy).await?;
        let mut spec = self.application("{{name}}")["spec"].take();
        spec.as_object_mut().unwrap().remove("source");
        spec["sources"] = sources;
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "shop", "annotations": {"windlass.io/rollout-policy": "careful"}},
            "spec": {
                "generators": [{"list": {"elements": elements}}],
                "template": {"metadata": {"name": "{{name}}", "labels": {"env": "{{env}}"}}, "spec": spec},
            },
        });
        let commit = self.push("main")?;
        self.create(&format!("{ARGO}/applicationsets"), &set).await?;
        self.settle(&commit, elements.len()).await
    }

    fn write_texts(&self, files: &[(&str, &str)]) -> Result<()> {
        files.iter().try_for_each(|(path, text)| self.repository.write(path, text))
    }
}

#[test]
fn an_inherited_version_is_set_in_the_files_of_production() -> Result<()> {
    scenario(async {
        let (fixture, folder) = (Fixture::start(1).await?, Workdir::new("charts")?);
        let charts = serve_charts(&folder).await?;
        fixture.write("base/web.yaml", &deployment("web", "web:1.0.0"))?;
        fixture.write("chart/templates/api.yaml", &deployment("api", "api:v{{ .Values.api.tag }}"))?;
        fixture.write("chart/templates/job.yaml", &deployment("job", "job:{{ .Values.job }}"))?;
        fixture.write_texts(&[
            ("base/kustomization.yaml", "resources: [web.yaml]\n"),
            ("chart/Chart.yaml", "{apiVersion: v2, name: chart, version: 1.0.0}"),
            ("chart/values.yaml", "api:\n  tag: 1.0.0\n"),
        ])?;
        for step in ["staging", "production"] {
            fixture.write_texts(&[
                (&format!("{step}/overlay/kustomization.yaml"), OVERLAY),
                (&format!("{step}/values.yaml"), "replicas: 3 # peak\n"),
                (&format!("{step}/JOB"), "7"),
                (&format!("{step}/umbrella/Chart.yaml"), &umbrella(&charts, "1.1.0")),
            ])?;
        }
        let mut chart = fixture.source("chart");
        chart["helm"] = json!({"valueFiles": ["../{{env}}/values.yaml"], "fileParameters": [{"name": "job", "path": "../{{env}}/JOB"}]});
        let sources = json!([fixture.source("{{env}}/overlay"), fixture.source("{{env}}/umbrella"), chart]);
        fixture.create_environments(sources).await?;

        // The same edits are expected for production, although an edit of a shared file would now change nothing else.
        let edits = [
            ("overlay/kustomization.yaml", format!("{OVERLAY}images:\n- name: web\n  newTag: latest\n")),
            ("values.yaml", "replicas: 3 # peak\napi:\n  tag: 2.0.0\n".to_owned()),
            ("JOB", "8".to_owned()),
            ("umbrella/Chart.yaml", umbrella(&charts, "1.2.0")),
        ];
        edits.iter().try_for_each(|(path, text)| fixture.repository.write(&format!("staging/{path}"), text))?;
        fixture.push("main")?;
        fixture.shows(&["image", "list", "shop"], "web latest Verified").await?;
        // The checkout is a clone over SSH.
        let ssh = fixture.repository.url().replace("http://", "ssh://git@ssh.");
        let root = fixture.repository.path();
        let promote =
            ["image", "promote", "shop", "--from", "staging", "--local", root.to_str().unwrap(), "--repo", &ssh];
        let (code, output, errors) = fixture.windlass(&promote).await?;
        ensure!(code == 0 && errors.contains("web:latest has a moving tag"), "{output}{errors}");
        ensure!(!errors.contains("behind"), "{errors}");
        for (path, text) in &edits {
            ensure!(fs::read_to_string(root.join("production").join(path))? == *text, "{path}: {output}");
        }
        ensure!(fixture.repository.git(&["status", "--porcelain"])?.lines().count() == edits.len(), "{output}");

        fixture.repository.git(&["reset", "--quiet", "--hard", "HEAD~"])?;
        let (_, output, errors) = fixture.windlass(&promote).await?;
        ensure!(errors.contains("the checkout is behind the hub"), "{output}{errors}");
        Ok(())
    })
}

#[test]
fn an_application_that_cannot_be_edited_delays_no_other() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let write = |step: &str, tag: &str, migration: &str| {
            fixture.write(&format!("web-{step}/web.yaml"), &deployment("web", &format!("web:{tag}")))?;
            fixture.write(&format!("api-{step}/api.yaml"), &deployment("api", &format!("api:{tag}")))?;
            fixture.write(&format!("api-{step}/migration.yaml"), &deployment("migration", migration))
        };
        ["staging", "production"].iter().try_for_each(|step| write(step, "1.0.0", "migration:1.0.0"))?;
        fixture.create_services(json!([fixture.source("{{name}}")]), &["web-", "api-"]).await?;
        // No edit replaces a tag with only a digest.
        write("staging", "2.0.0", &format!("migration@sha256:{}", "a".repeat(64)))?;
        fixture.push("main")?;
        for row in ["api 2.0.0 Verified", "web 2.0.0 Verified"] {
            fixture.shows(&["image", "list", "shop"], row).await?;
        }
        let (root, url) = (fixture.repository.path().to_str().unwrap(), fixture.repository.url());
        let promote = ["image", "promote", "shop", "--from", "staging", "--local", root, "--repo", url];
        // The second run has nothing else to promote.
        for (expected, message) in [(0, "no image is promoted for argocd/api-production"), (1, "no file was written")] {
            let (code, output, errors) = fixture.windlass(&promote).await?;
            ensure!(code == expected && errors.contains(message), "{code} {output}{errors}");
            let changed = fixture.repository.git(&["diff", "--name-only"])?;
            ensure!(changed.trim() == "web-production/web.yaml", "{changed}");
        }
        Ok(())
    })
}
