//! Reads the subjects and the validity of the certificates in a PEM file.

use std::ops::RangeInclusive;

use x509_parser::pem::Pem;

/// Returns the subject of each certificate in `pem`. Returns `None` if there are no certificates, or if there is any
/// other block, such as a private key.
#[must_use]
pub fn of(pem: &str) -> Option<Vec<String>> {
    let subject = |block: Pem| Some(block.parse_x509().ok()?.subject().to_string());
    let all: Option<Vec<String>> = Pem::iter_from_buffer(pem.as_bytes()).map(|block| subject(block.ok()?)).collect();
    all.filter(|all| !all.is_empty())
}

/// Returns when the first of the certificates expires, in seconds since the Unix epoch; `None` if none can be read.
#[must_use]
pub fn earliest_expiry(pem: &str) -> Option<u64> {
    let expiry = |block: Pem| u64::try_from(block.parse_x509().ok()?.validity().not_after.timestamp()).ok();
    Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok).filter_map(expiry).min()
}

/// Returns the validity period of the first certificate in `pem`, in seconds since the Unix epoch.
#[must_use]
pub fn first_validity(pem: &str) -> Option<RangeInclusive<u64>> {
    let block = Pem::iter_from_buffer(pem.as_bytes()).next()?.ok()?;
    let certificate = block.parse_x509().ok()?;
    let validity = certificate.validity();
    let [start, end] = [validity.not_before, validity.not_after].map(|time| u64::try_from(time.timestamp()).ok());
    Some(start?..=end?)
}
