//! Tests of the export format: round trips, damage to any file, and the rules for accepting an index.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::LazyLock,
};

use proptest::{
    collection::vec,
    prelude::*,
    sample::Index,
    test_runner::{Config, RngSeed},
};
use windlass_encryption::AgeKey;
use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, Epoch, Generation};
use windlass_protocol::message::Delta;
use windlass_transport::identity::{IssuingAuthority, KeyMaterial, TrustDomain, TrustDomainName, Validity};

use super::*;

static AGE_KEY: LazyLock<AgeKey> = LazyLock::new(AgeKey::generate);

/// A hub whose certificates all expired in 1970.
struct Hub {
    root: TrustDomain,
    issuer: IssuingAuthority,
    earlier_roots: String,
}

fn expired() -> Validity {
    Validity::new(1, 2).unwrap()
}

fn key_of(cluster: &str) -> Digest {
    Digest::of(cluster.as_bytes())
}

fn order(epoch: u64, sequence: u64) -> ExportOrder {
    ExportOrder { epoch: Epoch(epoch), sequence }
}

impl Hub {
    fn new() -> Self {
        let name = TrustDomainName::new("fleet.example").unwrap();
        let root = TrustDomain::create(&name, KeyMaterial::generate().unwrap(), 1, expired()).unwrap();
        let key = KeyMaterial::generate().unwrap();
        let chain = root.sign_issuer(&key.public(), "1", 2, expired()).unwrap();
        Self { root, issuer: IssuingAuthority::from_pem(&chain, key).unwrap(), earlier_roots: String::new() }
    }

    fn rotated(&self) -> Self {
        let next = Self::new();
        let cross = self.root.cross_sign(&next.root, 3, expired()).unwrap();
        Self { earlier_roots: format!("{cross}{}{}", self.root.certificate_pem(), self.earlier_roots), ..next }
    }

    fn index(&self, cluster: &str) -> SiteIndex {
        SiteIndex {
            cluster: cluster.to_owned(),
            cluster_uid: format!("uid-{cluster}"),
            agent_key: key_of(cluster),
            order: order(2, 10),
            created_at: Millis(0),
            report: 0,
            chain: format!("{}{}", self.issuer.chain_pem(), self.earlier_roots),
            roots: self.root.certificate_pem().to_owned(),
            hubs: Vec::new(),
            rules: "{}".to_owned(),
            desired: Delta { epoch: Epoch(2), to: Generation(5), complete: true, ..Delta::default() },
            blobs: BTreeMap::new(),
            omitted: BTreeSet::new(),
            images: BTreeMap::new(),
            history: None,
            agent_binary: None,
        }
    }

    fn signed(&self, cluster: &str) -> String {
        self.index(cluster).sign(self.issuer.key()).unwrap()
    }

    /// Returns a site that has only this hub's root pin.
    fn site(&self, cluster: &str) -> Site<'static> {
        Site {
            anchor: Anchor::Pin(self.root.pin()),
            agent_key: key_of(cluster),
            cluster: None,
            cluster_uid: None,
            imported: None,
            desired: (Epoch::ZERO, Generation::ZERO),
        }
    }

    /// Writes an export and returns the sizes of its parts. A blob that starts with `secret` is encrypted.
    fn export(&self, directory: &Path, part_bytes: u64, sites: &[(&str, &[Vec<u8>])]) -> Vec<u64> {
        let mut writer = ExportWriter::create(directory, part_bytes).unwrap();
        for (cluster, blobs) in sites {
            let mut index = self.index(cluster);
            for content in *blobs {
                let recipient = content.starts_with(b"secret").then(|| AGE_KEY.recipient());
                let (entry, stored) = BlobEntry::pack(content, recipient.as_ref()).unwrap();
                writer.add_blob(&stored).unwrap();
                index.blobs.insert(Digest::of(content), entry);
            }
            writer.add_index(&index.sign(self.issuer.key()).unwrap()).unwrap();
        }
        writer.finish().unwrap()
    }
}

/// Returns the blobs that a site gets from an export.
fn import(directory: &Path, site: &Site<'_>) -> Result<BTreeSet<Vec<u8>>, Refusal> {
    let export = Export::open(directory)?;
    let index = SiteIndex::verify(&export.index_for(&site.agent_key, site.cluster)?, site)?;
    index.blobs.values().map(|entry| entry.open(&export.stored(entry)?, &AGE_KEY)).collect()
}

/// Changes the names below a directory to upper case, and the line endings of text files to CRLF.
fn convert(directory: &Path) {
    let paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    for path in paths {
        if path.is_dir() {
            convert(&path);
        } else if path.extension().is_some_and(|extension| extension != "part") {
            fs::write(&path, fs::read_to_string(&path).unwrap().replace('\n', "\r\n")).unwrap();
        }
        fs::rename(&path, directory.join(path.file_name().unwrap().to_ascii_uppercase())).unwrap();
    }
}

#[test]
fn an_export_is_read_with_upper_case_names_and_crlf() {
    let (hub, directory, blobs) = (Hub::new(), tempfile::tempdir().unwrap(), [b"one\n".to_vec()]);
    hub.export(directory.path(), 900, &[("a", blobs.as_slice())]);
    convert(directory.path());
    assert_eq!(import(directory.path(), &hub.site("a")).unwrap(), BTreeSet::from(blobs));
}

fn config(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(39), failure_persistence: None, ..Config::default() }
}

proptest! {
    #![proptest_config(config(24))]

    #[test]
    fn each_site_gets_its_blobs_and_shared_ones_are_stored_once(
        shared in vec(vec(any::<u8>(), 0..200), 0..6),
        own in vec(vec(any::<u8>(), 0..200), 0..6),
        part_bytes in 300_u64..900,
    ) {
        let (hub, directory) = (Hub::new(), tempfile::tempdir().unwrap());
        let all = [shared.clone(), own].concat();
        let parts = hub.export(directory.path(), part_bytes, &[("a", shared.as_slice()), ("b", all.as_slice())]);
        let all: BTreeSet<Vec<u8>> = all.into_iter().collect();
        let once: usize = all.iter().map(|content| 36 + BlobEntry::pack(content, None).unwrap().1.len()).sum();
        prop_assert_eq!(parts.iter().sum::<u64>(), once as u64);
        prop_assert!(parts.iter().all(|size| *size <= part_bytes));
        prop_assert_eq!(import(directory.path(), &hub.site("a")).unwrap(), BTreeSet::from_iter(shared));
        prop_assert_eq!(import(directory.path(), &hub.site("b")).unwrap(), all);
    }
}

proptest! {
    #![proptest_config(config(96))]

    #[test]
    fn damage_to_any_file_is_refused_as_damage(file in 0_usize..4, at in any::<Index>(), bit in 0_u8..10) {
        let (hub, directory) = (Hub::new(), tempfile::tempdir().unwrap());
        let blobs = [b"first".to_vec(), b"second".to_vec(), b"third".to_vec()];
        prop_assert_eq!(hub.export(directory.path(), 120, &[("a", blobs.as_slice())]).len(), 2);
        let path = directory.path().join(["contents.txt", "sites/a.index", "parts/0001.part", "parts/0002.part"][file]);
        let mut bytes = fs::read(&path).unwrap();
        // The final newline of a text file has no meaning.
        let at = at.index(bytes.len() - 1);
        if bit < 8 { bytes[at] ^= 1 << bit } else { bytes.truncate(at) }
        fs::write(&path, bytes).unwrap();
        let result = import(directory.path(), &hub.site("a"));
        prop_assert!(matches!(result, Err(Refusal::Damaged { .. } | Refusal::Incomplete { .. })), "{:?}", result);
    }

    #[test]
    fn frames_survive_any_division_of_the_stream(blobs in vec(vec(any::<u8>(), 0..40), 0..5), size in 1_usize..50) {
        let texts = [Frame::Failure("no".to_owned()), Frame::Index("index".to_owned())];
        let frames: Vec<Frame> = blobs.into_iter().map(Frame::Blob).chain(texts).collect();
        let stream: Vec<u8> = frames.iter().flat_map(Frame::encode).collect();
        let mut decoder = FrameDecoder::default();
        let decoded: Vec<Frame> = stream.chunks(size).flat_map(|piece| decoder.push(piece).unwrap()).collect();
        prop_assert_eq!(decoded, frames);
    }

    #[test]
    fn arbitrary_input_is_never_accepted(bytes in vec(any::<u8>(), 0..200)) {
        let body = String::from_utf8_lossy(&bytes).into_owned();
        for file in [text::wrap(&body), text::wrap(&format!("{body}\nsignature: AAAA")), body] {
            prop_assert!(SiteIndex::unverified(&file).is_err());
        }
        let frames = FrameDecoder::default().push(&bytes).unwrap_or_default();
        prop_assert!(bytes.starts_with(&frames.iter().flat_map(Frame::encode).collect::<Vec<u8>>()));
    }
}

#[test]
fn only_a_newer_export_is_accepted() {
    let hub = Hub::new();
    let text = hub.signed("a");
    let verify = |imported, epoch, generation| {
        SiteIndex::verify(&text, &Site { imported, desired: (Epoch(epoch), Generation(generation)), ..hub.site("a") })
    };
    assert_eq!(verify(Some(order(2, 9)), 2, 5).unwrap(), hub.index("a"));
    assert!(verify(Some(order(1, 99)), 1, 99).is_ok(), "restored hubs start a new epoch");
    assert!(matches!(verify(Some(order(2, 10)), 2, 5), Err(Refusal::Replayed { .. })));
    assert!(matches!(verify(Some(order(2, 11)), 2, 5), Err(Refusal::Older { .. })));
    assert!(matches!(verify(Some(order(3, 1)), 3, 1), Err(Refusal::Older { .. })));
    assert!(matches!(verify(None, 2, 6), Err(Refusal::Older { .. })), "the site has had a link since");
}

#[test]
fn exports_of_other_sites_and_hubs_are_foreign() {
    let (hub, directory) = (Hub::new(), tempfile::tempdir().unwrap());
    hub.export(directory.path(), 100, &[("a", [].as_slice())]);
    assert!(matches!(import(directory.path(), &hub.site("b")), Err(Refusal::Foreign { sites }) if sites == "a"));
    assert!(matches!(SiteIndex::verify(&hub.signed("a"), &hub.site("b")), Err(Refusal::Foreign { .. })));
    let enrolled = Site { cluster_uid: Some("another"), ..hub.site("a") };
    assert!(matches!(import(directory.path(), &enrolled), Err(Refusal::OtherCluster { .. })));
    assert!(matches!(import(directory.path(), &Hub::new().site("a")), Err(Refusal::Untrusted { .. })));
}

#[test]
fn only_the_issuer_of_a_trusted_hub_can_sign() {
    let (hub, other, agent) = (Hub::new(), Hub::new(), KeyMaterial::generate().unwrap());
    let verify = |first: &str, key: &KeyMaterial| {
        let index = SiteIndex { chain: format!("{first}{}", hub.issuer.chain_pem()), ..hub.index("a") };
        SiteIndex::verify(&index.sign(key).unwrap(), &hub.site("a"))
    };
    assert!(matches!(verify("", other.issuer.key()), Err(Refusal::Forged)));
    assert!(matches!(verify(other.issuer.chain_pem(), other.issuer.key()), Err(Refusal::Untrusted { .. })));
    let certificate = hub.issuer.issue_agent(&agent.public(), "b", "uid-b", 4, expired()).unwrap();
    assert!(matches!(verify(&certificate, &agent), Err(Refusal::Untrusted { .. })));
    let signed = hub.signed("a");
    let changed = text::wrap(&text::body("", &signed).unwrap().replace("\"sequence\": 10", "\"sequence\": 11"));
    assert!(matches!(SiteIndex::verify(&changed, &hub.site("a")), Err(Refusal::Forged)));
}

#[test]
fn trust_follows_rotations_of_the_root_but_never_goes_back() {
    let first = Hub::new();
    let third = first.rotated().rotated();
    let (old, new) = (first.root.bundle().unwrap(), third.root.bundle().unwrap());
    let trusting = |roots| Site { anchor: Anchor::Roots(roots), ..first.site("a") };
    SiteIndex::verify(&third.signed("a"), &first.site("a")).unwrap();
    SiteIndex::verify(&third.signed("a"), &trusting(&old)).unwrap();
    let retired =
        SiteIndex { chain: format!("{}{}", first.issuer.chain_pem(), third.earlier_roots), ..first.index("a") };
    let result = SiteIndex::verify(&retired.sign(first.issuer.key()).unwrap(), &trusting(&new));
    assert!(matches!(result, Err(Refusal::Untrusted { .. })));
}

#[test]
fn a_secret_can_be_read_only_with_the_key_of_its_site() {
    let (entry, stored) = BlobEntry::pack(b"secret: hunter2", Some(&AGE_KEY.recipient())).unwrap();
    assert!(!stored.windows(7).any(|window| window == b"hunter2"));
    assert_eq!(entry.open(&stored, &AGE_KEY).unwrap(), b"secret: hunter2");
    assert!(matches!(entry.open(&stored, &AgeKey::generate()), Err(Refusal::OtherRecipient)));
    let (_, substitute) = BlobEntry::pack(b"secret: other", Some(&AGE_KEY.recipient())).unwrap();
    assert!(matches!(entry.open(&substitute, &AGE_KEY), Err(Refusal::Damaged { .. })));
}

#[test]
fn a_missing_part_affects_only_the_sites_that_need_it() {
    let (hub, directory) = (Hub::new(), tempfile::tempdir().unwrap());
    let (first, second) = ([b"first".to_vec()], [b"second".to_vec()]);
    hub.export(directory.path(), 60, &[("a", first.as_slice()), ("b", second.as_slice())]);
    fs::remove_file(directory.path().join("parts/0002.part")).unwrap();
    assert_eq!(import(directory.path(), &hub.site("a")).unwrap(), BTreeSet::from(first));
    let result = import(directory.path(), &hub.site("b"));
    assert!(matches!(result, Err(Refusal::Incomplete { file }) if file == "parts/0002.part"));
}

#[test]
fn omitted_blobs_must_be_at_the_site() {
    let (present, lost) = (Digest::of(b"present"), Digest::of(b"lost"));
    let index = SiteIndex { omitted: BTreeSet::from([present, lost]), ..Hub::new().index("a") };
    index.check_omitted(|_| true).unwrap();
    let result = index.check_omitted(|digest| digest == present);
    assert!(matches!(result, Err(Refusal::MissingBlobs { count: 1, first }) if first == lost));
}

#[test]
fn only_an_unfinished_export_is_overwritten() {
    let (hub, directory) = (Hub::new(), tempfile::tempdir().unwrap());
    let create = || ExportWriter::create(directory.path(), 100);
    fs::create_dir(directory.path().join("sites")).unwrap();
    assert!(matches!(create(), Err(WriteError::Occupied { .. })));
    fs::remove_dir(directory.path().join("sites")).unwrap();
    let mut interrupted = create().unwrap();
    assert!(matches!(interrupted.add_blob(&[0; 65]), Err(WriteError::PartTooSmall { bytes: 101, limit: 100 })));
    interrupted.add_index(&hub.signed("a")).unwrap();
    assert!(matches!(Export::open(directory.path()), Err(Refusal::NotAnExport { .. })));
    hub.export(directory.path(), 100, &[("b", [].as_slice())]);
    assert!(!directory.path().join("sites/a.index").exists());
    assert!(matches!(create(), Err(WriteError::Occupied { .. })));
}

#[test]
fn a_site_refuses_an_index_for_its_key_under_another_name() {
    let hub = Hub::new();
    let named = |name| Site { cluster: Some(name), ..hub.site("a") };
    assert!(SiteIndex::verify(&hub.signed("a"), &named("a")).is_ok());
    assert!(matches!(SiteIndex::authenticate(&hub.signed("a"), &named("b")), Err(Refusal::Foreign { .. })));
}

#[test]
fn an_agent_reads_the_formats_that_it_lists_or_else_the_first() {
    use serde_json::json;

    assert!(reads_format(&json!({})) && reads_format(&json!({FORMATS_FACT: [1, 2]})));
    assert!(!reads_format(&json!({FORMATS_FACT: [2]})));
}
