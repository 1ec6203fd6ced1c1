//! Tests that a report is accepted only as it was signed.

use std::sync::LazyLock;

use proptest::{prelude::*, test_runner::RngSeed};
use windlass_encryption::AgeKey;
use windlass_model::{
    ids::{NamespacedName, Ordinal},
    status::{HealthStatus, SyncStatus},
};
use windlass_protocol::{
    message::{AssignmentReceipt, Receipt},
    site_status::SiteEvidence,
};

use super::*;

static KEY: LazyLock<KeyMaterial> = LazyLock::new(|| KeyMaterial::generate().unwrap());
static RECIPIENT: LazyLock<String> = LazyLock::new(|| AgeKey::generate().recipient().to_string());
static SIGNED: LazyLock<String> = LazyLock::new(|| report("").sign(&KEY).unwrap());

fn report(message: &str) -> SiteReport {
    let current = Receipt::V1(AssignmentReceipt {
        application: NamespacedName::new("argocd", "shop"),
        uid: "u".to_owned(),
        ordinal: Ordinal(2),
        target: Some(Digest::of(b"a")),
        applied: Some(Digest::of(b"a")),
        sync: SyncStatus::Synced,
        health: HealthStatus::Healthy,
        worst_health: HealthStatus::Healthy,
        message: message.to_owned(),
        operation: None,
        detail: None,
        observed_at: Millis(0),
        health_of_existing: None,
    });
    let evidence = Some(SiteEvidence { healthy_for: Millis::from_secs(7_200), ..SiteEvidence::default() });
    SiteReport {
        cluster: "plant-7".to_owned(),
        cluster_uid: Some("uid".to_owned()),
        number: 3,
        is_agent_running: true,
        applications: vec![SiteStatus { current, evidence, history: Vec::new() }],
        inventory: SiteInventory::new([Digest::of(b"a")], [format!("sha256:{}", Digest::of(b"b"))]),
        recipient: RECIPIENT.clone(),
        ..SiteReport::default()
    }
}

#[test]
fn a_report_is_readable_and_survives_windows_line_endings() {
    assert!(SIGNED.contains("\n# argocd/shop: Synced, Healthy for 120m\n"), "{}", *SIGNED);
    let mailed = format!("\u{feff}{}\r\n", SIGNED.replace('\n', "\r\n"));
    assert_eq!(SiteReport::verify(&mailed).unwrap(), (report(""), Digest(KEY.public().digest())));
}

#[test]
fn each_problem_has_its_own_error() {
    let error = |text: &str| SiteReport::verify(text).unwrap_err();
    assert!(matches!(error(""), ReportError::NotAReport));
    assert!(matches!(error(&SIGNED.replacen("report 1", "report 2", 1)), ReportError::TooNew));
    assert!(matches!(error(SIGNED.get(..500).unwrap()), ReportError::Damaged(_)));
    assert!(matches!(error(&SIGNED.replacen("Synced, Healthy", "Synced, Degraded", 1)), ReportError::Changed));
    assert!(matches!(error(&SIGNED.replacen("7200000", "9200000", 1)), ReportError::Changed));
    let oversized = report(&"x".repeat(RECEIPT_BYTES_MAX));
    assert!(matches!(oversized.sign(&KEY), Err(ReportError::Invalid("applications"))));
    assert!(matches!(error(&oversized.sign_unchecked(&KEY).unwrap()), ReportError::Invalid("applications")));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(39), ..ProptestConfig::default() })]

    #[test]
    fn any_message_survives(message in "(\\PC|\n|\r\n|\n\\{|\nsignature: ){0,20}") {
        let report = report(&message);
        prop_assert_eq!(SiteReport::verify(&report.sign(&KEY).unwrap()).unwrap().0, report);
    }

    #[test]
    fn a_changed_byte_is_refused(at in any::<prop::sample::Index>(), byte in 0x21_u8..0x7f) {
        let mut bytes = SIGNED.trim_end().as_bytes().to_vec();
        let place = at.get_mut(&mut bytes);
        prop_assume!(*place != byte);
        *place = byte;
        prop_assert!(SiteReport::verify(&String::from_utf8(bytes).unwrap()).is_err());
    }

    #[test]
    fn arbitrary_text_is_refused(text in "(windlass-report 1\n)?(\\PC|\n|\n\\{|\nsignature: ){0,60}") {
        prop_assert!(SiteReport::verify(&text).is_err());
    }
}
