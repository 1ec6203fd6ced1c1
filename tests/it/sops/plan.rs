//! Tests that a plan neither decrypts Helm values nor shows the values that a deployment has decrypted.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::scenario;

use super::{ALICE, MARKER, Sops};
use crate::plan::{Fixture, config_map, has_problem};

#[test]
fn a_plan_never_shows_decrypted_values() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let metadata = json!({"name": "keys", "labels": {"windlass.io/sops-project": "default"}});
        let keys =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"a.agekey": ALICE.0}});
        fixture.create("/api/v1/namespaces/argocd/secrets", &keys).await?;
        let mut application = fixture.application("web");
        application["spec"]["source"]["helm"] = json!({"valueFiles": ["secrets://secrets.yaml"]});
        fixture.write("apps/web.yaml", &application)?;
        fixture.write("web/Chart.yaml", &json!({"apiVersion": "v2", "name": "web", "version": "1.0.0"}))?;
        fixture.write("web/templates/a.yaml", &config_map("a", "{{ .Values.p }}"))?;
        fixture.repository.write("web/secrets.yaml", &sops.encrypt("a.yaml", format!("p: {MARKER}\n"))?)?;
        let commit = fixture.push("main")?;
        fixture.create_root().await?;
        fixture.settle(&commit, 2).await?;

        // The first change prints the value, and the second would show it as a removed line.
        let changes = [
            ("web/templates/b.yaml", config_map("b", "{{ .Values.p }}")),
            ("apps/web.yaml", fixture.application("web")),
        ];
        for (path, content) in changes {
            fixture.write(path, &content)?;
            fixture.propose()?;
            let (code, plan) = fixture.plan(&["--revision", "change"]).await?;
            ensure!(code == 1 && !plan.to_string().contains(MARKER), "{plan:#}");
            has_problem(&plan, "NotPlanned", "web", "decrypt")?;
        }
        Ok(())
    })
}
