//! Registry credentials from Docker's configuration file and its credential helpers.

use std::{collections::BTreeMap, io, path::Path, process::Stdio, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};
use windlass_outgoing::registry::Login;

use crate::{ImageError, name::DOCKER_HUB};

/// The time allowed for a credential helper, which may prompt the user.
const HELPER_TIME_MAX: Duration = Duration::from_secs(60);
/// The name under which Docker stores the credentials for Docker Hub.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";
/// The response of every credential helper that has no entry for a registry.
const HELPER_NOT_FOUND: &str = "credentials not found in native keychain";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    username: String,
    secret: String,
}

/// Returns the credentials that the configuration file at `path` specifies for `registry`.
pub(crate) async fn find(path: &Path, registry: &str) -> Result<Option<Login>, ImageError> {
    let failed = |reason: String| ImageError::Credentials { registry: registry.to_owned(), reason };
    let bytes = match tokio::fs::read(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(ImageError::file(path))?,
    };
    // The parser's message can quote a password.
    let config: DockerConfig = serde_json::from_slice(&bytes)
        .map_err(|error| failed(format!("{} is invalid at line {}", path.display(), error.line())))?;
    let helper = config.cred_helpers.iter().find(|(key, _)| host(key) == registry);
    let helper = helper.map_or(&config.creds_store, |(_, helper)| helper);
    if !helper.is_empty() {
        let program = format!("docker-credential-{helper}");
        let key = if registry == DOCKER_HUB { DOCKER_HUB_KEY } else { registry };
        let result = timeout(HELPER_TIME_MAX, run_helper(&program, key)).await;
        let result = result.map_err(io::Error::from).and_then(|result| result);
        return result.map_err(|error| failed(format!("{program}, which {} names, failed: {error}", path.display())));
    }
    let Some((_, entry)) = config.auths.into_iter().find(|(key, _)| host(key) == registry) else { return Ok(None) };
    if !entry.identitytoken.is_empty() {
        return Ok(Some(Login::RefreshToken(entry.identitytoken)));
    }
    if entry.auth.is_empty() {
        let Entry { username, password, .. } = entry;
        return Ok((!username.is_empty()).then_some(Login::Password { username, password }));
    }
    let pair = STANDARD.decode(&entry.auth).ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let (username, password) = pair
        .split_once(':')
        .ok_or_else(|| failed(format!("its field auth in {} is not USER:PASSWORD in Base64", path.display())))?;
    Ok(Some(Login::Password { username: username.to_owned(), password: password.to_owned() }))
}

/// Returns the registry of a key in the configuration file, which can be a URL.
fn host(key: &str) -> &str {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
    match rest.split('/').next().unwrap_or(rest) {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB,
        host => host,
    }
}

async fn run_helper(program: &str, key: &str) -> io::Result<Option<Login>> {
    let mut command = Command::new(program);
    let mut child = command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(key.as_bytes()).await?;
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        let is_absent = String::from_utf8_lossy(&output.stdout).contains(HELPER_NOT_FOUND);
        return if is_absent { Ok(None) } else { Err(io::Error::other(output.status.to_string())) };
    }
    let HelperResponse { username, secret } =
        serde_json::from_slice(&output.stdout).map_err(|_| io::Error::other("its output is not valid"))?;
    Ok(match username.as_str() {
        "" => None,
        "<token>" => Some(Login::RefreshToken(secret)),
        _ => Some(Login::Password { username, password: secret }),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn each_registry_gets_only_its_own_credentials() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.json");
        assert!(find(&path, DOCKER_HUB).await.unwrap().is_none());
        let config = json!({
            "auths": {
                DOCKER_HUB_KEY: {"auth": STANDARD.encode("user:a:b")},
                "azure.test": {"identitytoken": "refresh"},
                "broken.test": {"auth": "secret!"},
            },
            "credHelpers": {"helped.test": "windlass-absent"},
        });
        std::fs::write(&path, config.to_string()).unwrap();
        let password = Login::Password { username: "user".to_owned(), password: "a:b".to_owned() };
        assert!(find(&path, DOCKER_HUB).await.unwrap() == Some(password));
        assert!(find(&path, "azure.test").await.unwrap() == Some(Login::RefreshToken("refresh".to_owned())));
        assert!(find(&path, "azure.test:5000").await.unwrap().is_none());
        assert!(!find(&path, "broken.test").await.err().unwrap().to_string().contains("secret"));
        let error = find(&path, "helped.test").await.err().unwrap().to_string();
        assert!(error.contains("docker-credential-windlass-absent"), "{error}");
    }
}
