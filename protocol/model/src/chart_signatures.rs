//! A project's rules for the signatures of Helm charts and OCI artifacts.
//!
//! Once a project has rules, a chart that none of them covers is refused, and so is every chart if the rules are invalid.
//! Neither a typo nor another spelling of a host can therefore disable verification.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::Value;
use windlass_formats::{percent, yaml};

use crate::manifest;

/// The AppProject annotation with the rules, as a YAML list.
pub const ANNOTATION: &str = "windlass.io/chart-signatures";
/// The field of a hub's `/version` that is true if every hub that can become the leader enforces the rules.
pub const ENFORCED_FIELD: &str = "enforcesChartSignatures";
/// The maximum length of the annotation. It fits about 80 keys of cosign's default type.
const ANNOTATION_BYTES_MAX: usize = 16 << 10;
/// The entry of `repos` that covers every address.
const ANY: &str = "*";

/// The rules of one project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChartPolicy {
    /// The signers by normalized address. `None` means that no signature is required.
    rules: BTreeMap<String, Option<ChartSigners>>,
}

/// The keys of one rule. A signature by any one of them is enough.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChartSigners {
    /// The keys for OCI charts and artifacts.
    pub cosign: Vec<CosignKey>,
    /// The OpenPGP key IDs and fingerprints for the provenance files in a Helm repository, in upper case.
    pub provenance: Vec<String>,
}

/// A public key: an uncompressed curve point, or an `RSAPublicKey` in DER.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CosignKey {
    P256(Vec<u8>),
    P384(Vec<u8>),
    Rsa(Vec<u8>),
}

/// A problem of the annotation. The message never quotes a key, which could be a private one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChartPolicyError {
    #[error("the project's annotation {ANNOTATION} is invalid: {0}")]
    Invalid(String),
    #[error(
        "the project's annotation {ANNOTATION} sets {0}, but keyless identities are not supported: sign with a key, \
         and list it in cosignKeys"
    )]
    Keyless(String),
    #[error(
        "no rule in the project's annotation {ANNOTATION} covers {0}: add one with its keys, or with `unsigned: true`"
    )]
    Uncovered(String),
    #[error("the address {0} has an empty or relative path segment, so it cannot be matched against {ANNOTATION}")]
    Detour(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenRule {
    repos: Vec<String>,
    #[serde(default)]
    cosign_keys: Vec<String>,
    #[serde(default)]
    provenance_keys: Vec<String>,
    #[serde(default)]
    unsigned: bool,
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

impl ChartPolicy {
    /// Reads the annotation of an AppProject. Returns `None` if the project does not have it.
    #[must_use]
    pub fn of_project(project: &Value) -> Option<Result<Self, ChartPolicyError>> {
        manifest::annotation(project, ANNOTATION).map(Self::parse)
    }

    /// Parses the value of the annotation.
    ///
    /// # Errors
    /// Fails if any rule is invalid, or if there is none.
    pub fn parse(text: &str) -> Result<Self, ChartPolicyError> {
        if text.len() > ANNOTATION_BYTES_MAX {
            return Err(invalid(&format!("it is longer than {ANNOTATION_BYTES_MAX} bytes")));
        }
        let written = yaml::value(text).ok().and_then(|it| serde_json::from_value::<Vec<WrittenRule>>(it).ok());
        let written = written.filter(|all| !all.is_empty() && all.iter().all(|rule| !rule.repos.is_empty()));
        let written = written.ok_or_else(|| {
            invalid("expected a YAML list of rules, in which repos, cosignKeys and provenanceKeys are lists of strings")
        })?;
        let mut rules = BTreeMap::new();
        for rule in written {
            let signers = rule.signers()?;
            for repository in &rule.repos {
                let address = normalize(repository)?;
                if address == ANY && signers.is_none() {
                    return Err(invalid("a rule with `unsigned: true` must name its repositories instead of \"*\""));
                }
                if address != ANY && address.contains(['*', '!', '?']) {
                    return Err(invalid("an entry of repos covers everything below its URL, and cannot be a pattern"));
                }
                if rules.insert(address.clone(), signers.clone()).is_some() {
                    return Err(invalid(&format!("{address} is listed twice")));
                }
            }
        }
        Ok(Self { rules })
    }

    /// Returns the signers of the most specific rule for a repository's address, or `None` if it needs no signature.
    ///
    /// # Errors
    /// Fails if no rule covers the address.
    pub fn signers(&self, address: &str) -> Result<Option<&ChartSigners>, ChartPolicyError> {
        let address = normalize(address)?;
        let parents = std::iter::successors(Some(address.as_str()), |it| it.rsplit_once('/').map(|(above, _)| above));
        let rule = parents.chain([ANY]).find_map(|prefix| self.rules.get(prefix));
        rule.map(Option::as_ref).ok_or(ChartPolicyError::Uncovered(address))
    }

    /// Returns each address that has a rule, with its signers.
    pub fn rules(&self) -> impl Iterator<Item = (&str, Option<&ChartSigners>)> {
        self.rules.iter().map(|(address, signers)| (address.as_str(), signers.as_ref()))
    }
}

impl WrittenRule {
    fn signers(&self) -> Result<Option<ChartSigners>, ChartPolicyError> {
        if let Some(field) = self.unknown.keys().next() {
            let lower = field.to_lowercase();
            let is_keyless = ["keyless", "identit", "issuer"].into_iter().any(|word| lower.contains(word));
            return Err(match is_keyless {
                true => ChartPolicyError::Keyless(field.clone()),
                false => invalid(&format!("a rule has the unknown field {field:?}")),
            });
        }
        if self.unsigned != (self.cosign_keys.is_empty() && self.provenance_keys.is_empty()) {
            return Err(invalid("each rule needs either keys (cosignKeys, provenanceKeys) or `unsigned: true`"));
        }
        let cosign: Option<Vec<_>> = self.cosign_keys.iter().map(|pem| CosignKey::parse(pem)).collect();
        let cosign = cosign.ok_or_else(|| {
            invalid("each entry of cosignKeys must be one PEM public key for ECDSA P-256, ECDSA P-384 or RSA")
        })?;
        let provenance: Option<Vec<_>> = self.provenance_keys.iter().map(|key| key_id(key)).collect();
        let provenance = provenance.ok_or_else(|| {
            invalid("each entry of provenanceKeys must be a key ID (16 hexadecimal digits) or a fingerprint")
        })?;
        Ok((!self.unsigned).then_some(ChartSigners { cosign, provenance }))
    }
}

impl CosignKey {
    /// Parses a `SubjectPublicKeyInfo` in PEM. DER has one encoding for each value, so a fixed header identifies the type.
    fn parse(pem: &str) -> Option<Self> {
        const P256: &[u8] = b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
                              \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";
        const P384: &[u8] = b"\x30\x76\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
                              \x06\x05\x2b\x81\x04\x00\x22\x03\x62\x00";
        const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00\x03\x82";

        let body = pem.trim().strip_prefix("-----BEGIN PUBLIC KEY-----")?.strip_suffix("-----END PUBLIC KEY-----")?;
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).ok()?;
        let point =
            |header: &[u8], bytes: usize| der.strip_prefix(header).filter(|it| it.len() == bytes).map(Vec::from);
        // The skipped bytes are the lengths, which depend on the size of the key.
        let rsa = || Some(der.get(4..)?.strip_prefix(RSA)?.get(3..)?.to_vec());
        point(P256, 65).map(Self::P256).or_else(|| point(P384, 97).map(Self::P384)).or_else(|| rsa().map(Self::Rsa))
    }
}

/// Validates an OpenPGP key ID or fingerprint and returns it in upper case. Eight-digit IDs are rejected, because they
/// are easy to forge.
#[must_use]
pub fn key_id(text: &str) -> Option<String> {
    let is_valid = matches!(text.len(), 16 | 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_valid.then(|| text.to_ascii_uppercase())
}

/// Returns a URL as `host/path` in lower case. A path that a server could resolve to another place is refused.
fn normalize(url: &str) -> Result<String, ChartPolicyError> {
    let plain = percent::decode(url.trim()).to_lowercase();
    let address = plain.split_once("://").map_or(plain.as_str(), |(_, rest)| rest).trim_end_matches('/');
    let is_detour = |part: &str| part.is_empty() || part == "." || part.starts_with("..") || part.contains(['\\', '%']);
    if address.split('/').any(is_detour) {
        return Err(ChartPolicyError::Detour(address.to_owned()));
    }
    Ok(address.to_owned())
}

fn invalid(reason: &str) -> ChartPolicyError {
    ChartPolicyError::Invalid(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str = "
        - {repos: ['oci://h/team/'], provenanceKeys: [4aee18f83afdeb23]}
        - {repos: [h/team/free, 'https://other'], unsigned: true}";

    #[test]
    fn the_most_specific_chart_rule_applies_and_other_addresses_are_refused() {
        let policy = ChartPolicy::parse(RULES).unwrap();
        for (address, is_signed) in [
            ("H/%74eam/web", Some(true)),
            ("h/team/freedom", Some(true)),
            ("h/team/free/web", Some(false)),
            ("other/", Some(false)),
            ("h/teams", None),
            ("h:443/team", None),
            ("h/team/free/..%2Fweb", None),
            ("h/team//free", None),
        ] {
            assert_eq!(policy.signers(address).ok().map(|it| it.is_some()), is_signed, "{address}");
        }
    }

    #[test]
    fn an_invalid_chart_rule_is_refused_by_name() {
        for (text, words) in [
            ("", "YAML list"),
            ("[]", "YAML list"),
            ("[{repos: [h]}]", "either keys"),
            ("[{repos: [h], unsigned: true, provenanceKeys: [4aee18f83afdeb23]}]", "either keys"),
            ("[{repos: [h], cosignKey: [a]}]", "unknown field \"cosignKey\""),
            ("[{repos: [h], certificateIdentity: a}]", "keyless identities are not supported"),
            ("[{repos: [h], cosignKeys: [a]}]", "PEM public key"),
            ("[{repos: [h], provenanceKeys: [3AFDEB23]}]", "16 hexadecimal digits"),
            ("[{repos: ['*'], unsigned: true}]", "must name its repositories"),
            ("[{repos: ['h/*'], unsigned: true}]", "cannot be a pattern"),
            ("[{repos: [h, 'oci://H/'], unsigned: true}]", "listed twice"),
        ] {
            let error = ChartPolicy::parse(text).unwrap_err().to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
