//! Sprig's key and certificate functions, made reproducible between renderings.
//!
//! Sprig generates new keys every time, which would change the Application or Secret on every rendering. Here keys are
//! derived from the rendering's seed, and a certificate's start time is rounded down to a multiple of half its validity
//! period since 1970. The certificate therefore stays the same for half its lifetime and is replaced while the other
//! half remains.

use core::{net::IpAddr, time::Duration};
use std::rc::Rc;

use sha2::{Digest as _, Sha256};
use x509_cert::{
    Certificate as X509, TbsCertificate, Version,
    attr::AttributeTypeAndValue,
    der::{
        Decode, Encode, EncodePem, Tag, TagNumber,
        asn1::{Any, BitString, GeneralizedTime, Ia5String, ObjectIdentifier, OctetString, PrintableString, UtcTime},
        oid::AssociatedOid,
        pem::LineEnding,
    },
    ext::{
        Extension,
        pkix::{
            AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages, SubjectAltName,
            SubjectKeyIdentifier, name::GeneralName,
        },
    },
    name::{Name, RdnSequence, RelativeDistinguishedName},
    serial_number::SerialNumber,
    spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned},
    time::{Time, Validity},
};

use super::{
    Entry,
    encoding::{decode_base64, pem_block},
    keys::PrivateKey,
    ok, shown,
};
use crate::go::{
    Arguments, Call, Error, Object, Signature,
    Type::{Int, List, Named, Text as T},
    Value,
};

const CERTIFICATE: &str = "sprig.certificate";

pub(super) const TABLE: &[Entry] = &[
    ("buildCustomCert", &[T, T], None, custom),
    ("genPrivateKey", &[T], None, private_key),
    ("genCA", &[T, Int], None, |call, a| authority(call, a, new_key(call)?)),
    ("genCAWithKey", &[T, Int, T], None, |call, a| authority(call, a, given_key(a, 2)?)),
    ("genSelfSignedCert", &[T, List, List, Int], None, |call, a| self_signed(call, a, new_key(call)?)),
    ("genSelfSignedCertWithKey", &[T, List, List, Int, T], None, |call, a| self_signed(call, a, given_key(a, 4)?)),
    ("genSignedCert", &[T, List, List, Int, Named(CERTIFICATE)], None, |call, a| signed(call, a, new_key(call)?)),
    ("genSignedCertWithKey", &[T, List, List, Int, Named(CERTIFICATE), T], None, |call, a| {
        signed(call, a, given_key(a, 5)?)
    }),
];

/// A certificate and its private key, both in PEM.
#[derive(Debug)]
struct Certificate {
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl Object for Certificate {
    fn type_name(&self) -> &'static str {
        CERTIFICATE
    }

    fn plain(&self) -> Value {
        Value::map([("Cert".into(), self.cert.clone().into()), ("Key".into(), self.key.clone().into())].into())
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn method(&self, _: &str) -> Option<Signature> {
        None
    }

    fn call(&self, name: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        Err(format!("{CERTIFICATE} has no method {name}").into())
    }
}

impl From<Certificate> for Value {
    fn from(certificate: Certificate) -> Self {
        Self::Object(Rc::new(certificate))
    }
}

fn private_key(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let kind = arguments.text(0);
    match PrivateKey::generate(call, &kind)? {
        Some(key) => ok(key.to_pem()?),
        None => ok(format!("Unknown type {kind}")),
    }
}

fn new_key(call: &Call<'_>) -> Result<PrivateKey, Error> {
    PrivateKey::rsa(call)
}

fn given_key(arguments: Arguments<'_>, at: usize) -> Result<PrivateKey, Error> {
    PrivateKey::from_pem(arguments.bytes(at)).map_err(|error| format!("parsing private key: {error}").into())
}

fn custom(_: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let cert = decode_base64(arguments.bytes(0)).map_err(|_| "unable to decode base64 certificate")?;
    let key = decode_base64(arguments.bytes(1)).map_err(|_| "unable to decode base64 private key")?;
    read(&cert, "decodedCert")?;
    PrivateKey::from_pem(&key).map_err(|error| format!("error parsing private key: {error}"))?;
    Ok(Certificate { cert, key }.into())
}

fn read(pem: &[u8], name: &str) -> Result<X509, Error> {
    let (_, der) = pem_block(pem).ok_or("unable to decode certificate")?;
    X509::from_der(&der).map_err(|error| format!("error parsing certificate: {name}.Bytes: x509: {error}").into())
}

fn authority(call: &Call<'_>, arguments: Arguments<'_>, key: PrivateKey) -> Result<Value, Error> {
    let request = Request::new(call, arguments.bytes(0), arguments.int(1))?;
    issue(&Request { is_authority: true, ..request }, &key, None)
}

fn self_signed(call: &Call<'_>, arguments: Arguments<'_>, key: PrivateKey) -> Result<Value, Error> {
    issue(&Request::with_names(call, arguments)?, &key, None)
}

fn signed(call: &Call<'_>, arguments: Arguments<'_>, key: PrivateKey) -> Result<Value, Error> {
    let Value::Object(given) = arguments.at(4) else { return Err("the signing CA must be a certificate".into()) };
    let plain = given.plain();
    let Value::Map(authority) = &plain else { return Err("the signing CA must be a certificate".into()) };
    let part = |name: &str| match authority.get(name.as_bytes()) {
        Some(Value::Text(text)) => text.bytes().to_vec(),
        _ => Vec::new(),
    };
    let parent = read(&part("Cert"), "decodedSignerCert")?;
    let signer = PrivateKey::from_pem(&part("Key")).map_err(|error| format!("error parsing private key: {error}"))?;
    issue(&Request::with_names(call, arguments)?, &key, Some((&parent, &signer)))
}

/// The fields of a certificate to be issued.
struct Request {
    subject: Name,
    names: Vec<GeneralName>,
    serial: SerialNumber,
    validity: Validity,
    is_authority: bool,
}

impl Request {
    fn new(call: &Call<'_>, name: &[u8], days: i64) -> Result<Self, Error> {
        let (not_before, not_after) = period(call.session.certificate_millis()?, days);
        // Include the start time, so that each renewed certificate gets a new serial number.
        let mut chance = [0; 16];
        call.session.random(&mut chance)?;
        let digest = Sha256::new().chain_update(chance).chain_update(not_before.to_be_bytes()).finalize();
        let request = || -> x509_cert::der::Result<Self> {
            let validity = Validity::new(time(not_before)?, time(not_after)?);
            let serial = SerialNumber::new(digest.get(..16).unwrap_or_default())?;
            Ok(Self { subject: common_name(name)?, names: Vec::new(), serial, validity, is_authority: false })
        };
        request().map_err(uncreatable)
    }

    /// Builds a request from the arguments `NAME IPS DNS_NAMES DAYS`, with which `genSelfSignedCert` and related
    /// functions start.
    fn with_names(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Self, Error> {
        let mut names = Vec::new();
        for (at, what) in [(2, "processing alternate dns name"), (1, "parsing ip")] {
            let Value::List(list) = arguments.at(at) else { continue };
            for name in list.items() {
                let Value::Text(text) = name else {
                    let shown = shown(call, name)?;
                    return Err(format!("error {what}: {} is not a string", String::from_utf8_lossy(&shown)).into());
                };
                names.push(if at == 1 { address(&text.to_str())? } else { dns_name(&text.to_str())? });
            }
        }
        Ok(Self { names, ..Self::new(call, arguments.bytes(0), arguments.int(3))? })
    }

    /// Encodes the `TBSCertificate` of RFC 5280, section 4.1.
    fn to_der(
        &self,
        signature: &AlgorithmIdentifierOwned,
        key: &SubjectPublicKeyInfoOwned,
        parent: Option<&TbsCertificate>,
    ) -> x509_cert::der::Result<Vec<u8>> {
        let explicit = |number| Tag::ContextSpecific { constructed: true, number: TagNumber(number) };
        let fields = [
            tagged(explicit(0), &[Version::V3.to_der()?])?,
            self.serial.to_der()?,
            signature.to_der()?,
            parent.map_or(&self.subject, TbsCertificate::subject).to_der()?,
            self.validity.to_der()?,
            self.subject.to_der()?,
            key.to_der()?,
            tagged(explicit(3), &[self.extensions(key.subject_public_key.raw_bytes(), parent)?.to_der()?])?,
        ];
        tagged(Tag::Sequence, &fields)
    }

    /// Returns the certificate's X.509 extensions, in the order in which Go writes them.
    fn extensions(&self, key: &[u8], parent: Option<&TbsCertificate>) -> x509_cert::der::Result<Vec<Extension>> {
        let mut usage = KeyUsages::DigitalSignature | KeyUsages::KeyEncipherment;
        if self.is_authority {
            usage |= KeyUsages::KeyCertSign;
        }
        let mut extensions = vec![
            extension(true, &KeyUsage(usage))?,
            extension(false, &ExtendedKeyUsage(vec![SERVER_AUTH, CLIENT_AUTH]))?,
            extension(true, &BasicConstraints { ca: self.is_authority, path_len_constraint: None })?,
        ];
        if self.is_authority {
            // Method 1 of RFC 7093, section 2.
            let id = Sha256::digest(key);
            extensions
                .push(extension(false, &SubjectKeyIdentifier(OctetString::new(id.get(..20).unwrap_or_default())?))?);
        }
        let parent = parent.filter(|parent| *parent.subject() != self.subject);
        if let Some((_, SubjectKeyIdentifier(id))) = parent.map(TbsCertificate::get_extension).transpose()?.flatten() {
            extensions
                .push(extension(false, &AuthorityKeyIdentifier { key_identifier: Some(id), ..Default::default() })?);
        }
        if !self.names.is_empty() {
            extensions.push(extension(self.subject.is_empty(), &SubjectAltName(self.names.clone()))?);
        }
        Ok(extensions)
    }
}

const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

fn extension<E: AssociatedOid + Encode>(critical: bool, value: &E) -> x509_cert::der::Result<Extension> {
    Ok(Extension { extn_id: E::OID, critical, extn_value: OctetString::new(value.to_der()?)? })
}

fn tagged(tag: Tag, fields: &[Vec<u8>]) -> x509_cert::der::Result<Vec<u8>> {
    Any::new(tag, fields.concat())?.to_der()
}

/// Issues a certificate signed by `parent`, or a self-signed one if there is no parent.
fn issue(request: &Request, key: &PrivateKey, parent: Option<(&X509, &PrivateKey)>) -> Result<Value, Error> {
    let signer = parent.map_or(key, |(_, signer)| signer);
    let parent = parent.map(|(parent, _)| parent);
    let create = || -> Result<String, Error> {
        let signature = signer.algorithm()?;
        let public = key.public()?;
        let parent = parent.map(X509::tbs_certificate);
        if parent.is_some_and(|parent| Ok(parent.subject_public_key_info()) != signer.public().as_ref()) {
            return Err("x509: provided PrivateKey doesn't match parent's PublicKey".into());
        }
        let unsigned = request.to_der(&signature, &public, parent).map_err(plain)?;
        let signed = BitString::from_bytes(&signer.sign(&unsigned)?).map_err(plain)?;
        let encode = || {
            let der = tagged(Tag::Sequence, &[unsigned, signature.to_der()?, signed.to_der()?])?;
            X509::from_der(&der)?.to_pem(LineEnding::LF)
        };
        encode().map_err(plain)
    };
    let cert = create().map_err(uncreatable)?;
    Ok(Certificate { cert: cert.into_bytes(), key: key.to_pem()?.into_bytes() }.into())
}

fn plain(error: x509_cert::der::Error) -> Error {
    error.to_string().into()
}

fn uncreatable(error: impl std::fmt::Display) -> Error {
    format!("error creating certificate: {error}").into()
}

/// Returns the start and end of the validity period for a certificate of `days` days, in Unix seconds.
fn period(now_millis: i64, days: i64) -> (i64, i64) {
    let (now, length) = (now_millis.div_euclid(1_000), days.saturating_mul(86_400));
    let from = now - now.rem_euclid((length / 2).max(1));
    (from, from.saturating_add(length))
}

/// Encodes a Unix time for X.509. RFC 5280 requires two-digit years up to 2049.
fn time(seconds: i64) -> x509_cert::der::Result<Time> {
    let since = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    match UtcTime::from_unix_duration(since) {
        Ok(time) => Ok(time.into()),
        Err(_) => GeneralizedTime::from_unix_duration(since).map(Time::from),
    }
}

fn common_name(name: &[u8]) -> x509_cert::der::Result<Name> {
    if name.is_empty() {
        return Ok(Name::default());
    }
    let name = std::str::from_utf8(name)?;
    let value = match PrintableString::new(name) {
        Ok(text) => Any::from(&text),
        Err(_) => Any::new(Tag::Utf8String, name.as_bytes())?,
    };
    let mut part = RelativeDistinguishedName::default();
    part.insert(AttributeTypeAndValue { oid: COMMON_NAME, value })?;
    Ok(Name::hazmat_from_rdn_sequence(RdnSequence::from(vec![part])))
}

fn dns_name(name: &str) -> Result<GeneralName, Error> {
    let name = Ia5String::new(name).map_err(|_| {
        Error::from(format!("error creating certificate: x509: {name:?} cannot be encoded as an IA5String"))
    })?;
    Ok(GeneralName::DnsName(name))
}

fn address(text: &str) -> Result<GeneralName, Error> {
    let address = text.parse().map(|address: IpAddr| address.to_canonical());
    let bytes = match address.map_err(|_| format!("error parsing ip: {text}"))? {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    Ok(GeneralName::IpAddress(OctetString::new(bytes).map_err(plain)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_replaced_when_half_of_its_days_are_left() {
        let day = 86_400;
        for days in [1, 7, 365, 3_650, 100_000] {
            let mut periods: Vec<(i64, i64)> = Vec::new();
            for now in (0..days).map(|passed| 1_700_000_000 + passed * day) {
                let (from, until) = period(now * 1_000 + 999, days);
                assert!(from <= now && until - now >= days * day / 2, "{days} days at {now}");
                periods.push((from, until));
            }
            periods.dedup();
            assert!(periods.len() <= 3, "{days} days: {periods:?}");
        }
        assert!(period(0, -1).1 < period(0, -1).0);
    }
}
