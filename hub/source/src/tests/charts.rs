//! Tests of Helm repositories on a web server: versions, polling, credentials and invalid responses.

use std::{
    collections::BTreeMap,
    io::Write as _,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};
use http::{StatusCode, header};
use sha2::{Digest as _, Sha256};

use super::fixture::{checked, config, start, start_in, until};
use crate::{Chart, Credentials, Repository, SourceConfig, SourceError, Sources};

/// A web server that serves files and records its requests.
struct Server {
    state: Arc<Files>,
    address: std::net::SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

#[derive(Default)]
struct Files {
    files: Mutex<BTreeMap<String, Answer>>,
    /// The required `Authorization` value, if any. Other requests get a 401 response.
    wanted: Mutex<Option<String>>,
    /// The path, response status and `Authorization` value of each request.
    asked: Mutex<Vec<(String, u16, Option<String>)>>,
}

#[derive(Clone)]
enum Answer {
    Content(Vec<u8>),
    Redirect(String),
}

impl Server {
    async fn start() -> Self {
        let state = Arc::new(Files::default());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().fallback(answer).with_state(Arc::clone(&state));
        let task = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { state, address, task }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    fn put(&self, path: &str, content: impl Into<Vec<u8>>) {
        self.state.files.lock().unwrap().insert(path.to_owned(), Answer::Content(content.into()));
    }

    fn redirect(&self, path: &str, target: String) {
        self.state.files.lock().unwrap().insert(path.to_owned(), Answer::Redirect(target));
    }

    fn demand(&self, authorization: &str) {
        *self.state.wanted.lock().unwrap() = Some(authorization.to_owned());
    }

    /// Returns the statuses of all responses for `path`.
    fn answers(&self, path: &str) -> Vec<u16> {
        let asked = self.state.asked.lock().unwrap();
        asked.iter().filter(|(asked, ..)| asked == path).map(|(_, status, _)| *status).collect()
    }

    fn saw_credentials(&self) -> bool {
        self.state.asked.lock().unwrap().iter().any(|(.., authorization)| authorization.is_some())
    }

    /// Publishes a Helm repository at `/stable` with these versions of the chart `web`. The archives are next to the
    /// index.
    fn publish(&self, versions: &[&str]) {
        let mut index = "apiVersion: v1\nentries:\n  web:\n".to_owned();
        for version in versions {
            let archive = chart(version);
            index.push_str(&entry(version, &format!("web-{version}.tgz"), &archive));
            self.put(&format!("/stable/web-{version}.tgz"), archive);
        }
        self.put("/stable/index.yaml", index);
    }

    fn web(&self) -> Repository {
        web(&self.url("/stable"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn answer(State(state): State<Arc<Files>>, request: Request) -> Response {
    let path = request.uri().to_string();
    let given = |name| request.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
    let authorization = given(header::AUTHORIZATION);
    let is_let_in = state.wanted.lock().unwrap().as_ref().is_none_or(|wanted| authorization.as_ref() == Some(wanted));
    let found = state.files.lock().unwrap().get(&path).cloned();
    let response = match found {
        _ if !is_let_in => StatusCode::UNAUTHORIZED.into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
        Some(Answer::Redirect(target)) => (StatusCode::FOUND, [(header::LOCATION, target)]).into_response(),
        Some(Answer::Content(content)) => {
            let tag = format!("\"{}\"", hex(&content));
            if given(header::IF_NONE_MATCH).as_ref() == Some(&tag) {
                StatusCode::NOT_MODIFIED.into_response()
            } else {
                ([(header::ETAG, tag)], content).into_response()
            }
        }
    };
    state.asked.lock().unwrap().push((path, response.status().as_u16(), authorization));
    response
}

pub(super) fn hex(content: &[u8]) -> String {
    Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        // Write the raw name, because the builder rejects paths that leave the archive.
        header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_cksum();
        builder.append(&header, *content).unwrap();
    }
    builder.into_inner().unwrap().finish().unwrap()
}

pub(super) fn chart(version: &str) -> Vec<u8> {
    let metadata = format!("apiVersion: v2\nname: web\nversion: {version}\n");
    archive(&[("web/Chart.yaml", metadata.as_bytes()), ("web/templates/a.yaml", b"kind: ConfigMap\n")])
}

fn entry(version: &str, url: &str, archive: &[u8]) -> String {
    format!("  - digest: {}\n    name: web\n    urls:\n    - {url}\n    version: {version}\n", hex(archive))
}

fn web(url: &str) -> Repository {
    Repository::new(url).with_chart(Chart { name: "web".to_owned(), ..Chart::default() })
}

async fn read(sources: &Sources, repository: &Repository, revision: &str) -> Result<(String, String), SourceError> {
    let version = sources.resolve(repository, revision).await?;
    let tree = sources.tree(repository, &version).await?;
    let metadata = tree.read("Chart.yaml").unwrap().unwrap();
    Ok((version.to_string(), String::from_utf8_lossy(&metadata).lines().last().unwrap().to_owned()))
}

#[tokio::test]
async fn versions_and_ranges_are_resolved_as_helm_does() {
    let server = Server::start().await;
    server.publish(&["2.0.0-rc.1", "1.2.0", "1.10.0", "1.3.4", "0.9.0"]);
    let (_dir, sources) = start();
    for (revision, expect) in [
        ("1.2.0", "1.2.0"),
        ("v1.2.0", "1.2.0"),
        ("1.3", "1.3.4"),
        ("1.x", "1.10.0"),
        (">=1.2 <1.10", "1.3.4"),
        ("*", "1.10.0"),
        ("", "1.10.0"),
        ("2.0.0-rc.1", "2.0.0-rc.1"),
        (">1.0.0-0", "2.0.0-rc.1"),
    ] {
        let found = read(&sources, &server.web(), revision).await;
        assert_eq!(found, Ok((expect.to_owned(), format!("version: {expect}"))), "{revision:?}");
    }
    let tree = sources.tree(&server.web(), &sources.resolve(&server.web(), "1.2.0").await.unwrap()).await.unwrap();
    let names: Vec<String> = tree.list("").unwrap().unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["Chart.yaml", "templates"], "the chart's directory is the root");
    assert!(tree.object_id("templates").unwrap().is_some() && tree.object_id("absent").unwrap().is_none());
}

#[tokio::test]
async fn the_query_of_a_repository_is_a_credential() {
    let (server, (_dir, sources), archive) = (Server::start().await, start(), chart("1.2.0"));
    let index = format!("apiVersion: v1\nentries:\n  web:\n{}", entry("1.2.0", "web.tgz", &archive));
    server.put("/stable/index.yaml?sig=hunter2", index);
    server.put("/stable/web.tgz?sig=hunter2", archive);
    let signed = web(&server.url("/stable?sig=hunter2"));
    assert_eq!(sources.resolve(&signed, "1.2.0").await.unwrap().as_str(), "1.2.0");
    for other in ["/stable", "/stable?sig=hunter3", "/stable?sig=hunter2#a"] {
        let error = sources.resolve(&web(&server.url(other)), "1.2.0").await.unwrap_err();
        assert!(!format!("{error} {signed:?}").contains("hunter"), "{error}");
    }
}

#[tokio::test]
async fn a_public_index_gives_no_access_to_a_cached_private_archive() {
    let (server, (_dir, sources), archive) = (Server::start().await, start(), chart("1.2.0"));
    let index = format!("apiVersion: v1\nentries:\n  web:\n{}", entry("1.2.0", "web.tgz", &archive));
    server.put("/stable/index.yaml", index.as_str());
    server.put("/stable/index.yaml?sig=hunter2", index);
    server.put("/stable/web.tgz?sig=hunter2", archive);
    let version = sources.resolve(&web(&server.url("/stable?sig=hunter2")), "1.2.0").await.unwrap();
    assert!(sources.resolve(&server.web(), "1.2.0").await.is_err());
    assert!(sources.tree(&server.web(), &version).await.is_err());
}

#[tokio::test]
async fn errors_name_the_missing_chart_or_version() {
    let server = Server::start().await;
    server.publish(&["1.2.0"]);
    let (_dir, sources) = start();
    let other =
        Repository::new(server.url("/stable")).with_chart(Chart { name: "other".to_owned(), ..Chart::default() });
    for (repository, revision, words) in [
        (&server.web(), "2.x", "chart \"web\" of repository"),
        (&server.web(), "9.9.9", "has no version \"9.9.9\""),
        (&server.web(), "main branch", "must be a version or a version range"),
        (&other, "1.2.0", "has no chart \"other\""),
        (&web(&server.url("/elsewhere")), "1.2.0", "does not exist"),
        (&web("ftp://charts.example.com"), "1.2.0", "not ftp://"),
    ] {
        let error = sources.resolve(repository, revision).await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn a_new_version_is_noticed_and_an_index_is_read_once_for_all() {
    let server = Server::start().await;
    server.publish(&["1.2.0"]);
    let (_dir, sources) = start();
    let mut range = sources.subscribe(&server.web(), "1.x").await;
    let mut exact = sources.subscribe(&server.web(), "1.2.0").await;
    let (first, same) = (checked(&mut range).await, checked(&mut exact).await);
    assert_eq!((first.commit.as_ref(), first.error), (same.commit.as_ref(), None));
    assert_eq!(server.answers("/stable/web-1.2.0.tgz"), [200], "the archive is downloaded once");

    let read = server.answers("/stable/index.yaml").len();
    assert_eq!(sources.resolve(&server.web(), "1.x").await.ok(), first.commit);
    let answers = server.answers("/stable/index.yaml").split_off(read);
    assert!(
        answers.contains(&304) && !answers.contains(&200),
        "an index that has not changed is not sent: {answers:?}"
    );

    server.publish(&["1.2.0", "1.3.0"]);
    sources.refresh(&server.url("/stable/"), None).await;
    let state = until(&mut range, |state| state.commit != first.commit).await;
    assert_eq!(state.commit.unwrap().as_str(), "1.3.0");
}

#[tokio::test]
async fn a_republished_version_is_a_new_revision() {
    let server = Server::start().await;
    server.publish(&["1.2.0"]);
    let (_dir, sources) = start();
    let mut state = sources.subscribe(&server.web(), "1.2.0").await;
    let first = checked(&mut state).await.commit.unwrap();
    let content = archive(&[("web/Chart.yaml", b"name: web\nversion: again\n")]);
    server.put("/stable/index.yaml", format!("entries:\n  web:\n{}", entry("1.2.0", "web-1.2.0.tgz", &content)));
    server.put("/stable/web-1.2.0.tgz", content);
    sources.refresh(&server.url("/stable"), None).await;
    let next = until(&mut state, |state| state.commit.as_ref() != Some(&first)).await.commit.unwrap();
    assert_eq!((first.as_str(), next.as_str()), ("1.2.0", "1.2.0"));
    let tree = sources.tree(&server.web(), &next).await.unwrap();
    assert!(String::from_utf8_lossy(&tree.read("Chart.yaml").unwrap().unwrap()).contains("again"));
}

#[tokio::test]
async fn archives_outlive_a_restart_and_an_outage() {
    let server = Server::start().await;
    server.publish(&["1.2.0", "1.3.0"]);
    let dir = tempfile::tempdir().unwrap();
    let sources = start_in(config(dir.path()));
    let version = sources.resolve(&server.web(), "1.2.0").await.unwrap();
    drop(sources);
    let sources = start_in(config(dir.path()));
    assert_eq!(sources.resolve(&server.web(), "1.2.0").await.as_ref(), Ok(&version));
    assert_eq!(server.answers("/stable/web-1.2.0.tgz"), [200], "the archive is cached on disk");
    let repository = server.web();
    drop(server);
    // A rollback must not depend on the server.
    assert_eq!(sources.cached_revision(&repository, "1.2.0").await, Some(version));
    assert_eq!(sources.cached_revision(&repository, "1.3.0").await, None);
    let other = repository.with_credentials(Credentials::Token("t".to_owned()));
    assert_eq!(sources.cached_revision(&other, "1.2.0").await, None, "the server has not accepted these credentials");
}

#[tokio::test]
async fn credentials_go_only_to_the_server_they_belong_to() {
    let (server, other) = (Server::start().await, Server::start().await);
    // `u:p`
    server.demand("Basic dTpw");
    let content = chart("1.2.0");
    other.put("/web.tgz", content.clone());
    server.put("/stable/index.yaml", format!("entries:\n  web:\n{}", entry("1.2.0", &other.url("/web.tgz"), &content)));
    server.put("/stable/web.tgz", content.clone());
    let (_dir, sources) = start();
    let refused = sources.resolve(&server.web(), "1.2.0").await.unwrap_err();
    assert!(matches!(refused, SourceError::Unauthorized { .. }), "{refused}");
    let basic = |password: &str| Credentials::Basic { username: "u".to_owned(), password: password.to_owned() };
    let refused = sources.resolve(&server.web().with_credentials(basic("wrong")), "1.2.0").await.unwrap_err();
    assert!(refused.to_string().contains("refuses the credentials of user \"u\""), "{refused}");

    let own = server.web().with_credentials(basic("p"));
    assert_eq!(read(&sources, &own, "1.2.0").await.unwrap().0, "1.2.0");
    assert!(!other.saw_credentials());
    let embedded = web(&server.url("/stable").replace("http://", "http://u:p@"));
    assert_eq!(read(&sources, &embedded, "1.2.0").await.unwrap().0, "1.2.0");

    other.demand("Basic dTpw");
    let passing = Chart { name: "web".to_owned(), passes_credentials: true, ..Chart::default() };
    let (_dir, sources) = start();
    let refused = sources.resolve(&own, "1.2.0").await.unwrap_err().to_string();
    assert!(refused.contains("web.tgz: the server returned HTTP 401"), "{refused}");
    assert_eq!(read(&sources, &own.clone().with_chart(passing), "1.2.0").await.unwrap().0, "1.2.0");
    assert!(other.saw_credentials());
}

#[tokio::test]
async fn archive_urls_are_resolved_against_the_repository() {
    let server = Server::start().await;
    let content = chart("1.2.0");
    server.put("/a/b/charts/web.tgz", content.clone());
    server.put("/root.tgz", content.clone());
    server.redirect("/a/b/moved.tgz", server.url("/root.tgz"));
    for location in ["charts/web.tgz", "/root.tgz", "moved.tgz", &server.url("/root.tgz")] {
        server.put("/a/b/index.yaml", format!("entries:\n  web:\n{}", entry("1.2.0", location, &content)));
        for url in [server.url("/a/b"), server.url("/a/b/")] {
            let (_dir, sources) = start();
            assert_eq!(read(&sources, &web(&url), "1.2.0").await.unwrap().0, "1.2.0", "{location}");
        }
    }
}

#[tokio::test]
async fn invalid_archives_and_indexes_report_the_cause() {
    let server = Server::start().await;
    let (good, zeros) = (chart("1.2.0"), vec![0; 17 << 20]);
    let mut bomb = GzEncoder::new(Vec::new(), Compression::fast());
    let many: Vec<(String, &[u8])> = (0..8).map(|at| (format!("web/{at}"), &zeros[..15 << 20])).collect();
    let many: Vec<(&str, &[u8])> = many.iter().map(|(path, content)| (path.as_str(), *content)).collect();
    bomb.write_all(&zeros).unwrap();
    for (content, words) in [
        (b"<html>".to_vec(), "cannot be unpacked"),
        (good[..good.len() / 2].to_vec(), "cannot be unpacked"),
        (bomb.finish().unwrap(), "no Chart.yaml"),
        (archive(&[("web/../../a", b"x")]), "../a\" points outside the chart"),
        (archive(&[("Chart.yaml", b"x")]), "\"Chart.yaml\" is outside"),
        (archive(&[("web/values.yaml", b"x")]), "no Chart.yaml"),
        (archive(&[("web/large", &zeros)]), "limits.source_file_bytes"),
        (archive(&many), "unpacked archive is larger than"),
    ] {
        server.put("/stable/index.yaml", format!("entries:\n  web:\n{}", entry("1.2.0", "web.tgz", &content)));
        server.put("/stable/web.tgz", content);
        let (_dir, sources) = start();
        let error = sources.resolve(&server.web(), "1.2.0").await.unwrap_err().to_string();
        assert!(error.contains("chart web 1.2.0") && error.contains(words), "{error}\n{words}");
    }
    server.put("/stable/web.tgz", good);
    let (_dir, sources) = start();
    let stale = sources.resolve(&server.web(), "1.2.0").await.unwrap();
    let warning = sources.warning(&server.web(), &stale).unwrap();
    assert!(warning.contains("but index.yaml of"), "{warning}");
    for (index, words) in [("<html></html>", "index.yaml"), ("entries:\n  web:\n  - version: [", "cannot be read")] {
        server.put("/stable/index.yaml", index);
        let error = start().1.resolve(&server.web(), "1.2.0").await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn a_large_index_is_read_unless_it_exceeds_the_limit() {
    let server = Server::start().await;
    let content = chart("1.2.0");
    let mut index = String::from("apiVersion: v1\nentries:\n");
    for chart in 0..300 {
        index.push_str(&format!("  chart-{chart}:\n"));
        for version in 0..400 {
            let text = "A long description. ".repeat(11);
            index.push_str(&format!("  - description: {text}\n    urls:\n    - x.tgz\n    version: 1.0.{version}\n"));
        }
    }
    index.push_str(&format!("  web:\n{}  zebra:\n  - version: 1.0.0\n", entry("1.2.0", "web.tgz", &content)));
    assert!(index.len() > 30 << 20, "{}", index.len());
    server.put("/stable/index.yaml", index);
    server.put("/stable/web.tgz", content);
    let (_dir, sources) = start();
    let took = std::time::Instant::now();
    assert_eq!(read(&sources, &server.web(), "1.x").await.unwrap().0, "1.2.0");
    println!("measured: an index of 30 MiB took {} ms", took.elapsed().as_millis());
    let dir = tempfile::tempdir().unwrap();
    let sources = start_in(SourceConfig { max_listing_bytes: 1 << 20, ..config(dir.path()) });
    let error = sources.resolve(&server.web(), "1.x").await.unwrap_err();
    assert!(matches!(error, SourceError::TooLarge { .. }), "{error}");
}

#[tokio::test]
async fn a_repository_is_checked_by_its_index() {
    let server = Server::start().await;
    server.publish(&["1.2.0"]);
    let (_dir, sources) = start();
    let repository = |path: &str| Repository::new(server.url(path)).with_chart(Chart::default());
    assert_eq!(sources.check(&repository("/stable")).await, Ok(()));
    assert!(sources.check(&repository("/other")).await.is_err());
    server.put("/page/index.yaml", "<html>\n");
    assert!(sources.check(&repository("/page")).await.is_err());
}

#[tokio::test]
async fn an_unresponsive_server_is_reported_as_stalled() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/stable", listener.local_addr().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let sources = start_in(SourceConfig { stall_window: Duration::from_millis(200), ..config(dir.path()) });
    let error = sources.resolve(&web(&url), "1.x").await.unwrap_err();
    assert!(matches!(error, SourceError::Stalled { .. }), "{error}");
    drop(listener);
}
