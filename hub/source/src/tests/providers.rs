//! Tests with a mock that behaves as hosted registries do: pull limits, indexes, and the token services of AWS, Google
//! Cloud and Azure. Every address of those services is replaced by the mock's.

use std::sync::{Arc, Mutex};

use axum::{
    Router,
    extract::State,
    response::{IntoResponse, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, Method, StatusCode, Uri, header};
use serde_json::json;

use super::{
    charts::{chart, hex},
    fixture::{Behaviour, Server, Work, config, start, start_in},
    keys::keygen,
    skip,
    transports::with,
};
use crate::{
    Chart, CloudIdentity, Credentials, IdentityEnvironment, Repository, ServiceAccount, ServicePrincipal, SourceConfig,
    SourceError, Sources,
};

#[derive(Default)]
struct Mock {
    address: String,
    /// The version of the chart that the tag `1.0.0` points to.
    version: Mutex<&'static str>,
    /// The `user:password` that the registry requires, if any.
    login: Mutex<Option<&'static str>>,
    is_limited: Mutex<bool>,
    /// The status of the registry's next response, if it fails.
    next_failure: Mutex<Option<StatusCode>>,
    /// The method and path of each request.
    requests: Mutex<Vec<String>>,
}

impl Mock {
    async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mock = Arc::new(Self { address, version: Mutex::new("1.0.0"), ..Self::default() });
        let router = Router::new().fallback(respond).with_state(Arc::clone(&mock));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        mock
    }

    fn chart(&self, path: &str, name: &str) -> Repository {
        let chart = Chart { name: name.to_owned(), is_plain: true, ..Chart::default() };
        Repository::new(format!("oci://{}/{path}", self.address)).with_chart(chart)
    }

    fn count(&self, start: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|request| request.starts_with(start)).count()
    }

    /// Starts sources whose identities use only this mock. `{}` in a value is the mock's URL.
    fn sources(&self, dir: &std::path::Path, extra: &[(&str, &str)]) -> Sources {
        let file = dir.join("token");
        std::fs::write(&file, "pod-token\n").unwrap();
        let common = [
            ("WINDLASS_IDENTITY_HOSTS", "127.0.0.1"),
            ("AWS_REGION", "eu-west-1"),
            ("AWS_ENDPOINT_URL_STS", "{}/sts"),
            ("AWS_ENDPOINT_URL_ECR", "{}/ecr"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "{}"),
            ("GCE_METADATA_HOST", self.address.as_str()),
            ("AZURE_AUTHORITY_HOST", "{}/"),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_CLIENT_ID", "client"),
            ("AZURE_FEDERATED_TOKEN_FILE", "FILE"),
        ];
        let variables = common.iter().chain(extra).map(|(name, value)| {
            let value = value.replace("{}", &format!("http://{}", self.address));
            ((*name).to_owned(), value.replace("FILE", file.to_str().unwrap()))
        });
        start_in(SourceConfig { identities: IdentityEnvironment::new(variables), ..config(dir) })
    }
}

async fn respond(
    State(mock): State<Arc<Mock>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> Response {
    let request = format!("{method} {}", uri.path());
    mock.requests.lock().unwrap().push(request.clone());
    if !headers.contains_key(header::USER_AGENT) {
        return StatusCode::FORBIDDEN.into_response();
    }
    if let Some(path) = uri.path().strip_prefix("/v2/") {
        return registry(&mock, path, &headers);
    }
    issue(&request, &headers, &body).map_or_else(|| StatusCode::FORBIDDEN.into_response(), IntoResponse::into_response)
}

fn registry(mock: &Mock, path: &str, headers: &HeaderMap) -> Response {
    if *mock.is_limited.lock().unwrap() {
        return (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "3600")]).into_response();
    }
    if let Some(status) = mock.next_failure.lock().unwrap().take() {
        return status.into_response();
    }
    let login = mock.login.lock().unwrap().map(|login| format!("Basic {}", STANDARD.encode(login)));
    if login.is_some_and(|login| headers.get(header::AUTHORIZATION).is_none_or(|given| *given != *login.as_str())) {
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic realm=\"registry\"")]).into_response();
    }
    let digest = |content: &[u8]| format!("sha256:{}", hex(content));
    let version = *mock.version.lock().unwrap();
    let archive = chart(version);
    let layer = json!({"mediaType": "application/vnd.cncf.helm.chart.content.v1.tar+gzip", "digest": digest(&archive)});
    let manifest = json!({"layers": [layer]}).to_string();
    let image = json!({"digest": digest(b"image"), "platform": {"architecture": "amd64"}});
    let index = json!({"manifests": [image, {"digest": digest(manifest.as_bytes())}]}).to_string();
    let content = match path.strip_prefix("team/web/").unwrap_or_default() {
        "tags/list" => json!({"tags": ["1.0.0"]}).to_string().into_bytes(),
        "manifests/1.0.0" => manifest.into_bytes(),
        "manifests/0.9.0" => index.into_bytes(),
        path if path == format!("manifests/{}", digest(manifest.as_bytes())) => manifest.into_bytes(),
        path if path == format!("blobs/{}", digest(&archive)) => archive,
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    ([("docker-content-digest", digest(&content))], content).into_response()
}

/// Returns the response of a token service, or `None` if the request lacks something that the service requires.
fn issue(request: &str, headers: &HeaderMap, body: &str) -> Option<String> {
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap()).unwrap_or_default();
    let has = |field: &str| body.split('&').any(|pair| pair == field);
    let key = json!({"AccessKeyId": "ID", "SecretAccessKey": "key", "Token": "session"}).to_string();
    let has_session = header("x-aws-ec2-metadata-token") == "imds";
    Some(match request {
        "POST /sts" if has("Action=AssumeRoleWithWebIdentity") && has("WebIdentityToken=pod-token") => {
            "<Credentials><AccessKeyId>ID</AccessKeyId><SecretAccessKey>key</SecretAccessKey>\
             <SessionToken>session</SessionToken></Credentials>"
                .to_owned()
        }
        "GET /container" if header("authorization") == "pod-token" => key,
        "PUT /latest/api/token" => "imds".to_owned(),
        "GET /latest/meta-data/iam/security-credentials/" if has_session => "hub\n".to_owned(),
        "GET /latest/meta-data/iam/security-credentials/hub" if has_session => key,
        "POST /ecr"
            if header("authorization").starts_with("AWS4-HMAC-SHA256 Credential=ID/")
                && header("authorization").contains("/eu-west-1/ecr/aws4_request")
                && header("x-amz-security-token") == "session" =>
        {
            json!({"authorizationData": [{"authorizationToken": STANDARD.encode("AWS:ecr")}]}).to_string()
        }
        "GET /computeMetadata/v1/instance/service-accounts/default/token" if header("metadata-flavor") == "Google" => {
            json!({"access_token": "google", "expires_in": 3599}).to_string()
        }
        "POST /tenant/oauth2/v2.0/token"
            if has("client_id=client") && (has("client_assertion=pod-token") || has("client_secret=right")) =>
        {
            let token = if body.contains("scope=499b84ac-") { "devops" } else { "entra" };
            json!({"access_token": token, "expires_in": "3599"}).to_string()
        }
        "POST /google" if body.contains("jwt-bearer&assertion=eyJ") => json!({"access_token": "google"}).to_string(),
        "POST /oauth2/exchange" if has("access_token=entra") => json!({"refresh_token": "acr"}).to_string(),
        _ => return None,
    })
}

#[tokio::test]
async fn a_manifest_is_pulled_only_when_it_has_changed() {
    for (name, path, revision) in [("web", "team", "1.x"), ("", "team/web", "1.0.0")] {
        let (mock, (_dir, sources)) = (Mock::start().await, start());
        let repository = mock.chart(path, name);
        let first = sources.resolve(&repository, revision).await.unwrap();
        assert_eq!(sources.resolve(&repository, revision).await.unwrap(), first);
        assert_eq!(mock.count("GET /v2/team/web/manifests/"), 1);
        *mock.version.lock().unwrap() = "1.0.0+again";
        assert_ne!(sources.resolve(&repository, revision).await.unwrap(), first);
        assert_eq!(mock.count("GET /v2/team/web/manifests/"), 2);
    }
}

#[tokio::test]
async fn other_credentials_get_neither_a_cached_manifest_nor_its_layer() {
    let (mock, (_dir, sources)) = (Mock::start().await, start());
    for token in ["one", "other"] {
        let repository = mock.chart("team/web", "").with_credentials(Credentials::Token(token.to_owned()));
        sources.resolve(&repository, "1.0.0").await.unwrap();
    }
    assert_eq!((mock.count("GET /v2/team/web/manifests/"), mock.count("GET /v2/team/web/blobs/")), (2, 2));
}

#[tokio::test]
async fn a_chart_name_cannot_leave_its_repository() {
    let (mock, (_dir, sources)) = (Mock::start().await, start());
    for name in ["../team/web", "%2e%2e/team/web", ".\t./team/web"] {
        let result = sources.resolve(&mock.chart("other", name), "1.0.0").await;
        assert!(matches!(result, Err(SourceError::Url { .. })), "{name}");
    }
    assert_eq!(mock.count(""), 0);
}

#[tokio::test]
async fn no_request_is_sent_before_the_time_in_retry_after() {
    let (mock, (_dir, sources)) = (Mock::start().await, start());
    let repository = mock.chart("team", "web");
    *mock.is_limited.lock().unwrap() = true;
    let error = sources.resolve(&repository, "1.x").await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("Retry-After"), "{error}");
    *mock.is_limited.lock().unwrap() = false;
    let error = sources.resolve(&repository, "1.0.0").await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("not sent"), "{error}");
    assert_eq!(mock.count(""), 1);
    let other_account = repository.with_credentials(Credentials::Token("t".to_owned()));
    sources.resolve(&other_account, "1.x").await.unwrap();
}

#[tokio::test]
async fn a_chart_is_found_behind_an_index_and_at_its_full_url() {
    let (mock, (_dir, sources)) = (Mock::start().await, start());
    for (path, name, revision) in [("team", "web", "0.9.0"), ("team/web", "", "0.9.0"), ("team/web", "web", "1.0.0")] {
        let repository = mock.chart(path, name);
        let tree = sources.tree(&repository, &sources.resolve(&repository, revision).await.unwrap()).await.unwrap();
        assert!(tree.read("Chart.yaml").unwrap().is_some(), "{path} {name}");
    }
    let mut dependency = mock.chart("team/web", "db");
    dependency.chart.as_mut().unwrap().is_below_url = true;
    assert!(matches!(sources.resolve(&dependency, "1.0.0").await, Err(SourceError::NotFound { .. })));
}

#[tokio::test]
async fn an_outage_does_not_select_the_chart_below_the_url() {
    let (mock, (_dir, sources)) = (Mock::start().await, start());
    let repository = mock.chart("team", "web");
    *mock.next_failure.lock().unwrap() = Some(StatusCode::SERVICE_UNAVAILABLE);
    assert!(matches!(sources.resolve(&repository, "1.x").await, Err(SourceError::Unreachable { .. })));
    assert_eq!(mock.count(""), 1);
    *mock.next_failure.lock().unwrap() = Some(StatusCode::BAD_REQUEST);
    sources.resolve(&repository, "1.x").await.unwrap();
}

#[tokio::test]
async fn a_push_to_a_registry_wakes_each_spelling_of_the_chart() {
    let (mock, (_dir, sources)) = (Mock::start().await, start());
    let bare = Repository { url: format!("{}/team", mock.address), ..mock.chart("team", "web") };
    let mut states = Vec::new();
    for repository in [bare, mock.chart("", "team/web"), mock.chart("team/web", "web"), mock.chart("team", "db")] {
        states.push(sources.subscribe(&repository, "1.x").await);
    }
    assert_eq!(sources.refresh(&format!("oci://{}/team/web", mock.address), None).await, 3);
    drop(states);
}

#[tokio::test]
async fn each_cloud_identity_opens_its_registry_and_is_renewed_when_refused() {
    const KEY: &[(&str, &str)] =
        &[("AWS_ACCESS_KEY_ID", "ID"), ("AWS_SECRET_ACCESS_KEY", "key"), ("AWS_SESSION_TOKEN", "session")];
    const WEB: &[(&str, &str)] = &[("AWS_WEB_IDENTITY_TOKEN_FILE", "FILE"), ("AWS_ROLE_ARN", "role")];
    const POD: &[(&str, &str)] =
        &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "{}/container"), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "FILE")];
    const NONE: &[(&str, &str)] = &[];
    for (identity, variables, login, issuing) in [
        (CloudIdentity::Aws, KEY, "AWS:ecr", "POST /ecr"),
        (CloudIdentity::Aws, WEB, "AWS:ecr", "POST /sts"),
        (CloudIdentity::Aws, POD, "AWS:ecr", "GET /container"),
        (CloudIdentity::Aws, NONE, "AWS:ecr", "PUT /latest"),
        (CloudIdentity::Gcp, NONE, "oauth2accesstoken:google", "GET /computeMetadata"),
        (CloudIdentity::Azure, NONE, "00000000-0000-0000-0000-000000000000:acr", "POST /oauth2/exchange"),
    ] {
        let (mock, dir) = (Mock::start().await, tempfile::tempdir().unwrap());
        let sources = mock.sources(dir.path(), variables);
        let anonymous = mock.chart("team/web", "web");
        let mut repository = anonymous.clone();
        repository.access.identity = Some(identity);
        *mock.login.lock().unwrap() = Some(login);
        for _ in 0..2 {
            assert_eq!(sources.resolve(&repository, "1.0.0").await.unwrap().as_str(), "1.0.0");
        }
        assert_eq!(mock.count(issuing), 1, "{issuing}");
        assert!(matches!(sources.resolve(&anonymous, "1.0.0").await, Err(SourceError::Unauthorized { .. })));
        *mock.login.lock().unwrap() = Some("revoked:now");
        assert!(matches!(sources.resolve(&repository, "1.0.0").await, Err(SourceError::Unauthorized { .. })));
        *mock.login.lock().unwrap() = Some(login);
        sources.resolve(&repository, "1.0.0").await.unwrap();
        assert_eq!(mock.count(issuing), 2, "{issuing}");
    }
}

#[tokio::test]
async fn the_azure_identity_opens_a_git_repository_only_on_an_allowed_host() {
    let (mock, work, dir) = (Mock::start().await, Work::new(), tempfile::tempdir().unwrap());
    let server = Server::start(work.dir.path()).await;
    server.behave(Behaviour::Demand("Bearer devops".to_owned()));
    let mut repository = server.repository();
    repository.access.identity = Some(CloudIdentity::Azure);
    let error = mock
        .sources(dir.path(), &[("WINDLASS_IDENTITY_HOSTS", "other.test")])
        .resolve(&repository, "main")
        .await
        .unwrap_err();
    assert!(error.to_string().contains("WINDLASS_IDENTITY_HOSTS") && mock.count("") == 0, "{error}");
    assert_eq!(mock.sources(dir.path(), &[]).resolve(&repository, "main").await, Ok(work.head()));
}

#[tokio::test]
async fn a_service_account_opens_only_its_own_repository() {
    if !skip::has_program("ssh-keygen") {
        return;
    }
    let (mock, work, (dir, sources)) = (Mock::start().await, Work::new(), start());
    let (server, url) = (Server::start(work.dir.path()).await, format!("http://{}", mock.address));
    let azure = |secret: &str| {
        let [tenant_id, client_id, client_secret, authority] =
            ["tenant", "client", secret, url.as_str()].map(str::to_owned);
        ServiceAccount::Azure(ServicePrincipal { tenant_id, client_id, client_secret, authority })
    };
    let key = keygen(&dir.path().join("key"), "-t rsa -b 2048 -m PEM").unwrap();
    let google = |kind: &str| {
        let key = json!({"type": kind, "client_email": "ci", "private_key": key, "token_uri": format!("{url}/google")});
        ServiceAccount::Google(key.to_string())
    };
    for (right, wrong, authorization) in [
        (azure("right"), azure("wrong"), "Bearer devops".to_owned()),
        (google("service_account"), google("external_account"), format!("Basic {}", STANDARD.encode("ci:google"))),
    ] {
        server.behave(Behaviour::Demand(authorization));
        let [right, wrong] = [right, wrong]
            .map(|account| with(&server.repository(), |access| access.service_account = Some(Arc::new(account))));
        assert_eq!(sources.resolve(&right, "main").await, Ok(work.head()));
        assert!(matches!(sources.resolve(&wrong, "main").await, Err(SourceError::Unauthorized { .. })));
    }
}

#[tokio::test]
async fn a_user_name_in_a_git_url_is_sent_only_if_the_server_asks() {
    let (work, (_dir, sources)) = (Work::new(), start());
    let server = Server::start(work.dir.path()).await;
    let refuse_logins = async |request: axum::extract::Request, next: axum::middleware::Next| {
        if request.headers().contains_key(header::AUTHORIZATION) {
            StatusCode::FORBIDDEN.into_response()
        } else {
            next.run(request).await
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let public = Repository::new(format!("http://ann@{}/repo/.git", listener.local_addr().unwrap()));
    let router = server.router().layer(axum::middleware::from_fn(refuse_logins));
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    assert_eq!(sources.resolve(&public, "main").await, Ok(work.head()));
    server.behave(Behaviour::Demand("Bearer t0ken".to_owned()));
    let private = Repository::new(server.url("repo/.git").replace("http://", "http://t0ken@"));
    assert_eq!(sources.resolve(&private, "main").await, Ok(work.head()));
}
