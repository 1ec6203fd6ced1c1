//! Tests of packing from a registry with the referrers API, and of reading the result from a converted drive.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use serde_json::Value;

use super::*;
use crate::{LAYOUT_DIRECTORY, Packer, Pins};

/// The responses of a registry, by the path and query below `/v2/web/`. An empty one is denied.
#[derive(Default)]
struct Content(BTreeMap<String, String>);

impl Content {
    /// Stores a manifest by its digest, and returns its descriptor.
    fn add(&mut self, manifest: &Value) -> Value {
        let text = format!("{manifest:#}");
        let descriptor = json!({"digest": Digest::of(text.as_bytes()), "size": text.len()});
        self.0.insert(format!("manifests/{}", digest(&descriptor)), text);
        descriptor
    }

    fn add_image(&mut self, config: &str) -> Value {
        let blob = Digest::of(config.as_bytes());
        self.0.insert(format!("blobs/{blob}"), config.to_owned());
        self.add(&json!({"config": {"digest": blob, "size": config.len()}, "layers": []}))
    }

    /// Lists one referrer on each page.
    fn refer(&mut self, subject: &Value, referrers: &[&Value]) {
        for (page, referrer) in referrers.iter().enumerate() {
            let query = if page == 0 { String::new() } else { format!("?page={page}") };
            self.0
                .insert(format!("referrers/{}{query}", digest(subject)), json!({"manifests": [referrer]}).to_string());
        }
    }
}

fn digest(descriptor: &Value) -> Digest {
    descriptor["digest"].as_str().unwrap().parse().unwrap()
}

async fn serve(State(content): State<Arc<Content>>, request: Request) -> Response {
    let key = request.uri().to_string().replace("/v2/proxy/team/", "/v2/").replace("/v2/web/", "");
    let Some(body) = content.0.get(&key).cloned() else { return StatusCode::NOT_FOUND.into_response() };
    if body.is_empty() {
        return StatusCode::FORBIDDEN.into_response();
    }
    if content.0.contains_key(&format!("{key}?page=1")) {
        return ([(header::LINK, format!("</v2/web/{key}?page=1>; rel=\"next\""))], body).into_response();
    }
    body.into_response()
}

/// Packs `web:1` for these platforms, and returns the export with its warnings.
async fn pack(content: &Arc<Content>, platforms: &[&str]) -> (TempDir, Pins, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new().fallback(serve).with_state(Arc::clone(content));
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    let (export, mut pins) = (tempfile::tempdir().unwrap(), Pins::new());
    let options = RegistryOptions { docker_config: None, ca_file: None, plain_http: vec![address.clone()] };
    let platforms = platforms.iter().map(|platform| platform.parse().unwrap()).collect();
    let mut packer = Packer::new(export.path(), options, platforms).unwrap();
    Box::pin(packer.pack(&format!("{address}/web:1"), &BTreeSet::new(), &mut pins)).await.unwrap();
    let warnings = packer.take_warnings().concat();
    packer.finish().unwrap();
    (export, pins, warnings)
}

/// Returns a registry with an image for two platforms, and the names of all manifests that have a configuration.
fn signed_image() -> (Arc<Content>, [&'static str; 7]) {
    let names = ["amd64", "arm64", "provenance", "signature", "sbom", "signature of sbom", "signature of amd64"];
    let mut content = Content::default();
    let [mut amd64, mut arm64, mut provenance, signature, sbom, of_sbom, of_amd64] =
        names.map(|name| content.add_image(name));
    amd64["platform"] = json!({"os": "linux", "architecture": "amd64"});
    arm64["platform"] = json!({"os": "linux", "architecture": "arm64"});
    provenance["platform"] = json!({"os": "unknown", "architecture": "unknown"});
    provenance["annotations"] = json!({"vnd.docker.reference.digest": digest(&amd64)});
    let index = json!({"manifests": [amd64, arm64, provenance]});
    let root = content.add(&index);
    content.0.insert("manifests/1".to_owned(), format!("{index:#}"));
    content.refer(&root, &[&signature, &sbom]);
    content.refer(&sbom, &[&of_sbom]);
    content.refer(&amd64, &[&of_amd64]);
    (Arc::new(content), names)
}

fn has(export: &Path, config: &str) -> bool {
    let blob = serde_json::from_value(json!({"digest": Digest::of(config.as_bytes()), "size": config.len()})).unwrap();
    Layout::carried(export, LAYOUT_DIRECTORY).verify(&blob).unwrap()
}

#[tokio::test]
async fn every_referrer_is_carried_or_its_loss_is_named() {
    let (content, names) = signed_image();
    let (whole, _, warnings) = pack(&content, &[]).await;
    assert_eq!((names.map(|name| has(whole.path(), name)), warnings.as_str()), ([true; 7], ""));

    let (reduced, _, warnings) = pack(&content, &["linux/amd64"]).await;
    let kept: Vec<&str> = names.into_iter().filter(|name| has(reduced.path(), name)).collect();
    assert_eq!(kept, ["amd64", "provenance", "signature of amd64"]);
    assert!(warnings.contains("--platform changes the digest"), "{warnings}");
}

#[tokio::test]
async fn denied_referrers_are_named_and_tagged_ones_are_still_carried() {
    let mut content = Content::default();
    for (config, is_image) in [("image", true), ("signature", false)] {
        let stored = content.add_image(config);
        let text = content.0[&format!("manifests/{}", digest(&stored))].clone();
        let subject = Digest::of(content.0.get("manifests/1").unwrap_or(&text).as_bytes());
        let tag = if is_image { "1".to_owned() } else { format!("sha256-{}.sig", subject.hex()) };
        content.0.extend([(format!("manifests/{tag}"), text), (format!("referrers/{subject}"), String::new())]);
    }
    let (export, _, warnings) = pack(&Arc::new(content), &[]).await;
    assert!(has(export.path(), "signature") && warnings.contains("denies access to the referrers"), "{warnings}");
}

fn convert_names(directory: &Path) {
    let paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    for path in paths {
        if path.is_dir() {
            convert_names(&path);
        }
        fs::rename(&path, directory.join(path.file_name().unwrap().to_ascii_uppercase())).unwrap();
    }
}

#[tokio::test]
async fn upper_case_names_are_read_and_converted_line_endings_are_named() {
    let (content, names) = signed_image();
    let (export, pins, _) = pack(&content, &[]).await;
    convert_names(export.path());
    assert!(names.iter().all(|name| has(export.path(), name)));
    let root: Digest = pins.iter().find(|(name, _)| name.ends_with(":1")).unwrap().1.parse().unwrap();
    let layout = Layout::carried(export.path(), LAYOUT_DIRECTORY);
    assert_eq!(layout.read_manifest(&root).unwrap().children.len(), 3);

    let path = export.path().join(format!("{LAYOUT_DIRECTORY}/blobs/sha256/{}", root.hex()).to_ascii_uppercase());
    fs::write(&path, fs::read_to_string(&path).unwrap().replace('\n', "\r\n")).unwrap();
    let result = layout.read_manifest(&root);
    assert!(matches!(result, Err(ImageError::LineEndings { .. })), "{result:?}");
}

/// Packs an image from an archive.
async fn repack(archive: &Path, name: &str) -> Result<(TempDir, Pins), ImageError> {
    let (export, mut pins) = (tempfile::tempdir().unwrap(), Pins::new());
    let mut packer = Packer::new(export.path(), RegistryOptions::default(), Vec::new())?;
    packer.add_archive(archive)?;
    assert_eq!(packer.source_of(name), Some(archive.display().to_string()));
    Box::pin(packer.pack(name, &BTreeSet::new(), &mut pins)).await.map(|()| (export, pins))
}

#[tokio::test]
async fn an_image_keeps_its_name_and_referrers_through_a_mirror_and_an_archive() {
    let ((content, configs), name) = (signed_image(), "origin.invalid/web:1");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let rule = format!("origin.invalid=http://{}/proxy/team", listener.local_addr().unwrap());
    tokio::spawn(
        async move { axum::serve(listener, Router::new().fallback(serve).with_state(content)).await.unwrap() },
    );
    let (first, mut pins) = (tempfile::tempdir().unwrap(), Pins::new());
    let mut packer = Packer::new(first.path(), RegistryOptions::default(), Vec::new()).unwrap();
    packer.add_mirror(&rule).unwrap();
    assert!(packer.add_mirror(&rule).is_err() && packer.add_mirror("mirror.invalid").is_err());
    Box::pin(packer.pack(name, &BTreeSet::new(), &mut pins)).await.unwrap();
    packer.finish().unwrap();
    assert!(pins.contains_key(name));

    let (layout, file) = (first.path().join(LAYOUT_DIRECTORY), first.path().join("images.tar"));
    let mut builder = tar::Builder::new(fs::File::create(&file).unwrap());
    builder.append_dir_all(".", &layout).and_then(|()| builder.finish()).unwrap();
    for archive in [&layout, &file] {
        let (second, repeated) = repack(archive, name).await.unwrap();
        assert_eq!((configs.map(|config| has(second.path(), config)), &repeated), ([true; 7], &pins));
    }
    fs::write(layout.join("blobs/sha256").join(Digest::of(b"amd64").hex()), "wrong").unwrap();
    assert!(repack(&layout, name).await.unwrap_err().to_string().contains("is damaged"));
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..Default::default() })]
    #[test]
    fn a_file_that_is_no_archive_is_refused(content in proptest::collection::vec(0..=u8::MAX, 0..2_000)) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, content).unwrap();
        assert!(matches!(crate::archive::ImageArchive::open(file.path()), Err(ImageError::Archive { .. })));
    }
}
