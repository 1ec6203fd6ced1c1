//! Tests `windlass image` on a project with one ApplicationSet for each environment.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{WAIT_DEADLINE, scenario, wait_until};

use super::{ARGO, Fixture, has_problem};

pub(super) fn deployment(name: &str, image: &str) -> Value {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": name, "image": image}]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
}

/// Returns the files of an environment, which set one image each. All start with the same tag as `redis`.
fn files(environment: &str, tag: &str) -> [(String, String); 4] {
    [
        (
            "overlay/kustomization.yaml",
            format!("resources: [../../base]\r\nimages:\r\n- name: web\r\n  newTag: '{tag}' # not 1.0.0\r\n"),
        ),
        ("values.yaml", format!("\u{feff}# The API\napi:   {{tag: {tag}}}\nunused: 1.0.0\n")),
        (
            "plain/all.yaml",
            format!("{}\n---\n{}", deployment("job", &format!("job:{tag}")), deployment("redis", "redis:1.0.0")),
        ),
        ("config.json", format!("{{ \"worker\": \"{tag}\" }}")),
    ]
    .map(|(path, text)| (format!("{environment}/{path}"), text))
}

impl Fixture {
    fn write_environment(&self, environment: &str, tag: &str) -> Result<()> {
        files(environment, tag).iter().try_for_each(|(path, text)| self.repository.write(path, text))
    }

    fn has_production(&self, tag: &str) -> bool {
        files("production", tag)
            .iter()
            .all(|(path, text)| fs::read_to_string(self.repository.path().join(path)).unwrap() == *text)
    }

    async fn create_shop(&self) -> Result<()> {
        let steps = json!([{"name": "staging", "applications": {"matchLabels": {"env": "staging"}}, "soak": "1s"}, {"name": "production"}]);
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"},
            "spec": {"requireVerifiedImages": true, "minReady": "0s", "steps": steps},
        });
        self.create("/apis/windlass.io/v1alpha1/namespaces/argocd/rolloutpolicies", &policy).await?;
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "shop", "annotations": {"windlass.io/rollout-policy": "careful"}},
            "spec": {
                "sourceRepos": ["*"], "destinations": [{"name": "*", "namespace": "*"}],
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
                "roles": [{"name": "qa", "policies": ["p, proj:shop:qa, applications, get, shop/staging, allow"]}],
            },
        });
        self.create(&format!("{ARGO}/appprojects"), &project).await?;
        self.write("base/web.yaml", &deployment("web", "web"))?;
        self.write("base/kustomization.yaml", &json!({"resources": ["web.yaml"]}))?;
        self.write("chart/Chart.yaml", &json!({"apiVersion": "v2", "name": "chart", "version": "1.0.0"}))?;
        self.write("chart/templates/api.yaml", &deployment("api", "api:{{ .Values.api.tag }}"))?;
        self.write("chart/templates/worker.yaml", &deployment("worker", "worker:{{ .Values.worker }}"))?;
        ["staging", "production"].iter().try_for_each(|it| self.write_environment(it, "1.0.0"))?;
        let commit = self.push("main")?;
        for name in ["staging", "production"] {
            let (mut spec, mut chart) = (self.application(name)["spec"].take(), self.source("chart"));
            chart["helm"] = json!({"valueFiles": [format!("../{name}/values.yaml")], "parameters": [{"name": "worker", "value": "{{worker}}"}]});
            spec.as_object_mut().unwrap().remove("source");
            spec["project"] = json!("shop");
            spec["sources"] =
                json!([self.source(&format!("{name}/overlay")), self.source(&format!("{name}/plain")), chart]);
            let git = json!({"repoURL": self.repository.url(), "revision": "main", "files": [{"path": format!("{name}/config.json")}]});
            let set = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": name},
                "spec": {"generators": [{"git": git}], "template": {"metadata": {"name": name, "labels": {"env": name}}, "spec": spec}},
            });
            self.create(&format!("{ARGO}/applicationsets"), &set).await?;
        }
        self.settle(&commit, 2).await
    }

    /// Waits until the output of a command contains `text`, apart from its alignment.
    pub(super) async fn shows(&self, arguments: &[&str], text: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, text.to_owned(), async || {
            let (_, output, errors) = self.windlass(arguments).await?;
            ensure!(Vec::from_iter(output.split_whitespace()).join(" ").contains(text), "{output}{errors}");
            Ok(Some(()))
        })
        .await
    }

    pub(super) async fn promote(&self, flags: &[&str], expected: i32, text: &str) -> Result<()> {
        let command = [
            "image",
            "promote",
            "shop",
            "--from",
            "staging",
            "--local",
            self.repository.path().to_str().unwrap(),
            "--repo",
            self.repository.url(),
        ];
        let (code, output, errors) = self.windlass(&[&command, flags].concat()).await?;
        ensure!(
            code == expected && (output.contains(text) || errors.contains(text)),
            "{flags:?}: {code} {output}{errors}"
        );
        Ok(())
    }
}

#[test]
fn a_verified_image_is_promoted_and_a_rolled_back_one_is_blocked() -> Result<()> {
    scenario(async {
        let (fixture, list) = (Fixture::start(1).await?, ["image", "list", "production"]);
        fixture.create_shop().await?;
        fixture.shows(&list, "web 1.0.0 Verified (1) 1.0.0 Verified (1)").await?;
        let (_, token, _) = fixture.windlass(&["proj", "role", "create-token", "shop", "qa", "--token-only"]).await?;
        let (_, seen, _) = fixture.windlass(&["image", "list", "shop", "-o", "json", "--token", token.trim()]).await?;
        ensure!(seen.contains("argocd/staging") && !seen.contains("production"), "{seen}");

        fixture.write_environment("staging", "2.0.0")?;
        fixture.push("main")?;
        fixture.promote(&["--wait", "--dry-run"], 0, "+api:   {tag: 2.0.0}").await?;
        ensure!(fixture.has_production("1.0.0"));
        fixture.promote(&["-o", "json"], 0, "production/config.json").await?;
        ensure!(fixture.has_production("2.0.0"));
        // A large untracked file does not stop the command.
        fixture.repository.write("tool", &"x".repeat(3 << 20))?;
        fixture.promote(&[], 0, "Nothing to promote").await?;
        fixture.repository.remove("tool")?;
        fixture.push("main")?;
        fixture.shows(&list, "worker 2.0.0 Verified (1) 2.0.0 Verified (1)").await?;

        fixture.write_environment("staging", "3.0.0")?;
        fixture.push("main")?;
        fixture.shows(&list, "worker 3.0.0 Verified").await?;
        fixture.windlass(&["rollout", "rollback", "staging"]).await?;
        fixture.promote(&["--wait"], 0, "was rolled back in step staging").await?;
        fixture.promote(&["--wait", "--image", "web"], 1, "was rolled back in step staging").await?;
        fixture.promote(&["--force", "--image", "web"], 0, "newTag: '3.0.0'").await?;
        let (_, plan) = fixture.plan(&["--local", fixture.repository.path().to_str().unwrap()]).await?;
        has_problem(&plan, "Warning", "production", "web:3.0.0, which was rolled back in step staging")?;
        fixture.push("main")?;
        fixture.shows(&["app", "explain", "production"], "UnverifiedImage").await?;
        fixture.shows(&list, "2.0.0 Verified (1), 3.0.0 Pending (0)").await?;

        // An Application outside the policy reads one of production's files.
        let mut other = fixture.application("other");
        other["spec"]["source"] = fixture.source("production/plain");
        fixture.create(&format!("{ARGO}/applications"), &other).await?;
        fixture.promote(&["--force"], 1, "production/plain/all.yaml is shared").await?;
        ensure!(fixture.repository.git(&["status", "--porcelain"])?.is_empty());
        Ok(())
    })
}

#[test]
fn a_revert_and_a_hotfix_are_undone_only_by_name() -> Result<()> {
    scenario(async {
        let (fixture, list) = (Fixture::start(1).await?, ["image", "list", "production"]);
        let local = ["--local", fixture.repository.path().to_str().unwrap()];
        fixture.create_shop().await?;
        for (environment, tag, row) in [
            ("staging", "2.0.0", "web 2.0.0 Verified (1) 1.0.0"),
            ("production", "2.0.0", "web 2.0.0 Verified (1) 2.0.0 Verified (1)"),
            ("production", "1.0.0", "web 2.0.0 Verified (1) 1.0.0 Verified (1) worker"),
        ] {
            fixture.write_environment(environment, tag)?;
            fixture.push("main")?;
            fixture.shows(&list, row).await?;
        }
        fixture.promote(&["--wait"], 0, "has rolled it back or reverted it").await?;
        ensure!(fixture.has_production("1.0.0"));
        fixture.promote(&["--image", "web:2.0.0"], 0, "newTag: '2.0.0'").await?;
        let (_, plan) = fixture.plan(&local).await?;
        has_problem(&plan, "Warning", "production", "web:2.0.0, which was rolled back in that step before")?;

        fixture.write_environment("production", "1.0.1")?;
        fixture.push("main")?;
        fixture.shows(&["app", "explain", "production"], "UnverifiedImage").await?;
        fixture.shows(&["rollout", "approve", "production"], "rollout argocd/").await?;
        fixture.shows(&list, "web 2.0.0 Verified (1) 1.0.1 Verified (1, hotfix)").await?;
        fixture.promote(&[], 0, "is a hotfix that step staging never had").await?;
        ensure!(fixture.has_production("1.0.1"));
        fixture.write_environment("production", "2.0.0")?;
        let (_, plan) = fixture.plan(&local).await?;
        has_problem(&plan, "Warning", "production", "replaces the hotfix web:1.0.1")?;
        Ok(())
    })
}
