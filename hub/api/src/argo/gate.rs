//! The way from the gateway to the resource API: a request of the gateway, and the requests that it makes of it.

use std::{
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

use axum::{body::Body, extract::Query as Pairs};
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tokio::sync::OnceCell;
use windlass_hub_core::access::Identity;
use windlass_protocol::{
    json, percent,
    resource::{CONTROL_NAMESPACE, Kind},
};

use super::error::ArgoError;
use crate::{
    authentication,
    authorization::ForArgo,
    server::{entry::ApiServer, error::ApiError, response, serve::Remote},
};

/// Cookie in which Argo CD's own pages keep their token.
const COOKIE: &str = "argocd.token";
/// Bytes of a cookie header that is read.
const COOKIE_BYTES_MAX: usize = 16 * 1024;
/// Attempts of a change that others come between.
pub(super) const ATTEMPTS_MAX: usize = 5;
/// Most warnings that are recorded for one request, since each is compared with the others.
const RECORDED_WARNINGS_MAX: usize = 1_000;
const JSON: &str = "application/json";

/// One request of the gateway without its body.
pub(super) struct Gate<'a> {
    pub(super) api: &'a ApiServer,
    pub(super) method: Method,
    pub(super) headers: HeaderMap,
    authorization: Option<HeaderValue>,
    identity: OnceCell<Identity>,
    extensions: Extensions,
    /// The query parameters.
    pub(super) parameters: Vec<(String, String)>,
    /// Warnings about the request itself and about the writes that it has made.
    warnings: Mutex<Vec<String>>,
}

impl<'a> Gate<'a> {
    pub(super) fn new(api: &'a ApiServer, parts: Parts) -> Result<Self, ArgoError> {
        let query = Pairs::<Vec<(String, String)>>::try_from_uri(&parts.uri)
            .map_err(|error| ArgoError::invalid(format!("the query cannot be read: {error}")))?;
        let authorization = parts.headers.get(header::AUTHORIZATION).cloned().or_else(|| cookie(&parts.headers));
        let Parts { method, headers, extensions, .. } = parts;
        let (identity, warnings) = (OnceCell::new(), Mutex::default());
        Ok(Self { api, method, headers, authorization, identity, extensions, parameters: query.0, warnings })
    }

    /// Records a warning for the response.
    pub(super) fn warn(&self, warning: String) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if warnings.len() < RECORDED_WARNINGS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Adds the recorded warnings to the response as `Warning` headers.
    pub(super) fn add_warnings(&self, response: &mut Response<Body>) {
        response::warn(response, &self.warnings.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// A parameter; empty when it is absent.
    pub(super) fn query(&self, name: &str) -> &str {
        let found = self.parameters.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str()).unwrap_or_default()
    }

    /// All values of a parameter.
    pub(super) fn all(&self, name: &str) -> Vec<&str> {
        let values = self.parameters.iter().filter(|(key, value)| key == name && !value.is_empty());
        values.map(|(_, value)| value.as_str()).collect()
    }

    /// A parameter that [`super::routes`] lists as a flag; `None` when it is absent.
    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.query(name).parse().ok()
    }

    /// The namespace of an Application: the control namespace unless it is named.
    pub(super) fn namespace(&self) -> &str {
        or_control(self.query("appNamespace"))
    }

    /// Who asks; counts wrong tokens.
    pub(super) async fn identity(&self) -> Result<&Identity, ArgoError> {
        let identify = || async { self.api.identify(&self.credentials(), &self.method, self.extensions.get()).await };
        Ok(self.identity.get_or_try_init(identify).await?)
    }

    /// Whether the request has a credential at all.
    pub(super) fn has_token(&self) -> bool {
        self.authorization.is_some() || authentication::has_ambient_credential(&self.headers, self.extensions.get())
    }

    /// The headers, with Argo CD's cookie as a bearer token.
    pub(super) fn credentials(&self) -> HeaderMap {
        let mut headers = self.headers.clone();
        headers.extend(self.authorization.clone().map(|value| (header::AUTHORIZATION, value)));
        headers
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.extensions.get::<Remote>().map(|remote| remote.address.ip())
    }

    /// The body as JSON; nothing is an empty object.
    pub(super) async fn body(&self, body: Body) -> Result<Value, ArgoError> {
        let bytes = self.api.read_body(body).await?;
        if bytes.is_empty() {
            return Ok(Value::Object(serde_json::Map::new()));
        }
        let value: Value = serde_json::from_slice(&bytes)
            .map_err(|error| ArgoError::invalid(format!("the body of the request is not JSON: {error}")))?;
        if !value.is_object() || crate::server::body::depth(&value) > crate::server::body::DEPTH_MAX {
            return Err(ArgoError::invalid("the body of the request is not an object"));
        }
        Ok(value)
    }

    /// A request of the resource API by the same client. Boxed: the way back in has no end that a compiler sees.
    pub(super) fn send(
        &self,
        method: Method,
        path: &str,
        media: &'static str,
        body: String,
    ) -> BoxFuture<'_, Result<Response<Body>, ArgoError>> {
        let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, media);
        let request = request.header(header::ACCEPT, JSON).body(Body::from(body));
        Box::pin(async move {
            let request =
                request.map_err(|error| ArgoError::invalid(format!("the request cannot be read: {error}")))?;
            let (mut parts, body) = request.into_parts();
            parts.extensions = self.extensions.clone();
            parts.extensions.insert(self.identity().await?.clone());
            parts.extensions.insert(ForArgo);
            let (answer, _) = self.api.answer(parts, body).await;
            let answer = answer.unwrap_or_else(|error: ApiError| error.response());
            let warnings = answer.extensions().get::<response::Warnings>().map(|warnings| warnings.0.clone());
            warnings.into_iter().flatten().for_each(|warning| self.warn(warning));
            if answer.status().is_success() { Ok(answer) } else { Err(failure(answer).await) }
        })
    }

    async fn value(&self, method: Method, path: &str, media: &'static str, body: String) -> Result<Value, ArgoError> {
        let response = self.send(method, path, media, body).await?;
        read(response).await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, ArgoError> {
        self.value(Method::GET, path, JSON, String::new()).await
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<Value, ArgoError> {
        self.value(Method::POST, path, JSON, body.to_string()).await
    }

    pub(super) async fn put(&self, path: &str, body: &Value) -> Result<Value, ArgoError> {
        self.value(Method::PUT, path, JSON, body.to_string()).await
    }

    pub(super) async fn merge(&self, path: &str, patch: &Value) -> Result<Value, ArgoError> {
        self.value(Method::PATCH, path, "application/merge-patch+json", patch.to_string()).await
    }

    pub(super) async fn json_patch(&self, path: &str, patch: String) -> Result<Value, ArgoError> {
        self.value(Method::PATCH, path, "application/json-patch+json", patch).await
    }

    pub(super) async fn delete(&self, path: &str, options: &Value) -> Result<Value, ArgoError> {
        self.value(Method::DELETE, path, JSON, options.to_string()).await
    }

    /// Reads an object, changes it, and writes it back on exactly what was read.
    pub(super) async fn change(
        &self,
        path: &str,
        change: impl Fn(&mut Value) -> Result<(), ArgoError>,
    ) -> Result<Value, ArgoError> {
        let mut attempt = 1;
        loop {
            let mut object = self.get(path).await?;
            change(&mut object)?;
            match self.put(path, &object).await {
                Err(error) if error.is_conflict() && attempt < ATTEMPTS_MAX => attempt += 1,
                done => return done,
            }
        }
    }
}

pub(super) fn json(value: &Value) -> Response<Body> {
    response::json(StatusCode::OK, value)
}

/// The control namespace, unless there is a name.
pub(super) fn or_control(namespace: &str) -> &str {
    if namespace.is_empty() { CONTROL_NAMESPACE } else { namespace }
}

/// Path of a collection; of all namespaces for an empty one, of the cluster where the kind has none.
pub(super) fn collection(kind: Kind, namespace: &str) -> String {
    let info = kind.info();
    let root =
        if info.group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{}/{}", info.group, info.version) };
    if info.namespaced && !namespace.is_empty() {
        return format!("{root}/namespaces/{}/{}", percent::encode(namespace), info.plural);
    }
    format!("{root}/{}", info.plural)
}

/// Path of an object.
pub(super) fn object(kind: Kind, namespace: &str, name: &str) -> String {
    format!("{}/{}", collection(kind, namespace), percent::encode(name))
}

pub(super) fn items(list: &mut Value) -> Vec<Value> {
    match list.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// A name that must be there.
pub(super) fn name(object: &Value) -> &str {
    json::text(object, &["metadata", "name"])
}

async fn read(response: Response<Body>) -> Result<Value, ArgoError> {
    let unreadable = |message: String| ArgoError::new(super::Code::Internal, message);
    let collected = response.into_body().collect().await;
    let bytes = collected.map_err(|error| unreadable(format!("the answer could not be read: {error}")))?.to_bytes();
    serde_json::from_slice(&bytes).map_err(|error| unreadable(format!("the answer could not be read: {error}")))
}

async fn failure(response: Response<Body>) -> ArgoError {
    let status = response.status();
    match read(response).await {
        Ok(body) => ArgoError::of_status(status, &body),
        Err(_) => ArgoError::of_status(status, &Value::Null),
    }
}

/// The token of Argo CD's cookie as a header; long ones are split over `argocd.token-1` and so on by Argo CD, ours are short.
pub(super) fn cookie(headers: &HeaderMap) -> Option<HeaderValue> {
    if authentication::is_cross_site(headers) {
        return None;
    }
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.filter(|text| text.len() <= COOKIE_BYTES_MAX).flat_map(|text| text.split(';'));
    let token = pairs.find_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='))?;
    HeaderValue::from_str(&format!("Bearer {}", token.trim_matches('"'))).ok()
}
