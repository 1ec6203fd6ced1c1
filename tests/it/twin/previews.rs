//! The month's pull requests. Their previews must disappear from both products without a command.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use anyhow::{Result, ensure};
use http::Method;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use windlass_test_support::poll_every;

use super::{
    cluster::{Product, Twin, send},
    installation::{APPLICATIONS, Installation},
    month::{DEADLINE, POLL_INTERVAL, spec},
};

const REPOSITORY: &str = "previews";
const PULL_REQUESTS: usize = 3;

/// Opens some pull requests, and closes one after another. Each preview has its own Namespace, and a broken neighbour.
pub(super) async fn close_all(installation: &Installation) -> Result<()> {
    let twins = Product::BOTH.map(|product| Twin::new(product, "preview"));
    let mut files = vec![("legacy/kustomization.yaml".to_owned(), b"resources: [gone.yaml]".to_vec())];
    for name in twins.iter().flat_map(|twin| (1..=PULL_REQUESTS).map(|number| format!("{}-{number}", twin.name))) {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        files.push((format!("{name}/namespace.json"), namespace.to_string().into_bytes()));
    }
    let revision = installation.git.import(REPOSITORY, "main", files)?;
    let open = Arc::new(AtomicUsize::new(PULL_REQUESTS));
    let provider = serve_pull_requests(Arc::clone(&open), revision).await?;
    for twin in &twins {
        create_application_set(installation, twin, &provider).await?;
    }
    for count in (0..=PULL_REQUESTS).rev() {
        open.store(count, Ordering::Relaxed);
        poll_every(POLL_INTERVAL, DEADLINE, format!("{count} previews"), async || {
            for (twin, number) in twins.iter().flat_map(|twin| (1..=PULL_REQUESTS).map(move |number| (twin, number))) {
                let namespace = installation.live_object(&format!("/api/v1/namespaces/{}-{number}", twin.name)).await?;
                ensure!((namespace["status"]["phase"] == "Active") == (number <= count), "{}-{number}", twin.name);
            }
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

async fn create_application_set(installation: &Installation, twin: &Twin, provider: &str) -> Result<()> {
    let client = installation.client(twin.product);
    let broken = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": format!("{}-legacy", twin.name)},
        "spec": spec(installation, twin.product, REPOSITORY, "legacy"),
    });
    send(&client, Method::POST, APPLICATIONS, &broken).await?;
    let name = format!("{}-{{{{number}}}}", twin.name);
    let generator = json!({"github": {"owner": "acme", "repo": "shop", "api": provider}, "requeueAfterSeconds": 5});
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
        // The annotation only shortens the test.
        "metadata": {"name": twin.name, "annotations": {"windlass.io/undelete-hold": "0"}},
        "spec": {
            "generators": [{"pullRequest": generator}],
            "template": {"metadata": {"name": name}, "spec": spec(installation, twin.product, REPOSITORY, &name)},
        },
    });
    send(&client, Method::POST, "/apis/argoproj.io/v1alpha1/namespaces/argocd/applicationsets", &set).await?;
    Ok(())
}

/// Answers every request with GitHub's list of the `open` pull requests, and returns the server's URL.
async fn serve_pull_requests(open: Arc<AtomicUsize>, revision: String) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.is_ok_and(|read| read > 0) {}
            let pull_request = |number: usize| {
                json!({
                    "number": number, "title": "work", "user": {"login": "author"},
                    "head": {"ref": format!("work-{number}"), "sha": revision}, "base": {"ref": "main", "sha": revision},
                })
            };
            let body = Value::from_iter((1..=open.load(Ordering::Relaxed)).map(pull_request)).to_string();
            let response =
                format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
            drop(stream.write_all(response.as_bytes()).await);
        }
    });
    Ok(url)
}
