//! Sprig's hash, password and encryption functions.
//!
//! Salts and initialization vectors come from the rendering's seed. Deliberately slow functions cost many steps, so
//! that a template cannot use them to occupy a CPU core.

use aes::{
    Aes256,
    cipher::{Array, BlockCipherDecrypt as _, BlockCipherEncrypt as _, KeyInit as _},
};
use blowfish::Blowfish;
use hmac::{Hmac, Mac as _};
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};
use windlass_formats::hex;

use super::{
    Entry,
    encoding::{BASE64, decode_base64, encode},
    ok,
};
use crate::go::{
    Arguments, Call, Error,
    Type::{Text as T, Uint32},
    Value,
};

pub(super) const TABLE: &[Entry] = &[
    ("sha1sum", &[T], None, hexadecimal::<Sha1>),
    ("sha256sum", &[T], None, hexadecimal::<Sha256>),
    ("sha512sum", &[T], None, hexadecimal::<Sha512>),
    ("adler32sum", &[T], None, |_, a| ok(adler32(a.bytes(0)).to_string())),
    ("bcrypt", &[T], None, |call, a| ok(bcrypt(call, a.bytes(0))?)),
    ("htpasswd", &[T, T], None, htpasswd),
    ("derivePassword", &[Uint32, T, T, T, T], None, derive_password),
    ("encryptAES", &[T, T], None, encrypt),
    ("decryptAES", &[T, T], None, decrypt),
];

/// The step cost of one `bcrypt` or `derivePassword` call, each of which takes tens of milliseconds.
const SLOW: usize = 100_000;

/// The maximum password length for `bcrypt`, in bytes.
const PASSWORD_MAX: usize = 72;

/// The AES block size, in bytes.
const BLOCK: usize = 16;

fn hexadecimal<D: Digest>(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    call.session.charge_steps(arguments.bytes(0).len() / 64)?;
    ok(hex::encode(&D::digest(arguments.bytes(0))))
}

fn adler32(bytes: &[u8]) -> u32 {
    const MODULUS: u32 = 65_521;
    let step = |(low, high): (u32, u32), byte: &u8| {
        let low = (low + u32::from(*byte)) % MODULUS;
        (low, (high + low) % MODULUS)
    };
    let (low, high) = bytes.iter().fold((1, 0), step);
    high << 16 | low
}

fn htpasswd(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let user = arguments.text(0);
    if user.contains(':') {
        return ok(format!("invalid username: {user}"));
    }
    ok(format!("{user}:{}", bcrypt(call, arguments.bytes(1))?))
}

/// The cost with which Sprig calls bcrypt.
const COST: u32 = 10;

/// Hashes `password` with bcrypt at cost 10. The result is `$2a$10$` followed by the salt and hash in bcrypt's base64
/// alphabet.
fn bcrypt(call: &Call<'_>, password: &[u8]) -> Result<String, Error> {
    if password.len() > PASSWORD_MAX {
        return Ok("failed to encrypt string with bcrypt: bcrypt: password length exceeds 72 bytes".to_owned());
    }
    let mut salt = [0; 16];
    call.session.random(&mut salt)?;
    // A trial only shows where the hash appears.
    if call.session.is_trial() {
        return Ok(salted(password, salt, 0));
    }
    call.session.charge_steps(SLOW)?;
    Ok(salted(password, salt, COST))
}

fn salted(password: &[u8], salt: [u8; 16], cost: u32) -> String {
    const ALPHABET: &[u8] = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let key = [password, &[0]].concat();
    let key = key.get(..PASSWORD_MAX.min(key.len())).unwrap_or_default();
    let mut state = Blowfish::bc_init_state();
    state.salted_expand_key(&salt, key);
    for _ in 0..1u32 << cost {
        state.bc_expand_key(key);
        state.bc_expand_key(&salt);
    }
    let mut hash = Vec::with_capacity(24);
    for words in b"OrpheanBeholderScryDoubt".as_chunks::<8>().0 {
        let [a, b, c, d, e, f, g, h] = *words;
        let mut block = [u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h])];
        for _ in 0..64 {
            block = state.bc_encrypt(block);
        }
        hash.extend(block.iter().flat_map(|word| word.to_be_bytes()));
    }
    // All bcrypt implementations drop the last byte, following a bug in the original.
    hash.pop();
    let text = |bytes: &[u8]| encode(bytes, (ALPHABET, 6, 1));
    format!("$2a${COST}${}{}", text(&salt), text(&hash))
}

/// Implements `derivePassword` with the Master Password algorithm, which is deterministic for a given password, user,
/// site and counter.
fn derive_password(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let kind = arguments.text(1);
    let Some((_, forms)) = FORMS.iter().find(|(name, _)| *name == kind) else {
        return ok(format!("cannot find password template {kind}"));
    };
    call.session.charge_steps(SLOW)?;
    let (password, user, site) = (arguments.bytes(2), arguments.bytes(3), arguments.bytes(4));
    let counter = u32::try_from(arguments.int(0)).unwrap_or_default();
    let scoped = |name: &[u8]| {
        let length = u32::try_from(name.len()).unwrap_or_default().to_be_bytes();
        [b"com.lyndir.masterpassword", length.as_slice(), name].concat()
    };
    let mut key = [0; 64];
    let parameters = scrypt::Params::new(15, 8, 2).map_err(|error| error.to_string())?;
    scrypt::scrypt(password, &scoped(user), &parameters, &mut key).map_err(|error| error.to_string())?;
    let mut code = Hmac::<Sha256>::new_from_slice(&key).map_err(|error| error.to_string())?;
    code.update(&scoped(site));
    code.update(&counter.to_be_bytes());
    let seed = code.finalize().into_bytes();
    let choose = |choices: &[u8], seed: u8| choices.get(usize::from(seed) % choices.len().max(1)).copied();
    let mut seed = seed.iter().copied();
    let first = usize::from(seed.next().unwrap_or_default());
    let form = forms.get(first % forms.len()).copied().unwrap_or_default();
    ok(form.bytes().zip(seed).filter_map(|(class, seed)| choose(characters(class), seed)).collect::<Vec<u8>>())
}

/// The Master Password templates by password type. Each letter selects a character class.
const FORMS: &[(&str, &[&str])] = &[
    ("maximum", &["anoxxxxxxxxxxxxxxxxx", "axxxxxxxxxxxxxxxxxno"]),
    (
        "long",
        &[
            "CvcvnoCvcvCvcv",
            "CvcvCvcvnoCvcv",
            "CvcvCvcvCvcvno",
            "CvccnoCvcvCvcv",
            "CvccCvcvnoCvcv",
            "CvccCvcvCvcvno",
            "CvcvnoCvccCvcv",
            "CvcvCvccnoCvcv",
            "CvcvCvccCvcvno",
            "CvcvnoCvcvCvcc",
            "CvcvCvcvnoCvcc",
            "CvcvCvcvCvccno",
            "CvccnoCvccCvcv",
            "CvccCvccnoCvcv",
            "CvccCvccCvcvno",
            "CvcvnoCvccCvcc",
            "CvcvCvccnoCvcc",
            "CvcvCvccCvccno",
            "CvccnoCvcvCvcc",
            "CvccCvcvnoCvcc",
            "CvccCvcvCvccno",
        ],
    ),
    ("medium", &["CvcnoCvc", "CvcCvcno"]),
    ("short", &["Cvcn"]),
    ("basic", &["aaanaaan", "aannaaan", "aaannaaa"]),
    ("pin", &["nnnn"]),
];

fn characters(class: u8) -> &'static [u8] {
    match class {
        b'V' => b"AEIOU",
        b'C' => b"BCDFGHJKLMNPQRSTVWXYZ",
        b'v' => b"aeiou",
        b'c' => b"bcdfghjklmnpqrstvwxyz",
        b'a' => b"AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz",
        b'n' => b"0123456789",
        b'o' => b"@&%?,=[]_:-+*$#!'^~;()/.",
        _ => b"AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz0123456789!@#$%^&*()",
    }
}

/// Creates an AES-256 cipher whose key is the password, zero-padded or truncated to 32 bytes.
fn cipher(password: &[u8]) -> Aes256 {
    let mut key = [0; 32];
    for (place, byte) in key.iter_mut().zip(password) {
        *place = *byte;
    }
    Aes256::new(&Array::from(key))
}

fn mix(block: [u8; BLOCK], other: &[u8; BLOCK]) -> [u8; BLOCK] {
    let mut mixed = block;
    mixed.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
    mixed
}

/// Implements `encryptAES`. Returns the initialization vector followed by the AES-CBC ciphertext, in base64.
fn encrypt(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let mut text = arguments.bytes(1).to_vec();
    if text.is_empty() {
        return ok("");
    }
    call.session.charge_text(text.len() * 2)?;
    let padding = BLOCK - text.len() % BLOCK;
    text.extend(std::iter::repeat_n(u8::try_from(padding).unwrap_or_default(), padding));
    let cipher = cipher(arguments.bytes(0));
    let mut previous = [0; BLOCK];
    call.session.random(&mut previous)?;
    let mut output = previous.to_vec();
    for block in text.as_chunks::<BLOCK>().0 {
        let mut mixed = Array::from(mix(*block, &previous));
        cipher.encrypt_block(&mut mixed);
        previous = mixed.into();
        output.extend_from_slice(&previous);
    }
    ok(encode(&output, BASE64))
}

fn decrypt(call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let text = arguments.bytes(1);
    if text.is_empty() {
        return ok("");
    }
    call.session.charge_text(text.len())?;
    let bytes = decode_base64(text).map_err(|at| format!("illegal base64 data at input byte {at}"))?;
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();
    let Some((first, blocks)) = blocks.split_first() else {
        return Err(format!("runtime error: slice bounds out of range [:16] with capacity {}", bytes.len()).into());
    };
    if !rest.is_empty() {
        return Err("crypto/cipher: input not full blocks".into());
    }
    let cipher = cipher(arguments.bytes(0));
    let mut previous = *first;
    let mut output = Vec::with_capacity(bytes.len());
    for block in blocks {
        let mut plain = Array::from(*block);
        cipher.decrypt_block(&mut plain);
        output.extend_from_slice(&mix(plain.into(), &previous));
        previous = *block;
    }
    let padding = usize::from(output.last().copied().unwrap_or_default());
    let length = output.len().checked_sub(padding).ok_or("runtime error: slice bounds out of range")?;
    output.truncate(length);
    ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hashed_as_openbsd_does() {
        // A test vector from jBCrypt. The first 22 characters after the cost are the salt.
        let salt = [0x9b, 0xef, 0x4d, 0x04, 0xe1, 0xf8, 0xf9, 0x2f, 0x3d, 0xe5, 0x73, 0x23, 0xf8, 0x17, 0x91, 0x90];
        let hash = "$2a$10$k87L/MF28Q673VKh8/cPi.SUl7MU/rWuSiIDDFayrKk/1tBsSQu4u";
        assert_eq!(salted(b"a", salt, COST), hash);
    }
}
