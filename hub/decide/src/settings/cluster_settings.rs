//! The settings of an Argo CD cluster that the hub only stores, to return them to Argo CD's clients.

use serde_json::{Value, json};
use windlass_formats::json;

use crate::settings::decode;

/// The Cluster annotation with the [`public_settings`] that a client has sent. They have no effect, but Terraform and
/// Crossplane compare them.
pub const SETTINGS_ANNOTATION: &str = "windlass.io/argocd-settings";
/// The settings that Argo CD returns (`Cluster.Sanitized`).
pub const PUBLIC_SETTINGS: [&[&str]; 8] = [
    &["config", "awsAuthConfig", "clusterName"],
    &["config", "awsAuthConfig", "profile"],
    &["config", "awsAuthConfig", "roleARN"],
    &["config", "disableCompression"],
    &["config", "proxyUrl"],
    &["config", "tlsClientConfig", "insecure"],
    &["config", "tlsClientConfig", "serverName"],
    &["shard"],
];

/// Returns the `config` and `shard` of a cluster in Argo CD's format, without empty fields and credentials.
#[must_use]
pub fn public_settings(cluster: &Value) -> Value {
    let mut settings = json!({});
    for path in PUBLIC_SETTINGS {
        let is_empty = |value: &Value| [Value::Null, json!(""), json!(false)].contains(value);
        // A proxy's URL can contain a password.
        let has_password =
            |value: &Value| path.ends_with(&["proxyUrl"]) && value.as_str().is_none_or(|url| url.contains('@'));
        if let Some(value) = json::at(cluster, path).filter(|value| !is_empty(value) && !has_password(value)) {
            json::set(&mut settings, path, value.clone());
        }
    }
    settings
}

/// Returns the value of [`SETTINGS_ANNOTATION`] for a cluster Secret, if it has such settings in its `data`.
#[must_use]
pub fn of_secret(secret: &Value) -> Option<String> {
    let field = |name: &str| {
        let text = json::at(secret, &["data", name]).map(decode).unwrap_or_default();
        serde_json::from_str::<Value>(&text).unwrap_or_default()
    };
    let settings = public_settings(&json!({"config": field("config"), "shard": field("shard")}));
    (settings != json!({})).then(|| settings.to_string())
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::*;

    #[test]
    fn the_settings_of_a_secret_omit_its_credentials() {
        let config =
            json!({"bearerToken": "t", "proxyUrl": "http://u:p@proxy", "awsAuthConfig": {"clusterName": "eks"}});
        let secret = json!({"data": {"config": STANDARD.encode(config.to_string()), "shard": STANDARD.encode("1")}});
        let expected = json!({"config": {"awsAuthConfig": {"clusterName": "eks"}}, "shard": 1});
        assert_eq!(of_secret(&secret), Some(expected.to_string()));
    }
}
