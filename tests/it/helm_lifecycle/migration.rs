//! Tests that `migrate check` lists the charts that need `HelmLifecycle=true`.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{Binaries, GitServer, Workdir, scenario};

use crate::airgap::output;

const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a";

#[test]
fn the_check_renders_charts_on_request() -> Result<()> {
    let charts = [
        ("lookup", [MAP, r#"}, data: {a: "{{ len (lookup "v1" "Service" "a" "b") }}"}}"#].concat(), true),
        ("revision", [MAP, r#"}, data: {a: "{{ .Release.Revision }}"}}"#].concat(), true),
        ("upgrade", ["{{ if .Release.IsUpgrade }}", MAP, "}}{{ end }}"].concat(), true),
        ("hook", [MAP, ", annotations: {helm.sh/hook: pre-upgrade}}}"].concat(), true),
        ("plain", "{apiVersion: v1, kind: Secret, metadata: {name: a}}".to_owned(), false),
    ];
    scenario(async {
        let (git, folder, mut export) = (GitServer::temporary().await?, Workdir::new("export")?, Vec::new());
        let repository = git.create("charts")?;
        for (name, template, _) in &charts {
            repository.write(&format!("{name}/Chart.yaml"), "{apiVersion: v2, name: shop, version: 1.0.0}")?;
            repository.write(&format!("{name}/templates/all.yaml"), template)?;
            let source = json!({"repoURL": repository.url(), "path": name});
            let application = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
                "spec": {"project": "default", "source": source, "destination": {"name": "in-cluster"}},
                "status": {"sourceType": "Helm", "resources": [{"kind": "Secret", "name": "a"}]},
            });
            export.push(application.to_string());
        }
        repository.commit_and_push("charts")?;
        std::fs::write(folder.join("export.yaml"), export.join("\n---\n") + "\n---\n")?;
        let mut command = tokio::process::Command::new(Binaries::locate()?.path("windlass")?);
        command.args(["migrate", "check", "--render-charts", "-o", "json"]).arg(folder.join("export.yaml"));
        let checked: Value = serde_json::from_str(&output(command).await?)?;
        for (name, _, is_listed) in &charts {
            let mut reports = checked["objects"].as_array().into_iter().flatten();
            let report = reports.find(|it| it["name"] == *name).context("an Application has no report")?;
            ensure!(report.get("notRendered").is_none(), "{report}");
            ensure!(report.to_string().contains(super::OPTION) == *is_listed, "{report}");
        }
        Ok(())
    })
}
