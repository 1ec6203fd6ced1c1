//! Tests of transports: OpenSSH's server, old Git protocol versions, proxies and GitHub Apps.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use axum::{
    Json, Router,
    routing::{get, post},
};
use http::HeaderMap;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};
use windlass_generate::provider::GithubApp;

use super::{
    fixture::{Behaviour, Server, Work, config, serve, start, start_in},
    keys::{Sshd, keygen},
    skip,
};
use crate::{Access, Addresses, Credentials, Installation, Repository, SourceConfig, Sources};

pub(super) async fn over_ssh(work: &Work, settings: &str) -> Option<(Sshd, Repository)> {
    let program = skip::peer("WINDLASS_SSHD").filter(|_| skip::has_program("ssh-keygen"))?;
    let sshd = Sshd::start(program, settings).await.unwrap();
    let repository = with(&Repository::new(sshd.url(&work.path())), |access| {
        access.ssh_key = sshd.admit("-t ed25519").unwrap().into();
        access.known_hosts = sshd.known("ed25519").unwrap().into();
    });
    Some((sshd, repository))
}

pub(super) fn with(repository: &Repository, change: impl FnOnce(&mut Access)) -> Repository {
    let mut changed = repository.clone();
    change(&mut changed.access);
    changed
}

/// Asserts that reading `HEAD` fails with an error that contains `words`, even if the commit is already in the mirror.
async fn refused(sources: &Sources, repository: &Repository, work: &Work, words: &str) {
    let error = sources.tree(repository, &work.head()).await.err().expect(words).to_string();
    assert!(error.contains(words), "{words}: {error}");
}

/// Exercises a shallow clone, pushes, a tag, a pull request, and a rollback to commits that were never fetched.
async fn everyday(work: &Work, repository: &Repository) {
    let (_dir, sources) = start();
    let read = async |revision: &str| {
        let commit = sources.resolve(repository, revision).await.unwrap();
        sources.tree(repository, &commit).await.unwrap().read("app.yaml").unwrap().unwrap().to_vec()
    };
    let (first, second) = (work.head(), work.commit("app.yaml", "two"));
    for content in ["three", "four"] {
        work.commit("app.yaml", content);
        assert_eq!(read("main").await, content.as_bytes());
    }
    work.git(&["tag", "-am", "v1", "v1"]);
    assert_eq!(read("v1").await, b"four");
    work.git(&["update-ref", "refs/pull/12/head", work.commit("app.yaml", "proposed").as_str()]);
    work.git(&["reset", "--hard", "HEAD~"]);
    assert_eq!(read("refs/pull/12/head").await, b"proposed");
    assert!(sources.resolve(repository, "refs/pull/1/head").await.unwrap_err().is_definitive());
    assert_eq!(sources.cached_revision(repository, second.as_str()).await, None, "the mirror is shallow");
    assert_eq!(read(second.as_str()).await, b"two");
    assert_eq!(read(&first.as_str()[..9]).await, b"one");
    work.commit("app.yaml", "five");
    assert_eq!(read("HEAD").await, b"five");
}

#[tokio::test]
async fn ssh_serves_both_versions_of_the_protocol() {
    for settings in ["AcceptEnv GIT_PROTOCOL", ""] {
        let work = Work::new();
        let Some((_sshd, repository)) = over_ssh(&work, settings).await else { return };
        everyday(&work, &repository).await;
    }
}

#[tokio::test]
async fn old_protocol_versions_return_the_same_files() {
    let work = Work::new();
    everyday(&work, &work.local()).await;
    let lacking: [&[&str]; 3] = [&[], &["multi_ack_detailed"], &["multi_ack_detailed", "multi_ack", "no-done"]];
    for behaviour in [Behaviour::Serve].into_iter().chain(lacking.map(Behaviour::Without)) {
        let work = Work::new();
        let server = Server::start(work.dir.path()).await;
        server.behave(behaviour);
        everyday(&work, &server.repository()).await;
    }
}

#[tokio::test]
async fn ssh_supports_common_key_types_and_older_ciphers() {
    let (work, (_dir, sources)) = (Work::new(), start());
    // Without moduli, sshd uses an 8192-bit group, which takes a debug build long enough to time out.
    let settings = concat!(
        "Ciphers aes256-ctr\nMACs hmac-sha2-256\nKexAlgorithms diffie-hellman-group-exchange-sha256\nModuliFile \"",
        env!("CARGO_MANIFEST_DIR"),
        "/src/tests/moduli\""
    );
    let Some((sshd, mut repository)) = over_ssh(&work, settings).await else { return };
    for (host, user) in [("rsa", "-t rsa -b 2048 -m PEM"), ("ecdsa", "-t ecdsa")] {
        let known = sshd.dir.path().join("known_hosts");
        std::fs::write(&known, sshd.known(host).unwrap()).unwrap();
        repository.access.known_hosts = keygen(&known, "-H").unwrap().into();
        repository.access.ssh_key = sshd.admit(user).unwrap().into();
        sources.resolve(&repository, "main").await.unwrap();
    }
}

#[tokio::test]
async fn ssh_errors_name_the_cause_and_other_keys_cannot_read_the_mirror() {
    let (work, (dir, sources)) = (Work::new(), start());
    let Some((sshd, good)) = over_ssh(&work, "").await else { return };
    sources.resolve(&good, "main").await.unwrap();
    let key = |name: &str, options: &str| keygen(&sshd.dir.path().join(name), options).unwrap();
    for (key, words) in [
        (key("other", "-t ed25519"), "refuses the key SHA256:"),
        (key("locked", "-t ed25519 -N hunter2"), "without a passphrase"),
        (String::new(), "needs a key"),
    ] {
        refused(&sources, &with(&good, |access| access.ssh_key = key.into()), &work, words).await;
    }
    let line = &good.access.known_hosts;
    for (known, words) in [
        (sshd.known("other").unwrap(), "differs from"),
        (line.replace("]:", "]:1"), "is not in"),
        (format!("{line}@revoked {line}"), "is not in"),
    ] {
        let unknown = with(&good, |access| access.known_hosts = known.into());
        refused(&sources, &unknown, &work, words).await;
        sources.resolve(&with(&unknown, |access| access.tls.is_unverified = true), "main").await.unwrap();
    }
    refused(&sources, &Repository { url: format!("{}'s", good.url), ..good.clone() }, &work, "does not exist").await;
    let closed = start_in(SourceConfig { addresses: Addresses::within(Vec::new()), ..config(&dir.path().join("b")) });
    refused(&closed, &good, &work, "outgoing.private_networks").await;
}

#[tokio::test]
async fn a_repository_has_its_own_proxy() {
    let (work, (_dir, sources)) = (Work::new(), start());
    let (direct, proxy) = (Server::start(work.dir.path()).await, Server::start(work.dir.path()).await);
    let proxied = with(&direct.repository(), |access| access.proxy = proxy.url(""));
    sources.resolve(&proxied, "main").await.unwrap();
    assert_eq!(direct.requests(), 0);
    sources.resolve(&with(&proxied, |access| access.no_proxy = "127.0.0.0/8".to_owned()), "main").await.unwrap();
    assert_eq!(direct.listings(), 1);

    let Some((_sshd, repository)) = over_ssh(&work, "").await else { return };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxied = with(&repository, |access| access.proxy = format!("http://u:p@{}", listener.local_addr().unwrap()));
    let (tell, mut told) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let (mut client, mut head) = (BufReader::new(listener.accept().await?.0), String::new());
        while client.read_line(&mut head).await? > 2 {}
        let mut server = TcpStream::connect(head.split(' ').nth(1).unwrap()).await?;
        tell.send(head).unwrap();
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    });
    sources.check(&proxied).await.unwrap();
    assert!(told.try_recv().unwrap().contains("Proxy-Authorization: Basic dTpw\r\n"));
}

#[tokio::test]
async fn a_github_app_keeps_its_token_until_that_is_refused() {
    if !skip::has_program("ssh-keygen") {
        return;
    }
    let (work, (dir, sources), made) = (Work::new(), start(), Arc::new(AtomicUsize::new(0)));
    let token = move |headers: HeaderMap| async move {
        assert!(headers["authorization"].as_bytes().starts_with(b"Bearer eyJ") && headers.contains_key("user-agent"));
        Json(json!({"token": made.fetch_add(1, SeqCst).to_string()}))
    };
    let github = Router::new().route("/repos/repo/installation", get(async || Json(json!({"id": 7}))));
    let api = serve(github.route("/app/installations/7/access_tokens", post(token))).await;
    let server = Server::start(work.dir.path()).await;
    let demand =
        |token: &str| server.behave(Behaviour::Demand(Credentials::Token(token.to_owned()).authorizations().remove(1)));
    let app = |id: &str, key: &str| {
        let app = GithubApp { id: "1".to_owned(), private_key: key.to_owned() };
        let installation = Installation { app, id: id.to_owned(), api: api.clone() };
        with(&server.repository(), |access| access.installation = Some(Arc::new(installation)))
    };
    let key = keygen(&dir.path().join("key"), "-t rsa -b 2048 -m PEM").unwrap();
    demand("0");
    sources.resolve(&app("", &key), "main").await.unwrap();
    refused(&sources, &app("", "another"), &work, "githubAppPrivateKey is not an RSA").await;
    refused(&sources, &app("8", &key), &work, "token for app 1: the server returned HTTP 404").await;
    demand("1");
    sources.resolve(&app("", &key), "main").await.unwrap_err();
    sources.resolve(&app("", &key), "main").await.unwrap();
}

#[tokio::test]
async fn a_sha256_repository_is_named_as_the_cause() {
    let work = Work::new();
    std::fs::remove_dir_all(work.path().join(".git")).unwrap();
    work.git(&["init", "-q", "-b", "main", "--object-format=sha256"]);
    work.git(&["commit", "-q", "--allow-empty", "-m", "first"]);
    let (new, old) = (Server::start(work.dir.path()).await, Server::start(work.dir.path()).await);
    old.behave(Behaviour::Without(&[]));
    let (_dir, sources) = start();
    for repository in [new.repository(), old.repository(), work.local()] {
        let error = sources.resolve(&repository, "main").await.unwrap_err().to_string();
        assert!(error.contains("object format SHA-256"), "{error}");
    }
}
