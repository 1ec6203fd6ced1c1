//! Trust settings for repositories, read from Argo CD's three ConfigMaps: SSH known hosts, TLS certificate authorities
//! and GPG keys.

use std::{collections::BTreeMap, sync::Arc};

use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    ids::StateRevision,
    repository_settings::{
        certificates::{KNOWN_HOSTS_CONFIG_MAP, KNOWN_HOSTS_KEY, TLS_CERTS_CONFIG_MAP},
        gpg_keys::GPG_KEYS_CONFIG_MAP,
    },
    resource::Kind,
};
use windlass_source::Keyring;

#[derive(Debug)]
pub(super) struct RepositoryTrust {
    pub(super) known_hosts: Arc<str>,
    /// PEM certificates of trusted authorities, keyed by host name.
    pub(super) roots: Arc<BTreeMap<String, Arc<str>>>,
    pub(super) keyring: Arc<Keyring>,
    keyring_revision: Option<StateRevision>,
}

fn keyring_revision(state: &State) -> Option<StateRevision> {
    let key = ObjectKey::new(Kind::ConfigMap, state.control_namespace(), GPG_KEYS_CONFIG_MAP);
    state.object(&key).map(|record| record.revision)
}

impl RepositoryTrust {
    /// Returns whether these are the GPG keys that `state` has.
    pub(super) fn has_keys_of(&self, state: &State) -> bool {
        self.keyring_revision == keyring_revision(state)
    }

    /// Reads the trust settings from `state`, and appends the revision of each ConfigMap to `revisions`.
    pub(super) fn new(state: &State, revisions: &mut Vec<u64>) -> Self {
        let mut data = |name: &str| -> BTreeMap<String, String> {
            let record = state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), name));
            revisions.push(record.map_or(0, |record| record.revision.0));
            record
                .and_then(|record| serde_json::from_value(record.value().get_mut("data")?.take()).ok())
                .unwrap_or_default()
        };
        Self {
            known_hosts: data(KNOWN_HOSTS_CONFIG_MAP).remove(KNOWN_HOSTS_KEY).unwrap_or_default().into(),
            roots: Arc::new(
                data(TLS_CERTS_CONFIG_MAP).into_iter().map(|(host, pem)| (host.to_lowercase(), pem.into())).collect(),
            ),
            keyring: Arc::new(Keyring::new(data(GPG_KEYS_CONFIG_MAP).into_values().collect())),
            keyring_revision: keyring_revision(state),
        }
    }
}
