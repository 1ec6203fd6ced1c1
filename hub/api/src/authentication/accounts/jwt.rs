//! JSON Web Tokens with the claims that Argo CD issues. Its CLI and the Terraform provider read these claims without
//! verifying them.
//!
//! Parsing proves nothing. A claim may grant access only after the signature, or the hash of the whole token, has been
//! verified.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::hmac;
use serde_json::{Value, json};
use windlass_formats::json;

/// The `iss` claim of the tokens of local accounts and project roles.
pub(crate) const ISSUER: &str = "argocd";

/// The claims of a token that the hub issues. Times are Unix seconds.
pub(super) struct Claims<'a> {
    pub(super) subject: &'a str,
    pub(super) id: &'a str,
    pub(super) issued_at: u64,
    pub(super) expires_at: Option<u64>,
}

impl Claims<'_> {
    /// Returns the token, signed with HS256. `key_id` becomes the `kid` of its header.
    pub(super) fn sign(&self, key_id: &str, key: &[u8]) -> String {
        let header = json!({"alg": "HS256", "kid": key_id, "typ": "JWT"});
        let mut claims =
            json!({"iss": ISSUER, "sub": self.subject, "nbf": self.issued_at, "iat": self.issued_at, "jti": self.id});
        if let Some(expires_at) = self.expires_at {
            json::set(&mut claims, &["exp"], expires_at.into());
        }
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// A well-formed JWT that has not been verified.
pub(crate) struct Jwt<'a> {
    pub(super) header: Value,
    pub(super) claims: Value,
    /// The encoded header and claims, which the signature covers.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let object = |part: &str| {
            serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok().filter(Value::is_object)
        };
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        Some(Self { header: object(header)?, claims: object(claims)?, signed, signature })
    }

    /// Returns whether the token claims to belong to a local account or a project role.
    pub(crate) fn is_local(&self) -> bool {
        json::text(&self.claims, &["iss"]) == ISSUER
    }

    pub(super) fn key_id(&self) -> &str {
        json::text(&self.header, &["kid"])
    }

    /// Returns whether the token is signed with `key`. The algorithm is always HS256, whatever the header specifies.
    pub(super) fn is_signed_with(&self, key: &[u8]) -> bool {
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), self.signed.as_bytes(), &self.signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_token_keeps_its_claims_and_no_edit_keeps_its_signature(
            subject in ".{0,20}", key: [u8; 32], expires_at: Option<u64>, place: prop::sample::Index, letter in "[ -~]",
        ) {
            let mut text = Claims { subject: &subject, id: "one", issued_at: 5, expires_at }.sign("k", &key);
            let token = Jwt::parse(&text).unwrap();
            prop_assert!(token.is_local() && token.is_signed_with(&key) && !token.is_signed_with(b"other"));
            prop_assert_eq!(json::text(&token.claims, &["sub"]), subject.as_str());
            prop_assert_eq!(token.claims.get("exp").and_then(Value::as_u64), expires_at);

            let (original, place) = (text.clone(), place.index(text.len()));
            text.replace_range(place..=place, &letter);
            prop_assert_eq!(Jwt::parse(&text).is_some_and(|token| token.is_signed_with(&key)), text == original);
        }

        #[test]
        fn arbitrary_text_is_not_a_signed_token(text in "(e30|eyJ|\\.|.){0,12}") {
            prop_assert!(!Jwt::parse(&text).is_some_and(|token| token.is_signed_with(b"key")));
        }
    }
}
