//! Reads, finds and builds the Secrets of repositories and credential templates.
//!
//! A Secret is found by its label, URL and project. Its name has no meaning, because users and other tools choose
//! their own names.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::json;

use super::fields::{self, LOGIN_METHODS, LOGIN_SERVERS};
use crate::{
    repository_url::{RepositoryUrl, login_of, user_name, without_password},
    resource::SECRET_TYPE_LABEL,
    secrets::MASK,
};

/// The decoded `data` of a Secret.
pub type SecretData = BTreeMap<String, String>;

/// The values of the label `argocd.argoproj.io/secret-type` that configure access to repositories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretType {
    Repository,
    /// Credentials for all repositories below a URL.
    CredentialTemplate,
}

impl SecretType {
    #[must_use]
    pub const fn label_value(self) -> &'static str {
        match self {
            Self::Repository => "repository",
            Self::CredentialTemplate => "repo-creds",
        }
    }

    /// Returns the label selector that lists the Secrets of this type.
    #[must_use]
    pub fn label_selector(self) -> String {
        format!("{SECRET_TYPE_LABEL}={}", self.label_value())
    }

    /// Decodes the Secrets that have this type, and ignores the others.
    #[must_use]
    pub fn entries(self, secrets: &[Value]) -> Vec<RepositoryEntry> {
        let has_type =
            |secret: &&Value| json::text(secret, &["metadata", "labels", SECRET_TYPE_LABEL]) == self.label_value();
        secrets.iter().filter(has_type).map(|secret| RepositoryEntry::decode(self, secret)).collect()
    }

    /// Returns the Secret for a new entry, with a name that none of the `existing` entries has.
    #[must_use]
    pub fn new_secret(self, namespace: &str, data: &SecretData, existing: &[RepositoryEntry]) -> Value {
        let text = |key: &str| data.get(key).map(String::as_str).unwrap_or_default();
        let preferred = self.argo_name(text("url"), text("project"));
        // The hash is short, and a Secret keeps its name when its URL or project is edited.
        let numbered = (1..=existing.len()).map(|number| format!("{preferred}-{number}"));
        let mut names = std::iter::once(preferred.clone()).chain(numbered);
        let name = names.find(|name| existing.iter().all(|entry| entry.secret_name != *name));
        self.secret(namespace, name.as_deref().unwrap_or(&preferred), data)
    }

    /// Returns the name that Argo CD would use: a prefix and the 32-bit FNV-1a hash of the URL and the project.
    fn argo_name(self, url: &str, project: &str) -> String {
        let bytes = url.bytes().chain(project.bytes());
        let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        match self {
            Self::Repository => format!("repo-{hash}"),
            Self::CredentialTemplate => format!("creds-{hash}"),
        }
    }

    fn secret(self, namespace: &str, name: &str, data: &SecretData) -> Value {
        let data: BTreeMap<_, _> = data.iter().map(|(key, value)| (key, STANDARD.encode(value))).collect();
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "data": data,
            "metadata": {
                "name": name, "namespace": namespace, "labels": {SECRET_TYPE_LABEL: self.label_value()},
                "annotations": {"managed-by": "argocd.argoproj.io"},
            },
        })
    }
}

/// A repository or credential template, decoded from its Secret. `Debug` omits the data, which contains credentials.
#[derive(Clone)]
pub struct RepositoryEntry {
    pub secret_type: SecretType,
    pub secret_name: String,
    pub resource_version: String,
    data: SecretData,
}

impl std::fmt::Debug for RepositoryEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RepositoryEntry").field("secret_name", &self.secret_name).finish_non_exhaustive()
    }
}

impl RepositoryEntry {
    #[must_use]
    pub fn decode(secret_type: SecretType, secret: &Value) -> Self {
        let decode = |value: &Value| match value.as_str().unwrap_or_default() {
            // The mask replaces the encoded value.
            MASK => MASK.to_owned(),
            encoded => String::from_utf8_lossy(&STANDARD.decode(encoded).unwrap_or_default()).into_owned(),
        };
        let data = secret.get("data").and_then(Value::as_object).into_iter().flatten();
        Self {
            secret_type,
            secret_name: json::text(secret, &["metadata", "name"]).to_owned(),
            resource_version: json::text(secret, &["metadata", "resourceVersion"]).to_owned(),
            data: data.map(|(key, value)| (key.clone(), decode(value))).collect(),
        }
    }

    /// Returns the entries for a URL in any of its spellings, and in `project` if one is specified. If some of them
    /// have the URL's login or query, returns only those.
    #[must_use]
    pub fn matching<'a>(entries: &'a [Self], url: &str, project: Option<&str>) -> Vec<&'a Self> {
        let is_match = |entry: &&Self| entry.has_url(url) && project.is_none_or(|project| entry.project() == project);
        let has_query = |entry: &Self| RepositoryUrl::new(entry.url()).query() == RepositoryUrl::new(url).query();
        let mut found: Vec<&Self> = entries.iter().filter(is_match).collect();
        let has_login = |entry: &Self| RepositoryUrl::new(entry.url()).is_same_entry(RepositoryUrl::new(url));
        let has_user = |entry: &Self| user_name(entry.url()) == user_name(url);
        for is_closer in [&has_login as &dyn Fn(&Self) -> bool, &has_user, &has_query] {
            if found.iter().any(|entry| is_closer(entry)) {
                found.retain(|entry| is_closer(entry));
            }
        }
        found
    }

    /// Returns the best of the [`matching`](Self::matching) entries: those without a project, and within one project
    /// those with exactly this URL. Several results mean that the request is ambiguous.
    #[must_use]
    pub fn best_matches<'a>(entries: &'a [Self], url: &str, project: Option<&str>) -> Vec<&'a Self> {
        let mut found = Self::matching(entries, url, project);
        if found.iter().any(|entry| entry.project().is_empty()) {
            found.retain(|entry| entry.project().is_empty());
        }
        let first_project = found.first().map(|first| first.project());
        let is_one_project = found.iter().all(|entry| Some(entry.project()) == first_project);
        if is_one_project && found.iter().any(|entry| entry.url() == url) {
            found.retain(|entry| entry.url() == url);
        }
        found
    }

    #[must_use]
    pub fn url(&self) -> &str {
        self.text("url")
    }

    /// Returns the URL without the credentials that it can contain.
    #[must_use]
    pub fn shown_url(&self) -> String {
        without_password(self.url())
    }

    /// Returns whether `url` is a spelling of the entry's URL, with any credentials.
    #[must_use]
    pub fn has_url(&self, url: &str) -> bool {
        RepositoryUrl::new(self.url()).is_same_place(RepositoryUrl::new(url))
    }

    /// Returns the stored credentials that an edit with the fields `given` keeps: those that it does not name, unless it
    /// switches to another way to log in, or changes the server that receives them.
    #[must_use]
    pub fn kept_credentials(&self, given: &SecretData) -> SecretData {
        let is_selected = |method: &[&str]| {
            given.iter().any(|(key, value)| method.contains(&key.as_str()) && fields::selects_login(key, value))
        };
        let has_new_url_password =
            given.get("url").is_some_and(|url| login_of(url).contains(':') && login_of(url) != login_of(self.url()));
        let has_new_login = has_new_url_password || LOGIN_METHODS.into_iter().any(is_selected);
        let is_kept = |key: &str| {
            let is_replaced =
                has_new_login && LOGIN_METHODS.into_iter().any(|method| method.contains(&key) && !is_selected(method));
            let is_redirected = LOGIN_SERVERS.into_iter().any(|(server, credential)| {
                credential == key && given.get(server).is_some_and(|new| new.trim() != self.text(server))
            });
            !given.contains_key(key) && !is_replaced && !is_redirected
        };
        let kept = fields::check_credentials().filter(|key| is_kept(key));
        kept.filter_map(|key| Some((key.to_owned(), self.data.get(key)?.clone()))).collect()
    }

    /// Returns the stored credentials and connection settings that an edit with the fields `given` keeps.
    #[must_use]
    pub fn kept_settings(&self, given: &SecretData) -> SecretData {
        let keys = ["proxy", "noProxy", "enableLfs", "insecure"].into_iter();
        let omitted = keys.filter(|key| !given.contains_key(*key) && !self.text(key).is_empty());
        omitted.map(|key| (key.to_owned(), self.text(key).to_owned())).chain(self.kept_credentials(given)).collect()
    }

    /// Returns the project that may use the entry, or an empty string if every project may.
    #[must_use]
    pub fn project(&self) -> &str {
        self.text("project")
    }

    /// Returns `git`, `helm` or `oci`, as stored. The default is `git`.
    #[must_use]
    pub fn repository_type(&self) -> &str {
        Some(self.text("type")).filter(|text| !text.is_empty()).unwrap_or("git")
    }

    /// Returns a field without surrounding spaces, or an empty string if it is not set.
    #[must_use]
    pub fn text(&self, key: &str) -> &str {
        self.data.get(key).map(|value| value.trim()).unwrap_or_default()
    }

    #[must_use]
    pub fn flag(&self, key: &str) -> bool {
        self.text(key) == "true"
    }

    /// Returns whether the Secret contains a user name, password, token, certificate or key.
    #[must_use]
    pub fn has_credentials(&self) -> bool {
        [
            "username",
            "password",
            "bearerToken",
            "sshPrivateKey",
            "tlsClientCertData",
            "githubAppPrivateKey",
            "gcpServiceAccountKey",
            "azureServicePrincipalClientSecret",
        ]
        .iter()
        .any(|key| !self.text(key).is_empty())
    }

    /// Returns whether the Secret has exactly this data.
    #[must_use]
    pub fn has_data(&self, data: &SecretData) -> bool {
        self.data == *data
    }

    /// Returns the Secret that replaces this entry with `data`. The write fails if the Secret has changed since it
    /// was read.
    #[must_use]
    pub fn replacement(&self, namespace: &str, data: &SecretData) -> Value {
        let mut secret = self.secret_type.secret(namespace, &self.secret_name, data);
        json::set(&mut secret, &["metadata", "resourceVersion"], json!(self.resource_version));
        secret
    }
}
