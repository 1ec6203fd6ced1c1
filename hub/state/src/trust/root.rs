//! The root of the trust domain as the group keeps it: in the replicated state, its key sealed with the operator key. Opened
//! only to sign an issuing key: at a join and at a rotation.

use serde::{Deserialize, Serialize};
use windlass_hub_core::{
    command::KeyChange,
    state::{KeyId, TrustRecord},
};
use windlass_protocol::time::Millis;
use windlass_transport::identity::{KeyMaterial, SubjectKey, TrustDomain};

use super::{ISSUER_LIFE, ROOT_KEY_FILE, TrustError, validity};
use crate::sealing::{Names, SealError, Sealer};

/// The root of the trust domain with its key: it signs issuing keys.
#[derive(Debug)]
pub struct SigningRoot {
    root: TrustDomain,
}

impl SigningRoot {
    /// Opens what the state holds.
    ///
    /// # Errors
    /// [`TrustError`] when there is none, or it is sealed with another operator key.
    pub fn open(trust: &TrustRecord, sealer: &Sealer) -> Result<Self, TrustError> {
        let key = open_key(trust, sealer, ROOT_KEY_FILE)?;
        // The first one signs.
        let first = super::rotation::blocks(&trust.roots).into_iter().next().unwrap_or_default();
        Ok(Self { root: TrustDomain::from_pem(first, KeyMaterial::from_pem(&key)?)? })
    }

    /// A chain (PEM, leaf first) for the issuing key of a node.
    ///
    /// # Errors
    /// [`TrustError::Identity`].
    pub fn sign_issuer(&self, key: &SubjectKey, node: u64, serial: u128, now: Millis) -> Result<String, TrustError> {
        Ok(self.root.sign_issuer(key, &node.to_string(), serial, validity(now, ISSUER_LIFE)?)?)
    }

    pub(super) const fn root(&self) -> &TrustDomain {
        &self.root
    }
}

/// What a new group needs to go on with the trust domain, as a backup holds it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrustMaterial {
    /// Roots (PEM), the signing one first.
    pub roots: String,
    /// Key of the first root (PEM). Sealed only by the backup itself.
    pub root_key: String,
}

impl std::fmt::Debug for TrustMaterial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TrustMaterial").field("roots", &self.roots).finish_non_exhaustive()
    }
}

/// Roots and root key in clear, for a backup.
///
/// # Errors
/// [`TrustError::Seal`] when the key was sealed with another operator key.
pub fn root_material(sealer: &Sealer, known: &TrustRecord) -> Result<TrustMaterial, TrustError> {
    let root_key = open_key(known, sealer, "the root key in the state")?;
    Ok(TrustMaterial { roots: known.roots.clone(), root_key })
}

/// What puts the operator key `id` in the place of the group's; `None` when it is there. `away`: hubs that may come back without it.
///
/// # Errors
/// [`TrustError::Seal`] when this hub does not hold the group's key.
pub fn change_key(
    known: &TrustRecord,
    sealer: &Sealer,
    (id, names): (KeyId, Names),
    away: Vec<u64>,
) -> Result<Option<KeyChange>, TrustError> {
    let seal = |source| TrustError::Seal { path: "the root key in the state".into(), source };
    let Some(key) = sealer.succeed(id, names).map_err(seal)? else { return Ok(None) };
    let root_key = sealer.reseal(id, ROOT_KEY_FILE.as_bytes(), &known.sealed_root_key).map_err(seal)?;
    Ok(Some(KeyChange {
        key,
        trust_version: known.version,
        root_key,
        away,
        ends_tokens: matches!(names, Names::Renewed),
    }))
}

/// The root's key (PEM); errors call it `name`.
fn open_key(trust: &TrustRecord, sealer: &Sealer, name: &str) -> Result<String, TrustError> {
    let seal = |source| TrustError::Seal { path: name.into(), source };
    let key = sealer.open(ROOT_KEY_FILE.as_bytes(), &trust.sealed_root_key).map_err(seal)?;
    String::from_utf8(key).map_err(|_| seal(SealError::Damaged))
}
