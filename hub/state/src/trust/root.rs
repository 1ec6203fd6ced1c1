//! The root certificate authority. It is stored in the replicated state, with its private key encrypted by the operator
//! key. The key is decrypted only when it is needed, such as for a join, a rotation or a backup.

use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_hub_core::{
    command::KeyChange,
    state::{KeyId, TrustRecord},
};
use windlass_transport::identity::{KeyMaterial, SubjectKey, TrustDomain};

use super::{ISSUER_LIFE, ROOT_KEY_FILE, TrustError, authority_validity};
use crate::sealing::{DerivedKeyPolicy, SealError, Sealer};

/// The root certificate with its decrypted private key, used to sign the hubs' issuing keys.
#[derive(Debug)]
pub struct SigningRoot {
    root: TrustDomain,
}

impl SigningRoot {
    /// Decrypts the root key in the state's trust record.
    ///
    /// # Errors
    /// Returns [`TrustError`] if there is no root key or this hub lacks the operator key that encrypted it.
    pub fn open(trust: &TrustRecord, sealer: &Sealer) -> Result<Self, TrustError> {
        let key = open_key(trust, sealer, ROOT_KEY_FILE)?;
        // The first root in the bundle is the one that signs.
        let first = super::rotation::split_certificates(&trust.roots).into_iter().next().unwrap_or_default();
        Ok(Self { root: TrustDomain::from_pem(first, KeyMaterial::from_pem(&key)?)? })
    }

    /// Signs the issuing key of the hub `node` and returns its certificate chain (PEM, leaf first).
    ///
    /// # Errors
    /// Returns [`TrustError::Identity`] if the certificate cannot be created.
    pub fn sign_issuer(&self, key: &SubjectKey, node: u64, serial: u128, now: Millis) -> Result<String, TrustError> {
        Ok(self.root.sign_issuer(key, &node.to_string(), serial, authority_validity(now, ISSUER_LIFE)?)?)
    }

    pub(super) const fn root(&self) -> &TrustDomain {
        &self.root
    }
}

/// The root certificates and root key in a backup. They let a restored hub cluster keep its certificate authority.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrustMaterial {
    /// The root certificates (PEM), starting with the one that signs.
    pub roots: String,
    /// The private key of the first root (PEM). It is protected only by the encryption of the backup.
    pub root_key: String,
}

impl std::fmt::Debug for TrustMaterial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TrustMaterial").field("roots", &self.roots).finish_non_exhaustive()
    }
}

/// Returns the root certificates and the decrypted root key, for a backup.
///
/// # Errors
/// Returns [`TrustError::Seal`] if this hub lacks the operator key that encrypted the root key.
pub fn root_material(sealer: &Sealer, known: &TrustRecord) -> Result<TrustMaterial, TrustError> {
    let root_key = open_key(known, sealer, "the stored private key of the root certificate")?;
    Ok(TrustMaterial { roots: known.roots.clone(), root_key })
}

/// Builds the state change that makes `id` the hub cluster's operator key, or returns `None` if nothing would change.
/// `away` lists unreachable hubs that are allowed to lack the new key.
///
/// # Errors
/// Returns [`TrustError::Seal`] if this hub lacks the current or the new operator key.
pub fn change_key(
    known: &TrustRecord,
    sealer: &Sealer,
    (id, names): (KeyId, DerivedKeyPolicy),
    away: Vec<u64>,
) -> Result<Option<KeyChange>, TrustError> {
    let seal = |cause| TrustError::Seal { path: "the stored private key of the root certificate".into(), cause };
    let Some(key) = sealer.next_group_key(id, names).map_err(seal)? else { return Ok(None) };
    let root_key = sealer.reseal(id, ROOT_KEY_FILE.as_bytes(), &known.sealed_root_key).map_err(seal)?;
    Ok(Some(KeyChange {
        key,
        trust_version: known.version,
        root_key,
        away,
        ends_tokens: matches!(names, DerivedKeyPolicy::Renewed),
    }))
}

/// Decrypts the root's private key (PEM). Error messages refer to the key as `name`.
fn open_key(trust: &TrustRecord, sealer: &Sealer, name: &str) -> Result<String, TrustError> {
    let seal = |cause| TrustError::Seal { path: name.into(), cause };
    let key = sealer.open(ROOT_KEY_FILE.as_bytes(), &trust.sealed_root_key).map_err(seal)?;
    String::from_utf8(key).map_err(|_| seal(SealError::Damaged))
}
