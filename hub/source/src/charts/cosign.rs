//! Verifies cosign's signatures of an OCI manifest with public keys. No transparency log is contacted.
//!
//! Cosign 2 stores signatures as the layers of the tag `sha256-HEX.sig`. Cosign 3 stores Sigstore bundles as referrers.
//! In the mode `oci-1-1`, a referrer has the layers that the tag would have.
//! Nothing that the registry says about them is trusted: only a signed payload that names the manifest's digest counts.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;
use windlass_formats::json;
use windlass_model::chart_signatures::CosignKey;

use super::{ArchiveDigest, registry::Registry, signatures::Rejection, transfer::SizeLimit};
use crate::SourceError;

/// The maximum number of signatures that are read from a tag, and of referrers that are read.
const SIGNATURES_MAX: usize = 64;
/// A signature with a certificate and a log entry has about 10 KB. Larger bundles are attestations.
const SIGNATURE: SizeLimit = SizeLimit { name: "the size of a signature in bytes", bytes: 256 << 10 };
const PAYLOAD_TYPE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const REFERRER_TYPE: &str = "application/vnd.dev.cosign.artifact.sig.v1+json";
const BUNDLE_TYPE_PREFIX: &str = "application/vnd.dev.sigstore.bundle";
/// The type that cosign gives a bundle in the index of a registry that lacks the referrers API.
const EMPTY_TYPE: &str = "application/vnd.oci.empty.v1+json";
const STATEMENT_TYPE: &str = "application/vnd.in-toto+json";
/// The predicate of a signature. An attestation, such as a failed scan, has another one and approves nothing.
const SIGNATURE_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";

/// The result of checking signatures, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Unsigned,
    Keyless,
    OtherKey,
    Valid,
}

/// Verifies that the manifest `digest` is signed with one of `keys`.
pub(super) async fn verify(
    registry: &mut Registry<'_>,
    digest: ArchiveDigest,
    keys: &[CosignKey],
) -> Result<(), Rejection> {
    let refuse = |reason: &str| Rejection::Unsigned(reason.to_owned());
    // One layout is enough, even if the other cannot be read.
    let tagged = Box::pin(check_tag(registry, digest, keys)).await;
    if tagged == Ok(Finding::Valid) {
        return Ok(());
    }
    let referred = Box::pin(check_referrers(registry, digest, keys)).await?;
    let best = if referred == Finding::Valid { referred } else { referred.max(tagged?) };
    match best {
        Finding::Valid => Ok(()),
        Finding::Unsigned => Err(refuse("has no cosign signature")),
        Finding::Keyless => Err(refuse("has only a keyless signature, which is not supported; sign it with a key")),
        Finding::OtherKey => Err(refuse("has no valid signature by one of the project's cosignKeys")),
    }
}

async fn check_tag(
    registry: &mut Registry<'_>,
    digest: ArchiveDigest,
    keys: &[CosignKey],
) -> Result<Finding, SourceError> {
    let manifest = skip_unusable(registry.document(&format!("sha256-{digest}.sig")).await)?.unwrap_or_default();
    check_layers(registry, items(&manifest, &["layers"]), digest, keys).await
}

async fn check_layers(
    registry: &mut Registry<'_>,
    layers: &[Value],
    digest: ArchiveDigest,
    keys: &[CosignKey],
) -> Result<Finding, SourceError> {
    let mut best = Finding::Unsigned;
    // The newest signature is the last.
    for layer in layers.iter().rev().take(SIGNATURES_MAX) {
        if json::text(layer, &["mediaType"]) == PAYLOAD_TYPE
            && let Some(payload) = download(registry, layer).await?
        {
            best = best.max(check_payload(layer, &payload, digest, keys));
        }
        if best == Finding::Valid {
            break;
        }
    }
    Ok(best)
}

async fn check_referrers(
    registry: &mut Registry<'_>,
    digest: ArchiveDigest,
    keys: &[CosignKey],
) -> Result<Finding, SourceError> {
    let mut referrers = registry.referrers(digest).await?;
    if referrers.is_empty() {
        let index = skip_unusable(registry.document(&format!("sha256-{digest}")).await)?.unwrap_or_default();
        referrers = items(&index, &["manifests"]).to_vec();
    }
    let candidates: Vec<ArchiveDigest> = referrers.iter().rev().filter_map(signature_manifest).collect();
    let mut best = Finding::Unsigned;
    for candidate in candidates.into_iter().take(SIGNATURES_MAX) {
        let manifest = skip_unusable(registry.document(&format!("sha256:{candidate}")).await)?.unwrap_or_default();
        if let [layer] = items(&manifest, &["layers"])
            && json::text(layer, &["mediaType"]).starts_with(BUNDLE_TYPE_PREFIX)
            && let Some(bundle) = download(registry, layer).await?
        {
            best = best.max(check_bundle(&serde_json::from_slice(&bundle).unwrap_or_default(), digest, keys));
        } else {
            best = best.max(check_layers(registry, items(&manifest, &["layers"]), digest, keys).await?);
        }
        if best == Finding::Valid {
            break;
        }
    }
    Ok(best)
}

/// Returns the digest of a referrer, unless its description shows that it is not a signature.
fn signature_manifest(referrer: &Value) -> Option<ArchiveDigest> {
    let kind = json::text(referrer, &["artifactType"]);
    let predicate = json::text(referrer, &["annotations", "dev.sigstore.bundle.predicateType"]);
    let may_be_signature = ["", EMPTY_TYPE, REFERRER_TYPE].contains(&kind) || kind.starts_with(BUNDLE_TYPE_PREFIX);
    ArchiveDigest::parse(json::text(referrer, &["digest"]))
        .filter(|_| may_be_signature && ["", SIGNATURE_PREDICATE].contains(&predicate))
}

async fn download(registry: &mut Registry<'_>, layer: &Value) -> Result<Option<Vec<u8>>, SourceError> {
    let Some(digest) = ArchiveDigest::parse(json::text(layer, &["digest"])) else { return Ok(None) };
    skip_unusable(registry.download(digest, SIGNATURE).await.map(Some))
}

/// Treats a missing, oversized or malformed signature as absent, so that it cannot hide a valid one.
fn skip_unusable<T>(read: Result<Option<T>, SourceError>) -> Result<Option<T>, SourceError> {
    match read {
        Err(SourceError::NotFound { .. } | SourceError::TooLarge { .. } | SourceError::Protocol { .. }) => Ok(None),
        other => other,
    }
}

fn check_payload(layer: &Value, payload: &[u8], digest: ArchiveDigest, keys: &[CosignKey]) -> Finding {
    let claims: Value = serde_json::from_slice(payload).unwrap_or_default();
    let signed = ArchiveDigest::parse(json::text(&claims, &["critical", "image", "docker-manifest-digest"]));
    if signed != Some(digest) || json::text(&claims, &["critical", "type"]) != "cosign container image signature" {
        return Finding::Unsigned;
    }
    if is_signed(payload, json::text(layer, &["annotations", "dev.cosignproject.cosign/signature"]), keys) {
        return Finding::Valid;
    }
    let certificate = json::text(layer, &["annotations", "dev.sigstore.cosign/certificate"]);
    if certificate.is_empty() { Finding::OtherKey } else { Finding::Keyless }
}

fn check_bundle(bundle: &Value, digest: ArchiveDigest, keys: &[CosignKey]) -> Finding {
    let payload = STANDARD.decode(json::text(bundle, &["dsseEnvelope", "payload"])).unwrap_or_default();
    let statement: Value = serde_json::from_slice(&payload).unwrap_or_default();
    let is_subject = |it: &Value| ArchiveDigest::parse(json::text(it, &["digest", "sha256"])) == Some(digest);
    if json::text(&statement, &["predicateType"]) != SIGNATURE_PREDICATE
        || !items(&statement, &["subject"]).iter().any(is_subject)
    {
        return Finding::Unsigned;
    }
    // DSSE signs the type with the payload, so an envelope of another type cannot match.
    let mut message = format!("DSSEv1 {} {STATEMENT_TYPE} {} ", STATEMENT_TYPE.len(), payload.len()).into_bytes();
    message.extend(payload);
    // The bundle format allows exactly one signature.
    if let [signature] = items(bundle, &["dsseEnvelope", "signatures"])
        && is_signed(&message, json::text(signature, &["sig"]), keys)
    {
        return Finding::Valid;
    }
    let has = |field: &str| json::at(bundle, &["verificationMaterial", field]).is_some();
    if has("certificate") || has("x509CertificateChain") { Finding::Keyless } else { Finding::OtherKey }
}

fn is_signed(message: &[u8], signature: &str, keys: &[CosignKey]) -> bool {
    let Ok(signature) = STANDARD.decode(signature) else { return false };
    let is_valid = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
        UnparsedPublicKey::new(algorithm, key).verify(message, &signature).is_ok()
    };
    keys.iter().any(|key| match key {
        CosignKey::P256(key) => is_valid(&algorithms::ECDSA_P256_SHA256_ASN1, key),
        // Cosign 2 uses SHA-256 with every curve.
        CosignKey::P384(key) => {
            is_valid(&algorithms::ECDSA_P384_SHA384_ASN1, key) || is_valid(&algorithms::ECDSA_P384_SHA256_ASN1, key)
        }
        CosignKey::Rsa(key) => {
            is_valid(&algorithms::RSA_PKCS1_2048_8192_SHA256, key)
                || is_valid(&algorithms::RSA_PKCS1_2048_8192_SHA512, key)
        }
    })
}

fn items<'a>(value: &'a Value, path: &[&str]) -> &'a [Value] {
    json::at(value, path).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}
