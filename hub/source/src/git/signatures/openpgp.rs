//! Parses OpenPGP keys and verifies signatures. rPGP does the cryptography; this module decides which keys may sign,
//! and until when.

use pgp::{
    composed::{
        ArmorOptions, CleartextSignedMessage, Deserializable as _, DetachedSignature, SignedPublicKey,
        SignedPublicSubKey,
    },
    crypto::hash::HashAlgorithm,
    packet::{Signature, SignatureType},
    types::{KeyDetails, Tag},
};
use windlass_model::repository_settings::gpg_keys::{GPG_KEYS_CONFIG_MAP, PublicKey};

const REVOKED: &str = "is revoked";
/// The maximum number of signatures of one message that are checked. Helm writes one.
const CLEARTEXT_SIGNATURES_MAX: usize = 8;

/// An OpenPGP public key with its subkeys.
#[derive(Clone, Debug)]
pub struct GpgKey(SignedPublicKey);

/// The error for input that is not an OpenPGP public key. It never quotes the input, which could be a private key.
#[derive(Debug, thiserror::Error)]
#[error("the input contains no valid OpenPGP public keys; export them with `gpg --armor --export KEY`")]
pub struct GpgKeyError;

/// A problem with the signature of a commit or tag. The message follows the name of that commit or tag.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum SignatureError {
    #[error("is not signed")]
    Unsigned,
    #[error("has a signature that is not a valid OpenPGP signature")]
    Unreadable,
    #[error("is signed with an insecure hash algorithm ({0})")]
    Weak(HashAlgorithm),
    #[error(
        "is signed with key {0}, which is not in {GPG_KEYS_CONFIG_MAP}; add the key with `windlass gpg add` if \
         you trust it"
    )]
    Unknown(String),
    #[error("is signed with key {0}, which {1}")]
    Key(String, &'static str),
    #[error("has a signature that does not match its content")]
    Forged,
    #[error("has a signature that has expired")]
    Expired,
}

impl PublicKey for GpgKey {
    type Error = GpgKeyError;

    fn parse(bytes: &[u8]) -> Result<Vec<Self>, GpgKeyError> {
        let blocks: Vec<&[u8]> = match std::str::from_utf8(bytes) {
            Ok(text) => text.match_indices("-----BEGIN ").filter_map(|(at, _)| bytes.get(at..)).collect(),
            Err(_) => vec![bytes],
        };
        let mut keys = Vec::new();
        for block in blocks {
            for key in SignedPublicKey::from_reader_many(block).map_err(|_| GpgKeyError)?.0 {
                keys.push(Self(key.map_err(|_| GpgKeyError)?));
            }
        }
        if keys.is_empty() { Err(GpgKeyError) } else { Ok(keys) }
    }

    fn id(&self) -> String {
        hex(self.0.legacy_key_id())
    }

    fn fingerprint(&self) -> String {
        hex(self.0.fingerprint())
    }

    fn algorithm(&self) -> String {
        format!("{:?}", self.0.algorithm()).trim_end_matches("Legacy").to_lowercase()
    }

    fn owner(&self) -> String {
        self.0.details.users.first().map(|user| String::from_utf8_lossy(user.id.id()).into_owned()).unwrap_or_default()
    }

    fn armored(&self) -> Result<String, GpgKeyError> {
        self.0.to_armored_string(ArmorOptions::default()).map_err(|_| GpgKeyError)
    }

    fn drops_revocation(&self, known: &Self) -> bool {
        let revoked = |key: &Self, subkey: Option<&SignedPublicSubKey>| key.valid_until(subkey) == Err(REVOKED);
        let is_back = |old: &SignedPublicSubKey| {
            let mut same = self.0.public_subkeys.iter().filter(|new| new.fingerprint() == old.fingerprint());
            revoked(known, Some(old)) && same.any(|new| !revoked(self, Some(new)))
        };
        self.fingerprint() == known.fingerprint()
            && ((revoked(known, None) && !revoked(self, None)) || known.0.public_subkeys.iter().any(is_back))
    }
}

impl GpgKey {
    /// Returns the Unix time until which the key, or `subkey`, may sign, or the reason why it may not. The newest
    /// self-signature applies.
    fn valid_until(&self, subkey: Option<&SignedPublicSubKey>) -> Result<u64, &'static str> {
        const UNFIT: &str = "is not certified for signing, or uses an unsupported curve (Brainpool)";

        let SignedPublicKey { primary_key: primary, details, .. } = &self.0;
        if details.revocation_signatures.iter().any(|one| one.verify_key(primary).is_ok()) {
            return Err(REVOKED);
        }
        let of_users = details.users.iter().filter_map(|user| {
            newest(
                user.signatures.iter().filter(|one| one.verify_certification(primary, Tag::UserId, &user.id).is_ok()),
            )
        });
        let of_user = newest(of_users.filter(|one| one.typ() != Some(SignatureType::CertRevocation)));
        let direct = newest(details.direct_signatures.iter().filter(|one| one.verify_key(primary).is_ok()));
        let own = || of_user.into_iter().chain(direct);
        let until = own().map(|one| expiry(primary, one)).min().ok_or(UNFIT)?;
        let Some(SignedPublicSubKey { key, signatures }) = subkey else {
            return if own().any(|one| one.key_flags().sign()) { Ok(until) } else { Err(UNFIT) };
        };
        let bindings = || signatures.iter().filter(|one| one.verify_subkey_binding(primary, key).is_ok());
        if bindings().any(|one| one.typ() == Some(SignatureType::SubkeyRevocation)) {
            return Err(REVOKED);
        }
        let binding = newest(bindings()).filter(|one| one.key_flags().sign()).ok_or(UNFIT)?;
        // Require the subkey's back signature, so that a key cannot claim another owner's subkey.
        binding.embedded_signature().ok_or(UNFIT)?.verify_primary_key_binding(key, primary).map_err(|_| UNFIT)?;
        Ok(until.min(expiry(key, binding)))
    }
}

/// The keys that may sign commits and tags for a project.
pub(super) struct Signers<'a> {
    pub(super) keyring: Vec<GpgKey>,
    /// The key IDs and fingerprints that the project lists. Listing a primary key also allows its subkeys.
    pub(super) listed: &'a [String],
    /// The current time in seconds since the Unix epoch.
    pub(super) now: u64,
}

impl Signers<'_> {
    /// Verifies a detached signature of `content`. Returns the Unix time at which the signature or its key expires.
    pub(super) fn verify(&self, armored: &[u8], content: &[u8]) -> Result<u64, SignatureError> {
        let signature =
            DetachedSignature::from_armor_single(armored).map_err(|_| SignatureError::Unreadable)?.0.signature;
        self.verify_packet(&signature, content)
    }

    /// Verifies a cleartext message. Returns the signed text, and the Unix time at which the signature or its key expires.
    pub(super) fn verify_cleartext(&self, armored: &[u8]) -> Result<(String, u64), SignatureError> {
        let (message, _) = CleartextSignedMessage::from_armor(armored).map_err(|_| SignatureError::Unreadable)?;
        let (text, mut outcome) = (message.signed_text(), Err(SignatureError::Unsigned));
        // Other types of signature do not cover the text.
        let of_text = |one: &&Signature| matches!(one.typ(), Some(SignatureType::Text | SignatureType::Binary));
        for signature in message.signatures().iter().filter(of_text).take(CLEARTEXT_SIGNATURES_MAX) {
            outcome = outcome.or_else(|_| self.verify_packet(signature, text.as_bytes()));
        }
        outcome.map(|until| (text, until))
    }

    fn verify_packet(&self, signature: &Signature, content: &[u8]) -> Result<u64, SignatureError> {
        if let Some(hash @ (HashAlgorithm::Md5 | HashAlgorithm::Sha1 | HashAlgorithm::Ripemd160)) = signature.hash_alg()
        {
            return Err(SignatureError::Weak(hash));
        }
        let ids = signature.issuer_key_id().into_iter().map(hex);
        let issuers: Vec<String> = ids.chain(signature.issuer_fingerprint().into_iter().map(hex)).collect();
        let mut outcome = Err(SignatureError::Unknown(issuers.first().ok_or(SignatureError::Unreadable)?.clone()));
        for key in &self.keyring {
            let subkey = key.0.public_subkeys.iter().find(|subkey| is_among(subkey, &issuers));
            if subkey.is_none() && !is_among(&key.0, &issuers) {
                continue;
            }
            if !is_among(&key.0, self.listed) && !subkey.is_some_and(|subkey| is_among(subkey, self.listed)) {
                outcome = outcome.map_err(|_| {
                    SignatureError::Key(key.id(), "is not one of the signature keys that the AppProject lists")
                });
                continue;
            }
            // Check every copy of the key, so that an old copy cannot override a revocation.
            let until = key.valid_until(subkey).map_err(|why| SignatureError::Key(key.id(), why))?;
            if until <= self.now {
                return Err(SignatureError::Key(key.id(), "has expired"));
            }
            let verified = match subkey {
                Some(subkey) => signature.verify(&subkey.key, content),
                None => signature.verify(&key.0.primary_key, content),
            };
            outcome = Ok(verified.map(|()| until).map_err(|_| SignatureError::Forged)?);
        }
        let life = signature.signature_expiration_time().and_then(|life| life.as_secs());
        Some(outcome?.min(end(made(signature), life))).filter(|until| *until > self.now).ok_or(SignatureError::Expired)
    }
}

fn is_among(key: &impl KeyDetails, names: &[String]) -> bool {
    names.contains(&hex(key.legacy_key_id())) || names.contains(&hex(key.fingerprint()))
}

fn newest<'a>(signatures: impl Iterator<Item = &'a Signature>) -> Option<&'a Signature> {
    signatures.max_by_key(|one| made(one))
}

fn made(signature: &Signature) -> u32 {
    signature.created().map_or(0, |at| at.as_secs())
}

fn expiry(key: &impl KeyDetails, binding: &Signature) -> u64 {
    end(key.created_at().as_secs(), binding.key_expiration_time().and_then(|life| life.as_secs()))
}

fn end(begin: u32, life: Option<u32>) -> u64 {
    life.map_or(u64::MAX, |life| u64::from(begin) + u64::from(life))
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02X}")).collect()
}
