//! Writes the tokens of an Argo CD export to the hub.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::{json, percent};
use windlass_migrate::tokens::{ArgoTokens, TokenHolder};
use windlass_model::resource::Kind;

use crate::client::{self, Client};

/// The outcome of importing tokens.
#[derive(Default)]
pub(super) struct ImportedTokens {
    /// The number of earlier imported tokens that the export no longer lists.
    pub(super) revoked: usize,
    /// The number of listed tokens that were revoked earlier.
    pub(super) skipped: usize,
    /// The ID and the holder of each token that a repeated import has not added.
    pub(super) withheld: Vec<String>,
    /// One message for each account or role that failed.
    pub(super) failures: Vec<String>,
}

/// The options of one import of tokens.
#[derive(Clone, Copy)]
pub(super) struct TokenImport {
    /// Whether no token is added.
    pub(super) is_repeated: bool,
    pub(super) is_dry: bool,
}

/// Makes the hub's imported tokens equal to those of the export. The hub's projects are in `namespace`.
pub(super) async fn import(
    mut export: ArgoTokens,
    client: &Client,
    namespace: &str,
    options: TokenImport,
) -> ImportedTokens {
    let TokenImport { is_repeated, is_dry } = options;
    let query = if is_dry { "?dryRun=All" } else { "" };
    let mut result = ImportedTokens::default();
    // The export may not mention an account whose last token was revoked.
    match client.get("/apis/windlass.io/v1alpha1/accounts").await {
        _ if export.omits_accounts() => {}
        Ok(accounts) => {
            let accounts = accounts.get("items").and_then(Value::as_array).into_iter().flatten();
            export.add_hub_accounts(accounts.map(|it| json::text(it, &["name"])));
        }
        Err(error) => result.failures.push(format!("cannot list the accounts to revoke their old tokens: {error}")),
    }
    for (holder, tokens) in export.listed() {
        let (path, name) = match holder {
            TokenHolder::Account(name) => {
                (format!("/apis/windlass.io/v1alpha1/accounts/{}", percent::encode(name)), format!("account {name}"))
            }
            TokenHolder::Role { project, role } => {
                let path = client::path(Kind::AppProject, Some(namespace), Some(project));
                (format!("{path}/roles/{}", percent::encode(role)), format!("role {role} of project {project}"))
            }
        };
        let items: Vec<&Value> = tokens.values().collect();
        let body = json!({"signingKey": STANDARD.encode(export.signing_key().unwrap_or_default()), "items": items, "complete": true, "repeated": is_repeated});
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
            Err(error) if error.is_not_found() && (is_repeated || tokens.is_empty()) => result.skipped += tokens.len(),
            Err(error) => result.failures.push(format!("cannot import the tokens of {name}: {error}")),
        }
    }
    result
}
