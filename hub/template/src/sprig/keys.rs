//! Generates, encodes and parses private keys in Go's formats: PKCS #1 for RSA, SEC 1 for P-256, OpenSSL's for DSA and
//! PKCS #8 for Ed25519.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Mutex};

use blake3::OutputReader;
use crypto_primes::{Flavor, hazmat::SmallFactorsSieve, is_prime};
use p256::{
    elliptic_curve::{
        bigint::{
            NonZero, Odd, U256, U512, U1024, U2048, Uint as CryptoUint,
            modular::{FixedMontyForm, FixedMontyParams},
        },
        sec1::ToSec1Point,
    },
    pkcs8::{DecodePrivateKey, EncodePublicKey},
};
use rsa::{
    BoxedUint, Pkcs1v15Sign,
    pkcs1::{DecodeRsaPrivateKey, EncodeRsaPrivateKey},
    sha2::{Digest as _, Sha256},
    signature::Signer,
    traits::PublicKeyParts,
};
use x509_cert::{
    der::{
        Decode, Encode,
        asn1::{Null, ObjectIdentifier, Uint},
        pem::{self, LineEnding},
    },
    spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned},
};

use super::encoding::pem_block;
use crate::go::{Call, Error};

/// The step cost of generating a 2048-bit RSA key. A 4096-bit key costs eight times as much.
const STEPS: usize = 100_000;
/// The maximum number of cached RSA keys. Finding primes takes seconds, and each re-rendering needs the same keys.
const KEY_CACHE_MAX: usize = 500;
static KEY_CACHE: Mutex<KeyCache> = Mutex::new(BTreeMap::new());
/// A cache of generated RSA keys, by seed and prime size.
type KeyCache = BTreeMap<([u8; 32], usize), Box<rsa::PrivateKey>>;
/// The maximum number of prime pairs tried for one RSA key. About one pair in 30,000 does not suit the exponent.
const ATTEMPTS: usize = 10;
/// The minimum RSA key size in bits with which Go signs.
const RSA_BITS_MIN: usize = 1024;

const RSA_WITH_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.11");
const ECDSA_WITH_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.2");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

pub(super) enum PrivateKey {
    Rsa(Box<rsa::PrivateKey>),
    Ecdsa(p256::SecretKey),
    Ed25519(ed25519_dalek::SigningKey),
    /// A DER-encoded DSA key. It can be printed but not used for certificates.
    Dsa(Vec<u8>),
}

/// The bytes from which a key is derived. No library reads them, because a seed must give the same key in every release.
struct KeyStream(OutputReader);

impl KeyStream {
    fn new(seed: &[u8; 32]) -> Self {
        Self(blake3::Hasher::new_keyed(seed).finalize_xof())
    }

    fn number<const LIMBS: usize>(&mut self) -> CryptoUint<LIMBS> {
        let mut bytes = vec![0; CryptoUint::<LIMBS>::BYTES];
        self.0.fill(&mut bytes);
        CryptoUint::from_le_slice(&bytes)
    }

    /// Derives a prime of exactly `LIMBS` limbs. Its top two bits are set, so the product of two such primes has the full
    /// key size.
    fn prime<const LIMBS: usize>(&mut self) -> Option<BoxedUint> {
        let top_bits = CryptoUint::<LIMBS>::MAX.shr(2).not();
        let start = self.number::<LIMBS>() | top_bits;
        let mut candidates = SmallFactorsSieve::new(start, NonZeroU32::new(CryptoUint::<LIMBS>::BITS)?, false).ok()?;
        let found = candidates.find(|number| is_prime(Flavor::Any, number))?;
        // The derivation skips the numbers up to the first one below the prime. Without this, deployed keys would change.
        while self.number::<LIMBS>() >= found {}
        Some(found.into())
    }

    fn p256_key(&mut self) -> p256::SecretKey {
        loop {
            let mut bytes = [0; 32];
            self.0.fill(&mut bytes);
            if let Ok(key) = p256::SecretKey::from_bytes(&bytes.into()) {
                return key;
            }
        }
    }
}

fn new_seed(call: &Call<'_>) -> Result<[u8; 32], Error> {
    let mut seed = [0; 32];
    call.session.random(&mut seed)?;
    Ok(seed)
}

impl PrivateKey {
    /// Generates the default key for certificates: 2048-bit RSA, or a shorter key in a trial rendering.
    pub(super) fn rsa(call: &Call<'_>) -> Result<Self, Error> {
        if call.session.is_trial() {
            return Self::rsa_of::<{ U512::LIMBS }>(call, STEPS / 8);
        }
        Self::rsa_of::<{ U1024::LIMBS }>(call, STEPS)
    }

    /// Generates an RSA key from two primes of `LIMBS` limbs each, or returns it from the cache.
    fn rsa_of<const LIMBS: usize>(call: &Call<'_>, steps: usize) -> Result<Self, Error> {
        call.session.charge_steps(steps)?;
        let seed = new_seed(call)?;
        if let Some(known) = KEY_CACHE.lock().ok().and_then(|made| made.get(&(seed, LIMBS)).cloned()) {
            return Ok(Self::Rsa(known));
        }
        let mut stream = KeyStream::new(&seed);
        let exponent = BoxedUint::from(65_537u32);
        for _ in 0..ATTEMPTS {
            let [Some(p), Some(q)] = [(); 2].map(|()| stream.prime::<LIMBS>()) else { continue };
            if let Ok(key) = rsa::PrivateKey::from_p_q(p, q, exponent.clone()) {
                let key = Box::new(key);
                if let Ok(mut made) = KEY_CACHE.lock() {
                    if made.len() >= KEY_CACHE_MAX {
                        made.pop_first();
                    }
                    made.insert((seed, LIMBS), key.clone());
                }
                return Ok(Self::Rsa(key));
            }
        }
        Err("error generating rsa key: no primes were found".into())
    }

    /// Generates a key of the type `kind` for `genPrivateKey`. Returns `None` if the type is unknown.
    pub(super) fn generate(call: &Call<'_>, kind: &str) -> Result<Option<Self>, Error> {
        Ok(Some(match kind {
            "" | "rsa" if call.session.is_trial() => Self::rsa(call)?,
            "" | "rsa" => Self::rsa_of::<{ U2048::LIMBS }>(call, STEPS * 8)?,
            "ecdsa" => Self::Ecdsa(KeyStream::new(&new_seed(call)?).p256_key()),
            "ed25519" => Self::Ed25519(new_seed(call)?.into()),
            "dsa" => Self::Dsa(new_dsa(call)?),
            _ => return Ok(None),
        }))
    }

    /// Parses a PEM private key in one of the formats that [`Self::to_pem`] writes, or in PKCS #8.
    pub(super) fn from_pem(text: &[u8]) -> Result<Self, Error> {
        let (label, der) = pem_block(text).ok_or("no PEM data in input")?;
        let rsa = |key| Self::Rsa(Box::new(key));
        Ok(match label.as_str() {
            "PRIVATE KEY" => rsa::PrivateKey::from_pkcs8_der(&der)
                .map(rsa)
                .or_else(|_| p256::SecretKey::from_pkcs8_der(&der).map(Self::Ecdsa))
                .or_else(|_| ed25519_dalek::SigningKey::from_pkcs8_der(&der).map(Self::Ed25519))
                .map_err(|_| "decoding PEM as PKCS#8: the key is not an RSA, P-256 or Ed25519 key")?,
            "RSA PRIVATE KEY" => rsa::PrivateKey::from_pkcs1_der(&der)
                .map(rsa)
                .map_err(|error| format!("parsing RSA private key from PEM: {error}"))?,
            "EC PRIVATE KEY" => p256::SecretKey::from_sec1_der(&der)
                .map(Self::Ecdsa)
                .map_err(|_| "parsing EC private key from PEM: the key is not a P-256 key")?,
            "DSA PRIVATE KEY" => match Vec::<Uint>::from_der(&der) {
                Ok(numbers) if numbers.len() == 6 => Self::Dsa(der),
                _ => return Err("parsing DSA private key from PEM: the key is malformed".into()),
            },
            other if other.ends_with(" PRIVATE KEY") => return Err(format!("invalid private key type {other}").into()),
            other => return Err(format!("no private key data in PEM block of type {other}").into()),
        })
    }

    pub(super) fn to_pem(&self) -> Result<String, Error> {
        let (label, der) = match self {
            Self::Rsa(key) => ("RSA PRIVATE KEY", key.to_pkcs1_der().map_err(unwritable)?.as_bytes().to_vec()),
            Self::Ecdsa(key) => ("EC PRIVATE KEY", sec1(key)),
            Self::Ed25519(key) => ("PRIVATE KEY", [PKCS8_ED25519, key.as_bytes().as_slice()].concat()),
            Self::Dsa(key) => ("DSA PRIVATE KEY", key.clone()),
        };
        pem::encode_string(label, LineEnding::LF, &der).map_err(unwritable)
    }

    /// Returns the public key in the form used in certificates.
    pub(super) fn public(&self) -> Result<SubjectPublicKeyInfoOwned, Error> {
        let document = match self {
            Self::Rsa(key) => key.to_public_key().to_public_key_der(),
            Self::Ecdsa(key) => key.public_key().to_public_key_der(),
            Self::Ed25519(key) => key.verifying_key().to_public_key_der(),
            Self::Dsa(_) => return Err("x509: unsupported public key type: *dsa.PublicKey".into()),
        };
        SubjectPublicKeyInfoOwned::from_der(document.map_err(unwritable)?.as_bytes()).map_err(unwritable)
    }

    /// Returns the identifier of the key's signature algorithm.
    pub(super) fn algorithm(&self) -> Result<AlgorithmIdentifierOwned, Error> {
        let (oid, parameters) = match self {
            Self::Rsa(_) => (RSA_WITH_SHA256, Some(Null.into())),
            Self::Ecdsa(_) => (ECDSA_WITH_SHA256, None),
            Self::Ed25519(_) => (ED25519, None),
            Self::Dsa(_) => return Err("x509: certificate private key does not implement crypto.Signer".into()),
        };
        Ok(AlgorithmIdentifierOwned { oid, parameters })
    }

    /// Signs `message`. The signature is deterministic for all supported algorithms.
    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        match self {
            Self::Rsa(key) if key.size() * 8 < RSA_BITS_MIN => {
                Err(format!("crypto/rsa: {}-bit keys are insecure", key.size() * 8).into())
            }
            Self::Rsa(key) => key
                .sign(Pkcs1v15Sign::new::<Sha256>(), &Sha256::digest(message))
                .map_err(|error| error.to_string().into()),
            Self::Ecdsa(key) => {
                let signature: p256::ecdsa::DerSignature = p256::ecdsa::SigningKey::from(key).sign(message);
                Ok(signature.as_bytes().to_vec())
            }
            Self::Ed25519(key) => Ok(key.sign(message).to_vec()),
            Self::Dsa(_) => self.algorithm().map(|_| Vec::new()),
        }
    }
}

fn unwritable(error: impl std::fmt::Display) -> Error {
    format!("failed to encode the key: {error}").into()
}

/// The DER prefix before the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_ED25519: &[u8] = &[0x30, 46, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 34, 4, 32];

/// Encodes a P-256 key as an RFC 5915 `ECPrivateKey`, including the curve name that Go needs to parse it.
fn sec1(key: &p256::SecretKey) -> Vec<u8> {
    const CURVE: &[u8] = &[0xa0, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
    let point = key.public_key().to_sec1_point(false);
    [&[0x30, 119, 2, 1, 1, 4, 32], &*key.to_bytes(), CURVE, &[0xa1, 68, 3, 66, 0], point.as_bytes()].concat()
}

/// The prime `p` of the domain parameters that all generated DSA keys share (FIPS 186-4, section 4.3). Generating
/// parameters would take too long in a template, so these come from `openssl genpkey -genparam` with 2048 and 256 bits.
const DSA_P: Odd<U2048> = Odd::<U2048>::from_be_hex(
    "e17e399b4a7354c5f5480e2b5cdff69c513e579b797c07b3da168ef2c6dcc2ea32ef3233d3bd586a77b6c56e8c8aa8fc1b71f116095502\
    c8d4899f20e84cc5280a37d9103de27dcf0aa6393832d17e4cf25d39c15d0e5d822f651d7c3807ee07c661dc7feb16cbf895b67e542a73\
    2fe6eff46a6292d0b32e4193d3e9abd0ba0446583b8b7323dd15812a9c9d3e08e0ae3d72500c56ee9b1601ff7f2f1f53cc03ba9071fc1d\
    4bdde7b5fdabdca6e8b49ef4c80eb9a4638666014172e81e0cdd4393bc5a56b1f60f1cff488bf06253d8e16d1bc4e0f0b67dfd4a118540\
    0a3e7259cff243efe5893eadc3671859eb1cebbfefe4af1d9205b40ce4580ef5fecb13ab",
);
const DSA_Q: U256 = U256::from_be_hex("c6a55cb7b1d413cfbc476a63ac84bf728abfe24f1c9b351e87797fe8d4437621");
const DSA_G: U2048 = U2048::from_be_hex(
    "5a1ce7ba7e780aa382b07b009d26beb35d8562f8196d2c3ff18a8fd746807daf5e6b63ff7bb146ad9283a9f34c068687d9c1979c86b962\
    492cb5bae3f2836e8e459d38c0789f98a769b5cdc46d9aa327ecdd1be23edcd002f9ab661849c6e256edd19900d219f88df687cbcbd71c\
    40d96d9513792677121efa8a90fa5cc460f6b197a10fe4a679ff606bcbf1c94cc06c9e720707a1bd9dc82528ca4773fd7cfe605c9b7b15\
    e6d17dbfc219d0519ad1af509a917b495a5552a7b6356f1b8c6a1314a3320d199e1e8022964f6d6754b8bffd6f25b16364abb1920d482c\
    f4299c71a06976c419b82ef3b81031b21f5d5926c20e376cd8a884191580d56fd11c4bc1",
);

/// Generates a DSA key, DER-encoded as `SEQUENCE { 0, p, q, g, y, x }` of `INTEGER`s.
fn new_dsa(call: &Call<'_>) -> Result<Vec<u8>, Error> {
    // Use twice the required bits to make the modulo bias negligible.
    let mut chance = [0; 64];
    call.session.random(&mut chance)?;
    let range = const { NonZero::<U256>::new_unwrap(DSA_Q.wrapping_sub(&U256::ONE)) };
    let x = U512::from_be_slice(&chance).rem(&range).wrapping_add(&U256::ONE);
    let y = FixedMontyForm::new(&DSA_G, &FixedMontyParams::new_vartime(DSA_P)).pow(&x).retrieve();
    let numbers = [U2048::ZERO, *DSA_P, DSA_Q.resize(), DSA_G, y, x.resize()];
    let numbers: Result<Vec<Uint>, _> = numbers.iter().map(|number| Uint::new(&number.to_be_bytes())).collect();
    numbers.and_then(|numbers| numbers.to_der()).map_err(unwritable)
}
