//! Sends the signed requests of the S3 client library through the hub's HTTP client.
//!
//! A failed request is repeated here, and never again by the library. The library only resumes a broken download, and
//! repeats a request whose successful response contains an error.

use std::{
    fs,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, future::BoxFuture, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    },
};
use tokio::time::Instant;
use windlass_outgoing::{
    Cause, Client, Connection, Failure, Method, Purpose, Request, Response, TimeLimit, Trust, header,
};

use super::{ATTEMPTS, RETRY_TIME_MAX, S3Error};
use crate::config::S3Settings;

/// The time limit of each uploaded part and each downloaded chunk. A whole transfer has none.
const TIME_LIMIT: TimeLimit = TimeLimit::Progress { window: Duration::from_secs(300), bytes_min: 1 };
/// The maximum size of a response other than a download. A page of a listing has up to 1,000 keys of 1 KiB.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
const SECRET_HEADERS: [&str; 2] = ["authorization", "x-amz-security-token"];

/// The HTTP client for one S3 service.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) client: Client,
    allows_http: bool,
}

impl Transport {
    pub(super) fn new(settings: &S3Settings) -> Result<Self, S3Error> {
        let client = Client::new(Purpose::Operator);
        let mut connection = Connection { is_http1_only: true, ..Connection::default() };
        if let Some(path) = &settings.ca_file {
            let bad =
                |error: String| S3Error::Settings { name: "ca_file", message: format!("{}: {error}", path.display()) };
            let pem = fs::read(path).map_err(|error| bad(error.to_string()))?;
            let pem = String::from_utf8_lossy(&pem).into_owned();
            if pem.contains("BEGIN CERTIFICATE") {
                connection.trust = Trust::Also(pem.into());
            }
            client.check_settings(connection.clone()).map_err(|failure| bad(failure.to_string()))?;
        }
        let allows_http = settings.endpoint.as_deref().is_some_and(|url| url.starts_with("http://"));
        Ok(Self { client: client.with_connection(connection), allows_http })
    }

    async fn send(&self, head: http::request::Parts, body: Bytes) -> Result<HttpResponse, Failure> {
        let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type="));
        let is_download = head.method == Method::GET && !is_listing;
        let request = self.request(&head, body)?;
        let (mut attempts, started) = (ATTEMPTS, Instant::now());
        loop {
            let failure = match Box::pin(self.attempt(request.clone(), is_download, is_listing)).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            if started.elapsed() > RETRY_TIME_MAX || !attempts.wait_after(&failure).await {
                return Err(failure);
            }
        }
    }

    fn request(&self, head: &http::request::Parts, body: Bytes) -> Result<Request, Failure> {
        let mut headers = head.headers.clone();
        if let Some(host) = headers.get_mut(header::HOST) {
            // A redirect to another server drops the sensitive headers.
            host.set_sensitive(true);
        }
        let mut request = Request::parse(head.method.clone(), &head.uri.to_string())?.headers(headers);
        if request.url().scheme() != "https" && !self.allows_http {
            return Err(Failure::new(Cause::Settings, "only backup.s3.endpoint can be an http:// URL"));
        }
        for name in SECRET_HEADERS {
            if let Some(value) = head.headers.get(name).and_then(|value| value.to_str().ok()) {
                request = request.secret(name, value);
            }
        }
        Ok(request.body(body).time(TIME_LIMIT))
    }

    async fn attempt(&self, request: Request, is_download: bool, is_listing: bool) -> Result<HttpResponse, Failure> {
        let received = self.client.send(request).await?.success()?;
        let (status, headers) = (received.status(), received.headers().clone());
        let body = if is_download {
            streamed(received)
        } else {
            let content = received.read(RESPONSE_BYTES_MAX).await?.body;
            if is_listing && is_other_document(&content) {
                return Err(Failure::new(Cause::Malformed, "the response is not a listing; it may be a sign-in page"));
            }
            HttpResponseBody::from(Bytes::from(content))
        };
        let mut response = HttpResponse::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

/// Returns whether the response to a listing is another document, which the library would read as an empty list.
/// Services differ in the rest of the root element's name.
fn is_other_document(content: &[u8]) -> bool {
    let text = String::from_utf8_lossy(content);
    !(text.is_empty() || text.contains("<List") || text.contains("ListBucketResult"))
}

fn streamed(response: Response) -> HttpResponseBody {
    let frames = stream::try_unfold(response, |mut response| async move {
        let chunk = response.chunk().await.map_err(|failure| HttpError::new(HttpErrorKind::Interrupted, failure))?;
        Ok::<_, HttpError>(chunk.map(|chunk| (Frame::data(chunk), response)))
    });
    // The library requires a body that is `Sync`.
    let frames = Mutex::new(frames.boxed());
    HttpResponseBody::new(StreamBody::new(stream::poll_fn(move |context| {
        frames.lock().unwrap_or_else(PoisonError::into_inner).poll_next_unpin(context)
    })))
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Transport {
    // This is the signature that `async_trait` generates.
    fn call<'this, 'future>(&'this self, request: HttpRequest) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'this: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let body = BodyExt::collect(body).await?.to_bytes();
            // The library does not repeat a request after an error of this kind.
            self.send(head, body).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
        })
    }
}
