//! Tests of remote Kustomize resources.

use std::sync::Arc;

use windlass_render::{MemoryTree, MountedTree, Tree};

use super::fixture::{Behaviour, Server, Work, config, start, start_in};
use crate::{Credentials, LocalAccess, Remotes, Repository, SourceConfig, SourceError};

fn nothing() -> MountedTree {
    MountedTree::new(Arc::new(MemoryTree::default()))
}

fn read(mounted: &MountedTree, url: &str, file: &str) -> Option<String> {
    let place = mounted.remote(url)?.path;
    let path = if file.is_empty() { place } else { format!("{place}/{file}") };
    mounted.read(&path).unwrap().map(|content| String::from_utf8_lossy(&content).into_owned())
}

#[tokio::test]
async fn a_directory_of_a_repository_is_mounted_at_its_reference() {
    let work = Work::new();
    work.commit("base/a.yaml", "one");
    work.git(&["tag", "v1"]);
    work.commit("base/a.yaml", "two");
    let server = Server::start(work.dir.path()).await;
    let (_dir, sources) = start();
    let (remotes, mut mounted) = (Remotes::new(sources), nothing());
    for (reference, content) in [("?ref=v1", "one"), ("", "two"), ("?ref=main&submodules=false", "two")] {
        let url = server.url(&format!("repo/.git//base{reference}"));
        remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap();
        assert_eq!(read(&mounted, &url, "a.yaml").as_deref(), Some(content), "{url}");
    }
    let listings = server.listings();
    let url = server.url("repo/.git//base?ref=v1");
    remotes.mount(&url, &|url| Repository::new(url), &mut nothing()).await.unwrap();
    assert_eq!(server.listings(), listings, "a polled reference is not listed again");
    let url = server.url("repo/.git//base?ref=absent");
    let error = remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap_err();
    assert!(matches!(error, SourceError::UnknownReference { .. }), "{error}");
}

#[tokio::test]
async fn submodules_are_mounted_in_their_places() {
    let inner = Work::new();
    let commit = inner.commit("deep/b.yaml", "inner");
    let inner_server = Server::start(inner.dir.path()).await;
    let work = Work::new();
    let modules = format!("[submodule \"x\"]\n\tpath = lib/x\n\turl = {}\n", inner_server.url("repo/.git"));
    work.write(".gitmodules", modules);
    work.git(&["add", "-A"]);
    work.git(&["update-index", "--add", "--cacheinfo", &format!("160000,{commit},lib/x")]);
    work.git(&["commit", "-q", "-m", "submodule"]);
    let server = Server::start(work.dir.path()).await;
    let (_dir, sources) = start();
    let (remotes, mut mounted) = (Remotes::new(sources), nothing());
    let url = server.url("repo/.git");
    remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap();
    assert_eq!(read(&mounted, &url, "lib/x/deep/b.yaml").as_deref(), Some("inner"));
    let url = server.url("repo/.git?submodules=0");
    let mut mounted = nothing();
    remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap();
    assert_eq!(read(&mounted, &url, "lib/x/deep/b.yaml"), None);
}

#[tokio::test]
async fn an_http_url_is_tried_as_a_file_first() {
    let work = Work::new();
    let server = Server::start(work.dir.path()).await;
    let (_dir, sources) = start();
    let (remotes, mut mounted) = (Remotes::new(sources), nothing());
    // `HEAD` is a file that `git http-backend` serves unchanged.
    let url = server.url("repo/.git/HEAD");
    remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap();
    assert_eq!(read(&mounted, &url, "").as_deref(), Some("ref: refs/heads/main\n"));
    let requests = server.requests();
    remotes.mount(&url, &|url| Repository::new(url), &mut nothing()).await.unwrap();
    assert_eq!(server.requests(), requests, "a file is read once in a poll period");
    server.behave(Behaviour::Fail(500));
    let url = server.url("repo/.git/other");
    let error = remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
}

#[tokio::test]
async fn credentials_are_those_of_the_repository() {
    let work = Work::new();
    let server = Server::start(work.dir.path()).await;
    server.behave(Behaviour::Demand("Bearer hunter2".to_owned()));
    let (_dir, sources) = start();
    let (remotes, url) = (Remotes::new(sources), server.url("repo/.git"));
    let refused = remotes.mount(&url, &|url| Repository::new(url), &mut nothing()).await.unwrap_err();
    assert!(matches!(refused, SourceError::Unauthorized { .. }), "{refused}");
    let with_token = |url: &str| Repository::new(url).with_credentials(Credentials::Token("hunter2".to_owned()));
    let mut mounted = nothing();
    remotes.mount(&url, &with_token, &mut mounted).await.unwrap();
    assert_eq!(read(&mounted, &url, "app.yaml").as_deref(), Some("one"));
    // Content that was fetched with credentials must not be served to a caller without them.
    let refused = remotes.mount(&url, &|url| Repository::new(url), &mut nothing()).await.unwrap_err();
    assert!(matches!(refused, SourceError::Unauthorized { .. }), "{refused}");
}

#[tokio::test]
async fn local_repositories_are_allowed_as_configured() {
    let work = Work::new();
    let url = format!("file://{}", work.path().display());
    let (_dir, sources) = start();
    let (mut mounted, remotes) = (nothing(), Remotes::new(sources));
    remotes.mount(&url, &|url| Repository::new(url), &mut mounted).await.unwrap();
    assert_eq!(read(&mounted, &url, "app.yaml").as_deref(), Some("one"));
    let foreign = remotes.mount(&url, &|url| Repository::unlisted(url), &mut nothing()).await.unwrap_err();
    assert!(foreign.to_string().contains("the project does not permit it"), "{foreign}");
    let dir = tempfile::tempdir().unwrap();
    let refusing = start_in(SourceConfig { local: LocalAccess::Refused, ..config(dir.path()) });
    let refused = Remotes::new(refusing).mount(&url, &|url| Repository::new(url), &mut nothing()).await.unwrap_err();
    assert!(matches!(refused, SourceError::LocalRefused { .. }), "{refused}");
}
