//! Tests for the state that the checkpoint restores after a restart.

use windlass_model::{ids::Ordinal, manifest::ResourceKey};
use windlass_protocol::message::{AssignmentPolicy, BundleRef, Cascade, ResourceRef};

use super::*;
use crate::limits::Limits;

impl Checkpoint {
    /// Opens a checkpoint with the key file in its folder.
    pub(crate) fn open(folder: &Path, cache_bytes: u64) -> Result<Self, CheckpointError> {
        Self::open_with_key(folder, cache_bytes, None)
    }
}

fn assignment(name: &str, bundle: Digest) -> Assignment {
    let bundle = BundleRef::new(bundle, "abc".into());
    Assignment {
        application: NamespacedName::new("argocd", name),
        uid: format!("uid-{name}"),
        tracking_name: name.into(),
        namespace: "shop".into(),
        target: Some(bundle.clone()),
        released: Some(bundle),
        last_good: None,
        ordinal: Ordinal(1),
        policy: AssignmentPolicy::default(),
        operation: None,
    }
}

fn change(generation: u64, assignments: Vec<Assignment>) -> DesiredChange {
    DesiredChange {
        epoch: Epoch(1),
        to: Generation(generation),
        assignments: assignments.into_iter().map(|assignment| (assignment.application.clone(), assignment)).collect(),
        ..DesiredChange::default()
    }
}

/// Stores a bundle with one ConfigMap and returns the bundle's digest.
fn put_bundle(checkpoint: &Checkpoint, name: &str) -> Digest {
    let manifest = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    let content = windlass_model::manifest::canonical(&manifest);
    let resource = ResourceRef {
        key: ResourceKey::of(&manifest),
        digest: Digest::of(&content),
        size: u32::try_from(content.len()).unwrap(),
        sealed: false,
    };
    let index = codec::to_bytes(&BundleIndex::V1 { resources: vec![resource.clone()] }, BLOB_BYTES_MAX).unwrap();
    checkpoint.put_blob(resource.digest, &content).unwrap();
    checkpoint.put_blob(Digest::of(&index), &index).unwrap();
    Digest::of(&index)
}

impl Checkpoint {
    /// Returns the parsed manifests of a bundle.
    pub(crate) fn bundle(&self, digest: Digest, limits: &Limits) -> Result<Vec<serde_json::Value>, BundleError> {
        let manifests = self.manifests(&self.bundle_index(digest, limits)?, |_| true)?;
        Ok(manifests.iter().map(Packed::parse).collect())
    }
}

#[test]
fn an_accepted_change_survives() {
    let folder = tempfile::tempdir().unwrap();
    let bundle;
    {
        let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
        bundle = put_bundle(&checkpoint, "a");
        checkpoint.accept(&change(3, vec![assignment("a", bundle)])).unwrap();
        let point = ResumePoint { uid: "uid-a".into(), sequence: 7, ..ResumePoint::default() };
        checkpoint.save_resume(&[(NamespacedName::new("argocd", "a"), point)]).unwrap();
    }
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let restored = checkpoint.restore().unwrap();
    assert_eq!(restored.position, Position { epoch: Epoch(1), generation: Generation(3) });
    assert_eq!(restored.assignments.len(), 1);
    let key = (NamespacedName::new("argocd", "a"), "uid-a".to_owned());
    assert_eq!(restored.resume.get(&key).map(|point| point.sequence), Some(7));
    let manifests = checkpoint.bundle(bundle, &Limits::default()).unwrap();
    assert_eq!(manifests.first().map(windlass_model::manifest::name), Some("a"));
}

#[test]
fn garbage_collection_removes_only_unreferenced_blobs() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let kept = put_bundle(&checkpoint, "kept");
    let lost = put_bundle(&checkpoint, "lost");
    checkpoint.accept(&change(1, vec![assignment("a", kept)])).unwrap();
    let coming = put_bundle(&checkpoint, "coming");
    // This bundle's hooks run when the Application is deleted, so it must be kept even if a newer bundle is rolled out.
    let hooks = put_bundle(&checkpoint, "hooks");
    let bundle = BundleRef::new(hooks, String::new());
    let point = ResumePoint { delete_hook_bundle: Some(bundle), ..ResumePoint::default() };
    checkpoint.save_resume(&[(NamespacedName::new("argocd", "a"), point)]).unwrap();
    assert_eq!(checkpoint.collect_garbage().unwrap(), 2);
    assert_eq!(checkpoint.missing(&[kept, lost, coming, hooks]), [lost]);
    assert!(checkpoint.bundle(kept, &Limits::default()).is_ok());
    assert!(matches!(checkpoint.bundle(lost, &Limits::default()), Err(BundleError::Missing(_))));
}

#[test]
fn damaged_content_is_missing_and_not_used() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let bundle = put_bundle(&checkpoint, "a");
    checkpoint.accept(&change(1, vec![assignment("a", bundle)])).unwrap();
    let path = folder.path().join("blobs").join("0.enc");
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&path, bytes).unwrap();
    assert_eq!(checkpoint.blob(bundle).unwrap(), None);
    assert_eq!(checkpoint.missing(&[bundle]), [bundle]);
    // After the blob is fetched again, a restart must find the intact copy.
    assert_eq!(put_bundle(&checkpoint, "a"), bundle);
    checkpoint.accept(&change(2, vec![assignment("a", bundle)])).unwrap();
    drop(checkpoint);
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    assert!(checkpoint.bundle(bundle, &Limits::default()).is_ok());
}

#[test]
fn tombstones_stay_until_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let application = NamespacedName::new("argocd", "a");
    checkpoint.accept(&change(1, vec![assignment("a", Digest::of(b"x"))])).unwrap();
    let tombstone = Tombstone { application: application.clone(), uid: "uid-a".into(), cascade: Cascade::Background };
    let ended = DesiredChange { tombstones: vec![tombstone], ..change(2, vec![]) };
    checkpoint.accept(&ended).unwrap();
    checkpoint.forget_assignment(&application, "uid-a").unwrap();
    let restored = checkpoint.restore().unwrap();
    assert_eq!((restored.assignments.len(), restored.tombstones.len()), (0, 1));
    checkpoint.forget_tombstones(&[(application, "uid-a".to_owned())]).unwrap();
    assert!(checkpoint.restore().unwrap().tombstones.is_empty());
}

#[test]
fn limits_of_bundles_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let bundle = put_bundle(&checkpoint, "a-long-name");
    let limits = Limits { manifest_bytes: 8, ..Limits::default() };
    let error = checkpoint.bundle(bundle, &limits).unwrap_err();
    assert!(error.to_string().contains("manifest_bytes"), "{error}");
}

#[test]
fn an_assignment_missing_from_the_full_state_is_orphaned_and_kept() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let (a, b) = (assignment("a", Digest::of(b"x")), assignment("b", Digest::of(b"x")));
    checkpoint.accept(&change(1, vec![a.clone(), b])).unwrap();
    let whole = DesiredChange { known: Some(BTreeSet::from([a.application.clone()])), ..change(2, vec![a]) };
    let orphaned = checkpoint.accept(&whole).unwrap();
    assert_eq!(orphaned, BTreeSet::from([NamespacedName::new("argocd", "b")]));
    let restored = checkpoint.restore().unwrap();
    let flags: Vec<bool> = restored.assignments.iter().map(|record| record.orphaned).collect();
    assert_eq!(flags, [false, true]);
}

#[test]
fn a_change_without_its_content_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let digest = Digest::of(b"absent");
    let lacking = DesiredChange { content: BTreeSet::from([digest]), ..change(1, vec![assignment("a", digest)]) };
    assert!(checkpoint.accept(&lacking).is_err());
    assert!(checkpoint.restore().unwrap().assignments.is_empty());
}

#[test]
fn rules_survive_and_unreadable_ones_change_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let checkpoint = open();
    assert_eq!(checkpoint.rules().unwrap(), RulesDocument::default(), "the rules are empty until the first are saved");
    let settings = BTreeMap::from([("installationID".to_owned(), "one".repeat(10_000))]);
    let document = ClusterRules { settings, ..ClusterRules::default() }.document().unwrap();
    let rules = checkpoint.save_rules(&document).unwrap();
    checkpoint.save_rules(&RulesDocument::new(b"{\"settings\": 7}".to_vec())).unwrap_err();
    drop(checkpoint);
    let checkpoint = open();
    assert_eq!((checkpoint.rules().unwrap(), checkpoint.restore().unwrap().rules), (document, rules));
}

#[test]
fn all_damage_of_a_bundle_is_found_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let parts = [0, 1].map(|number: u8| {
        let digest = Digest::of(&[number]);
        checkpoint.put_blob(digest, b"{}").unwrap();
        checkpoint.accept(&change(1, vec![])).unwrap();
        let path = folder.path().join(format!("blobs/{number}.enc"));
        let mut bytes = std::fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&path, bytes).unwrap();
        digest
    });
    let resources = parts.map(|digest| ResourceRef { key: ResourceKey::default(), digest, size: 2, sealed: false });
    let index = codec::to_bytes(&BundleIndex::V1 { resources: resources.to_vec() }, BLOB_BYTES_MAX).unwrap();
    checkpoint.put_blob(Digest::of(&index), &index).unwrap();
    checkpoint.bundle(Digest::of(&index), &Limits::default()).unwrap_err();
    assert_eq!(checkpoint.missing(&parts), parts);
}

#[test]
fn manifests_are_readable_only_with_their_key() {
    let folder = tempfile::tempdir().unwrap();
    let open = |byte: u8| {
        Checkpoint::open_with_key(folder.path(), 1 << 20, Some(CheckpointKey::derive(&[byte; 32]).unwrap())).unwrap()
    };
    let checkpoint = open(1);
    let bundle = put_bundle(&checkpoint, "confidential");
    checkpoint.accept(&change(1, vec![assignment("a", bundle)])).unwrap();
    drop(checkpoint);
    let stored = std::fs::read(folder.path().join("blobs/0.enc")).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains("confidential"));
    assert!(!folder.path().join("checkpoint.key").exists(), "an external key is not copied to the disk");
    assert!(matches!(open(2).bundle(bundle, &Limits::default()), Err(BundleError::Missing(_))));
    assert!(open(1).bundle(bundle, &Limits::default()).is_ok(), "a start with the wrong key destroys nothing");
}

#[test]
fn an_unfinished_download_keeps_the_position_and_its_blobs_across_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let (small, large) = (put_bundle(&checkpoint, "small"), put_bundle(&checkpoint, "large"));
    checkpoint.accept(&change(1, Vec::new())).unwrap();
    checkpoint.pin_bundle(small);
    checkpoint.pin_bundle(large);
    assert_eq!(checkpoint.collect_garbage().unwrap(), 0);
    let waiting = DownloadingApplication { namespace: "shop".into(), bundles: BTreeMap::from([(large, None)]) };
    let downloading = BTreeMap::from([(NamespacedName::new("argocd", "large"), waiting)]);
    let partial = DesiredChange { downloading: downloading.clone(), ..change(2, vec![assignment("small", small)]) };
    checkpoint.accept(&partial).unwrap();
    drop(checkpoint);

    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let restored = checkpoint.restore().unwrap();
    assert_eq!((restored.position.generation, restored.newest_position().generation), (Generation(1), Generation(2)));
    assert_eq!((restored.assignments.len(), restored.downloading), (1, downloading));
    assert_eq!(checkpoint.download_start().unwrap().newest, (Epoch(1), Generation(2)));
    assert_eq!(checkpoint.collect_garbage().unwrap(), 0);

    checkpoint.accept(&change(3, Vec::new())).unwrap();
    let restored = checkpoint.restore().unwrap();
    assert_eq!((restored.position.generation, restored.downloading.len()), (Generation(3), 0));
    assert_eq!(checkpoint.collect_garbage().unwrap(), 2, "the superseded index and its manifest");
}

fn import_record(sequence: u64, report: u64) -> ImportRecord {
    let order = windlass_airgap::export::ExportOrder { epoch: Epoch(1), sequence };
    ImportRecord { cluster_uid: "uid".into(), order, report }
}

#[test]
fn an_import_that_lacks_a_blob_stores_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let absent = Digest::of(b"absent");
    let incomplete = DesiredChange { content: [absent].into(), ..change(1, vec![assignment("web", absent)]) };
    let rules = RulesDocument::new(br#"{"settings": {"a": "b"}}"#.to_vec());
    assert!(checkpoint.import(import_record(1, 0), &rules, &incomplete, None).is_err());
    let restored = checkpoint.restore().unwrap();
    assert!(restored.is_empty() && restored.rules.settings.is_empty());
    assert_eq!(checkpoint.last_import().unwrap(), None);
}

#[test]
fn reported_blobs_stay_exactly_until_an_export_is_based_on_a_later_report() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::open(folder.path(), 1 << 20).unwrap();
    let rules = RulesDocument::new(b"{}".to_vec());
    let (mut reports, mut basis) = (BTreeMap::<u64, BTreeSet<Digest>>::new(), 0);
    let (mut all, mut current) = (BTreeSet::new(), None);
    for step in 1..=40_u64 {
        let [action, version, lag, ..] = Digest::of(&step.to_be_bytes()).0;
        let newest = reports.keys().next_back().copied().unwrap_or(0);
        if action % 2 == 0 {
            reports.insert(newest + 1, checkpoint.confirm_blobs(newest + 1).unwrap());
        } else {
            // Reports can be lost, so an export is not always based on the newest one.
            basis = newest.saturating_sub(u64::from(lag % 3)).max(basis);
            let bundle = put_bundle(&checkpoint, &format!("v{}", version % 8));
            checkpoint
                .import(import_record(step, basis), &rules, &change(step, vec![assignment("web", bundle)]), None)
                .unwrap();
            all.insert(bundle);
            current = Some(bundle);
        }
        checkpoint.collect_garbage().unwrap();
        for bundle in &all {
            let is_needed = current == Some(*bundle) || reports.range(basis..).any(|(_, blobs)| blobs.contains(bundle));
            assert_eq!(checkpoint.bundle(*bundle, &Limits::default()).is_ok(), is_needed, "step {step}");
        }
    }
}
