//! Tests which files `windlass image promote` edits, and which edits it refuses.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use axum::{Router, http::Uri};
use serde_json::{Value, json};
use windlass_tests::{Workdir, scenario, skip};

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

    fn has_texts(&self, files: &[(&str, &str)]) -> Result<()> {
        for (path, expected) in files {
            let text = fs::read_to_string(self.repository.path().join(path))?;
            ensure!(text == *expected, "{path} is\n{text}instead of\n{expected}");
        }
        Ok(())
    }

    /// Writes a chart with one Deployment for each name and template of an image.
    fn write_chart(&self, path: &str, images: &[(&str, &str)]) -> Result<()> {
        self.write(&format!("{path}/Chart.yaml"), &json!({"apiVersion": "v2", "name": "chart", "version": "0.1.0"}))?;
        let mut all = images.iter();
        all.try_for_each(|(name, image)| self.write(&format!("{path}/templates/{name}.yaml"), &deployment(name, image)))
    }

    /// Returns the source of a chart whose values are in `STEP.yaml`.
    fn chart_source(&self, path: &str) -> Value {
        let mut source = self.source(path);
        source["helm"] = json!({"valueFiles": ["../{{env}}.yaml"]});
        source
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
        for (expected, message) in
            [(0, "for argocd/api-production, together with api:2.0.0"), (1, "no file was written")]
        {
            let (code, output, errors) = fixture.windlass(&promote).await?;
            ensure!(code == expected && errors.contains(message), "{code} {output}{errors}");
            let changed = fixture.repository.git(&["diff", "--name-only"])?;
            ensure!(changed.trim() == "web-production/web.yaml", "{changed}");
        }
        Ok(())
    })
}

#[test]
fn a_service_whose_edit_cannot_be_rendered_is_named_and_fails_the_command() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let write = |step: &str, tag: &str| {
            fixture.write(&format!("web-{step}/web.yaml"), &deployment("web", &format!("web:{tag}.0")))?;
            let guard = r#"{{ if and .Values.locked (hasPrefix "2" .Values.tag) }}{{ fail "locked" }}{{ end }}"#;
            let files = [
                ("Chart.yaml", "{apiVersion: v2, name: api, version: 0.1.0}".to_owned()),
                ("values.yaml", format!("tag: {tag}.1\nlocked: {}\n", step == "production")),
                ("templates/api.yaml", format!("{guard}\n{}\n", deployment("api", "api:{{ .Values.tag }}"))),
            ];
            files.iter().try_for_each(|(name, text)| fixture.repository.write(&format!("api-{step}/{name}"), text))
        };
        ["staging", "production"].iter().try_for_each(|step| write(step, "1.0"))?;
        fixture.create_services(json!([fixture.source("{{name}}")]), &["web-", "api-"]).await?;
        write("staging", "2.0")?;
        fixture.push("main")?;
        for row in ["api 2.0.1 Verified", "web 2.0.0 Verified"] {
            fixture.shows(&["image", "list", "shop"], row).await?;
        }
        fixture.promote(&[], 1, "cannot promote api:2.0.1 for argocd/api-production").await?;
        let changed = fixture.repository.git(&["diff", "--name-only"])?;
        ensure!(changed.trim() == "web-production/web.yaml", "{changed}");
        Ok(())
    })
}

#[test]
fn a_value_that_sets_two_images_delays_no_other_service() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        fixture.write_chart(
            "chart",
            &[
                ("web", "web:{{ .Values.tag }}"),
                ("worker", "worker:{{ .Values.worker | default .Values.tag }}"),
                ("schema", "schema:{{ .Values.schema }}"),
                ("cache", "cache:{{ .Values.cache }}"),
            ],
        )?;
        let old = "tag: 1.0.0\nschema: 1.0.0\ncache: 1.0.0\n";
        fixture.write_texts(&[("staging.yaml", old), ("production.yaml", old)])?;
        fixture.create_environments(json!([fixture.chart_source("chart")])).await?;
        for (cache, row) in [("1.0.0", "web 2.0.0 Verified"), ("2.0.0", "cache 2.0.0 Verified")] {
            fixture.write_texts(&[(
                "staging.yaml",
                &format!("tag: 2.0.0\nworker: 1.0.0\nschema: 2.0.0\ncache: {cache}\n"),
            )])?;
            fixture.push("main")?;
            fixture.shows(&["image", "list", "shop"], row).await?;
        }
        fixture.promote(&["--image", "web", "--image", "cache"], 1, "worker would change too").await?;
        fixture.has_texts(&[("production.yaml", old)])?;
        fixture.promote(&[], 0, "web:2.0.0 is left out for argocd/production, together with schema:2.0.0").await?;
        fixture.promote(&[], 1, "worker would change too").await?;
        fixture.has_texts(&[("production.yaml", "tag: 1.0.0\nschema: 1.0.0\ncache: 2.0.0\n")])
    })
}

#[test]
fn one_value_is_promoted_for_two_applications() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        for step in ["staging", "production"] {
            fixture.write_texts(&[(&format!("{step}.yaml"), "tag: 1.0.0\n")])?;
            fixture.write_chart(&format!("web-{step}"), &[("web", "web:{{ .Values.tag }}")])?;
            fixture.write_chart(&format!("worker-{step}"), &[("worker", "worker:{{ .Values.tag }}")])?;
        }
        fixture.create_services(json!([fixture.chart_source("{{name}}")]), &["web-", "worker-"]).await?;
        fixture.write_texts(&[("staging.yaml", "tag: 2.0.0\n")])?;
        fixture.push("main")?;
        for row in ["web 2.0.0 Verified", "worker 2.0.0 Verified"] {
            fixture.shows(&["image", "list", "shop"], row).await?;
        }
        fixture.promote(&[], 0, "worker:1.0.0 -> 2.0.0").await?;
        fixture.has_texts(&[("production.yaml", "tag: 2.0.0\n")])?;

        let alias = ["plan", "--revision", "main", "--repo", "git@work:acme/fleet.git"];
        let (_, _, errors) = fixture.windlass(&alias).await?;
        ensure!(errors.contains("--repo"), "{errors}");
        Ok(())
    })
}

#[test]
fn a_dependency_is_promoted_with_its_lock_file_or_not_at_all() -> Result<()> {
    scenario(async {
        let (fixture, folder) = (Fixture::start(1).await?, Workdir::new("charts")?);
        let (charts, root) = (serve_charts(&folder).await?, fixture.repository.path());
        let services = ["exact-", "range-", "stale-", "committed-"];
        let write = |step: &str, version: &str| {
            services.iter().try_for_each(|service| {
                let name = if *service == "stale-" { "dropped" } else { "queue" };
                let entry = format!("- name: {name}\n  repository: {charts}\n  version: {version}\n");
                let lock = format!("dependencies:\n{entry}digest: sha256:0\ngenerated: \"2027-01-02T03:04:05Z\"\n");
                let chart = umbrella(&charts, if *service == "range-" { "1.x" } else { version });
                let path = |name: &str| format!("{service}{step}/{name}");
                fixture.write_texts(&[(&path("Chart.yaml"), &chart), (&path("Chart.lock"), &lock)])
            })
        };
        ["staging", "production"].iter().try_for_each(|step| write(step, "1.1.0"))?;
        fs::create_dir(root.join("committed-production/charts"))?;
        fs::copy(folder.join("queue-1.tgz"), root.join("committed-production/charts/queue-1.1.0.tgz"))?;
        fixture.create_services(json!([fixture.source("{{name}}")]), &services).await?;
        write("staging", "1.2.0")?;
        fixture.push("main")?;
        fixture.shows(&["image", "list", "shop"], "queue 2 Verified").await?;

        fixture.promote(&["--dry-run"], 0, "`helm dependency update committed-production`").await?;
        fixture.promote(&[], 0, "`helm dependency update stale-production`").await?;
        let changed = fixture.repository.git(&["diff", "--name-only"])?;
        let expected = ["exact-production/Chart.lock", "exact-production/Chart.yaml", "range-production/Chart.lock"];
        ensure!(changed.lines().eq(expected), "{changed}");
        let helm = skip::peer("WINDLASS_HELM");
        for chart in ["exact-production", "range-production"].map(|it| root.join(it)) {
            let lock = fs::read_to_string(chart.join("Chart.lock"))?;
            ensure!(lock.contains("version: 1.2.0") && !lock.contains("sha256:0\n"), "{lock}");
            let Some(helm) = &helm else { continue };
            // Helm rewrites a lock file unless it has the digest that Helm computes.
            let mut update = tokio::process::Command::new(helm);
            update.args(["dependency", "update"]).arg(&chart).env_clear().env("HOME", folder.path());
            let output = update.kill_on_drop(true).output().await?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            ensure!(fs::read_to_string(chart.join("Chart.lock"))? == lock, "Helm has replaced {lock}");
        }
        Ok(())
    })
}

#[test]
fn a_digest_gets_its_own_key_and_its_comment_follows_it() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        fixture.write_chart(
            "chart",
            &[
                ("api", "api:{{ .Values.api.tag }}{{ with .Values.api.digest }}@{{ . }}{{ end }}"),
                ("db", "db{{ with .Values.db.digest }}@{{ . }}{{ else }}:{{ .Values.db.tag }}{{ end }}"),
                ("job", "job:{{ .Values.job.tag }}"),
                ("log", "log:{{ .Values.log.tag }}{{ with .Values.log.sha }}@sha256:{{ . }}{{ end }}"),
                ("proxy", "proxy@{{ .Values.proxy }}"),
            ],
        )?;
        fixture.write("base/web.yaml", &deployment("web", "web"))?;
        fixture.write_texts(&[
            ("base/kustomization.yaml", "resources: [web.yaml]\n"),
            ("chart/values.yaml", "log:\n  tag: 1.0.0\n"),
        ])?;
        let digits = |image: u8, release: u8| format!("{image}{release}").repeat(30) + "cafe";
        let overlay = |tag: &str| format!("resources: [../base]\nimages:\n- name: web\n  newTag: {tag}\n");
        let first = format!(
            "api:\n  tag: 1.0.0\ndb:\n  tag: 1.0.0\njob:\n  tag: 1.0.0\nproxy: sha256:{} # v1.0.0\n",
            digits(4, 1)
        );
        for step in ["staging", "production"] {
            fixture.write_texts(&[
                (&format!("{step}.yaml"), &first),
                (&format!("{step}/kustomization.yaml"), &overlay("1.0.0")),
            ])?;
        }
        fixture.create_environments(json!([fixture.source("{{env}}"), fixture.chart_source("chart")])).await?;
        // The second release replaces the digests that the first one adds.
        for release in [2, 3] {
            let ([api, db, job, proxy, log, web], tag) =
                ([1, 2, 3, 4, 5, 6].map(|it| digits(it, release)), format!("{release}.0.0"));
            let values = format!(
                "api:\n  tag: {tag}\n  digest: sha256:{api}\ndb:\n  tag: 1.0.0\n  digest: sha256:{db}\n\
                 job:\n  tag: {tag}@sha256:{job}\nproxy: sha256:{proxy} # v{tag}\nlog:\n  tag: {tag}\n  sha: {log}\n"
            );
            let overlay = format!("{}  digest: sha256:{web}\n", overlay(&tag));
            fixture.write_texts(&[("staging.yaml", &values), ("staging/kustomization.yaml", &overlay)])?;
            fixture.push("main")?;
            fixture.shows(&["image", "list", "shop"], &format!("web {tag}@sha256:{web:.12} Verified")).await?;
            fixture.promote(&[], 0, "production.yaml").await?;
            fixture.has_texts(&[("production.yaml", &values), ("production/kustomization.yaml", &overlay)])?;
        }
        Ok(())
    })
}
