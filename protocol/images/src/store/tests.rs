//! Tests of the built-in registry: what it serves, and what it keeps.

use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::RegistryListener;

fn blob(content: &[u8]) -> Blob {
    Blob { digest: Digest::of(content), size: content.len() as u64 }
}

fn name(version: usize) -> String {
    format!("ghcr.io/acme/web:{version}")
}

/// Returns the layers of a version. Every second version shares one.
fn layers(version: usize) -> [String; 3] {
    [format!("config {version}"), format!("base {}", version % 2), format!("top {version}")]
}

fn manifest(version: usize) -> String {
    let [config, base, top] = layers(version).map(|content| blob(content.as_bytes()));
    json!({"config": config, "layers": [base, top]}).to_string()
}

fn pins(name: &str, version: usize) -> Pins {
    Pins::from([(name.to_owned(), Digest::of(manifest(version).as_bytes()).to_string())])
}

/// Writes a version without the layers in `omitted`.
fn deliver(store: &ImageStore, version: usize, omitted: &BTreeSet<String>) {
    for content in [manifest(version)].into_iter().chain(layers(version)) {
        let blob = blob(content.as_bytes());
        if !omitted.contains(&blob.digest()) {
            let (first, second) = content.as_bytes().split_at(2);
            store.write(&blob, 0, first).unwrap();
            store.write(&blob, 2, second).unwrap();
        }
    }
}

fn store() -> (TempDir, ImageStore) {
    let directory = tempfile::tempdir().unwrap();
    let store = ImageStore::new(directory.path());
    (directory, store)
}

fn served(store: &ImageStore, tag: &str) -> Option<Digest> {
    store.manifest("ghcr.io/acme/web", tag).unwrap().map(|manifest| manifest.digest)
}

#[test]
fn a_tag_moves_only_to_a_complete_image_of_a_current_export() {
    let (_directory, store) = store();
    let top = blob(b"top 1");
    deliver(&store, 0, &BTreeSet::new());
    deliver(&store, 1, &BTreeSet::from([top.digest()]));
    store.publish(&pins(&name(0), 0), false).unwrap();
    assert!(matches!(store.write(&top, 0, b"wrong"), Err(ImageError::Upload { .. })));
    assert!(store.publish(&pins(&name(0), 1), false).is_err());
    store.write(&top, 0, b"top 1").unwrap();
    store.publish(&pins(&name(0), 1), true).unwrap();
    assert_eq!(served(&store, "0"), Some(Digest::of(manifest(0).as_bytes())));
    store.publish(&pins(&name(0), 1), false).unwrap();
    assert_eq!(served(&store, "0"), Some(Digest::of(manifest(1).as_bytes())));
    assert!(matches!(store.check_space(u64::MAX), Err(ImageError::NoSpace { .. })));
}

#[test]
fn an_unused_image_is_removed_and_a_signature_stays_with_its_image() {
    let (_directory, store) = store();
    let signature = format!("sha256-{}.sig", Digest::of(manifest(0).as_bytes()).hex());
    for (version, name) in [name(0), name(1), format!("ghcr.io/acme/web:{signature}")].iter().enumerate() {
        deliver(&store, version, &BTreeSet::new());
        store.publish(&pins(name, version), false).unwrap();
    }
    let names = BTreeSet::from([name(0)]);
    assert_eq!(store.remove_unused(LastImport::default(), &names).unwrap().files, 4);
    assert!(served(&store, "0").is_some() && served(&store, &signature).is_some() && served(&store, "1").is_none());

    fs::write(store.path_of(&Digest::of(manifest(0).as_bytes())), "damaged").unwrap();
    assert!(store.remove_unused(LastImport::default(), &names).is_err() && store.has(&blob(b"top 0")));
}

#[test]
fn nothing_is_removed_while_the_tags_are_lost() {
    let (_directory, store) = store();
    let (last, names) = (LastImport::default(), BTreeSet::from([name(0)]));
    deliver(&store, 0, &BTreeSet::new());
    store.publish(&pins(&name(0), 0), false).unwrap();
    fs::remove_file(store.root.join(CATALOG_FILE)).unwrap();
    store.confirm(last, 1, BTreeSet::new()).unwrap();
    assert!(matches!(store.remove_unused(last, &names), Err(ImageError::LostCatalog)));
    store.publish(&pins(&name(0), 0), false).unwrap();
    assert_eq!(store.remove_unused(last, &names).unwrap().files, 0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    /// Reports arrive late or never, imports are interrupted, and unused layers are removed after every step.
    #[test]
    fn no_removal_breaks_a_release_or_an_export(events in prop::collection::vec((0..4_u8, 0..6_usize), 1..20)) {
        let (_directory, store) = store();
        let (mut last, mut names) = (LastImport::default(), BTreeSet::new());
        let (mut reports, mut at_hub) = (vec![BTreeSet::new()], 0);
        for (sequence, (event, choice)) in (1..).zip(events) {
            match event {
                0 => {
                    let layers = store.layers_in_use(last, &names).unwrap().iter().map(Blob::digest).collect();
                    reports.push(store.confirm(last, reports.len() as u64, layers).unwrap());
                }
                1 => at_hub = at_hub.max(choice % reports.len()),
                _ => {
                    let (export, pins) = ((1, sequence), pins(&name(choice), choice));
                    store.begin_import(last, export, &pins, &BTreeSet::new()).unwrap();
                    deliver(&store, choice, &reports[at_hub]);
                    store.remove_unused(last, &names).unwrap();
                    store.publish(&pins, false).unwrap();
                    if event == 2 {
                        (last, names) = (LastImport { export, report: at_hub as u64 }, BTreeSet::from([name(choice)]));
                    }
                }
            }
            store.remove_unused(last, &names).unwrap();
            prop_assert_eq!(store.missing_images(&names, &Pins::new()).unwrap(), BTreeSet::new());
        }
    }
}

#[test]
fn only_a_tag_that_points_at_another_image_is_named_as_moved() {
    let (_directory, store) = store();
    deliver(&store, 0, &BTreeSet::new());
    store.publish(&pins(&name(0), 0), false).unwrap();
    let moved = |tag: usize, version: usize| store.moved_tags(&pins(&name(tag), version)).unwrap();
    assert_eq!([moved(0, 0), moved(1, 1), moved(0, 1)], [vec![], vec![], vec![name(0)]]);
}

#[tokio::test]
async fn images_are_served_read_only_and_only_with_the_credential() {
    windlass_transport::install_crypto_provider();
    let (_directory, store) = store();
    deliver(&store, 0, &BTreeSet::new());
    store.publish(&pins(&name(0), 0), false).unwrap();
    let listener = RegistryListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let base = format!("http://{}/v2/ghcr.io/acme/web", listener.address());
    tokio::spawn(async move { listener.serve(store, "secret", None).await });
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    for (repository, origin, status) in [
        ("acme/web", "ghcr%2Eio", 200),
        ("acme/web", "quay.io", 404),
        ("ghcr.io/acme/web", "ghcr.io", 200),
        ("ghcr.io/acme/web", "quay.io", 404),
    ] {
        let url = format!("{}/manifests/0?ns={origin}", base.replace("ghcr.io/acme/web", repository));
        assert_eq!(client.get(&url).basic_auth("node", Some("secret")).send().await.unwrap().status(), status, "{url}");
    }
    let layer = format!("blobs/{}", blob(b"top 0").digest());
    for (method, path, password, status, body) in [
        ("GET", "manifests/0", "secret", 200, Some(manifest(0))),
        ("GET", layer.as_str(), "secret", 206, Some("p 0".to_owned())),
        ("HEAD", "manifests/0", "secret", 200, Some(String::new())),
        ("GET", "manifests/1", "secret", 404, None),
        ("GET", "manifests/0", "wrong", 401, None),
        ("GET", layer.as_str(), "", 401, None),
        ("DELETE", layer.as_str(), "secret", 405, None),
        ("PUT", "manifests/0", "secret", 405, None),
    ] {
        let request = client.request(method.parse().unwrap(), format!("{base}/{path}")).header("range", "bytes=2-");
        let response = request.basic_auth("node", Some(password)).send().await.unwrap();
        assert_eq!(response.status().as_u16(), status, "{method} {path}");
        if let Some(body) = body {
            assert_eq!(response.text().await.unwrap(), body);
        }
    }
}
