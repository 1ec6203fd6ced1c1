//! The way to the identity provider and back. What has to be remembered meanwhile is sealed and left with the client, so that any hub
//! can finish what another began, and strangers make no hub store anything.

use std::net::IpAddr;

use axum::body::Body;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderValue, Response, StatusCode, header, request::Parts, uri::Authority};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    accounts::{
        oidc::{Flow, Frontend},
        sessions::{Proven, Purpose},
        settings::Settings,
    },
    browser, refusal,
};
use crate::{
    kubernetes::query::Query,
    server::{entry::ApiServer, error::ApiError, response},
};

/// Time for a password and a second factor.
const FLOW_SECONDS: u64 = 600;
/// It has to fit into a cookie.
const RETURN_URL_BYTES_MAX: usize = 1_024;
/// So has the reason of a failure, for as long as the page may take to load.
const REFUSAL_CHARS_MAX: usize = 500;
const REFUSAL_SECONDS: u64 = 30;
const SEALED_AS: &[u8] = b"single sign-on";

#[derive(Serialize, Deserialize)]
struct Pending {
    flow: Flow,
    until: u64,
    return_url: String,
}

impl ApiServer {
    /// `GET /auth/login`
    pub(super) async fn send_browser(&self, parts: &Parts) -> Result<Response<Body>, ApiError> {
        let query = Query::of(&parts.uri)?;
        let return_url = query.get("return_url").unwrap_or("/");
        if !is_local(return_url) {
            return Err(ApiError::bad_request("return_url must be a path of this hub, such as /applications"));
        }
        let settings = self.sign_in_settings(&self.context.replica.state())?;
        let callback = format!("{}/auth/callback", home(&settings, parts));
        let (url, flow) = settings.provider.clone()?.begin(Frontend::Web, callback).await?;
        let mut response = redirect(&url)?;
        browser::set_cookie(&mut response, browser::FLOW, &self.seal_flow(flow, return_url)?, FLOW_SECONDS);
        Ok(response)
    }

    /// `POST /auth/login` with the `port` that the command line listens on.
    pub(super) async fn send_command_line(&self, question: &Value) -> Result<Response<Body>, ApiError> {
        let port = question.get("port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
        let port = port.ok_or_else(|| ApiError::bad_request("port: give the one that the browser comes back to"))?;
        let provider = self.sign_in_settings(&self.context.replica.state())?.provider.clone()?;
        let (url, flow) =
            provider.begin(Frontend::CommandLine, format!("http://localhost:{port}/auth/callback")).await?;
        let state = flow.state.clone();
        Ok(response::json(StatusCode::OK, &json!({"url": url, "state": state, "flow": self.seal_flow(flow, "")?})))
    }

    /// `GET /auth/callback`
    pub(super) async fn receive_browser(
        &self,
        parts: &Parts,
        address: Option<IpAddr>,
    ) -> Result<Response<Body>, ApiError> {
        let (vault, query) = (self.vault()?, Query::of(&parts.uri)?);
        if let Some(error) = query.get("error") {
            // Anybody can make such a link: it gets no sentence of its own onto our page.
            let code: String = error.chars().take_while(|it| it.is_ascii_lowercase() || *it == '_').take(40).collect();
            return Err(self.turn_away(address, refusal(format!("single sign-on failed: the provider says {code}"))));
        }
        let sealed = browser::cookie(&parts.headers, browser::FLOW).unwrap_or_default();
        let [state, code] = ["state", "code"].map(|name| query.get(name).unwrap_or_default());
        let (proven, return_url) = self.come_back(Frontend::Web, sealed, state, code, address).await?;
        let (session, _) = self.begin_session(proven, address).await?;
        let mut response = redirect(&return_url)?;
        browser::set_ticket(&mut response, vault, &session.short_ticket(Purpose::Cookie, vault.now()))?;
        browser::set_cookie(&mut response, browser::FLOW, "", 0);
        Ok(response)
    }

    /// Who has come back with a code, and where they wanted to go.
    pub(super) async fn come_back(
        &self,
        frontend: Frontend,
        sealed: &str,
        state: &str,
        code: &str,
        address: Option<IpAddr>,
    ) -> Result<(Proven, String), ApiError> {
        self.authenticator.admit(address)?;
        let now = self.vault()?.now();
        let is_ours = |Pending { flow, until, .. }: &Pending| {
            now < *until
                && flow.frontend == frontend
                && blake3::hash(flow.state.as_bytes()) == blake3::hash(state.as_bytes())
        };
        let Some(Pending { flow, return_url, .. }) = self.open_flow(sealed).filter(is_ours) else {
            let message =
                "this sign-in took too long, or began in another browser or at another address: begin again here";
            return Err(self.turn_away(address, refusal(message)));
        };
        let provider = self.sign_in_settings(&self.context.replica.state())?.provider.clone()?;
        let grant = Box::pin(provider.finish(flow, code, now)).await;
        let proven = Proven::by_provider(&provider, grant.map_err(|error| self.turn_away(address, error.into()))?);
        Ok((proven.ok_or_else(|| self.turn_away(address, refusal("the ID token names nobody")))?, return_url))
    }

    fn seal_flow(&self, flow: Flow, return_url: &str) -> Result<String, ApiError> {
        let pending = Pending { flow, until: self.vault()?.now() + FLOW_SECONDS, return_url: return_url.to_owned() };
        let content = serde_json::to_vec(&pending).map_err(|error| ApiError::internal(error.to_string()))?;
        Ok(URL_SAFE_NO_PAD.encode(self.context.sealer.seal(SEALED_AS, &content)?))
    }

    fn open_flow(&self, sealed: &str) -> Option<Pending> {
        serde_json::from_slice(&self.context.sealer.open(SEALED_AS, &URL_SAFE_NO_PAD.decode(sealed).ok()?).ok()?).ok()
    }
}

/// A person in a browser is told of a failure on the page, where they can try again.
pub(super) fn back_to_page(parts: &Parts, error: ApiError) -> Result<Response<Body>, ApiError> {
    let accepted = parts.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if !accepted.is_some_and(|accepted| accepted.contains("text/html")) {
        return Err(error);
    }
    let words: String = error.message.chars().take(REFUSAL_CHARS_MAX).collect();
    let mut response = redirect("/login")?;
    browser::set_cookie(&mut response, browser::REFUSAL, &URL_SAFE_NO_PAD.encode(words), REFUSAL_SECONDS);
    Ok(response)
}

/// What [`back_to_page`] has left with a browser.
pub(super) fn left_refusal(parts: &Parts) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(browser::cookie(&parts.headers, browser::REFUSAL)?).ok()?).ok()
}

/// The hub's address for this browser. Where the settings name none it is the one that was asked: the provider takes only those that
/// are registered with it.
pub(super) fn home(settings: &Settings, parts: &Parts) -> String {
    let host = parts.uri.authority().map(Authority::as_str).or_else(|| parts.headers.get(header::HOST)?.to_str().ok());
    let asked = format!("https://{}", host.unwrap_or_default());
    settings.urls.first().filter(|_| !settings.urls.contains(&asked)).cloned().unwrap_or(asked)
}

/// Browsers read `\` as `/` and skip tabs, so that either could begin another host.
fn is_local(url: &str) -> bool {
    let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    is_plain && url.starts_with('/') && !url.starts_with("//") && url.len() <= RETURN_URL_BYTES_MAX
}

fn redirect(url: &str) -> Result<Response<Body>, ApiError> {
    let location = HeaderValue::from_str(url).map_err(|_| ApiError::internal("the address to go on at is none"))?;
    let mut response = response::plain(StatusCode::SEE_OTHER, "");
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}
