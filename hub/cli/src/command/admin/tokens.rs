//! Carries the API tokens and project role tokens of an Argo CD export over to the hub.
//!
//! The hub accepts a token of Argo CD only if it is signed with the exported key and the export lists its ID. It revokes the
//! imported tokens that a later export no longer lists.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::{json, percent, time::Millis};
use windlass_model::resource::Kind;

use crate::client::{self, Client};

const KEY: &str = "server.secretkey";

/// The tokens that an Argo CD export lists.
#[derive(Default)]
pub(crate) struct ArgoTokens {
    signing_key: Vec<u8>,
    /// The tokens of each holder by ID, in the format of the hub's API.
    listed: BTreeMap<TokenHolder, BTreeMap<String, Value>>,
    /// The accounts whose tokens the export does not list in a readable form. Their tokens are left as they are.
    unreadable: BTreeSet<String>,
    /// Whether the export lacks `argocd-secret`, so that the tokens of all accounts are left as they are.
    omits_accounts: bool,
    /// One message for each group of tokens that cannot be carried over.
    pub(crate) notes: Vec<String>,
}

/// The outcome of importing tokens.
#[derive(Default)]
pub(crate) struct ImportedTokens {
    /// The number of earlier imported tokens that the export no longer lists.
    pub(crate) revoked: usize,
    /// The number of listed tokens that were revoked earlier.
    pub(crate) skipped: usize,
    /// The ID and the holder of each token that a repeated import has not added.
    pub(crate) withheld: Vec<String>,
    /// One message for each account or role that failed.
    pub(crate) failures: Vec<String>,
}

/// The options of one import of tokens.
#[derive(Clone, Copy)]
pub(crate) struct TokenImport {
    /// Whether no token is added.
    pub(crate) is_repeated: bool,
    pub(crate) is_dry: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TokenHolder {
    Account(String),
    Role { project: String, role: String },
}

impl ArgoTokens {
    /// Collects the tokens from `argocd-secret` and the AppProjects, which must still have their status.
    pub(crate) fn of(objects: &[Value]) -> Self {
        let mut tokens = Self::default();
        for object in objects {
            match (json::text(object, &["kind"]), json::text(object, &["metadata", "name"])) {
                ("Secret", "argocd-secret") => tokens.add_accounts(&secret_data(object)),
                ("AppProject", project) => tokens.add_roles(project, object),
                _ => {}
            }
        }
        if tokens.signing_key.is_empty() && tokens.count() > 0 {
            let count = tokens.count();
            tokens.notes.push(format!(
                "{count} token(s) cannot be imported, because the export has no {KEY} in argocd-secret: create new \
                 tokens, unless an earlier import has stored that key"
            ));
            tokens.listed.clear();
        }
        tokens
    }

    /// Collects the tokens of AppProjects from an export without `argocd-secret`. `signing_key` was imported earlier.
    pub(crate) fn of_roles<'a>(signing_key: Vec<u8>, projects: impl Iterator<Item = &'a Value>) -> Self {
        let mut tokens = Self { signing_key, omits_accounts: true, ..Self::default() };
        projects.for_each(|project| tokens.add_roles(json::text(project, &["metadata", "name"]), project));
        tokens
    }

    /// Returns empty lists for all accounts and the roles of `projects`. Importing them revokes the tokens of `signing_key`.
    pub(crate) fn revoking_all<'a>(signing_key: Vec<u8>, projects: impl Iterator<Item = &'a Value>) -> Self {
        let mut tokens = Self { omits_accounts: false, ..Self::of_roles(signing_key, projects) };
        tokens.listed.values_mut().for_each(BTreeMap::clear);
        tokens
    }

    pub(crate) fn signing_key(&self) -> Option<&[u8]> {
        Some(self.signing_key.as_slice()).filter(|key| !key.is_empty())
    }

    pub(crate) fn count(&self) -> usize {
        self.listed.values().map(BTreeMap::len).sum()
    }

    /// Makes the hub's imported tokens equal to those of the export. The hub's projects are in `namespace`.
    pub(crate) async fn import(mut self, client: &Client, namespace: &str, options: TokenImport) -> ImportedTokens {
        let TokenImport { is_repeated, is_dry } = options;
        let query = if is_dry { "?dryRun=All" } else { "" };
        let mut result = ImportedTokens::default();
        // The export may not mention an account whose last token was revoked.
        match client.get("/apis/windlass.io/v1alpha1/accounts").await {
            _ if self.omits_accounts => {}
            Ok(accounts) => {
                let accounts = accounts.get("items").and_then(Value::as_array).into_iter().flatten();
                for name in accounts.map(|it| json::text(it, &["name"])).filter(|it| !self.unreadable.contains(*it)) {
                    self.listed.entry(TokenHolder::Account(name.to_owned())).or_default();
                }
            }
            Err(error) => result.failures.push(format!("cannot list the accounts to revoke their old tokens: {error}")),
        }
        for (holder, tokens) in &self.listed {
            let (path, name) = match holder {
                TokenHolder::Account(name) => (
                    format!("/apis/windlass.io/v1alpha1/accounts/{}", percent::encode(name)),
                    format!("account {name}"),
                ),
                TokenHolder::Role { project, role } => {
                    let path = client::path(Kind::AppProject, Some(namespace), Some(project));
                    (format!("{path}/roles/{}", percent::encode(role)), format!("role {role} of project {project}"))
                }
            };
            let items: Vec<&Value> = tokens.values().collect();
            let body = json!({"signingKey": STANDARD.encode(&self.signing_key), "items": items, "complete": true, "repeated": is_repeated});
            match client.replace(&format!("{path}/tokens{query}"), &body).await {
                Ok(counts) => {
                    let count =
                        |field: &str| counts.get(field).and_then(Value::as_u64).and_then(|it| usize::try_from(it).ok());
                    result.revoked += count("revoked").unwrap_or_default();
                    result.skipped += count("skipped").unwrap_or_default();
                    let ids = counts.get("withheld").and_then(Value::as_array).into_iter().flatten();
                    result.withheld.extend(ids.filter_map(Value::as_str).map(|id| format!("{id} of {name}")));
                }
                // A dry run has not created the account or role.
                Err(error) if error.is_not_found() && is_dry => {
                    result.withheld.extend(tokens.keys().filter(|_| is_repeated).map(|id| format!("{id} of {name}")));
                }
                // The account or role was removed on the hub.
                Err(error) if error.is_not_found() && (is_repeated || tokens.is_empty()) => {
                    result.skipped += tokens.len()
                }
                Err(error) => result.failures.push(format!("cannot import the tokens of {name}: {error}")),
            }
        }
        result
    }

    fn add_accounts(&mut self, data: &BTreeMap<String, Vec<u8>>) {
        self.signing_key = data.get(KEY).cloned().unwrap_or_default();
        for (key, list) in data.iter().filter(|(_, list)| !list.is_empty()) {
            let Some(prefix) = key.strip_suffix(".tokens") else { continue };
            let Some(name) = prefix.strip_prefix("accounts.").or_else(|| (prefix == "admin").then_some(prefix)) else {
                continue;
            };
            let Ok(list) = serde_json::from_slice::<Option<Vec<Value>>>(list) else {
                self.notes
                    .push(format!("argocd-secret: {key} is not a JSON list: create new tokens for account {name}"));
                self.unreadable.insert(name.to_owned());
                continue;
            };
            // Argo CD rejects the tokens that were issued before the account's password last changed.
            let changed = data.get(&format!("{prefix}.passwordMtime")).and_then(|time| str::from_utf8(time).ok());
            let changed = changed.and_then(Millis::parse_rfc3339).map_or(0, Millis::as_secs);
            for token in list.iter().flatten().filter(|token| seconds(token, "iat") >= changed) {
                self.add(TokenHolder::Account(name.to_owned()), token);
            }
        }
    }

    fn add_roles(&mut self, project: &str, object: &Value) {
        for role in json::at(object, &["spec", "roles"]).and_then(Value::as_array).into_iter().flatten() {
            let name = json::text(role, &["name"]);
            self.listed.entry(TokenHolder::Role { project: project.to_owned(), role: name.to_owned() }).or_default();
            let lists = [role.get("jwtTokens"), json::at(object, &["status", "jwtTokensByRole", name, "items"])];
            for token in lists.into_iter().flatten().filter_map(Value::as_array).flatten() {
                self.add(TokenHolder::Role { project: project.to_owned(), role: name.to_owned() }, token);
            }
        }
    }

    fn add(&mut self, holder: TokenHolder, token: &Value) {
        let (issued_at, expires_at) = (seconds(token, "iat"), Some(seconds(token, "exp")).filter(|end| *end > 0));
        let id = match json::text(token, &["id"]) {
            "" => issued_at.to_string(),
            id => id.to_owned(),
        };
        let item = json!({"id": id, "issuedAt": issued_at, "expiresAt": expires_at});
        self.listed.entry(holder).or_default().insert(id, item);
    }
}

/// Returns the key in an `argocd-secret` with which Argo CD signs tokens.
pub(super) fn signing_key(secret: &Value) -> Option<Vec<u8>> {
    secret_data(secret).remove(KEY).filter(|key| !key.is_empty())
}

/// Keeps the passwords that were changed on the hub after an earlier import of the same `argocd-secret`. Both Secrets then
/// have the same signing key. Before the first import, the hub's passwords are newer too, but must be replaced.
pub(super) fn keep_newer_passwords(imported: &mut Value, live: &Value) {
    let (theirs, ours) = (secret_data(imported), secret_data(live));
    if !theirs.contains_key(KEY) || theirs.get(KEY) != ours.get(KEY) {
        return;
    }
    let changed_at = |data: &BTreeMap<String, Vec<u8>>, key: &str| {
        data.get(key).and_then(|time| str::from_utf8(time).ok()).and_then(Millis::parse_rfc3339)
    };
    for time_key in ours.keys() {
        let Some(account) = time_key.strip_suffix(".passwordMtime") else { continue };
        if changed_at(&ours, time_key) <= changed_at(&theirs, time_key) {
            continue;
        }
        for key in [format!("{account}.password"), time_key.clone()] {
            if let Some(value) = ours.get(&key) {
                json::remove(imported, &["stringData", key.as_str()]);
                json::set(imported, &["data", key.as_str()], json!(STANDARD.encode(value)));
            }
        }
    }
}

fn seconds(token: &Value, claim: &str) -> u64 {
    token.get(claim).and_then(Value::as_u64).unwrap_or_default()
}

fn secret_data(secret: &Value) -> BTreeMap<String, Vec<u8>> {
    let texts = |field: &str| {
        let entries = secret.get(field).and_then(Value::as_object).into_iter().flatten();
        entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect::<Vec<_>>()
    };
    let decoded = texts("data").into_iter().filter_map(|(key, text)| Some((key, STANDARD.decode(text).ok()?)));
    decoded.chain(texts("stringData").into_iter().map(|(key, text)| (key, text.into_bytes()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_import_keeps_a_newer_password() {
        let secret = |key: &str, password: &str, day: u8| {
            let time = format!("2026-01-0{day}T00:00:00Z");
            json!({"stringData": {KEY: key, "admin.password": password, "admin.passwordMtime": time}})
        };
        for (key, day, expected) in [("same", 3, "ours"), ("same", 1, "theirs"), ("other", 3, "theirs")] {
            let mut imported = secret("same", "theirs", 2);
            keep_newer_passwords(&mut imported, &secret(key, "ours", day));
            assert_eq!(secret_data(&imported)["admin.password"], expected.as_bytes(), "{key} {day}");
        }
    }

    #[test]
    fn lists_only_the_tokens_that_argo_cd_accepts() {
        let secret = json!({"kind": "Secret", "metadata": {"name": "argocd-secret"}, "data": {KEY: "a2V5"}, "stringData": {
            "accounts.ci.tokens": r#"[{"id": "before-the-password", "iat": 59}, {"id": "new", "iat": 60, "exp": 90}]"#,
            "accounts.ci.passwordMtime": "1970-01-01T00:01:00Z",
            "accounts.idle.tokens": "null",
            "accounts.broken.tokens": "{",
        }});
        let project = json!({"kind": "AppProject", "metadata": {"name": "shop"},
            "spec": {"roles": [{"name": "ci", "jwtTokens": [{"iat": 7}, {"id": "both", "iat": 8}]}]},
            "status": {"jwtTokensByRole": {
                "ci": {"items": [{"id": "both", "iat": 8}, {"id": "status", "iat": 9}]},
                "removed": {"items": [{"id": "orphan", "iat": 9}]},
            }},
        });
        let tokens = ArgoTokens::of(&[secret, project.clone()]);
        let ids: Vec<&String> = tokens.listed.values().flat_map(BTreeMap::keys).collect();
        assert_eq!(ids, ["new", "7", "both", "status"]);
        assert!(matches!(tokens.notes.as_slice(), [note] if note.contains("accounts.broken.tokens")));

        let without_key = ArgoTokens::of(&[project]);
        assert_eq!((without_key.count(), without_key.notes.len()), (0, 1));
    }
}
