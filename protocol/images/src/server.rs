//! Serves an [`ImageStore`] with the pull requests of the OCI distribution API, with or without TLS.
//!
//! Invariant: no request changes the store, and a request without the credential learns nothing about its content.

use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, Method, Request, Response, StatusCode, header, response::Builder};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncReadExt as _, AsyncSeekExt as _, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use windlass_outgoing::Url;
use windlass_transport::{
    https::SingleCertificate,
    sockets::{accept_tcp, tcp_listener},
};

use crate::{
    ImageStore,
    digest::Digest,
    layout::CHUNK_BYTES,
    mirror::{authorization, origin_path},
};

/// The maximum number of open connections. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 128;
/// The time allowed for a TLS handshake, for a request's header, and between two requests of a connection.
const HEADER_TIME_MAX: Duration = Duration::from_secs(10);
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// The maximum duration of a connection. A runtime resumes an interrupted layer.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(3_600);
const DIGEST_HEADER: &str = "docker-content-digest";

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The socket of the built-in registry.
pub struct RegistryListener {
    socket: TcpListener,
    address: SocketAddr,
}

impl fmt::Debug for RegistryListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryListener({})", self.address)
    }
}

/// The state that all connections share.
struct Endpoint {
    store: ImageStore,
    /// The digest of the expected `Authorization` header. The time to compare digests reveals nothing about the password.
    authorization: Digest,
    tls: Option<SingleCertificate>,
}

impl RegistryListener {
    /// Binds the socket. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Fails if the address is unavailable. The message names the setting.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let bind = || {
            let socket = tcp_listener(address)?;
            Ok(Self { address: socket.local_addr()?, socket })
        };
        bind().map_err(|error: io::Error| {
            let message =
                format!("cannot serve images on {address}/tcp: {error}. Set listen_registry to a free address");
            io::Error::new(error.kind(), message)
        })
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves the store to the clients that have the password, until the caller drops the future.
    pub async fn serve(self, store: ImageStore, password: &str, tls: Option<SingleCertificate>) -> ! {
        tracing::info!(address = %self.address, "serving images");
        let endpoint = Arc::new(Endpoint { store, authorization: Digest::of(authorization(password).as_bytes()), tls });
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                (stream, _) = accept_tcp(&self.socket), if connections.len() < CONNECTIONS_MAX => {
                    connections.spawn(Arc::clone(&endpoint).handle(stream));
                }
            }
        }
    }
}

impl Endpoint {
    async fn handle(self: Arc<Self>, stream: TcpStream) {
        let Some(tls) = self.tls.clone() else { return Box::pin(self.serve_requests(stream)).await };
        match timeout(HEADER_TIME_MAX, Box::pin(tls.accept(stream))).await {
            Ok(Ok(stream)) => Box::pin(self.serve_requests(stream)).await,
            Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake with the registry failed"),
            Err(_) => {}
        }
    }

    async fn serve_requests(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let service = service_fn(move |request| Arc::clone(&self).respond(request));
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIME_MAX)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        if let Ok(Err(error)) = timeout(CONNECTION_TIME_MAX, connection).await {
            tracing::debug!(%error, "a connection to the registry failed");
        }
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> http::Result<Response<Body>> {
        let (request, _) = request.into_parts();
        let offered = request.headers.get(header::AUTHORIZATION).map(|value| Digest::of(value.as_bytes()));
        if offered.as_ref() != Some(&self.authorization) {
            let response = Response::builder()
                .header(header::WWW_AUTHENTICATE, "Basic realm=\"windlass\"")
                .header(header::CONNECTION, "close");
            return refusal(response, StatusCode::UNAUTHORIZED, "UNAUTHORIZED", "see `windlass-agent registry`");
        }
        let response = Response::builder().header("docker-distribution-api-version", "registry/2.0");
        if ![Method::GET, Method::HEAD].contains(&request.method) {
            return refusal(response, StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", "this registry is read-only");
        }
        let path = request.uri.path();
        let parts: Vec<&str> = path.strip_prefix("/v2/").unwrap_or_default().rsplitn(3, '/').collect();
        match parts.as_slice() {
            [reference, "manifests", repository] => {
                self.manifest(response, stored_repositories(repository, request.uri.query()), (*reference).to_owned())
                    .await
            }
            [digest, "blobs", _] => match self.open_blob(digest, &request.headers).await {
                Ok(Some(blob)) => blob.respond(response),
                Ok(None) => refusal(response, StatusCode::NOT_FOUND, "BLOB_UNKNOWN", "the site lacks this layer"),
                Err(error) => failure(response, &error),
            },
            _ if ["/v2", "/v2/"].contains(&path) => response.body(whole(Bytes::from_static(b"{}"))),
            _ => refusal(response, StatusCode::NOT_FOUND, "UNSUPPORTED", "this registry only serves pulls"),
        }
    }

    async fn manifest(
        &self,
        response: Builder,
        repositories: Vec<String>,
        reference: String,
    ) -> http::Result<Response<Body>> {
        let store = self.store.clone();
        let find =
            move || repositories.iter().find_map(|name| store.manifest(name, &reference).transpose()).transpose();
        match tokio::task::spawn_blocking(find).await {
            Ok(Ok(Some(manifest))) => response
                .header(header::CONTENT_TYPE, manifest.media_type)
                .header(header::CONTENT_LENGTH, manifest.bytes.len())
                .header(DIGEST_HEADER, manifest.digest.to_string())
                .body(whole(manifest.bytes)),
            Ok(Ok(None)) => {
                refusal(response, StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", "no export has brought this image")
            }
            Ok(Err(error)) => failure(response, &error),
            Err(error) => failure(response, &error),
        }
    }

    async fn open_blob(&self, digest: &str, headers: &HeaderMap) -> io::Result<Option<OpenBlob>> {
        let Ok(digest) = digest.parse::<Digest>() else { return Ok(None) };
        let mut file = match File::open(self.store.path_of(&digest)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let size = file.metadata().await?.len();
        let range = requested_range(headers, size);
        file.seek(io::SeekFrom::Start(range.map_or(0, |(first, _)| first))).await?;
        Ok(Some(OpenBlob { digest, file, size, range }))
    }
}

/// Returns the repositories of the store that a request can mean. containerd names the original registry in the parameter
/// `ns`. A node with settings for single registries also puts it in the path.
fn stored_repositories(requested: &str, query: Option<&str>) -> Vec<String> {
    let url = Url::parse(&format!("http://registry/?{}", query.unwrap_or_default()));
    let origin = url.iter().flat_map(Url::query_pairs).find(|(key, _)| key == "ns");
    let prefix = origin.map(|(_, origin)| origin_path(&origin) + "/").unwrap_or_default();
    let mut repositories = vec![format!("{prefix}{requested}")];
    repositories.extend(requested.starts_with(&prefix).then(|| requested.to_owned()));
    repositories
}

/// A blob whose file is positioned at the first requested byte.
struct OpenBlob {
    digest: Digest,
    file: File,
    size: u64,
    range: Option<(u64, u64)>,
}

impl OpenBlob {
    fn respond(self, mut response: Builder) -> http::Result<Response<Body>> {
        let length = self.range.map_or(self.size, |(first, last)| last - first + 1);
        if let Some((first, last)) = self.range {
            let range = format!("bytes {first}-{last}/{}", self.size);
            response = response.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, range);
        }
        let chunks = stream::try_unfold(self.file.take(length), |mut file| async move {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let count = file.read_buf(&mut chunk).await?;
            Ok::<_, io::Error>((count > 0).then(|| (Frame::data(Bytes::from(chunk)), file)))
        });
        response
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .header(header::CONTENT_LENGTH, length)
            .header(header::ACCEPT_RANGES, "bytes")
            .header(DIGEST_HEADER, self.digest.to_string())
            .body(StreamBody::new(chunks).boxed_unsync())
    }
}

/// Returns the first and the last byte of a simple range. The whole blob is a valid response to any other range.
fn requested_range(headers: &HeaderMap, size: u64) -> Option<(u64, u64)> {
    let (first, last) = headers.get(header::RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    let (first, end) = (first.parse::<u64>().ok()?, size.checked_sub(1)?);
    let last = if last.is_empty() { end } else { last.parse::<u64>().ok()?.min(end) };
    (first <= last).then_some((first, last))
}

fn whole(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

fn refusal(response: Builder, status: StatusCode, code: &str, message: &str) -> http::Result<Response<Body>> {
    let body = json!({"errors": [{"code": code, "message": message}]}).to_string();
    response.status(status).header(header::CONTENT_TYPE, "application/json").body(whole(body.into()))
}

fn failure(response: Builder, error: &impl fmt::Display) -> http::Result<Response<Body>> {
    tracing::warn!(%error, "the registry cannot read its images");
    refusal(response, StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN", "see the log of windlass-agent")
}
