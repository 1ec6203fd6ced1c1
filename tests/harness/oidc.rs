//! A local OpenID Connect provider over TLS, based on `github.com/zitadel/oidc`. `tests/tools/oidc` defines its users
//! and clients.

use std::{path::Path, process::Command};

use anyhow::{Context as _, Result};
use reqwest::{Certificate, Client, Response, Url, header, redirect::Policy};
use serde_json::Value;
use windlass_chaos::host::{Process, START_DEADLINE, free_port, wait_until};

use crate::tools;

/// A running OpenID Connect provider. Dropping it stops the process.
#[derive(Debug)]
pub struct IdentityProvider {
    pub issuer: String,
    /// The PEM root certificate that signed the provider's certificate and the client certificates in its directory.
    pub root: String,
    client: Client,
    _process: Process,
}

impl IdentityProvider {
    /// The email address of the test user.
    pub const EMAIL: &str = "test-user2@zitadel.ch";

    /// Starts a provider that redirects browsers to `callback` after login.
    pub async fn start(folder: &Path, callback: &str) -> Result<Self> {
        windlass_transport::install_crypto_provider();
        std::fs::create_dir_all(folder)?;
        let mut command = Command::new(tools::built("oidc", "oidc")?);
        let address = format!("127.0.0.1:{}", free_port()?);
        command.arg(&address).arg(folder).arg(callback);
        let (mut process, issuer) =
            (Process::start("oidc", folder, command)?.into_peer(), format!("https://{address}"));
        let (root, client) = wait_until(START_DEADLINE, "the identity provider", async || {
            process.ensure_running()?;
            let root = std::fs::read_to_string(folder.join("root.pem"))?;
            let client = Client::builder().tls_certs_only([Certificate::from_pem(root.as_bytes())?]);
            let client = client.redirect(Policy::none()).build()?;
            client.get(format!("{issuer}/healthz")).send().await?.error_for_status()?;
            Ok(Some((root, client)))
        })
        .await?;
        Ok(Self { issuer, root, client, _process: process })
    }

    /// Logs in as the test user at the authorization URL `url`, as a browser would. Returns the resulting redirect URL.
    pub async fn sign_in(&self, url: &str) -> Result<Url> {
        let form = self.visit(url).await?;
        let (_, id) = form.query_pairs().find(|(name, _)| name == "authRequestID").with_context(|| form.to_string())?;
        let filled = format!("username=test-user2&password=verysecure&id={id}");
        let request = self.client.post(form).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.visit(next(request.body(filled).send().await?).await?.as_str()).await
    }

    /// Requests one of the provider's URLs, and returns the redirect target.
    pub async fn visit(&self, url: &str) -> Result<Url> {
        next(self.client.get(url).send().await?).await
    }

    /// Sets the groups of all users to a JSON list, or locks out all users if `groups` is null.
    pub async fn set_groups(&self, groups: &Value) -> Result<()> {
        self.post("groups", groups).await.map(drop)
    }

    /// Returns a JWT with these claims, signed with the provider's key.
    pub async fn sign(&self, claims: &Value) -> Result<String> {
        self.post("sign", claims).await
    }

    async fn post(&self, what: &str, body: &Value) -> Result<String> {
        let answer = self.client.post(format!("{}/test/{what}", self.issuer)).json(body).send().await?;
        Ok(answer.error_for_status()?.text().await?)
    }
}

async fn next(answer: Response) -> Result<Url> {
    match answer.headers().get(header::LOCATION) {
        Some(location) => Ok(answer.url().join(location.to_str()?)?),
        None => anyhow::bail!(
            "expected a redirect, but the provider responded with {}: {}",
            answer.status(),
            answer.text().await?
        ),
    }
}
