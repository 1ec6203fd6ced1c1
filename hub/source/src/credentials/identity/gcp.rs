//! Signs in to Google Cloud with the service account of the metadata server, as on GKE and Compute Engine, or with the
//! key of a service account.

use serde_json::Value;
use windlass_formats::json;
use windlass_outgoing::{Client, Failure, Url, gcp, jwt};
use windlass_transport::clock::system_time;

use super::{
    IdentityEnvironment, Issued,
    issuer::{call, field, invalid, lifetime},
    token_request,
};
use crate::Credentials;

/// The user name with which a registry accepts an access token as the password.
const TOKEN_USER: &str = "oauth2accesstoken";

pub(super) async fn registry_login(environment: &IdentityEnvironment) -> Result<Issued, Failure> {
    issued(TOKEN_USER, &gcp::metadata_token(&|name: &str| environment.get(name).map(str::to_owned)).await?)
}

/// Exchanges a service account's key, in Google's JSON format, for a token. Other types of credential files would make
/// the hub read files or its metadata service, so they are refused.
pub(super) async fn key_login(client: &Client, key: &str, server: &Url, is_git: bool) -> Result<Issued, Failure> {
    let key: Value = serde_json::from_str(key).unwrap_or_default();
    if json::text(&key, &["type"]) != "service_account" {
        return Err(invalid("it is not the JSON key of a service account"));
    }
    let email = json::text(&key, &["client_email"]);
    let url = key.get("token_uri").and_then(Value::as_str).unwrap_or("https://oauth2.googleapis.com/token");
    let claims = [("iss", email), ("aud", url), ("scope", "https://www.googleapis.com/auth/cloud-platform")];
    let assertion = jwt::sign(&claims, json::text(&key, &["private_key"]), "its private_key", system_time())?;
    let grant = [("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer")];
    let request = token_request(url, server)?.form(&grant, &[("assertion", assertion.as_str())]);
    issued(if is_git { email } else { TOKEN_USER }, &call(client, "Google's token service", request).await?)
}

fn issued(username: &str, response: &Value) -> Result<Issued, Failure> {
    let password = field(response, "access_token")?;
    Ok((Credentials::Basic { username: username.to_owned(), password }, Some(lifetime(response))))
}
