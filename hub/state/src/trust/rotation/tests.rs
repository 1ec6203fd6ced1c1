//! Tests of how a root rotation updates one hub's key and certificate files.

use std::{collections::BTreeSet, path::Path};

use windlass_transport::identity::{SubjectKey, TrustDomainName};

use super::*;
use crate::{
    sealing::OPERATOR_KEY_BYTES,
    trust::{TrustConfig, kubeconfig},
};

const NOW: Millis = Millis::from_secs(2_000_000_000);

fn config(folder: &Path) -> TrustConfig {
    TrustConfig {
        data: folder.to_owned(),
        operator_key_file: folder.join("operator.key"),
        agent_certificate: std::time::Duration::from_secs(3_600),
    }
}

fn sealer(byte: u8) -> Sealer {
    Sealer::new(&[byte; OPERATOR_KEY_BYTES]).unwrap()
}

fn serials() -> impl FnMut() -> u128 {
    let mut serial = 0;
    move || {
        serial += 1;
        serial
    }
}

fn pins(pem: &str) -> Vec<RootPin> {
    TrustBundle::from_pem(pem).unwrap().pins().unwrap()
}

#[test]
fn pem_splits_into_certificates_without_loss() {
    let name = TrustDomainName::new("fleet.example").unwrap();
    let root = || {
        let key = KeyMaterial::generate().unwrap();
        TrustDomain::create(&name, key, 1, authority_validity(NOW, ROOT_LIFE).unwrap())
            .unwrap()
            .certificate_pem()
            .to_owned()
    };
    let (one, two) = (root(), root());
    let both = format!("{one}{two}");
    assert_eq!(split_certificates(&both).concat(), both);
    assert_eq!(split_certificates(&both), [one.as_str(), two.as_str()]);
    assert_eq!(split_certificates("no certificate"), Vec::<&str>::new());
}

#[test]
fn a_node_follows_a_rotation_and_survives_a_restart_in_between() {
    let folder = tempfile::tempdir().unwrap();
    let (config, sealer) = (config(folder.path()), sealer(1));
    let trust = Trust::create(&config, &sealer, "fleet.example", 1, NOW, serials()).unwrap();
    let founding = Trust::founding_record(&config).unwrap();
    let old = trust.pin();
    assert!(!trust.follow(&founding, &sealer, 1, NOW, 9).unwrap());
    assert!(matches!(finish(&founding), Err(RotationError::NotUnderWay)));

    let begun = begin(&founding, &sealer, NOW, serials()).unwrap();
    assert!(is_rotating(&begun));
    assert!(matches!(begin(&begun, &sealer, NOW, serials()), Err(RotationError::UnderWay)));
    assert!(trust.follow(&begun, &sealer, 1, NOW, 9).unwrap());
    let new = trust.pin();
    assert_ne!(new, old);
    assert_eq!(pins(trust.bundle().pem()), [new, old]);

    let trust = Trust::load(&config, &sealer).unwrap();
    assert_eq!(trust.pin(), new);
    assert!(!trust.follow(&begun, &sealer, 1, NOW, 9).unwrap(), "the files are already up to date");
    let identity = trust.hub_identity(1, &[], NOW, 10).unwrap();
    assert_eq!(identity.root_among(&trust.bundle()), Some(new));
    let day = |days: u64| NOW.plus(Millis::from_secs(days * 24 * 3_600));
    assert_eq!([199, 200, 500].map(|days| trust.is_renewal_due(day(days))), [false, true, true]);
    trust.hub_identity(1, &[], day(200), 14).unwrap();
    assert!(!trust.is_renewal_due(day(399)), "a renewed certificate has a full lifetime");
    assert_eq!(split_certificates(identity.chain_pem()).len(), 4);

    let finished = finish(&begun).unwrap();
    assert_eq!(finished.version, 3);
    assert!(trust.follow(&finished, &sealer, 1, NOW, 11).unwrap());
    assert_eq!(pins(trust.bundle().pem()), [new]);
    assert_eq!(split_certificates(trust.hub_identity(1, &[], NOW, 12).unwrap().chain_pem()).len(), 4);

    // Rotate again: each new root is cross-signed by the previous one.
    let again = begin(&finished, &sealer, NOW, serials()).unwrap();
    assert!(trust.follow(&again, &sealer, 1, NOW, 13).unwrap());
    assert_eq!(pins(&again.roots).into_iter().chain([old]).collect::<BTreeSet<_>>().len(), 3);
}

#[test]
fn certificates_from_a_clock_that_was_ahead_are_valid_or_replaced() {
    for (days, is_leaf_replaced, is_issuer_replaced) in [(3, false, false), (500, true, false), (2_000, true, true)] {
        let folder = tempfile::tempdir().unwrap();
        let (config, sealer) = (config(folder.path()), sealer(1));
        let ahead = NOW.plus(Millis::from_secs(days * 24 * 3_600));
        let trust = Trust::create(&config, &sealer, "fleet.example", 1, ahead, serials()).unwrap();
        let (record, key) = (Trust::founding_record(&config).unwrap(), trust.issuer_digest());
        let mut identity = trust.hub_identity(1, &[], ahead, 8).unwrap();
        let unset = Millis(0);
        assert!(!trust.is_premature(unset) && !trust.follow(&record, &sealer, 1, unset, 9).unwrap(), "{days}");

        assert_eq!(trust.follow(&record, &sealer, 1, NOW, 9).unwrap(), is_issuer_replaced, "{days}");
        assert_eq!(trust.is_premature(NOW), is_leaf_replaced, "{days}");
        if is_leaf_replaced {
            identity = trust.hub_identity(1, &[], NOW, 10).unwrap();
        }
        assert!(split_certificates(identity.chain_pem()).into_iter().all(|pem| is_valid_at(pem, NOW)), "{days}");
        assert!(!trust.is_premature(NOW) && !trust.follow(&record, &sealer, 1, NOW, 11).unwrap(), "{days}");
        assert_eq!(trust.issuer_digest(), key);
    }
}

#[test]
fn a_rotation_updates_the_admin_kubeconfig() {
    let folder = tempfile::tempdir().unwrap();
    let (config, sealer) = (config(folder.path()), sealer(1));
    let trust = Trust::create(&config, &sealer, "fleet.example", 1, NOW, serials()).unwrap();
    let founding = Trust::founding_record(&config).unwrap();
    let path = folder.path().join(ADMIN_KUBECONFIG);
    let written = |roots: &str| format!("# ours\n{}", kubeconfig("https://hub:7444", roots, "wla_1", "argocd"));
    fs::write(&path, written(&founding.roots)).unwrap();

    let begun = begin(&founding, &sealer, NOW, serials()).unwrap();
    for record in [&begun, &finish(&begun).unwrap()] {
        assert!(trust.follow(record, &sealer, 1, NOW, 9).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), written(&record.roots));
    }
}

#[test]
fn another_operator_key_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path());
    let trust = Trust::create(&config, &sealer(1), "fleet.example", 1, NOW, serials()).unwrap();
    let founding = Trust::founding_record(&config).unwrap();
    assert!(begin(&founding, &sealer(2), NOW, serials()).unwrap_err().to_string().contains("operator key"));
    let begun = begin(&founding, &sealer(1), NOW, serials()).unwrap();
    assert!(trust.follow(&begun, &sealer(2), 1, NOW, 9).is_err());
    assert_eq!(Trust::load(&config, &sealer(1)).unwrap().pin(), pins(&founding.roots)[0]);
}

#[test]
fn an_error_chain_names_its_cause_once() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(folder.path());
    let missing = Trust::load(&config, &sealer(1)).unwrap_err();
    Trust::create(&config, &sealer(1), "fleet.example", 1, NOW, serials()).unwrap();
    let wrong_key = Trust::load(&config, &sealer(2)).unwrap_err();
    for (error, cause) in [(missing, "os error"), (wrong_key, "operator_key_file")] {
        let chain = format!("{:#}", anyhow::Error::from(error));
        assert_eq!(chain.matches(cause).count(), 1, "{chain}");
    }
}

#[test]
fn files_can_be_verified_with_the_roots_of_the_last_rotations() {
    let folder = tempfile::tempdir().unwrap();
    let (config, sealer) = (config(folder.path()), sealer(1));
    let trust = Trust::create(&config, &sealer, "fleet.example", 1, NOW, serials()).unwrap();
    let (mut record, mut roots) = (Trust::founding_record(&config).unwrap(), vec![trust.pin()]);
    for _ in 0..=ROTATIONS_KEPT_MAX {
        record = finish(&with_earlier_roots(begin(&record, &sealer, NOW, serials()).unwrap(), &record)).unwrap();
        roots.extend(pins(&record.roots));
    }
    trust.follow(&record, &sealer, 1, NOW, 9).unwrap();
    let signer = trust.file_signer();
    for (age, root) in roots.into_iter().rev().enumerate() {
        let expected = (age <= ROTATIONS_KEPT_MAX).then(|| signer.key.public());
        assert_eq!(SubjectKey::of_issuer(&signer.chain, &[root]).unwrap(), expected, "{age} rotations ago");
    }
    assert_eq!(split_certificates(trust.hub_identity(1, &[], NOW, 10).unwrap().chain_pem()).len(), 4);
}
