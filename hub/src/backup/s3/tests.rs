//! Runs the table of server behaviours against the S3 client, and tests its retries. All servers are on loopback.

use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering},
};

use axum::{
    Router,
    body::Body,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use futures::{future::join_all, stream};
use http::StatusCode;
use object_store::client::{HttpRequestBody, HttpService as _};
use windlass_outgoing::{Client, Purpose, aws::Source};

use super::*;

const NAME: &str = "20260102-030405.windlass-backup";
/// A size above the limit of responses other than downloads.
const LARGE_BYTES: usize = 17 << 20;

/// A server that responds according to the number of earlier requests and the request.
struct Server {
    url: String,
    requests: Arc<AtomicUsize>,
    keys: tempfile::TempDir,
}

impl Server {
    async fn start(behaviour: fn(usize, Request) -> Response) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&requests);
        let respond =
            move |request: Request| std::future::ready(behaviour(counter.fetch_add(1, Ordering::SeqCst), request));
        let router: Router = Router::new().fallback(respond);
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { url, requests, keys: tempfile::tempdir().unwrap() }
    }

    fn settings(&self) -> S3Settings {
        let key = self.keys.path().join("key");
        fs::write(&key, "key").unwrap();
        S3Settings {
            endpoint: Some(self.url.clone()),
            bucket: "backups".to_owned(),
            access_key_file: Some(key.clone()),
            secret_key_file: Some(key),
            path_style: true,
            ..S3Settings::default()
        }
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn serve(status: u16, headers: &[(&'static str, &str)], body: impl Into<Body>) -> Response {
    let body: Body = body.into();
    let mut response = (StatusCode::from_u16(status).unwrap(), body).into_response();
    for (name, value) in headers {
        response.headers_mut().append(*name, value.parse().unwrap());
    }
    response
}

fn endless() -> Body {
    Body::from_stream(stream::repeat(Bytes::from(vec![b' '; 1 << 16])).map(Ok::<_, io::Error>))
}

async fn upload(server: &Server) -> Result<u64, S3Error> {
    let s3 = S3::open(&server.settings())?;
    let (_, pieces) = mpsc::channel(1);
    Box::pin(s3.put(NAME, pieces, std::future::ready(true))).await
}

/// A server's behaviour, words of the error message, and the number of requests.
type Row = (fn(usize, Request) -> Response, &'static str, usize);

#[tokio::test]
async fn every_behaviour_is_classified_and_retried_by_one_layer() {
    let table: [Row; 10] = [
        (|_, _| serve(302, &[("location", "/in")], ""), "would drop its body", 1),
        (|_, _| serve(301, &[], ""), "backup.s3.region", 1),
        (|_, _| serve(429, &[("retry-after", "90")], ""), "limits the rate", 1),
        (|_, _| serve(503, &[("retry-after", "Fri, 01 Jan 2100 00:00:00 GMT")], ""), "limits the rate", 1),
        (|_, _| serve(503, &[], "<Error><Code>SlowDown</Code></Error>"), "limits the rate", 4),
        (
            |_, _| serve(403, &[], "<Error xmlns=\"s3\"><Code>ExpiredToken</Code></Error>"),
            "rejected the credentials",
            1,
        ),
        (|_, _| serve(500, &[], endless()), "500", 4),
        (|_, _| serve(404, &[], ""), "has no bucket", 1),
        (|_, _| serve(200, &[], ""), "returned an error", 1),
        (|_, _| serve(200, &[], endless()), "larger than", 1),
    ];
    join_all(table.map(|(behaviour, words, requests)| async move {
        let server = Server::start(behaviour).await;
        let message = upload(&server).await.unwrap_err().to_string();
        assert!(message.contains(words), "{words}: {message}");
        assert_eq!(server.requests(), requests, "{message}");
    }))
    .await;
}

#[tokio::test]
async fn a_slow_body_fails() {
    let server = Server::start(|_, _| {
        // From here on, time advances whenever all tasks wait.
        tokio::time::pause();
        serve(200, &[], Body::from_stream(stream::pending::<io::Result<Bytes>>()))
    })
    .await;
    let message = upload(&server).await.unwrap_err().to_string();
    assert!(message.contains("no progress for 300 seconds"), "{message}");
}

#[tokio::test]
async fn a_listing_follows_its_pages_after_a_failure() {
    let server = Server::start(|earlier, request| {
        let content = if request.uri().to_string().contains("continuation-token=next") {
            format!(
                "<Contents><Key>{NAME}</Key><Size>1</Size><LastModified>2026-01-02T03:04:05Z</LastModified></Contents>"
            )
        } else {
            "<NextContinuationToken>next</NextContinuationToken>".to_owned()
        };
        serve(if earlier == 0 { 502 } else { 200 }, &[], format!("<ListBucketResult>{content}</ListBucketResult>"))
    })
    .await;
    let s3 = S3::open(&server.settings()).unwrap();
    assert_eq!(Box::pin(s3.names()).await.unwrap(), [NAME]);
    assert_eq!(server.requests(), 3);
}

#[tokio::test]
async fn a_listing_skips_folders_and_fails_instead_of_ending_early() {
    let server = Server::start(|_, request| {
        assert!(request.uri().to_string().contains("delimiter=%2F"), "{}", request.uri());
        serve(200, &[], "<ListBucketResult><NextContinuationToken>next</NextContinuationToken></ListBucketResult>")
    })
    .await;
    let s3 = S3::open(&server.settings()).unwrap();
    assert!(matches!(Box::pin(s3.names()).await, Err(S3Error::Settings { name: "prefix", .. })));
    assert_eq!(server.requests(), PAGES_MAX);
}

#[tokio::test]
async fn a_web_page_is_not_an_empty_listing() {
    let server = Server::start(|_, _| serve(200, &[], "<html><body><p>Sign in</p></body></html>")).await;
    let s3 = S3::open(&server.settings()).unwrap();
    assert!(matches!(Box::pin(s3.names()).await, Err(S3Error::Rejected { .. })));
}

#[tokio::test]
async fn a_failed_completion_is_a_success_only_if_the_object_exists() {
    fn respond(request: &Request, head_status: u16) -> Response {
        match (request.method().as_str(), request.uri().query().unwrap_or_default().contains("uploadId")) {
            ("HEAD", _) => serve(head_status, &[("content-length", "0")], ""),
            ("POST", false) => serve(200, &[], "<R><UploadId>upload</UploadId></R>"),
            ("PUT", _) => serve(200, &[("etag", "\"part\"")], ""),
            _ => serve(404, &[], "<Error><Code>NoSuchUpload</Code></Error>"),
        }
    }
    let stored = Server::start(|_, request| respond(&request, 200)).await;
    assert_eq!(upload(&stored).await.unwrap(), 0);
    let missing = Server::start(|_, request| respond(&request, 404)).await;
    assert!(upload(&missing).await.unwrap_err().to_string().contains("NoSuchUpload"));
}

#[tokio::test]
async fn a_signed_request_arrives_unchanged_and_a_download_has_no_size_limit() {
    let server = Server::start(|_, request| {
        if request.method() == http::Method::GET {
            return serve(200, &[], vec![7_u8; LARGE_BYTES]);
        }
        let seen = format!("{} {}", request.uri(), request.headers()["authorization"].to_str().unwrap());
        serve(200, &[("seen", seen.as_str()), ("length", request.headers()["content-length"].to_str().unwrap())], "")
    })
    .await;
    let transport = Transport::new(&server.settings()).unwrap();
    let request = |method: &str, body: Vec<u8>| {
        let request = http::Request::builder().method(method).uri(format!("{}/a%2Bb?uploadId=c%2F", server.url));
        request.header("authorization", "AWS4 signed").body(HttpRequestBody::from(body)).unwrap()
    };
    let response = transport.call(request("PUT", vec![7; 100])).await.unwrap();
    assert_eq!(response.headers()["seen"], "/a%2Bb?uploadId=c%2F AWS4 signed");
    assert_eq!(response.headers()["length"], "100");
    let response = transport.call(request("GET", Vec::new())).await.unwrap();
    assert_eq!(response.into_body().bytes().await.unwrap().len(), LARGE_BYTES);

    let secure = Transport::new(&S3Settings::default()).unwrap();
    assert!(secure.call(request("GET", Vec::new())).await.is_err());
    assert_eq!(server.requests(), 2);
}

#[tokio::test]
async fn a_request_to_sts_is_repeated_unless_it_is_refused() {
    const KEY: &str = "<AccessKeyId>id</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>";
    let server = Server::start(|earlier, _| serve([503, 200, 403][earlier.min(2)], &[], KEY)).await;
    let token_file = server.settings().access_key_file.unwrap().display().to_string();
    let sts = Sts { client: Client::new(Purpose::Operator), url: server.url.clone(), session_name: "s" };
    let provider = Provider::new(Source::WebIdentity { token_file, role: "r".to_owned() }, sts);
    assert_eq!(provider.fetch(&|_: &str| None).await.unwrap().id, "id");
    assert_eq!(provider.fetch(&|_: &str| None).await.unwrap_err().kind, FailureKind::Refused);
    assert_eq!(server.requests(), 3);
}
