//! Mocks of AWS on loopback: the instance metadata service, the container credentials endpoint, STS and one S3 bucket.
//!
//! Each identity service issues its own access key. The bucket checks the key and the session token, but no signature.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
};

use anyhow::Result;
use axum::{
    Router,
    extract::{Query, State},
    response::{IntoResponse as _, Response},
    serve::Listener,
};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, Uri};
use serde_json::json;
use tokio::net::TcpListener;
use windlass_transport::{
    endpoint::{PeerAdmission, ServerTls},
    https::{ApiStream, HttpsLimits, HttpsListener},
    identity::{Identity, KeyMaterial, TrustBundle},
};

/// The token that STS and the container endpoint require.
pub(super) const IDENTITY_TOKEN: &str = "identity-token-of-the-tests";
pub(super) const SECRET_KEY: &str = "temporary-secret-of-the-tests";
pub(super) const SESSION_TOKEN: &str = "session-token-of-the-tests";
const EXPIRY: &str = "2100-01-01T00:00:00Z";

/// The behaviour of the mocks, and what they have received.
#[derive(Default)]
pub(super) struct MockState {
    /// The only access key ID that the bucket accepts. The identity services refuse to issue any other.
    pub(super) access_key: &'static str,
    /// Whether the bucket rejects checksums. Otherwise it requires them, as with Object Lock.
    rejects_checksums: bool,
    /// The identity services that were contacted.
    pub(super) contacted: BTreeSet<&'static str>,
    objects: BTreeMap<String, Bytes>,
}

impl MockState {
    pub(super) fn new(access_key: &'static str, rejects_checksums: bool) -> Self {
        Self { access_key, rejects_checksums, ..Self::default() }
    }
}

pub(super) struct AwsMock {
    /// The HTTP URL of all services but STS.
    pub(super) url: String,
    pub(super) sts_url: String,
    /// The PEM root certificate that verifies STS.
    pub(super) root: String,
    state: Arc<Mutex<MockState>>,
}

impl AwsMock {
    pub(super) async fn start() -> Result<Self> {
        windlass_transport::install_crypto_provider();
        let (pem, any) = (crate::charts::certified()?, SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let identity = Identity::new(&pem.certificate, KeyMaterial::from_pem(&pem.key)?)?;
        let tls = ServerTls::new(identity, TrustBundle::from_pem(&pem.root)?, PeerAdmission::Enrolment)?;
        let (plain, secure) = (TcpListener::bind(any).await?, HttpsListener::bind(any, &tls, HttpsLimits::default())?);
        let (url, sts_url) = (format!("http://{}", plain.local_addr()?), format!("https://{}", secure.local_address()));
        let state = Arc::default();
        let router = Router::new().fallback(respond).with_state(Arc::clone(&state));
        tokio::spawn(axum::serve(plain, router.clone()).into_future());
        tokio::spawn(axum::serve(SecureListener(secure), router).into_future());
        Ok(Self { url, sts_url, root: pem.root, state })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().unwrap()
    }
}

struct SecureListener(HttpsListener);

impl Listener for SecureListener {
    type Io = ApiStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (ApiStream, SocketAddr) {
        self.0.accept().await.unwrap()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.local_address())
    }
}

async fn respond(
    State(state): State<Arc<Mutex<MockState>>>,
    Query(query): Query<BTreeMap<String, String>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    body: Bytes,
) -> Response {
    let mut state = state.lock().unwrap();
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let credentials = |key: &str| {
        json!({"AccessKeyId": key, "SecretAccessKey": SECRET_KEY, "Token": SESSION_TOKEN, "Expiration": EXPIRY})
            .to_string()
    };
    let has_session = header("x-aws-ec2-metadata-token") == "session";
    let (service, is_authorized, response) = match uri.path() {
        "/latest/api/token" => {
            let is_valid = method == Method::PUT && !header("x-aws-ec2-metadata-token-ttl-seconds").is_empty();
            ("instance", is_valid, "session".to_owned())
        }
        "/latest/meta-data/iam/security-credentials/" => ("instance", has_session, "hub".to_owned()),
        "/latest/meta-data/iam/security-credentials/hub" => ("instance", has_session, credentials("instance")),
        "/v1/credentials" => ("container", header("authorization") == IDENTITY_TOKEN, credentials("container")),
        "/" => {
            let response = format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>\
                 web-identity</AccessKeyId><SecretAccessKey>{SECRET_KEY}</SecretAccessKey><SessionToken>{SESSION_TOKEN}\
                 </SessionToken><Expiration>{EXPIRY}</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
                 </AssumeRoleWithWebIdentityResponse>"
            );
            (
                "web-identity",
                windlass_formats::percent::decode(&String::from_utf8_lossy(&body))
                    .ends_with(&format!("&WebIdentityToken={IDENTITY_TOKEN}")),
                response,
            )
        }
        _ if !header("authorization").contains(&format!("Credential={}/", state.access_key))
            || header("x-amz-security-token") != SESSION_TOKEN =>
        {
            return error(StatusCode::FORBIDDEN, "InvalidAccessKeyId");
        }
        path => return bucket(&mut state, (&method, path), &query, !header("x-amz-checksum-sha256").is_empty(), body),
    };
    state.contacted.insert(service);
    if is_authorized && state.access_key == service {
        response.into_response()
    } else {
        error(StatusCode::FORBIDDEN, "AccessDenied")
    }
}

/// Handles the requests of an upload with one part, a download and a listing, which is always empty.
fn bucket(
    state: &mut MockState,
    (method, path): (&Method, &str),
    query: &BTreeMap<String, String>,
    has_checksum: bool,
    body: Bytes,
) -> Response {
    match *method {
        Method::POST if query.contains_key("uploads") => "<R><UploadId>upload</UploadId></R>".into_response(),
        Method::POST => "<R><ETag>\"object\"</ETag></R>".into_response(),
        Method::PUT if has_checksum == state.rejects_checksums => error(StatusCode::BAD_REQUEST, "InvalidRequest"),
        Method::PUT => {
            state.objects.insert(path.to_owned(), body);
            [("etag", "\"part\"")].into_response()
        }
        Method::GET if query.contains_key("list-type") => "<ListBucketResult></ListBucketResult>".into_response(),
        Method::GET => match state.objects.get(path) {
            Some(object) => object.clone().into_response(),
            None => error(StatusCode::NOT_FOUND, "NoSuchKey"),
        },
        _ => StatusCode::NO_CONTENT.into_response(),
    }
}

fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code><Message>refused by the mock</Message></Error>")).into_response()
}
