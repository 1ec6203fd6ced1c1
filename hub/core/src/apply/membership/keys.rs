//! Commands that rotate the operator key. New data is encrypted with the new key at once, and existing Secrets are
//! re-encrypted in batches.

use std::sync::Arc;

use crate::{
    apply::Transaction,
    command::{ENVELOPE_OBJECTS_MAX, KeyChange, ReencryptedSecret, Rejection},
    effect::Effect,
    state::{GroupKey, LoadedKeys, ObjectRecord, TrustRecord},
};

/// The maximum number of operator keys that one hub may have. It leaves room for old keys that were never removed from
/// the key file.
pub const LOADED_KEYS_MAX: usize = 16;

impl Transaction {
    pub(in crate::apply) fn record_loaded_keys(&mut self, node: u64, keys: &LoadedKeys) -> Result<(), Rejection> {
        let count = keys.held.len();
        if count > LOADED_KEYS_MAX {
            return Err(Rejection::Invalid(format!("{count} operator keys; the limit is {LOADED_KEYS_MAX}")));
        }
        if self.state.hub(node).is_none_or(|hub| hub.removed) {
            return Err(Rejection::NotFound { kind: "hubs".to_owned(), name: node.to_string() });
        }
        self.state.held_keys.insert_mut(node, Arc::new(keys.clone()));
        Ok(())
    }

    /// Switches to a new operator key. Every hub must already have the key, except those that the command lists as
    /// unreachable.
    pub(in crate::apply) fn change_key(&mut self, change: &KeyChange) -> Result<(), Rejection> {
        let version = self.state.trust.version;
        if change.trust_version != version {
            return Err(Rejection::Precondition(
                "the root or the operator key was just replaced: look again".to_owned(),
            ));
        }
        let id = change.key.id;
        let without: Vec<String> = self
            .state
            .without_key(id)
            .filter(|node| !change.away.contains(node))
            .filter_map(|node| Some(format!("node {node} ({})", self.state.hub(node)?.name)))
            .collect();
        if !without.is_empty() {
            return Err(Rejection::Precondition(format!(
                "these hubs do not hold the operator key {id}: {}; add it to the file of each, and try again a few seconds later",
                without.join(", ")
            )));
        }
        // Raising the version rejects a concurrent root rotation whose key was encrypted with the old operator key.
        let version = version + 1;
        let root_key = change.root_key.clone();
        self.state.trust = Arc::new(TrustRecord { version, sealed_root_key: root_key, ..(*self.state.trust).clone() });
        self.effects.push(Effect::Trust { version });
        self.state.group_key = Some(Arc::new(GroupKey::clone(&change.key)));
        if change.ends_tokens {
            self.revoke_all_fleet_tokens();
            self.forget_tokens(|token| token.redeemed_by.is_none());
            for (hash, _) in self.state.hub_tokens.clone().iter().filter(|(_, token)| token.redeemed_by.is_none()) {
                self.state.hub_tokens.remove_mut(hash);
            }
        }
        Ok(())
    }

    /// Replaces the ciphertext of Secrets that were re-encrypted, skipping those that have been written since. No watch
    /// event is sent, because the content is the same.
    pub(in crate::apply) fn reseal(&mut self, secrets: &[ReencryptedSecret]) -> Result<(), Rejection> {
        if secrets.len() > ENVELOPE_OBJECTS_MAX {
            let count = secrets.len();
            return Err(Rejection::Invalid(format!(
                "{count} Secrets in one command; the limit is {ENVELOPE_OBJECTS_MAX}"
            )));
        }
        for ReencryptedSecret { key, uid, revision, sealed } in secrets {
            let Some(record) = self.state.object(key) else { continue };
            if record.uid == *uid && record.revision == *revision && record.sealed.is_some() {
                let record = ObjectRecord { sealed: Some(sealed.clone()), ..(**record).clone() };
                self.state.insert_object(key.clone(), Arc::new(record));
            }
        }
        Ok(())
    }
}
