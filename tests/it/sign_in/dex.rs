//! Tests single sign-on through the real Dex, which runs with the configuration that the hub chart generates.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::{json, yaml};
use windlass_tests::{Process, START_DEADLINE, built, free_port, scenario, skip, wait_until, workspace_root};

use super::site::SignInFixture;
use crate::backup::{run, text};

const CONFIG: &str =
    "connectors: [{type: mockPassword, id: mock, name: Mock, config: {username: ann, password: $dex.password}}]";
/// The ID of the only user of Dex's mock connector.
const USER_ID: &str = "0-385-28089-0";

/// Starts Dex on `address` as the chart's Deployment would, with the Secret key `dex.password`.
fn start_dex(site: &SignInFixture, address: &str) -> Result<Process> {
    let (folder, chart) = (site.group.folder(), workspace_root().join("deploy/charts/windlass-hub"));
    let (values, file) = (folder.join("values.json"), folder.join("dex.json"));
    let dex = json!({"enabled": true, "url": site.url, "config": CONFIG, "existingSecret": "connectors"});
    fs::write(&values, json!({"dex": dex}).to_string())?;
    let arguments = ["helm", "template", "windlass", text(&chart)?, "-f", text(&values)?];
    let rendered = run("windlass", &folder.join("unused"), &arguments)?.expect_success()?;
    ensure!(rendered.contains(r#"dex_server = "http://windlass-hub-dex."#), "the hubs do not use Dex");
    let objects: Vec<Value> = rendered.split("\n---").filter_map(|document| yaml::value(document).ok()).collect();
    let find = |kind: &str| {
        let is_wanted = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == "windlass-hub-dex";
        objects.iter().find(is_wanted).with_context(|| format!("the chart has no {kind} for Dex"))
    };
    let mut config: Value =
        serde_json::from_slice(&STANDARD.decode(json::text(find("Secret")?, &["data", "config.yaml"]))?)?;
    config["web"]["http"] = json!(address);
    fs::write(&file, config.to_string())?;
    let variable = &find("Deployment")?["spec"]["template"]["spec"]["containers"][0]["env"][0];
    ensure!(variable["valueFrom"]["secretKeyRef"] == json!({"name": "connectors", "key": "dex.password"}));
    let mut command = Command::new(built("dex", "dex")?);
    command.arg("serve").arg(file).env(json::text(variable, &["name"]), "dex-password");
    Ok(Process::start("dex", folder, command)?.into_peer())
}

#[test]
fn users_sign_in_through_the_dex_of_the_chart() -> Result<()> {
    scenario(async {
        let address = format!("127.0.0.1:{}", free_port()?);
        let site = SignInFixture::start(&format!("dex_server = \"http://{address}\""), &[]).await?;
        let problem = site.sign_in_with_browser().await.err().context("signed in without url")?;
        ensure!(problem.to_string().contains("Dex needs url"), "{problem}");
        site.configure("argocd-cm", &json!({"url": site.url}))?;
        let mut dex = start_dex(&site, &address)?;
        wait_until(START_DEADLINE, "Dex", async || {
            dex.ensure_running()?;
            Ok(Some(site.browser.get(format!("{}/api/dex/healthz", site.url)).send().await?.error_for_status()?))
        })
        .await?;

        let cookie = site.sign_in_with_browser().await?;
        // Dex's `sub` is a protobuf message with the user ID and the connector ID, in base64.
        let subject = STANDARD.encode(format!("\n\r{USER_ID}\u{12}\u{4}mock")).replace('=', "");
        for (name, expected) in [("another", "no"), (USER_ID, "yes"), (subject.as_str(), "yes")] {
            site.configure("argocd-rbac-cm", &json!({"policy.csv": format!("g, {name}, role:readonly")}))?;
            let allowed = site.get("/api/v1/account/can-i/projects/get/default", &cookie).await?;
            ensure!(allowed["value"] == expected, "{name}: {allowed}");
        }
        let shown = site.sign_in_with_cli().await?;
        ensure!(shown.contains(&format!("{}/api/dex", site.url)), "{shown}");
        match skip::peer("WINDLASS_ARGOCD") {
            Some(argocd) => sign_in_with_argocd(&site, &argocd).await,
            None => Ok(()),
        }
    })
}

/// Dex keeps one refresh token for each user and client. The sign-ins request different scopes, so the groups of a session
/// show which token has last confirmed it.
///
/// Each token is refreshed only once, because the pinned Dex deadlocks in its memory storage at the second refresh.
#[test]
fn a_session_continues_after_another_sign_in_has_replaced_its_refresh_token() -> Result<()> {
    scenario(async {
        let (mut site, address) = (SignInFixture::start("", &[]).await?, format!("127.0.0.1:{}", free_port()?));
        let (issuer, file) = (format!("http://{address}"), site.group.folder().join("dex.json"));
        // The hub refreshes a minute before the ID token expires, and so at every request.
        let config = json!({
            "issuer": issuer, "storage": {"type": "memory"}, "web": {"http": address}, "expiry": {"idTokens": "55s"},
            "oauth2": {"skipApprovalScreen": true}, "connectors": [{"type": "mockCallback", "id": "mock", "name": "Mock"}],
            "staticClients": [{"id": "hub", "name": "Hub", "secret": "s", "redirectURIs": [format!("{}/auth/callback", site.url)]}],
        });
        fs::write(&file, config.to_string())?;
        let mut command = Command::new(built("dex", "dex")?);
        command.arg("serve").arg(file);
        let mut dex = Process::start("dex", site.group.folder(), command)?.into_peer();
        wait_until(START_DEADLINE, "Dex", async || {
            dex.ensure_running()?;
            Ok(Some(site.browser.get(format!("{issuer}/healthz")).send().await?.error_for_status()?))
        })
        .await?;
        let sign_in = async |scope: &str| {
            let scopes = ["openid", "offline_access", scope];
            let oidc = json!({"issuer": issuer, "clientID": "hub", "clientSecret": "s", "requestedScopes": scopes});
            site.configure("argocd-cm", &json!({"url": site.url, "oidc.config": oidc.to_string()}))?;
            site.sign_in_with_browser().await
        };

        let laptop = sign_in("email").await?;
        let session = site.get("/auth/session", &laptop).await?;
        ensure!(session["loggedIn"] == true && session["groups"] == json!([]), "{session}");
        sign_in("groups").await?;
        let session = site.get("/auth/session", &laptop).await?;
        ensure!(session["groups"] == json!(["authors"]), "{session}");
        ensure!(!site.group.log(0)?.contains("failed to refresh"), "{}", site.group.log(0)?);
        Ok(())
    })
}

async fn sign_in_with_argocd(site: &SignInFixture, argocd: &Path) -> Result<()> {
    let command = |arguments: &[&str]| {
        let mut command = tokio::process::Command::new(argocd);
        command.args(arguments).arg("--config").arg(site.group.folder().join("argocd/config")).kill_on_drop(true);
        command
    };
    let port = free_port()?.to_string();
    site.complete_login(command(&["login", &site.group.agents()[0], "--insecure", "--sso", "--sso-port", &port]))
        .await?;
    let listed = tokio::time::timeout(START_DEADLINE, command(&["proj", "list", "-o", "name"]).output()).await??;
    ensure!(listed.stdout == b"default\n", "{listed:?}");
    Ok(())
}
