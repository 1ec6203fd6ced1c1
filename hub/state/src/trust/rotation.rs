//! Rotates the root certificate while agents and hubs stay connected.
//!
//! 1. [`begin`] puts a new root, cross-signed by the old one, first in the trust bundle. Every hub signs its issuing
//!    key with the new root and also presents the cross-signed certificate, so clients that trust only the old root can
//!    still connect. Agents receive the new bundle over their sessions and renew their certificates.
//! 2. [`finish`] removes the old root from the bundle. An agent that was offline throughout still trusts the hubs
//!    through the cross-signed certificate. Its old certificate is rejected, so it renews over an unauthenticated
//!    connection.
//!
//! The API proposes the records that these functions return, and every hub then updates its files from the state.

use std::{fs, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{ObjectKey, State, state::TrustRecord};
use windlass_model::resource::Kind;
use windlass_transport::{
    identity::{IdentityError, IssuingAuthority, KeyMaterial, RootPin, TrustBundle, TrustDomain},
    subjects::earliest_expiry,
};

use super::{
    ADMIN_KUBECONFIG, ISSUER_KEY_FILE, Keys, ROOT_KEY_FILE, ROOT_LIFE, SigningRoot, Trust, TrustError,
    authority_validity, io, is_valid_at, read_sealed, write_private,
};
use crate::sealing::Sealer;

/// Maximum number of cluster names in the error about agents that are not ready for the new root.
const NAMED_MAX: usize = 5;
/// The maximum number of rotations across which an air-gapped site can verify an export.
const ROTATIONS_KEPT_MAX: usize = 16;

/// An error from starting or finishing a root certificate rotation.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// A rotation cannot start because another one is in progress.
    #[error("a root certificate rotation is already in progress: finish it with `windlass hub rotate-root --finish`")]
    UnderWay,
    /// There is no rotation to finish.
    #[error("no root certificate rotation is in progress: start one with `windlass hub rotate-root`")]
    NotUnderWay,
    #[error(transparent)]
    Trust(#[from] TrustError),
}

impl From<IdentityError> for RotationError {
    fn from(error: IdentityError) -> Self {
        Self::Trust(error.into())
    }
}

/// Returns whether a root rotation is in progress, which means that the trust bundle has more than one root.
#[must_use]
pub fn is_rotating(trust: &TrustRecord) -> bool {
    split_certificates(&trust.roots).len() > 1
}

/// Starts a root rotation: returns a trust record with a new root in front of the current one. `random` supplies serial
/// numbers.
///
/// # Errors
/// Returns [`RotationError`] if a rotation is already in progress or the root key cannot be decrypted.
pub fn begin(
    trust: &TrustRecord,
    sealer: &Sealer,
    now: Millis,
    mut random: impl FnMut() -> u128,
) -> Result<TrustRecord, RotationError> {
    if is_rotating(trust) {
        return Err(RotationError::UnderWay);
    }
    let opened = SigningRoot::open(trust, sealer)?;
    let old = opened.root();
    let new = TrustDomain::create(old.name(), KeyMaterial::generate()?, random(), authority_validity(now, ROOT_LIFE)?)?;
    let cross = old.cross_sign(&new, random(), authority_validity(now, ROOT_LIFE)?)?;
    let sealed = sealer.seal(ROOT_KEY_FILE.as_bytes(), new.key().expose_pem().as_bytes());
    Ok(TrustRecord {
        version: trust.version + 1,
        roots: format!("{}{}", new.certificate_pem(), old.certificate_pem()),
        sealed_root_key: sealed.map_err(|cause| TrustError::Seal { path: ROOT_KEY_FILE.into(), cause })?,
        cross,
    })
}

/// Returns the result of [`begin`] with the root of `previous` and its cross-signed certificates appended to `cross`, so
/// that an air-gapped site can verify an export after it has missed several rotations.
#[must_use]
pub fn with_earlier_roots(begun: TrustRecord, previous: &TrustRecord) -> TrustRecord {
    let all = format!("{}{}{}", begun.cross, previous.roots, previous.cross);
    let cross: String = split_certificates(&all).into_iter().take(2 * ROTATIONS_KEPT_MAX).collect();
    TrustRecord { cross, ..begun }
}

/// Finishes a root rotation: returns a trust record without the old root.
///
/// # Errors
/// Returns [`RotationError::NotUnderWay`] if no rotation is in progress.
pub fn finish(trust: &TrustRecord) -> Result<TrustRecord, RotationError> {
    let roots = split_certificates(&trust.roots);
    match roots.as_slice() {
        [first, _, ..] => Ok(TrustRecord { version: trust.version + 1, roots: (*first).to_owned(), ..trust.clone() }),
        _ => Err(RotationError::NotUnderWay),
    }
}

/// Finds the connected clusters whose agents would be rejected if the root rotation finished now. Returns the first few
/// names and the total count.
///
/// An agent is not ready if it reports that it lacks the new root or that its certificate was issued under another
/// root.
///
/// # Errors
/// Returns [`RotationError::Trust`] if the roots cannot be parsed.
pub fn unready_clusters(state: &State) -> Result<(Vec<String>, usize), RotationError> {
    let first = TrustBundle::from_pem(&state.trust().roots)?.pins()?.first().map(RootPin::to_string);
    let first = first.unwrap_or_default();
    let mut names = Vec::new();
    let mut count = 0;
    for (_, record) in state.clusters().filter(|(_, record)| record.session.is_some()) {
        let key = ObjectKey::new(Kind::Cluster, "", record.name.as_str());
        let value = state.object(&key).map(|object| object.value()).unwrap_or_default();
        let knows = json::at(&value, &["status", "facts", "trust", "roots"])
            .and_then(serde_json::Value::as_array)
            .is_some_and(|roots| roots.iter().any(|root| root.as_str() == Some(&first)));
        if !knows || json::text(&value, &["status", "facts", "trust", "issuedBelow"]) != first {
            count += 1;
            if names.len() < NAMED_MAX {
                names.push(record.name.clone());
            }
        }
    }
    Ok((names, count))
}

impl Trust {
    /// Updates this hub's issuer certificate and trusted roots to match the state's trust record, and returns whether
    /// anything changed. An issuer certificate that is not valid at `now` is replaced too. The caller must then reissue the listeners' certificates.
    ///
    /// # Errors
    /// Returns [`TrustError`] if the root key cannot be decrypted or a file cannot be written. The previous keys then
    /// stay in use.
    pub fn follow(
        &self,
        trust: &TrustRecord,
        sealer: &Sealer,
        node: u64,
        now: Millis,
        serial: u128,
    ) -> Result<bool, TrustError> {
        let keys = self.keys();
        let is_current = keys.bundle.pem() == trust.roots && keys.cross == trust.cross;
        // At a time at which the root is not valid either, such as 1970, a new certificate would be of no use.
        let is_invalid = !is_valid_at(keys.issuer.chain_pem(), now) && is_valid_at(&trust.roots, now);
        if trust.version == 0 || (is_current && !is_invalid) {
            return Ok(false);
        }
        let first = split_certificates(&trust.roots).into_iter().next().unwrap_or_default();
        let signed_by_first = keys.issuer.chain_pem().ends_with(first);
        if !signed_by_first || is_invalid {
            let chain =
                SigningRoot::open(trust, sealer)?.sign_issuer(&keys.issuer.key().public(), node, serial, now)?;
            write_private(&self.folder.join("issuer.pem"), chain.as_bytes())?;
        }
        write_private(&self.folder.join("cross.pem"), trust.cross.as_bytes())?;
        write_private(&self.folder.join("root.pem"), trust.roots.as_bytes())?;
        // The kubeconfig is only a convenience, so a failure must not block the rotation.
        if let Err(error) = self.renew_kubeconfig(keys.bundle.pem(), &trust.roots) {
            tracing::warn!(error = error.to_string(), "failed to update the root certificates in admin.kubeconfig");
        }
        let keys = Keys::load(&self.folder, sealer)?;
        *self.keys.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Arc::new(keys);
        Ok(true)
    }

    /// Replaces the root certificates in the data directory's `admin.kubeconfig`, preserving any other edits to the
    /// file.
    fn renew_kubeconfig(&self, before: &str, now: &str) -> Result<(), TrustError> {
        let path = self.folder.with_file_name(ADMIN_KUBECONFIG);
        // The file is often moved elsewhere, so its absence is not an error.
        let Ok(text) = fs::read_to_string(&path) else { return Ok(()) };
        let renewed = text.replace(&STANDARD.encode(before), &STANDARD.encode(now));
        if renewed == text { Ok(()) } else { write_private(&path, renewed.as_bytes()) }
    }
}

impl Keys {
    /// Loads the issuing key and the certificates from the trust directory `folder`.
    pub(super) fn load(folder: &std::path::Path, sealer: &Sealer) -> Result<Self, TrustError> {
        let read = |name: &str| {
            let path = folder.join(name);
            fs::read_to_string(&path).map_err(io("read", &path))
        };
        let bundle = TrustBundle::from_pem(&read("root.pem")?)?;
        let key = read_sealed(sealer, &folder.join(ISSUER_KEY_FILE))?;
        let issuer = IssuingAuthority::from_pem(&read("issuer.pem")?, KeyMaterial::from_pem(&key)?)?;
        let pin = bundle.pins()?.first().copied().ok_or_else(|| TrustError::OperatorKey {
            path: folder.join("root.pem"),
            message: "the trust bundle contains no root certificate".to_owned(),
        })?;
        // The file does not exist before the first rotation.
        let cross = if folder.join("cross.pem").exists() { read("cross.pem")? } else { String::new() };
        let (root_expiry, issuer_expiry) = (earliest_expiry(bundle.pem()), earliest_expiry(issuer.chain_pem()));
        Ok(Self { issuer, bundle, pin, cross, root_expiry, issuer_expiry })
    }

    /// Returns the certificate chain that this hub presents in TLS handshakes.
    ///
    /// After a rotation has begun, the chain includes the cross-signed root. While the old root is still in the bundle,
    /// it replaces the new self-signed root, for clients that only have the old pin. The new pin still matches the
    /// cross-signed certificate.
    pub(super) fn presented_chain(&self, chain: &str) -> String {
        let parts = split_certificates(chain);
        let [leaf, issuer, root] = parts.as_slice() else { return chain.to_owned() };
        let Some(cross) = split_certificates(&self.cross).into_iter().next() else { return chain.to_owned() };
        let roots = split_certificates(self.bundle.pem());
        let last = roots.get(1).unwrap_or(root);
        format!("{leaf}{issuer}{cross}{last}")
    }
}

/// Splits PEM text into its certificates, each including its trailing newline.
pub(super) fn split_certificates(pem: &str) -> Vec<&str> {
    const END: &str = "-----END CERTIFICATE-----";
    let mut found = Vec::new();
    let mut rest = pem.trim_start();
    while let Some(at) = rest.find(END) {
        let end = at + END.len();
        let end = if rest.get(end..).is_some_and(|after| after.starts_with('\n')) { end + 1 } else { end };
        let (block, after) = rest.split_at(end);
        found.push(block);
        rest = after.trim_start();
    }
    found
}

#[cfg(test)]
mod tests;
