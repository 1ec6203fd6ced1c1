//! Signatures on files, and the check of a signing hub without a clock.
//!
//! Invariant: [`SubjectKey::of_issuer`] returns only the key of a hub's issuer that a trusted root has signed, directly
//! or through roots that signed their successors. Validity periods are ignored, because the reader's clock may be wrong
//! by years.

use rcgen::SigningKey as _;
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

use super::{IdentityError, KeyMaterial, RootPin, SubjectKey, trust::certificates_from_pem};

/// The maximum number of certificates that are searched for a path from a trusted root to an issuer.
const CERTIFICATES_MAX: usize = 64;

impl KeyMaterial {
    /// Signs `message` with ECDSA and SHA-256. The signature is valid only for the same `purpose`, and never as part of
    /// a certificate or a TLS handshake.
    pub fn sign(&self, purpose: &str, message: &[u8]) -> Result<Vec<u8>, IdentityError> {
        self.pair().sign(&signed_bytes(purpose, message)).map_err(|error| IdentityError::crypto("signing", error))
    }
}

impl SubjectKey {
    /// Returns whether `signature` is the result of [`KeyMaterial::sign`] with this key, purpose and message.
    #[must_use]
    pub fn verify(&self, purpose: &str, message: &[u8], signature: &[u8]) -> bool {
        self.has_signed(&signed_bytes(purpose, message), signature)
    }

    /// Returns the key of the first certificate in `chain` (PEM), if it is a hub's issuer that descends from one of the
    /// `trusted` roots. The other certificates are roots and cross-signed roots, in any order.
    ///
    /// # Errors
    /// Fails if `chain` is malformed.
    pub fn of_issuer(chain: &str, trusted: &[RootPin]) -> Result<Option<Self>, IdentityError> {
        let certificates = certificates_from_pem(chain)?;
        if certificates.len() > CERTIFICATES_MAX {
            let reason = format!("the chain contains more than {CERTIFICATES_MAX} certificates");
            return Err(IdentityError::malformed("certificate chain", reason));
        }
        let authorities = certificates.iter().map(|der| Authority::parse(der)).collect::<Result<Vec<_>, _>>()?;
        let Some((issuer, others)) = authorities.split_first() else {
            return Err(IdentityError::malformed("certificate chain", "the PEM data contains no certificate"));
        };
        let roots = others.iter().filter(|other| other.path_length.is_some_and(|length| length > 0));
        let (mut reached, mut unreached): (Vec<&Authority>, Vec<&Authority>) =
            roots.partition(|root| trusted.iter().any(|pin| *pin.as_bytes() == root.key.digest()));
        while let Some(root) = reached.pop() {
            if issuer.path_length == Some(0) && issuer.is_signed_by(root) {
                return Ok(Some(issuer.key.clone()));
            }
            reached.extend(unreached.extract_if(.., |successor| successor.is_signed_by(root)));
        }
        Ok(None)
    }
}

/// The parts of a certificate that place it in a chain.
struct Authority {
    key: SubjectKey,
    /// The number of CAs that may follow: 0 for a hub's issuer, more for a root, and `None` for a leaf certificate.
    path_length: Option<u32>,
    signed: Vec<u8>,
    signature: Vec<u8>,
}

impl Authority {
    fn parse(der: &[u8]) -> Result<Self, IdentityError> {
        let (_, certificate) =
            X509Certificate::from_der(der).map_err(|error| IdentityError::malformed("certificate", error))?;
        let constraints =
            certificate.basic_constraints().map_err(|error| IdentityError::malformed("certificate", error))?;
        let signed: &[u8] = certificate.tbs_certificate.as_ref();
        Ok(Self {
            key: SubjectKey::from_spki(certificate.public_key())?,
            path_length: constraints.filter(|it| it.value.ca).and_then(|it| it.value.path_len_constraint),
            signed: signed.to_vec(),
            signature: certificate.signature_value.data.to_vec(),
        })
    }

    fn is_signed_by(&self, other: &Self) -> bool {
        other.key.has_signed(&self.signed, &self.signature)
    }
}

fn signed_bytes(purpose: &str, message: &[u8]) -> Vec<u8> {
    [b"windlass signature\0".as_slice(), purpose.as_bytes(), b"\0".as_slice(), message].concat()
}
