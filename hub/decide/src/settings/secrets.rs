//! The fields of repository and cluster Secrets that Windlass implements. Warnings name fields and never quote their values.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_formats::json;
use windlass_model::{manifest, repository_settings::IDENTITY_FIELDS, resource::SECRET_TYPE_LABEL};

use super::{GO_BOOLEANS, SettingWarning, alternatives, closest, entries, is_templated, shorten};

/// A field, and the values that have an effect. An empty list allows any value.
type Field = (&'static str, &'static [&'static str]);

/// The fields of a repository Secret that the hub reads.
pub(super) const REPOSITORY_FIELDS: &[Field] = &[
    ("azureActiveDirectoryEndpoint", &[]),
    ("azureServicePrincipalClientId", &[]),
    ("azureServicePrincipalClientSecret", &[]),
    ("azureServicePrincipalTenantId", &[]),
    ("bearerToken", &[]),
    ("enableLfs", GO_BOOLEANS),
    ("enableOCI", GO_BOOLEANS),
    ("gcpServiceAccountKey", &[]),
    ("githubAppEnterpriseBaseUrl", &[]),
    ("githubAppID", &[]),
    ("githubAppInstallationID", &[]),
    ("githubAppPrivateKey", &[]),
    ("insecure", GO_BOOLEANS),
    ("insecureIgnoreHostKey", GO_BOOLEANS),
    ("insecureOCIForceHttp", GO_BOOLEANS),
    ("name", &[]),
    ("noProxy", &[]),
    ("passCredentials", GO_BOOLEANS),
    ("password", &[]),
    ("project", &[]),
    ("proxy", &[]),
    ("sshKnownHosts", &[]),
    ("sshPrivateKey", &[]),
    ("tlsClientCertData", &[]),
    ("tlsClientCertKey", &[]),
    ("type", &["git", "helm", "oci"]),
    ("url", &[]),
    ("useAwsIdentity", GO_BOOLEANS),
    ("useAzureWorkloadIdentity", GO_BOOLEANS),
    ("useGcpIdentity", GO_BOOLEANS),
    ("username", &[]),
];
/// The fields that `ClusterSecret::read` reads.
const CLUSTER_FIELDS: &[Field] =
    &[("clusterResources", &["true", "false"]), ("name", &[]), ("namespaces", &[]), ("project", &[]), ("server", &[])];
/// Unsupported fields of cluster Secrets, and what applies instead. This list only adds advice to a warning.
const CLUSTER_ADVICE: [(&str, &str); 1] = [("config", "the agent connects to its cluster with its own credentials")];

/// Returns whether a Secret sets one of [`IDENTITY_FIELDS`] to anything but false. Only administrators may write one.
#[must_use]
pub fn uses_hub_identity(secret: &Value) -> bool {
    let is_set = |value: &str| !matches!(value.trim(), "" | "0" | "f" | "F" | "false" | "False" | "FALSE");
    IDENTITY_FIELDS.into_iter().any(|field| {
        is_set(json::text(secret, &["stringData", field]))
            || json::at(secret, &["data", field]).is_some_and(|value| is_set(&decode(value)))
    })
}

/// Returns the field that holds the URL of a repository or cluster Secret, or `None` for any other Secret.
pub(super) fn address_field(secret: &Value) -> Option<&'static str> {
    match manifest::label(secret, SECRET_TYPE_LABEL)? {
        "repository" | "repo-creds" => Some("url"),
        "cluster" => Some("server"),
        _ => None,
    }
}

/// Returns a warning if a repository or cluster Secret has no URL, since the hub then skips it.
pub(super) fn missing_address(secret: &Value) -> Option<String> {
    let field = address_field(secret)?;
    is_missing(secret, field).then(|| format!("the Secret has no effect: the field {field} is missing"))
}

fn is_missing(secret: &Value, field: &str) -> bool {
    ["stringData", "data"].iter().all(|section| json::text(secret, &[section, field]).is_empty())
}

/// Returns the warnings about the fields of a repository or cluster Secret.
pub(super) fn check(secret: &Value) -> Vec<SettingWarning> {
    let (noun, fields, advice) = match manifest::label(secret, SECRET_TYPE_LABEL) {
        Some("repository" | "repo-creds") => ("repository", REPOSITORY_FIELDS, &[][..]),
        Some("cluster") => ("cluster", CLUSTER_FIELDS, &CLUSTER_ADVICE[..]),
        _ => return Vec::new(),
    };
    let plain = entries(secret, &["stringData"])
        .map(|(name, value)| ("stringData", name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    let encoded = entries(secret, &["data"]).filter(|(name, _)| json::at(secret, &["stringData", name]).is_none());
    let mut warnings = Vec::new();
    for (section, name, value) in plain.chain(encoded.map(|(name, value)| ("data", name, decode(value)))) {
        let (subject, value) = (format!("field {} of a {noun} Secret", shorten(name)), value.trim());
        let warning = |problem: String| SettingWarning::unsupported(&[section, name], format!("{subject} {problem}"));
        match fields.iter().find(|(known, _)| known == name) {
            Some(("sshKnownHosts", _)) if !value.is_empty() && is_missing(secret, "sshPrivateKey") => {
                warnings.push(warning("has no effect without sshPrivateKey in the same Secret".to_owned()));
            }
            Some((_, values)) if values.is_empty() || value.is_empty() || values.contains(&value) => {}
            Some(_) if is_templated(value) => {}
            Some((_, values)) => {
                warnings.push(warning(format!("has no effect: the value must be {}", alternatives(values))));
            }
            None if name == "config" && serde_json::from_str(value).is_ok_and(|config| is_unset(&config)) => {}
            // Argo CD's clients write every flag.
            None if value.is_empty() || value == "false" => {}
            None if noun == "cluster" && name == "shard" => {
                let unneeded = warning("has no effect and is not needed: each cluster has its own agent".to_owned());
                warnings.push(SettingWarning { kind: super::WarningKind::Unnecessary, ..unneeded });
            }
            None => {
                let advice = advice.iter().find(|(field, _)| field == name).map(|(_, advice)| format!(": {advice}"));
                let problem = format!("is not supported and has no effect{}", advice.unwrap_or_default());
                warnings.push(warning(problem).suggesting(closest(name, fields.iter().map(|(known, _)| *known))));
            }
        }
    }
    warnings
}

/// Decodes a value of `data`. A value that is not base64 is returned as it is.
#[must_use]
pub fn decode(value: &Value) -> String {
    let text = value.as_str().unwrap_or_default();
    STANDARD.decode(text).map_or_else(|_| text.to_owned(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns whether a JSON value contains only Go's zero values, which Argo CD's clients write for fields that are not set.
#[must_use]
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
    }
}
