//! Tests that Go can parse the generated keys and certificates, and that they match Sprig's apart from their random
//! parts.

use serde_json::json;

use super::{ours, program::Program};

/// Template prefixes that set `$it` to a certificate and `$ca` to the CA that signed it.
const CASES: &[&str] = &[
    r#"{{ $it := genCA "My CA" 365 }}{{ $ca := $it }}"#,
    r#"{{ $it := genCAWithKey "ü" 7 (genPrivateKey "ecdsa") }}{{ $ca := $it }}"#,
    r#"{{ $it := genSelfSignedCert "" (list "10.0.0.1" "::1" "::ffff:1.2.3.4") (list "a.example" "*.b.example") 30 }}{{ $ca := $it }}"#,
    r#"{{ $it := genSelfSignedCertWithKey "a*b" nil nil 1 (genPrivateKey "ed25519") }}{{ $ca := $it }}"#,
    r#"{{ $ca := genCA "ca" 365 }}{{ $it := genSignedCert "svc.ns.svc" nil (list "svc" "svc.ns") 90 $ca }}"#,
    r#"{{ $ca := genCAWithKey "ca" 365 (genPrivateKey "ed25519") }}{{ $it := genSignedCertWithKey "x" (list) (list) 90 $ca (genPrivateKey "ecdsa") }}"#,
    r#"{{ $own := genCA "ca" 365 }}{{ $ca := buildCustomCert (b64enc $own.Cert) (b64enc $own.Key) }}{{ $it := genSignedCert "ca" nil nil 2 $ca }}"#,
];

#[test]
fn certificates_match_sprigs() {
    let Some(mut program) = Program::start() else { return };
    for case in CASES {
        let template = format!("{case}{{{{ $it.Cert }}}}|{{{{ $it.Key }}}}|{{{{ $ca.Cert }}}}");
        let made = ours(&template, &[], &json!({})).unwrap();
        assert_eq!(made, ours(&template, &[], &json!({})).unwrap(), "rendering must be reproducible");
        let parts: Vec<&str> = made.split('|').collect();
        let [certificate, key, authority] = parts[..] else { panic!("{made}") };
        let data = json!({"certificate": certificate, "key": key, "authority": authority});
        let here = program.ask("{{ inspect .certificate .key .authority }}", &data, &[]);
        let there = program.ask(&format!("{case}{{{{ inspect $it.Cert $it.Key $ca.Cert }}}}"), &json!({}), &[]);
        assert!(there.is_ok(), "{case}: {there:?}");
        assert_eq!(here, there, "{case}");
    }
}

#[test]
fn go_reads_private_keys() {
    let Some(mut program) = Program::start() else { return };
    for kind in ["rsa", "ecdsa", "ed25519", "dsa"] {
        let key = ours(&format!("{{{{ genPrivateKey {kind:?} }}}}"), &[], &json!({})).unwrap();
        let sign = "{{ (genCAWithKey `ca` 1 .key).Key | eq .key }}";
        let there = program.ask(sign, &json!({"key": key}), &[]);
        let here = ours(sign, &[], &json!({"key": key}));
        assert_eq!(here, there, "{kind}");
        assert_eq!(there.is_ok(), kind != "dsa", "{there:?}");
    }
}

/// A key that changed with a library would replace the CAs and Secrets of every chart during an upgrade.
#[test]
fn a_seed_gives_the_same_keys_and_certificates_in_every_release() {
    let keys = ["rsa", "ecdsa", "ed25519", "dsa"].map(|kind| format!("{{{{ genPrivateKey {kind:?} }}}}"));
    let certificates = CASES.iter().map(|case| format!("{case}{{{{ $it.Cert }}}}{{{{ $it.Key }}}}"));
    // About a third of these discard random bytes between their two primes.
    let authorities = r#"{{ range until 8 }}{{ (genCA "ca" 365).Key }}{{ end }}"#.to_owned();
    let digests: Vec<String> = (keys.into_iter().chain(certificates).chain([authorities]))
        .map(|template| blake3::hash(ours(&template, &[], &json!({})).unwrap().as_bytes()).to_hex()[..8].to_owned())
        .collect();
    assert_eq!(
        digests.join(" "),
        "af9df404 aea74d24 3ead372e 2c43f4fe c3498f7b c872b270 0076f30f c82fbb04 28f36c59 c5704504 11eae8d2 b67e0de3"
    );
}
