//! Tests of submodules, symbolic links and Git LFS.

use std::sync::Arc;

use axum::{
    Json, Router,
    response::Redirect,
    routing::{get, post},
};
use http::HeaderMap;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use windlass_render::{EntryKind, Tree};

use super::{
    fixture::{Behaviour, Server, Work, serve, start},
    keys::script,
    transports::{over_ssh, with},
};
use crate::{Checkouts, Credentials, Repository};

/// Returns the content of a file, or the error message.
fn read(tree: &Arc<dyn Tree>, path: &str) -> String {
    tree.read(path).map_or_else(|error| error.to_string(), |content| String::from_utf8_lossy(&content.unwrap()).into())
}

#[tokio::test(flavor = "multi_thread")]
async fn submodules_are_fetched_when_they_are_read_with_the_credentials_of_the_reader() {
    let (work, inner, (_dir, sources)) = (Work::new(), Work::new(), start());
    let server = Server::start(inner.dir.path()).await;
    server.behave(Behaviour::Demand("Bearer t".to_owned()));
    work.git(&["clone", "-q", inner.path().to_str().unwrap(), "lib/x"]);
    std::os::unix::fs::symlink("lib/x", work.path().join("link")).unwrap();
    let first =
        work.commit(".gitmodules", format!("[submodule \"x\"]\npath = lib/x\nurl = {}\n", server.url("repo/.git")));
    inner.commit("app.yaml", "two");

    let permitted = Checkouts::new(sources.clone(), |url| {
        Repository::new(url).with_credentials(Credentials::Token("t".to_owned()))
    });
    let tree = permitted.open(&work.local(), &first).await.unwrap();
    assert_eq!(tree.list("lib").unwrap().unwrap()[0].kind, EntryKind::Directory);
    assert_eq!(server.requests(), 0);
    assert_eq!([read(&tree, "lib/x/app.yaml"), read(&tree, "link/app.yaml")], ["one", "one"]);
    assert_eq!(tree.without_links("link/app.yaml").unwrap().unwrap(), "lib/x/app.yaml");
    assert_eq!(tree.list("lib/x").unwrap().unwrap()[0].name, "app.yaml");

    let anonymous = Checkouts::new(sources.clone(), |url| Repository::unlisted(url));
    let theirs = anonymous.open(&work.local(), &first).await.unwrap();
    assert!(read(&theirs, "lib/x/app.yaml").contains("requires credentials"));
    assert!(theirs.object_id("lib/x/app.yaml").is_err() && !anonymous.is_incomplete());

    work.git(&["-C", "lib/x", "pull", "-q"]);
    let second = work.commit_all();
    assert_eq!(read(&permitted.open(&work.local(), &second).await.unwrap(), "lib/x/app.yaml"), "two");
    assert_eq!(sources.changes(&work.local(), &second, &first).await.unwrap(), None);

    inner.commit("app.yaml", "three");
    work.git(&["-C", "lib/x", "pull", "-q"]);
    server.behave(Behaviour::Fail(503));
    let tree = permitted.open(&work.local(), &work.commit_all()).await.unwrap();
    assert!(read(&tree, "lib/x/app.yaml").contains("503") && permitted.is_incomplete());
}

#[tokio::test(flavor = "multi_thread")]
async fn lfs_pointers_are_replaced_by_their_content() {
    let (work, (_dir, sources)) = (Work::new(), start());
    for (name, size) in [("large", 5), ("other", 5), ("lost", 4), ("huge", 1 << 30)] {
        let oid = windlass_formats::hex::encode(&Sha256::digest(name));
        work.commit(name, format!("version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {size}\n"));
    }
    let store = async |headers: HeaderMap| if headers.contains_key("authorization") { "leak" } else { "large" };
    let store = serve(Router::new().fallback(store)).await;
    let batch = async |headers: HeaderMap, Json(asked): Json<Value>| {
        assert_eq!(headers["authorization"], "Bearer t");
        let link = json!({"href": format!("http://{}/object", headers["host"].to_str().unwrap()), "header": {"Authorization": "once"}});
        let object = if asked["objects"][0]["size"] == 5 {
            json!({"actions": {"download": link}})
        } else {
            json!({"error": {"code": 404}})
        };
        Json(json!({"objects": [object]}))
    };
    let object = move |headers: HeaderMap| async move {
        assert_eq!(headers["authorization"], "once");
        Redirect::temporary(&store)
    };
    let git = Server::start(work.dir.path()).await;
    let forge = serve(
        git.router()
            .route("/repo/.git/info/lfs/objects/batch", post(async || Redirect::temporary("/renamed/batch")))
            .route("/renamed/batch", post(batch))
            .route("/object", get(object)),
    )
    .await;
    let mut repositories =
        vec![Repository::new(format!("{forge}/repo/.git")).with_credentials(Credentials::Token("t".to_owned()))];
    let ssh = over_ssh(&work, "").await;
    if let Some((sshd, repository)) = &ssh {
        let link = json!({"href": format!("{forge}/repo/.git/info/lfs"), "header": {"Authorization": "Bearer t"}});
        script(&sshd.dir.path().join("git-lfs-authenticate"), &format!("echo '{link}'")).unwrap();
        repositories.push(repository.clone());
    }
    let checkouts = Checkouts::new(sources, |url| Repository::unlisted(url));
    for repository in repositories {
        let tree = checkouts.open(&with(&repository, |access| access.has_lfs = true), &work.head()).await.unwrap();
        assert_eq!(read(&tree, "large"), "large");
        for (path, words) in [("other", "checksum"), ("lost", "git lfs push"), ("huge", "16777216")] {
            assert!(read(&tree, path).contains(words), "{}", read(&tree, path));
        }
        let plain = checkouts.open(&repository, &work.head()).await.unwrap();
        assert!(read(&plain, "large").starts_with("version "));
        assert_ne!(plain.object_id("large"), tree.object_id("large"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_are_not_compared_by_path_after_a_closed_tree_has_followed_a_link() {
    let (work, (_dir, sources)) = (Work::new(), start());
    std::os::unix::fs::symlink("target.yaml", work.path().join("link.yaml")).unwrap();
    let commits = ["one", "two", "three"].map(|content| work.commit("target.yaml", content));
    assert!(sources.changes(&work.local(), &commits[0], &commits[1]).await.unwrap().is_some());
    assert!(sources.tree(&work.local(), &commits[0]).await.unwrap().object_id("link.yaml").unwrap().is_some());
    for pair in commits.windows(2) {
        assert_eq!(sources.changes(&work.local(), &pair[0], &pair[1]).await.unwrap(), None);
    }
}
