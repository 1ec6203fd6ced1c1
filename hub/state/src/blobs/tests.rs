//! Tests of [`Bundles`] on a single hub. The submodules test several hubs.

mod hubs;
mod several;

use serde_json::json;
use windlass_store::blobs::BlobOptions;

use super::*;

pub(super) fn bundles(folder: &std::path::Path) -> Bundles {
    let blobs = BlobStore::open(folder, BlobOptions::default()).unwrap();
    let limits = BundleLimits { resources: 3, manifest_bytes: 10_000, bundle_bytes: 20_000 };
    Bundles::new(blobs, Arc::new(Sealer::new(&[1; 32]).unwrap()), limits)
}

#[tokio::test]
async fn secrets_are_encrypted_on_disk_and_round_trip() {
    let folder = tempfile::tempdir().unwrap();
    let bundles = bundles(folder.path());
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"k": "aHVudGVyMg=="}});
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});
    let manifests = vec![secret, config];
    let (digest, _lease) = bundles.put(&manifests).unwrap();
    assert_eq!(bundles.manifests(&digest).await.unwrap(), manifests);
    for file in std::fs::read_dir(folder.path()).unwrap() {
        let content = std::fs::read(file.unwrap().path()).unwrap();
        assert!(!content.windows(12).any(|part| part == b"aHVudGVyMg=="), "the secret is readable on disk");
    }
    assert_eq!(bundles.put(&manifests).unwrap().0, digest, "the same content has the same address");
}

#[tokio::test]
async fn reencrypted_blobs_keep_their_digests() {
    let folder = tempfile::tempdir().unwrap();
    let object = |kind: &str, name: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
    let manifests = vec![object("Secret", "a"), object("ConfigMap", "c")];
    let old = bundles(folder.path());
    let forgotten = old.put(&[object("Secret", "a"), object("Secret", "b")]).unwrap().0;
    let digest = old.put(&manifests).unwrap().0;
    let (old_key, state) = (old.sealer.key_id().unwrap(), State::default());
    let holds_old = || {
        let files = std::fs::read_dir(folder.path()).unwrap();
        let files = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
        files.filter(|content| content.windows(8).any(|part| part == old_key.0)).count()
    };
    // The collected Secret's bytes stay in the pack file, next to the Secret that both bundles share.
    let keep = old.lease(&digest).unwrap().unwrap();
    assert!(old.collect(&state).unwrap().blobs_removed > 0);
    assert!(holds_old() > 0);

    let keys = format!("{}\n{}", "01".repeat(32), "02".repeat(32));
    old.sealer.reload(&keys).unwrap();
    let new_key = old.sealer.key_id().unwrap();
    assert_ne!(new_key, old_key);
    old.reseal(new_key).unwrap();
    assert_eq!(holds_old(), 0, "a file still contains data encrypted with the old key");
    assert_eq!(old.manifests(&digest).await.unwrap(), manifests);
    assert!(old.manifests(&forgotten).await.is_err(), "re-encryption must not restore collected blobs");
    drop((keep, old));

    let blobs = BlobStore::open(folder.path(), BlobOptions::default()).unwrap();
    let limits = BundleLimits { resources: 3, manifest_bytes: 10_000, bundle_bytes: 20_000 };
    let new = Bundles::new(blobs, Arc::new(Sealer::new(&[2; 32]).unwrap()), limits);
    assert_eq!(new.manifests(&digest).await.unwrap(), manifests, "the new key is enough");
}

#[test]
fn limits_name_the_manifest() {
    let folder = tempfile::tempdir().unwrap();
    let bundles = bundles(folder.path());
    let large = json!({"kind": "ConfigMap", "metadata": {"name": "big"}, "data": {"x": "y".repeat(20_000)}});
    let error = bundles.put(&[large]).unwrap_err().to_string();
    assert!(error.contains("ConfigMap big") && error.contains("limits.manifest_bytes"), "{error}");
    assert!(bundles.put(&vec![json!({}); 4]).unwrap_err().to_string().contains("limits.bundle_resources"));
}

#[tokio::test]
async fn a_full_write_queue_blocks_the_render_worker() {
    let folder = tempfile::tempdir().unwrap();
    let bundles = bundles(folder.path());
    let bundle =
        bundles.encode(&[json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}})]).unwrap();
    let room = &bundles.shared.write_room;
    let full = room.try_acquire_many(u32::try_from(write::QUEUED_BYTES_MAX).unwrap()).unwrap();
    let workers = Semaphore::new(1);
    let mut saving = Box::pin(bundles.save_releasing(bundle, workers.try_acquire().unwrap()));
    assert!(futures::FutureExt::now_or_never(&mut saving).is_none());
    assert_eq!(workers.available_permits(), 0);
    drop(full);
    let _lease = saving.await.unwrap();
    assert_eq!((workers.available_permits(), room.available_permits()), (1, write::QUEUED_BYTES_MAX));
}

#[test]
fn a_delta_base_requires_its_content_and_not_only_its_digest() {
    use windlass_protocol::message::DeltaBase;

    let folder = tempfile::tempdir().unwrap();
    let bundles = bundles(folder.path());
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});
    let content = manifest::canonical(&manifest);
    let _stored = bundles.put(&[manifest]).unwrap();
    let digest = Digest::of(&content);
    assert_eq!(bundles.delta_base(&DeltaBase::new(digest, b"a guess")), None);
    assert_eq!(bundles.delta_base(&DeltaBase::new(digest, &content)), Some(content));
}

#[tokio::test]
async fn only_known_types_of_conditions_are_read_from_status_reports() {
    let folder = tempfile::tempdir().unwrap();
    let hub = bundles(folder.path());
    let conditions = ["SharedResourceWarning", "Invented"].map(|kind| json!({"type": kind, "message": "m"}));
    let [shared, plain] =
        [json!({"conditions": conditions}), json!({"conditions": []})].map(|detail| detail.to_string().into_bytes());
    let digests = [Digest::of(&shared), Digest::of(&plain), Digest::of(b"missing")];
    let _shared = hub.put_detail_alone(digests[0], shared).await.unwrap();
    let _plain = hub.put_detail_alone(digests[1], plain).await.unwrap();
    // The second call uses the remembered types.
    for _ in 0..2 {
        let found = windlass_decide::settings::quotas::StoredContent::reports(&hub, &digests.into());
        let found = BTreeMap::from_iter(found.into_iter().map(|(digest, facts)| (digest, facts.conditions.clone())));
        assert_eq!(found, BTreeMap::from([(digests[0], vec!["SharedResourceWarning"])]));
    }
}
