//! Lists of credentials that the hub keeps in ConfigMaps of the control namespace, which only administrators can write.
//!
//! A list refers to a credential's stored hash and not to its name, so an entry never affects a replacement.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use windlass_formats::json;
use windlass_hub_core::{
    State,
    command::{Part, Write},
    state::TokenRecord,
};
use windlass_model::resource::Kind;

use super::password::PasswordHash;

/// The length of a fingerprint, at which the list of 50,000 credentials fits into one command.
const DIGITS: usize = 16;

/// A digest that identifies one credential, and does not help to guess it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint(String);

pub(crate) type Fingerprints = BTreeSet<Fingerprint>;

impl Fingerprint {
    fn of(text: &str) -> Self {
        Self(blake3::hash(text.as_bytes()).to_hex().chars().take(DIGITS).collect())
    }

    pub(crate) fn of_password(account: &str, hash: &PasswordHash) -> Self {
        Self::of(&format!("password/{account}/{}", hash.fingerprint()))
    }

    /// Returns the fingerprint of a primary, API or fleet token from its stored hash in hexadecimal.
    pub(crate) fn of_token(hash: &str) -> Self {
        Self::of(&format!("token/{hash}"))
    }

    pub(crate) fn of_agent(key: &windlass_model::ids::Digest) -> Self {
        Self(windlass_decide::projects::agent_fingerprint(key))
    }

    pub(crate) fn of_notifications() -> Self {
        Self::of("notifications")
    }

    pub(crate) fn of_join_token(token: &TokenRecord) -> Self {
        Self::of(&format!("join-token/{}/{}", token.cluster, token.expires_at.0))
    }
}

/// Returns the fingerprints in one value of a ConfigMap.
pub(super) fn parse(text: &str) -> Fingerprints {
    text.split_whitespace().map(|word| Fingerprint(word.to_owned())).collect()
}

/// Returns the list `key` of the ConfigMap `name`.
pub(super) fn read(state: &State, name: &str, key: &str) -> Fingerprints {
    match state.object(&state.control_key(Kind::ConfigMap, name)) {
        Some(record) => parse(json::text(&record.value(), &["data", key])),
        None => Fingerprints::new(),
    }
}

/// Returns the write that makes `lists` the content of the ConfigMap `name`, which exists only while it has an entry.
pub(super) fn write(state: &State, name: &str, uid: String, lists: &[(&str, &Fingerprints)]) -> Option<Write> {
    let mut data = Map::new();
    for (key, list) in lists.iter().filter(|(_, list)| !list.is_empty()) {
        let lines: Vec<&str> = list.iter().map(|fingerprint| fingerprint.0.as_str()).collect();
        data.insert((*key).to_owned(), Value::String(lines.join("\n")));
    }
    let key = state.control_key(Kind::ConfigMap, name);
    let exists = state.object(&key).is_some();
    if data.is_empty() {
        return exists.then_some(Write::Delete { key });
    }
    let metadata = json!({"name": name, "namespace": state.control_namespace()});
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}).to_string();
    Some(if exists {
        Write::Replace { key, part: Part::Main, body, sealed: None }
    } else {
        Write::Create { key, uid, body, sealed: None }
    })
}
