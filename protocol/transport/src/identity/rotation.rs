//! Root CA rotation. The old root cross-signs the new one, so clients that trust only the old root can still connect.
//!
//! Both roots have the same name and are distinguished by their key identifiers.

use x509_parser::{certificate::X509Certificate, extensions::ParsedExtension, prelude::FromDer};

use super::{
    Identity, IdentityError, RootPin, TrustBundle, TrustDomain, Validity,
    authority::{authority_params, load_issuer},
};

impl TrustDomain {
    /// Returns a certificate (PEM) for the key of `successor`, signed by this root. Clients that trust only this root
    /// accept a hub that presents it after its issuer certificate. Its pin is the same as the successor's.
    ///
    /// # Errors
    /// Returns [`IdentityError`] if the successor belongs to another trust domain, or if signing fails.
    pub fn cross_sign(&self, successor: &Self, serial: u128, validity: Validity) -> Result<String, IdentityError> {
        if self.name() != successor.name() {
            let reason = format!(
                "the new root certificate belongs to trust domain {}, but the current root belongs to {}",
                successor.name(),
                self.name()
            );
            return Err(IdentityError::mismatch("new root", reason));
        }
        let subject = format!("Windlass root {}", successor.name());
        let params = authority_params(successor.name(), &subject, 1, serial, validity)?;
        let root = load_issuer(self.certificate_pem(), self.key())?;
        params
            .signed_by(&successor.key().public(), &root)
            .map(|certificate| certificate.pem())
            .map_err(|error| IdentityError::crypto("cross-signing the new root", error))
    }
}

impl Identity {
    /// Returns the pin of the root in `bundle` that issued this certificate chain, or `None` if that root is not in the
    /// bundle.
    #[must_use]
    pub fn root_among(&self, bundle: &TrustBundle) -> Option<RootPin> {
        let authorities: Vec<Vec<u8>> =
            self.chain().iter().filter_map(|der| key_ids(der)).filter_map(|(_, by)| by).collect();
        bundle.roots().iter().find_map(|root| {
            let (own, _) = key_ids(root)?;
            authorities.contains(&own?).then(|| RootPin::of_der(root).ok())?
        })
    }
}

/// An X.509 key identifier, or `None` if the certificate lacks the extension.
type KeyId = Option<Vec<u8>>;

/// Returns the subject key identifier and the authority key identifier of a certificate.
fn key_ids(der: &[u8]) -> Option<(KeyId, KeyId)> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let (mut own, mut by) = (None, None);
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => own = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => by = id.key_identifier.as_ref().map(|id| id.0.to_vec()),
            _ => {}
        }
    }
    Some((own, by))
}
