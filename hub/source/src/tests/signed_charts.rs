//! Tests of chart signatures, with a server that replays what cosign 3.0.4 and Helm 4.2.4 have published.
//!
//! In the registry, the odd versions from 7 and version 2 have signature tags, and the others have bundles. Version 3 is
//! unsigned, and version 5 has only an attestation. In the Helm repository, only version 1 has a provenance file.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use axum::{Router, extract::Request, response::IntoResponse as _};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::StatusCode;
use serde_json::{Value, json};
use windlass_model::chart_signatures::ChartPolicy;

use super::{charts::hex, fixture::start};
use crate::{Chart, ChartTrust, CommitId, Keyring, Remotes, Repository, SourceError, Sources};

const PGP_KEY: &str = "9596343EEBFEA9EE";

struct Publisher {
    address: String,
    keys: Value,
    /// The content by path. While there is none, the server is unavailable.
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    sources: Sources,
    _directory: tempfile::TempDir,
}

impl Publisher {
    async fn start() -> Self {
        let recorded: Value = serde_json::from_str(include_str!("data/signed_charts.json")).unwrap();
        let content = |file: &Value| match file.as_str() {
            Some(text) => text.as_bytes().to_vec(),
            None => STANDARD.decode(file["base64"].as_str().unwrap()).unwrap(),
        };
        let files = recorded["files"].as_object().unwrap().iter().map(|(path, file)| (path.clone(), content(file)));
        let files = Arc::new(Mutex::new(files.collect::<BTreeMap<_, _>>()));
        let served = Arc::clone(&files);
        let respond = move |request: Request| {
            let files = served.lock().unwrap();
            std::future::ready(match files.get(request.uri().path()) {
                Some(content) => content.clone().into_response(),
                None if files.is_empty() => StatusCode::BAD_GATEWAY.into_response(),
                None => StatusCode::NOT_FOUND.into_response(),
            })
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let router = Router::new().fallback(respond);
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        let (directory, sources) = start();
        Self { address, keys: recorded["keys"].clone(), files, sources, _directory: directory }
    }

    fn repository(&self, scheme: &str, path: &str, name: &str) -> Repository {
        let chart = Chart { name: name.to_owned(), is_plain: true, ..Chart::default() };
        Repository::new(format!("{scheme}://{}{path}", self.address)).with_chart(chart)
    }

    fn trust(&self, rules: &Value) -> ChartTrust {
        let keyring = Keyring::new(vec![self.keys["pgp"].as_str().unwrap().to_owned()]);
        ChartTrust { policy: Arc::new(ChartPolicy::parse(&rules.to_string())), keyring: Arc::new(keyring) }
    }

    fn cosign(&self, key: &str) -> ChartTrust {
        self.trust(&json!([{"repos": [self.address], "cosignKeys": [self.keys[key]]}]))
    }

    fn file(&self, path: &str) -> Vec<u8> {
        self.files.lock().unwrap()[path].clone()
    }

    fn put(&self, path: &str, content: Vec<u8>) {
        self.files.lock().unwrap().insert(path.to_owned(), content);
    }

    /// Returns the digest of the manifest of a version in the registry.
    fn digest(&self, version: &str) -> String {
        hex(&self.file(&format!("/v2/c/web/manifests/{version}")))
    }

    /// Resolves and opens a version. `refusal` is a part of the expected message, or empty if the version is accepted.
    async fn check(&self, repository: &Repository, version: &str, trust: &ChartTrust, refusal: &str) {
        let resolved = Box::pin(self.sources.resolve(repository, version)).await.unwrap();
        self.check_resolved(repository, &resolved, trust, refusal).await;
    }

    async fn check_resolved(&self, repository: &Repository, version: &CommitId, trust: &ChartTrust, refusal: &str) {
        match self.sources.trusted_chart(repository, version, trust).await.map(drop) {
            Ok(()) if refusal.is_empty() => {}
            Err(SourceError::Unverified { reason, .. }) if !refusal.is_empty() && reason.contains(refusal) => {}
            other => panic!("{version}: expected {refusal:?}, but got {other:?}"),
        }
    }
}

#[tokio::test]
async fn both_cosign_layouts_are_verified_for_charts_and_artifacts() {
    let publisher = Publisher::start().await;
    for (path, name) in [("/c", "web"), ("/c/web", "web"), ("/c/web", "")] {
        let repository = publisher.repository("oci", path, name);
        for (version, key, refusal) in [
            ("1.0.0", "p256", ""),
            ("1.0.0", "other", "no valid signature"),
            ("2.0.0", "p256", ""),
            ("2.0.0", "other", ""),
            ("2.0.0", "rsa", "no valid signature"),
            ("3.0.0", "p256", "no cosign signature"),
            ("4.0.0", "p256", "no valid signature"),
            ("5.0.0", "p256", "no cosign signature"),
            ("6.0.0", "rsa", ""),
            ("7.0.0", "rsa", ""),
            ("8.0.0", "p384", ""),
            ("9.0.0", "p384", ""),
        ] {
            if name.is_empty() {
                let manifest = publisher.file(&format!("/v2/c/web/manifests/{version}"));
                publisher.put(&format!("/v2/c/web/manifests/sha256:{}", hex(&manifest)), manifest);
            }
            publisher.check(&repository, version, &publisher.cosign(key), refusal).await;
        }
    }
}

#[tokio::test]
async fn a_signature_counts_only_for_the_archive_that_it_covers() {
    let publisher = Publisher::start().await;
    let (repository, trust) = (publisher.repository("oci", "/c", "web"), publisher.cosign("p256"));
    let tag = |version: &str, suffix: &str| format!("/v2/c/web/manifests/sha256-{}{suffix}", publisher.digest(version));
    publisher.put(&tag("3.0.0", ""), publisher.file(&tag("1.0.0", "")));
    publisher.put(&tag("3.0.0", ".sig"), publisher.file(&tag("2.0.0", ".sig")));
    publisher.check(&repository, "3.0.0", &trust, "no cosign signature").await;

    let downloaded = publisher.sources.resolve(&repository, "3.0.0").await.unwrap();
    publisher.put("/v2/c/web/manifests/3.0.0", publisher.file("/v2/c/web/manifests/1.0.0"));
    publisher.check(&repository, "3.0.0", &trust, "").await;
    publisher.check_resolved(&repository, &downloaded, &trust, "was replaced").await;
}

#[tokio::test]
async fn a_late_signature_is_found_and_an_outage_hides_no_refusal() {
    let publisher = Publisher::start().await;
    let (repository, trust) = (publisher.repository("oci", "/c", "web"), publisher.cosign("p256"));
    let digest = publisher.digest("1.0.0");
    let index = publisher.files.lock().unwrap().remove(&format!("/v2/c/web/manifests/sha256-{digest}")).unwrap();
    publisher.check(&repository, "1.0.0", &trust, "no cosign signature").await;
    publisher.put(&format!("/v2/c/web/referrers/sha256:{digest}"), index);
    publisher.check(&repository, "1.0.0", &trust, "").await;

    let version = publisher.sources.resolve(&repository, "1.0.0").await.unwrap();
    publisher.files.lock().unwrap().clear();
    publisher.check_resolved(&repository, &version, &trust, "").await;
    publisher.check_resolved(&repository, &version, &publisher.cosign("other"), "cannot be read").await;
}

#[tokio::test]
async fn a_cached_dependency_is_verified_for_each_project() {
    let publisher = Publisher::start().await;
    let (repository, remotes) = (publisher.repository("oci", "/c", "web"), Remotes::new(publisher.sources.clone()));
    remotes.chart(&repository, "3.0.0", None).await.unwrap();
    let refused = remotes.chart(&repository, "3.0.0", Some(&publisher.cosign("p256"))).await;
    assert!(matches!(refused, Err(SourceError::Unverified { .. })), "{refused:?}");

    let exempt =
        |path: &str| publisher.trust(&json!([{"repos": [format!("{}{path}", publisher.address)], "unsigned": true}]));
    publisher.check(&repository, "3.0.0", &exempt("/c/web"), "").await;
    // The chart is at the URL itself, so its name must not select the rule.
    publisher.check(&publisher.repository("oci", "/c/web", "free"), "3.0.0", &exempt("/c/web/free"), "no rule").await;
    publisher.check(&repository, "1.0.0", &publisher.trust(&json!([])), "is invalid").await;
}

#[tokio::test]
async fn a_provenance_file_is_verified() {
    let publisher = Publisher::start().await;
    let repository = publisher.repository("http", "", "web");
    let listing = |key: &str| publisher.trust(&json!([{"repos": ["*"], "provenanceKeys": [key]}]));
    let trust = listing(PGP_KEY);
    publisher.check(&repository, "1.0.0", &trust, "").await;
    publisher.check(&repository, "1.0.0", &listing("4AEE18F83AFDEB23"), "is not one of the signature keys").await;
    publisher.check(&repository, "1.0.0", &publisher.cosign("p256"), "no provenanceKeys").await;
    let removed = ChartTrust { keyring: Arc::new(Keyring::new(Vec::new())), ..trust.clone() };
    publisher.check(&repository, "1.0.0", &removed, "windlass gpg add").await;

    publisher.check(&repository, "2.0.0", &trust, "no provenance file").await;
    let file = String::from_utf8(publisher.file("/web-1.0.0.tgz.prov")).unwrap();
    let [first, second] = ["/web-1.0.0.tgz", "/web-2.0.0.tgz"].map(|path| hex(&publisher.file(path)));
    for (content, refusal) in [
        (file.clone(), "does not list"),
        (file.replace(&first, &second), "does not match its content"),
        ("<html>".to_owned(), "not a valid OpenPGP signature"),
    ] {
        publisher.put("/web-2.0.0.tgz.prov", content.into_bytes());
        publisher.check(&repository, "2.0.0", &trust, refusal).await;
    }
    publisher.put("/index.yaml", b"entries: {web: [{version: 3.0.0, urls: [web-1.0.0.tgz]}]}".to_vec());
    publisher.check(&repository, "3.0.0", &trust, "provenance file of chart web 1.0.0").await;
}

#[tokio::test]
async fn a_provenance_layer_is_verified() {
    let publisher = Publisher::start().await;
    let layer = |kind: &str, path: &str| {
        let digest = format!("sha256:{}", hex(&publisher.file(path)));
        publisher.put(&format!("/v2/p/web/blobs/{digest}"), publisher.file(path));
        json!({"mediaType": format!("application/vnd.cncf.helm.chart.{kind}"), "digest": digest})
    };
    for (tag, archive) in [("1.0.0", "/web-1.0.0.tgz"), ("2.0.0", "/web-2.0.0.tgz"), ("3.0.0", "/web-1.0.0.tgz")] {
        let layers = [layer("content.v1.tar+gzip", archive), layer("provenance.v1.prov", "/web-1.0.0.tgz.prov")];
        let manifest = json!({"schemaVersion": 2, "layers": layers}).to_string().into_bytes();
        publisher.put(&format!("/v2/p/web/manifests/sha256:{}", hex(&manifest)), manifest.clone());
        publisher.put(&format!("/v2/p/web/manifests/{tag}"), manifest);
    }
    let listing = |key: &str| publisher.trust(&json!([{"repos": ["*"], "provenanceKeys": [key]}]));
    let both = publisher
        .trust(&json!([{"repos": ["*"], "provenanceKeys": [PGP_KEY], "cosignKeys": [publisher.keys["p256"]]}]));
    let (trust, repository) = (listing(PGP_KEY), publisher.repository("oci", "/p", "web"));
    for (version, trust, refusal) in [
        ("1.0.0", &trust, ""),
        ("1.0.0", &both, ""),
        ("1.0.0", &publisher.cosign("p256"), "no cosign signature"),
        ("1.0.0", &listing("4AEE18F83AFDEB23"), "is not one of the signature keys"),
        ("2.0.0", &trust, "does not list"),
        ("3.0.0", &trust, "provenance file of chart web 1.0.0"),
    ] {
        publisher.check(&repository, version, trust, refusal).await;
    }
    publisher.check(&publisher.repository("oci", "/p/web", ""), "1.0.0", &trust, "").await;
    publisher
        .check(&publisher.repository("oci", "/c", "web"), "3.0.0", &both, "signature, and has no provenance")
        .await;
}
