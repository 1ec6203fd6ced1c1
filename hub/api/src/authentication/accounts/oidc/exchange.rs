//! Requests to the provider's token endpoint. Only the three tokens are read from a response, so the types of its other
//! fields do not matter.
//!
//! Discovery lists the authentication methods of the provider, but not the one that a client is registered with. The
//! hub therefore tries each plausible method once, until the provider no longer rejects the client.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Request, StatusCode, header};
use openidconnect::core::CoreClientAuthMethod;
use serde_json::Value;
use windlass_formats::{json, percent};

use super::{Frontend, OidcConfig, OidcError, ProviderDiscovery, http::unavailable};

/// The variable in which Azure's workload identity webhook passes the path of the Pod's service account token.
const ASSERTION_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// The maximum length of an OAuth error code in a message.
const CODE_CHARS_MAX: usize = 40;
/// Entra ID's number for [`OidcError::ScopeRequired`].
const SCOPE_REQUIRED: u64 = 90_009;

/// The tokens in a response of the token endpoint.
pub(super) struct IssuedTokens {
    pub(super) id: Option<String>,
    pub(super) access: Option<String>,
    pub(super) refresh: Option<String>,
}

/// A way in which the hub authenticates as the provider's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientMethod {
    /// No credential. PKCE protects the authorization code.
    Public,
    SecretInHeader,
    SecretInBody,
    WorkloadIdentity,
}

/// Returns the methods to try, in order.
fn client_methods(config: &OidcConfig, frontend: Frontend, offers_basic: bool) -> Vec<ClientMethod> {
    use ClientMethod::{Public, SecretInBody, SecretInHeader, WorkloadIdentity};
    let mut methods = match (config.uses_workload_identity, &config.client_secret) {
        _ if config.client_of(frontend) != config.client_id => return vec![Public],
        (false, None) => return vec![Public],
        (true, _) => vec![WorkloadIdentity],
        (false, Some(_)) if offers_basic => vec![SecretInHeader, SecretInBody],
        (false, Some(_)) => vec![SecretInBody],
    };
    if frontend == Frontend::CommandLine {
        // Entra ID treats a client as public or confidential depending on the redirect URL.
        let is_likely_public = config.cli_client_id.is_some() || config.is_entra_id();
        methods.insert(if is_likely_public { 0 } else { methods.len() }, Public);
    }
    methods
}

/// Exchanges a refresh token. The scopes are repeated only on demand, because a provider refuses the request if it has
/// granted fewer.
pub(super) async fn refresh_tokens(
    config: &OidcConfig,
    discovered: &ProviderDiscovery,
    frontend: Frontend,
    token: &str,
) -> Result<IssuedTokens, OidcError> {
    let scope = config.scopes.join(" ");
    let with_scope = [("grant_type", "refresh_token"), ("refresh_token", token), ("scope", scope.as_str())];
    let [without_scope @ .., _] = &with_scope;
    match request_tokens(config, discovered, frontend, without_scope).await {
        Err(OidcError::ScopeRequired) => request_tokens(config, discovered, frontend, &with_scope).await,
        result => result,
    }
}

/// Sends the `grant` parameters to the token endpoint. Errors contain only the OAuth error code, because descriptions
/// and unparsed responses may contain tokens.
pub(super) async fn request_tokens(
    config: &OidcConfig,
    discovered: &ProviderDiscovery,
    frontend: Frontend,
    grant: &[(&str, &str)],
) -> Result<IssuedTokens, OidcError> {
    let unusable = |why: &str| OidcError::Unavailable(format!("the provider's token_endpoint {why}"));
    let url = discovered.metadata.token_endpoint().ok_or_else(|| unusable("is missing"))?.as_str();
    let offered = discovered.metadata.token_endpoint_auth_methods_supported();
    let offers_basic = offered.is_none_or(|methods| methods.contains(&CoreClientAuthMethod::ClientSecretBasic));
    let (mut rejections, mut is_token_unknown) = (Vec::new(), false);
    for method in client_methods(config, frontend, offers_basic) {
        let request = token_request(config, config.client_of(frontend), method, url, grant).await?;
        let response = discovered.http.send(request).await.map_err(|error| unavailable(&error))?;
        let (status, body) = (response.status(), serde_json::from_slice::<Value>(response.body()).unwrap_or_default());
        let code = json::text(&body, &["error"]);
        let code: String = code.chars().filter(char::is_ascii_graphic).take(CODE_CHARS_MAX).collect();
        if status.is_success() && code.is_empty() && body.is_object() {
            let token = |field: &str| Some(json::text(&body, &[field]).to_owned()).filter(|text| !text.is_empty());
            let (id, access, refresh) = (token("id_token"), token("access_token"), token("refresh_token"));
            return Ok(IssuedTokens { id, access, refresh });
        }
        if body.get("error_codes").and_then(Value::as_array).is_some_and(|it| it.contains(&SCOPE_REQUIRED.into())) {
            return Err(OidcError::ScopeRequired);
        }
        let is_refresh = grant.contains(&("grant_type", "refresh_token"));
        is_token_unknown |= is_refresh && status == StatusCode::BAD_REQUEST && code == "invalid_request";
        match code.as_str() {
            "invalid_request" if is_refresh && status.is_server_error() => {
                return Err(unusable(
                    "could not refresh the user; with Dex, either the user was removed upstream, or the scopes of \
                     its connector lack offline_access",
                ));
            }
            "invalid_grant" | "access_denied" => {
                return Err(OidcError::Refused(format!("the identity provider returned {code}")));
            }
            "invalid_client" | "unauthorized_client" | "invalid_request" => rejections.push(code),
            _ if status == StatusCode::UNAUTHORIZED => rejections.push("HTTP 401".to_owned()),
            "" => return Err(unusable(&format!("returned HTTP {} without a JSON object of tokens", status.as_u16()))),
            _ => return Err(unusable(&format!("returned {code}; check requestedScopes in oidc.config"))),
        }
    }
    if is_token_unknown {
        return Err(OidcError::UnknownRefreshToken);
    }
    rejections.dedup();
    Err(unusable(&format!("returned {}; check clientID and clientSecret in oidc.config", rejections.join(" and "))))
}

async fn token_request(
    config: &OidcConfig,
    client: &str,
    method: ClientMethod,
    url: &str,
    grant: &[(&str, &str)],
) -> Result<Request<Vec<u8>>, OidcError> {
    let secret = config.client_secret.as_deref().unwrap_or_default();
    let assertion = if method == ClientMethod::WorkloadIdentity { read_assertion().await? } else { String::new() };
    let mut request = Request::post(url)
        .header(header::ACCEPT, "application/json")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let credentials = match method {
        ClientMethod::Public => vec![("client_id", client)],
        ClientMethod::SecretInBody => vec![("client_id", client), ("client_secret", secret)],
        ClientMethod::WorkloadIdentity => {
            vec![
                ("client_id", client),
                ("client_assertion_type", ASSERTION_TYPE),
                ("client_assertion", assertion.trim()),
            ]
        }
        ClientMethod::SecretInHeader => {
            let pair = format!("{}:{}", percent::encode(client), percent::encode(secret));
            request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
            Vec::new()
        }
    };
    let fields = grant.iter().chain(&credentials).map(|(name, value)| format!("{name}={}", percent::encode(value)));
    request.body(fields.collect::<Vec<_>>().join("&").into_bytes()).map_err(|error| unavailable(&error))
}

/// Reads the Pod's service account token. It is read for each request, because the kubelet replaces it.
async fn read_assertion() -> Result<String, OidcError> {
    let failed = |why: String| super::config::wrong("azure.useWorkloadIdentity", &why);
    let path = std::env::var_os(ASSERTION_FILE).ok_or_else(|| {
        failed(format!("needs {ASSERTION_FILE}: add the label azure.workload.identity/use=true to the hubs' Pods"))
    })?;
    tokio::fs::read_to_string(path).await.map_err(|error| failed(format!("cannot read {ASSERTION_FILE}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::{ClientMethod::*, *};

    #[test]
    fn only_the_cli_falls_back_to_a_public_client() {
        let entra = "issuer: 'https://login.microsoftonline.com/t/v2.0', clientID: a";
        let other = "issuer: 'https://id.example', clientID: a";
        for (base, fields, web, cli) in [
            (other, "", vec![Public], vec![Public]),
            (other, "clientSecret: s", vec![SecretInHeader, SecretInBody], vec![SecretInHeader, SecretInBody, Public]),
            (other, "clientSecret: s, cliClientID: b", vec![SecretInHeader, SecretInBody], vec![Public]),
            (entra, "azure: {useWorkloadIdentity: true}", vec![WorkloadIdentity], vec![Public, WorkloadIdentity]),
        ] {
            let config = OidcConfig::parse(&format!("{{{base}, {fields}}}"), |_| None).unwrap();
            let methods = [Frontend::Web, Frontend::CommandLine].map(|it| client_methods(&config, it, true));
            assert_eq!(methods, [web, cli], "{fields}");
        }
    }
}
