//! Generates a test control plane's credentials: the administrator's token, the ServiceAccount signing key, and
//! kubeconfigs.

use std::{fs::File, io::Read as _};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

/// Returns a new random token.
pub(super) fn token() -> Result<String> {
    let bytes: [u8; 16] = random()?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Returns a new P-256 private key in PEM format.
///
/// The RFC 5915 structure omits the optional public key. Kubernetes derives it, so no crypto library is needed here.
pub(super) fn signing_key() -> Result<String> {
    const BEFORE: [u8; 7] = [0x30, 0x31, 0x02, 0x01, 0x01, 0x04, 0x20];
    const CURVE: [u8; 12] = [0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
    let mut scalar: [u8; 32] = random()?;
    // Keep the scalar non-zero and below the curve order, which starts with four 0xff bytes.
    scalar[0] = 0x5a;
    let der = [&BEFORE[..], &scalar, &CURVE].concat();
    let text = STANDARD.encode(der);
    let (first, rest) = text.split_at(64);
    Ok(format!("-----BEGIN EC PRIVATE KEY-----\n{first}\n{rest}\n-----END EC PRIVATE KEY-----\n"))
}

/// Returns a kubeconfig with one context, as JSON, which is also valid YAML.
pub(super) fn kubeconfig(name: &str, url: &str, authority_pem: &[u8], token: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "clusters": [{"name": name, "cluster": {
            "server": url,
            "certificate-authority-data": STANDARD.encode(authority_pem),
        }}],
        "users": [{"name": name, "user": {"token": token}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
    })
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom").and_then(|mut source| source.read_exact(&mut bytes)).context("read random bytes")?;
    Ok(bytes)
}
