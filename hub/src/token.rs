//! Implements `windlass-hub token`, which requests a join token from a running hub with the admin kubeconfig.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::{json, yaml};
use windlass_outgoing::{Client, Connection, Method, Purpose, Redirects, Request, TimeLimit, Trust, Url};

/// The request timeout, which is long enough to outlast a leader election.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(15);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Requests a hub join token that expires after `seconds`.
///
/// # Errors
/// Fails if the kubeconfig is unusable, or the hub is unreachable or rejects the request.
pub(crate) async fn hub_token(kubeconfig: &Path, seconds: u64) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(kubeconfig).with_context(|| {
        format!(
            "cannot read {}: run this command on the machine where you ran `windlass-hub init`, or use `windlass \
             hub token`",
            kubeconfig.display()
        )
    })?;
    let config = yaml::value(&text).with_context(|| format!("{} is not a valid kubeconfig", kubeconfig.display()))?;
    let first = |list: &str, path: &[&str]| -> Option<String> {
        let entry = config.get(list)?.get(0)?;
        Some(json::text(entry, path).to_owned()).filter(|text| !text.is_empty())
    };
    let server = first("clusters", &["cluster", "server"]).context("the admin kubeconfig has no server address")?;
    let roots = first("clusters", &["cluster", "certificate-authority-data"])
        .context("the admin kubeconfig has no certificate-authority-data")?;
    let token = first("users", &["user", "token"]).context("the admin kubeconfig has no token")?;
    let roots =
        STANDARD.decode(roots).context("certificate-authority-data in the admin kubeconfig is not valid base64")?;
    let mut connection = Connection::trusting(Trust::Only(String::from_utf8_lossy(&roots).as_ref().into()));
    let mut url = Url::parse(&format!("{server}/apis/windlass.io/v1alpha1/hubtokens"))
        .context("the server address in the admin kubeconfig is not a URL")?;
    if let Some(name) = first("clusters", &["cluster", "tls-server-name"]) {
        // The client takes the TLS server name from the URL, so the name must resolve to the server's addresses.
        let addresses = url.socket_addrs(|| None).with_context(|| format!("cannot resolve {server}"))?;
        url.set_host(Some(&name)).context("tls-server-name in the admin kubeconfig is not a host name")?;
        connection.pinned = Some((name, addresses));
    }
    let client = Client::new(Purpose::Operator).with_connection(connection);
    let question = json!({"spec": {"expirationSeconds": seconds}});
    let body = serde_json::to_vec(&question)?;
    let request = Request::new(Method::POST, url).secret("authorization", format!("Bearer {token}")).body(body);
    let request = request.header("content-type", "application/json").redirects(Redirects::Never);
    let answer = Box::pin(client.send(request.time(TimeLimit::Total(ANSWER_TIME_MAX)))).await;
    let answer = answer.with_context(|| format!("cannot reach the hub at {server}"))?.read(ANSWER_BYTES_MAX).await?;
    let (code, answer): (_, Value) = (answer.status, answer.json().unwrap_or_default());
    if !code.is_success() {
        bail!("the hub refused to create a join token ({code}): {}", json::text(&answer, &["message"]));
    }
    Ok(json::text(&answer, &["status", "token"]).to_owned())
}
