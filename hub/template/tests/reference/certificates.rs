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
