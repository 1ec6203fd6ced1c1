//! Starts the real Argo CD for the cutover tests, and signs in to it.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::{
    ArgoCdInstallation, ArgoCdOptions, ControlPlane, START_DEADLINE, require_programs, skip, wait_until,
};

use crate::fleet::ObjectReader;

/// A running Argo CD in the namespace `argocd`. Dropping it stops its processes.
pub(super) struct ArgoCd {
    pub(super) url: String,
    /// The session token of the account `admin`.
    pub(super) token: String,
    _installation: ArgoCdInstallation,
}

impl ArgoCd {
    /// Starts Argo CD, whose cluster `https://kubernetes.default.svc` is `plane`. Returns `None` if a program is missing.
    pub(super) async fn start(plane: &ControlPlane) -> Result<Option<Self>> {
        let [Some(argocd), Some(redis), Some(helm)] =
            ["WINDLASS_ARGOCD", "WINDLASS_REDIS", "WINDLASS_HELM"].map(skip::peer)
        else {
            return Ok(None);
        };
        require_programs(&["curl"])?;
        let options = ArgoCdOptions {
            argocd,
            redis,
            renderers: vec![helm],
            repo_server_flags: "--revision-cache-expiration 1s",
            controller_flags: "--app-resync 3 --app-resync-jitter 0",
            ..ArgoCdOptions::default()
        };
        let installation = ArgoCdInstallation::start(plane, &options).await?;
        let url = installation.url.clone();
        let token =
            wait_until(START_DEADLINE, "a session of Argo CD", async || sign_in(plane, &url).await.map(Some)).await?;
        Ok(Some(Self { url, token, _installation: installation }))
    }

    /// Creates a token for a role of a project.
    pub(super) async fn project_token(&self, project: &str, role: &str) -> Result<String> {
        request_token(&format!("{}/api/v1/projects/{project}/roles/{role}/token", self.url), &self.token, &json!({}))
            .await
    }
}

async fn sign_in(plane: &ControlPlane, url: &str) -> Result<String> {
    let secret = ObjectReader::new(plane.client()).get("secrets", "argocd", "argocd-initial-admin-secret").await?;
    let password = String::from_utf8(STANDARD.decode(secret["data"]["password"].as_str().unwrap_or_default())?)?;
    request_token(&format!("{url}/api/v1/session"), "", &json!({"username": "admin", "password": password})).await
}

async fn request_token(url: &str, token: &str, body: &Value) -> Result<String> {
    let mut curl = tokio::process::Command::new("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--max-time",
        "30",
        "--header",
        "content-type: application/json",
    ]);
    if !token.is_empty() {
        curl.args(["--header", &format!("authorization: Bearer {token}")]);
    }
    let output = curl.args(["--data", &body.to_string(), url]).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let response: Value = serde_json::from_slice(&output.stdout)?;
    response["token"].as_str().map(str::to_owned).with_context(|| format!("no token in {response}"))
}
