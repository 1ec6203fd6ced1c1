//! Tests single sign-on against a mock that deviates from the standard in the ways that real providers document.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, Result, ensure};
use axum::{
    Json, Router,
    extract::State,
    response::{IntoResponse as _, Redirect, Response},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, StatusCode, Uri, header};
use reqwest::Url;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use windlass_tests::{Workdir, scenario};

use super::site::SignInFixture;

const ASSERTION: &str = "service-account-token";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quirk {
    /// `expires_in` is a string, and unused claims have the wrong types.
    OddTypes,
    /// A client secret is refused for the CLI's redirect URL, and required for the web UI's.
    PublicRedirect,
    SecretInBodyOnly,
    NoOfflineAccess,
    WorkloadIdentity,
    GroupOverage,
    UserInfoGroups,
    UserInfoOfAnotherUser,
    /// A refresh token needs `prompt=consent`, as the standard says.
    NeedsConsent,
    NoRefreshToken,
    /// As at Google, a refresh token needs `access_type=offline`, and the scope `offline_access` is unknown.
    NeedsAccessType,
    /// As at Dex, only the refresh token of the last sign-in is valid. The groups are the scopes of that sign-in.
    OneRefreshToken,
    /// As at Dex whose connector lacks `offline_access`, every refresh fails with HTTP 500.
    FailingRefresh,
    /// As at Entra ID with a scope of the client's own API, a refresh must name its scopes.
    RefreshNeedsScope,
}

struct Mock {
    url: String,
    key: Ed25519KeyPair,
    quirk: Mutex<Quirk>,
    /// The parameters of the last authorization request.
    authorization: Mutex<BTreeMap<String, String>>,
    /// For each authorization request, whether it showed a consent page.
    consents: Mutex<Vec<bool>>,
}

fn parameters(text: &str) -> BTreeMap<String, String> {
    Url::parse(&format!("x:?{text}")).map(|url| url.query_pairs().into_owned().collect()).unwrap_or_default()
}

async fn respond(State(mock): State<Arc<Mock>>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let (url, quirk) = (&mock.url, *mock.quirk.lock().expect("not poisoned"));
    let mut authorization = mock.authorization.lock().expect("not poisoned");
    let has_access = headers.get(header::AUTHORIZATION).is_some_and(|value| value == "Bearer access");
    let scopes = if quirk == Quirk::NeedsAccessType { json!(["openid"]) } else { json!(["openid", "offline_access"]) };
    let content = match uri.path() {
        "/.well-known/openid-configuration" => json!({
            "issuer": url, "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
            "jwks_uri": format!("{url}/keys"), "response_types_supported": ["code"], "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["EdDSA"], "scopes_supported": scopes,
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
        }),
        "/keys" => {
            json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(mock.key.public_key())}]})
        }
        "/authorize" => {
            *authorization = parameters(uri.query().unwrap_or_default());
            mock.consents.lock().expect("not poisoned").push(authorization.contains_key("prompt"));
            let back = format!("{}?code=c&state={}", authorization["redirect_uri"], authorization["state"]);
            return Redirect::to(&back).into_response();
        }
        "/token" if quirk == Quirk::FailingRefresh && body.contains("grant_type=refresh_token") => {
            return (StatusCode::INTERNAL_SERVER_ERROR, Json(json!({"error": "invalid_request"}))).into_response();
        }
        "/token" if quirk == Quirk::RefreshNeedsScope && body.contains("grant_type=refresh_token") => {
            if parameters(&body).get("scope") != authorization.get("scope") {
                let error = json!({"error": "invalid_request", "error_codes": [90_009]});
                return (StatusCode::BAD_REQUEST, Json(error)).into_response();
            }
            tokens(&mock, Quirk::OddTypes, &authorization)
        }
        "/token" => match token_error(quirk, &authorization, &headers, &parameters(&body)) {
            Some(code) => return (StatusCode::BAD_REQUEST, Json(json!({"error": code}))).into_response(),
            None => tokens(&mock, quirk, &authorization),
        },
        "/info" if has_access => {
            json!({"sub": if quirk == Quirk::UserInfoOfAnotherUser { "bob" } else { "ann" }, "groups": ["ops"]})
        }
        "/graph/me/getMemberGroups" if has_access => json!({"value": ["ops"]}),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    Json(content).into_response()
}

fn token_error(
    quirk: Quirk,
    authorization: &BTreeMap<String, String>,
    headers: &HeaderMap,
    form: &BTreeMap<String, String>,
) -> Option<&'static str> {
    let is_in_body = form.get("client_secret").is_some_and(|secret| secret == "s");
    let has_secret = is_in_body || headers.contains_key(header::AUTHORIZATION);
    let is_accepted = match quirk {
        Quirk::NoOfflineAccess if authorization["scope"].contains("offline_access") => return Some("not_allowed"),
        Quirk::OneRefreshToken if form.get("refresh_token").is_some_and(|it| *it != authorization["nonce"]) => {
            return Some("invalid_request");
        }
        Quirk::PublicRedirect => has_secret != authorization["redirect_uri"].starts_with("http://localhost:"),
        Quirk::SecretInBodyOnly => is_in_body,
        Quirk::WorkloadIdentity => !has_secret && form.get("client_assertion").is_some_and(|text| text == ASSERTION),
        _ => has_secret,
    };
    (!is_accepted).then_some("invalid_client")
}

fn tokens(mock: &Mock, quirk: Quirk, authorization: &BTreeMap<String, String>) -> Value {
    let nonce = &authorization["nonce"];
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut claims =
        json!({"iss": mock.url, "aud": "hub", "sub": "ann", "iat": now, "exp": now + 3600, "nonce": nonce});
    let more = match quirk {
        Quirk::OddTypes => json!({"groups": "ops", "amr": "pwd", "address": "here", "locale": 5, "auth_time": "now"}),
        // The hub refreshes a minute before the ID token expires, and so at every request.
        Quirk::OneRefreshToken => json!({"groups": [authorization["scope"]], "exp": now + 55}),
        Quirk::FailingRefresh | Quirk::RefreshNeedsScope => json!({"groups": ["unrefreshed"], "exp": now + 55}),
        Quirk::GroupOverage => json!({"_claim_names": {"groups": "src1"}}),
        Quirk::UserInfoGroups | Quirk::UserInfoOfAnotherUser => json!({"groups": ["outdated"]}),
        _ => json!({"groups": ["ops"]}),
    };
    json_patch::merge(&mut claims, &more);
    let signed = [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let id_token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(mock.key.sign(signed.as_bytes())));
    let expires_in = if quirk == Quirk::OddTypes { json!("3599") } else { json!(3599) };
    let is_offline = match quirk {
        Quirk::NoRefreshToken => false,
        Quirk::NeedsConsent => authorization.contains_key("prompt"),
        Quirk::NeedsAccessType => authorization.get("access_type").is_some_and(|it| it == "offline"),
        _ => true,
    };
    json!({"access_token": "access", "token_type": "Bearer", "id_token": id_token, "expires_in": expires_in,
        "refresh_token": is_offline.then_some(nonce)})
}

async fn start_mock() -> Result<Arc<Mock>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let mock = Arc::new(Mock {
        url: format!("http://{}", listener.local_addr()?),
        key: Ed25519KeyPair::from_seed_unchecked(&[7; 32]).ok().context("invalid seed")?,
        quirk: Mutex::new(Quirk::OddTypes),
        authorization: Mutex::default(),
        consents: Mutex::default(),
    });
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond).with_state(Arc::clone(&mock))).into_future());
    Ok(mock)
}

#[test]
fn a_consent_page_appears_only_where_it_yields_a_refresh_token() -> Result<()> {
    scenario(async {
        let (mock, mut site) = (start_mock().await?, SignInFixture::start("", &[]).await?);
        for (quirk, expected) in [
            (Quirk::OddTypes, vec![false, false]),
            (Quirk::NeedsConsent, vec![false, true, true]),
            (Quirk::NeedsAccessType, vec![false, false]),
            (Quirk::NoRefreshToken, vec![false, true, false]),
        ] {
            for is_cli in [false, true] {
                *mock.quirk.lock().expect("not poisoned") = quirk;
                // Another name makes the hub forget what it has learned.
                let name = format!("{quirk:?} {is_cli}");
                let config = json!({"name": name, "issuer": mock.url, "clientID": "hub", "clientSecret": "s"});
                site.configure("argocd-cm", &json!({"oidc.config": config.to_string()}))?;
                for _ in 0..2 {
                    if is_cli {
                        site.sign_in_with_cli().await?
                    } else {
                        site.sign_in_with_browser().await?
                    };
                }
                let consents = std::mem::take(&mut *mock.consents.lock().expect("not poisoned"));
                ensure!(consents == expected, "{name}: {consents:?}");
            }
            let has_warned = site.group.log(0)?.contains("keeps access for up to 60 minutes");
            ensure!(has_warned == (quirk == Quirk::NoRefreshToken), "{quirk:?}");
        }
        Ok(())
    })
}

#[test]
fn all_sessions_of_a_user_are_renewed_with_the_only_valid_refresh_token() -> Result<()> {
    scenario(async {
        let (mock, site) = (start_mock().await?, SignInFixture::start("", &[]).await?);
        *mock.quirk.lock().expect("not poisoned") = Quirk::OneRefreshToken;
        let sign_in = async |scope: &str| {
            let config =
                json!({"issuer": mock.url, "clientID": "hub", "clientSecret": "s", "requestedScopes": [scope]});
            site.configure("argocd-cm", &json!({"oidc.config": config.to_string()}))?;
            site.sign_in_with_browser().await
        };
        let is_renewed_by = async |cookie: &str, scope: &str| {
            let session = site.get("/auth/session", cookie).await?;
            ensure!(session["groups"] == json!([format!("openid {scope}")]), "expected {scope}: {session}");
            anyhow::Ok(session)
        };
        let (laptop, desktop) = (sign_in("laptop").await?, sign_in("desktop").await?);
        for cookie in [&laptop, &desktop, &laptop] {
            is_renewed_by(cookie, "desktop").await?;
        }

        // The token outlasts the sign-out of its session.
        let phone = sign_in("phone").await?;
        let session = is_renewed_by(&phone, "phone").await?;
        let sign_out = site.browser.delete(format!("{}/auth/session", site.url)).header(header::COOKIE, &phone);
        let csrf_token = session["csrfToken"].as_str().context("no CSRF token")?;
        sign_out.header("X-CSRF-Token", csrf_token).send().await?.error_for_status()?;
        for cookie in [&laptop, &desktop] {
            is_renewed_by(cookie, "phone").await?;
        }
        ensure!(site.get("/auth/session", &phone).await?["loggedIn"] != true);
        Ok(())
    })
}

#[test]
fn a_refresh_repeats_its_scopes_on_demand_and_a_failure_names_its_cause() -> Result<()> {
    scenario(async {
        let (mock, mut site) = (start_mock().await?, SignInFixture::start("", &[]).await?);
        let scopes = ["openid", "api://hub/access"];
        let config = json!({"issuer": mock.url, "clientID": "hub", "clientSecret": "s", "requestedScopes": scopes});
        site.configure("argocd-cm", &json!({"oidc.config": config.to_string()}))?;
        for (quirk, group) in [(Quirk::RefreshNeedsScope, "ops"), (Quirk::FailingRefresh, "unrefreshed")] {
            *mock.quirk.lock().expect("not poisoned") = quirk;
            let session = site.get("/auth/session", &site.sign_in_with_browser().await?).await?;
            ensure!(session["groups"] == json!([group]), "{quirk:?}: {session}");
        }
        let log = site.group.log(0)?;
        ensure!(log.contains("connector lack offline_access") && log.contains("until its ID token expires"), "{log}");
        Ok(())
    })
}

#[test]
fn users_sign_in_at_providers_that_deviate_from_the_standard() -> Result<()> {
    scenario(async {
        let mock = start_mock().await?;
        let folder = Workdir::new("providers")?;
        let assertion = folder.write("token", ASSERTION)?;
        let site = SignInFixture::start("", &[("AZURE_FEDERATED_TOKEN_FILE", assertion.as_path())]).await?;
        let configure = |quirk: Quirk, fields: &Value| {
            *mock.quirk.lock().expect("not poisoned") = quirk;
            let mut config = json!({"issuer": mock.url, "clientID": "hub", "clientSecret": "s"});
            json_patch::merge(&mut config, fields);
            site.configure("argocd-cm", &json!({"oidc.config": config.to_string()}))
        };
        let graph = json!({"enableUserGroupOverageClaim": true, "graphApiEndpoint": format!("{}/graph", mock.url)});
        let user_info = json!({"enableUserInfoGroups": true, "userInfoPath": "/info"});
        for (quirk, fields) in [
            (Quirk::OddTypes, json!({})),
            (Quirk::PublicRedirect, json!({})),
            (Quirk::PublicRedirect, json!({"cliClientID": "hub"})),
            (Quirk::SecretInBodyOnly, json!({})),
            (Quirk::NoOfflineAccess, json!({"requestedScopes": ["openid", "groups"]})),
            (Quirk::WorkloadIdentity, json!({"clientSecret": null, "azure": {"useWorkloadIdentity": true}})),
            (Quirk::GroupOverage, json!({"azure": graph})),
            (Quirk::UserInfoGroups, user_info.clone()),
        ] {
            configure(quirk, &fields)?;
            let cookie = site.sign_in_with_browser().await.with_context(|| format!("{quirk:?}"))?;
            let session = site.get("/auth/session", &cookie).await?;
            ensure!(session["groups"] == json!(["ops"]), "{quirk:?}: {session}");
            // The CLI differs from the web UI only in how the hub authenticates to the provider.
            if matches!(quirk, Quirk::PublicRedirect | Quirk::WorkloadIdentity) {
                let shown = site.sign_in_with_cli().await.with_context(|| format!("{quirk:?}"))?;
                ensure!(shown.contains("ops"), "{quirk:?}: {shown}");
            }
        }
        for (quirk, fields, expected) in [
            (Quirk::UserInfoOfAnotherUser, user_info, "a different user"),
            (Quirk::NoOfflineAccess, json!({}), "not_allowed; check requestedScopes"),
            (Quirk::SecretInBodyOnly, json!({"clientSecret": "wrong"}), "invalid_client; check clientID"),
        ] {
            configure(quirk, &fields)?;
            let error = site.sign_in_with_browser().await.err().with_context(|| format!("{quirk:?} signed in"))?;
            ensure!(error.to_string().contains(expected), "{quirk:?}: {error}");
        }
        Ok(())
    })
}
