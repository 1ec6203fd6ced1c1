//! Runs the story's audit on a real API server.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::Value;
use windlass_story::{RealCluster, audit};
use windlass_tests::{Binaries, ControlPlane, scenario};

struct Plane(ControlPlane);

impl RealCluster for Plane {
    async fn get(&self, path: &str) -> Result<Value> {
        Ok(self.0.client().request(http::Request::get(path).body(Vec::new())?).await?)
    }

    async fn apply(&self, object: &Value) -> Result<()> {
        let arguments = ["apply", "--server-side", "--force-conflicts", "--filename=-"];
        self.0.kubectl_with_input(&arguments, &object.to_string()).await.map(drop)
    }

    async fn kubeconfig(&self, namespace: &str, account: &str) -> Result<PathBuf> {
        self.0.service_account_kubeconfig(namespace, account).await
    }

    async fn restart(&mut self) -> Result<()> {
        self.0.start_api_server().await
    }

    async fn save(&mut self) -> Result<()> {
        self.0.save_etcd()
    }

    async fn restore(&mut self) -> Result<()> {
        self.0.restore_etcd().await
    }
}

#[test]
fn no_claim_is_false_on_a_real_api_server_in_a_story() -> Result<()> {
    scenario(async {
        let mut plane = Plane(ControlPlane::start("audit").await?);
        let findings = Box::pin(audit(&mut plane, &Binaries::locate()?.programs(), super::seed()?)).await?;
        ensure!(findings.is_empty(), "{}", findings.join("\n"));
        Ok(())
    })
}
