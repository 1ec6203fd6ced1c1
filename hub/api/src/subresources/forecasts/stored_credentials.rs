//! Finds the credentials and trusted keys that requests remove from ordinary Secrets, ConfigMaps and Clusters.

use std::sync::Arc;

use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_hub_state::sealing::Sealer;
use windlass_model::{
    repository_settings::{
        SecretType,
        certificates::{self, HostKey as _, KNOWN_HOSTS_CONFIG_MAP, TLS_CERTS_CONFIG_MAP},
        config_map::{self, ConfigData},
        gpg_keys::GPG_KEYS_CONFIG_MAP,
    },
    resource::Kind,
    sops::GroupMembership,
};
use windlass_source::KnownHost;

use super::effects::Revocation;
use crate::authentication::accounts::{ACCOUNTS_SECRET, vault::texts};

/// Returns the credentials that `live` has and `acted` lacks. `acted` is the state right after the caller's own writes.
pub(super) fn revocations(live: &State, acted: &State, sealer: &Sealer) -> Vec<Revocation> {
    let control = Some(live.control_namespace());
    let objects = live.objects(Kind::Secret, control).chain(live.objects(Kind::ConfigMap, control));
    let mut found = Vec::new();
    for (key, before) in objects.chain(live.objects(Kind::Cluster, None)) {
        let after = acted.object(key);
        if after.is_some_and(|after| Arc::ptr_eq(before, after)) {
            continue;
        }
        let after = after.map(|after| &**after).filter(|after| !after.deleting);
        found.extend(match (key.kind, after) {
            (Kind::Secret, _) if key.name.name == ACCOUNTS_SECRET => primary_tokens(sealer, before, after),
            (Kind::Secret, None) => repository(sealer, before),
            (Kind::ConfigMap, _) => trusted_keys(key, before, after),
            (Kind::Cluster, Some(after)) => group_keys(key, before, after),
            _ => Vec::new(),
        });
    }
    found
}

fn primary_tokens(sealer: &Sealer, before: &ObjectRecord, after: Option<&ObjectRecord>) -> Vec<Revocation> {
    let [before, after] = [Some(before), after].map(|it| it.and_then(|it| texts(sealer, it).ok()).unwrap_or_default());
    let lost = before.iter().filter(|(account, hash)| after.get(*account) != Some(*hash));
    let message = "requests with the account's primary token are rejected";
    lost.map(|(account, _)| Revocation { holder: format!("Account {account}"), message: message.to_owned() }).collect()
}

/// Describes the deletion of a Secret, if it registers a repository or a credential template.
fn repository(sealer: &Sealer, record: &ObjectRecord) -> Vec<Revocation> {
    let mut secret = record.value();
    if record.sealed.as_ref().is_some_and(|sealed| sealer.join_secret(&mut secret, sealed).is_err()) {
        return Vec::new();
    }
    let kinds = [
        (SecretType::Repository, "Repository", "the hub loses the repository's settings and credentials"),
        (
            SecretType::CredentialTemplate,
            "Credentials",
            "the hub loses the credentials for the repositories below this URL",
        ),
    ];
    let mut found = Vec::new();
    for (kind, noun, message) in kinds {
        for entry in kind.entries(std::slice::from_ref(&secret)) {
            found.push(Revocation { holder: format!("{noun} {}", entry.shown_url()), message: message.to_owned() });
        }
    }
    found
}

fn trusted_keys(key: &ObjectKey, before: &ObjectRecord, after: Option<&ObjectRecord>) -> Vec<Revocation> {
    let names: fn(&ConfigData) -> Vec<String> = match key.name.name.as_str() {
        GPG_KEYS_CONFIG_MAP => |data| data.keys().map(|id| format!("GPG key {id}")).collect(),
        TLS_CERTS_CONFIG_MAP => |data| data.keys().map(|host| format!("TLS certificates of {host}")).collect(),
        KNOWN_HOSTS_CONFIG_MAP => |data| {
            let keys = certificates::host_keys::<KnownHost>(data);
            keys.iter().map(|it| format!("SSH host key {} of {}", it.fingerprint(), it.names())).collect()
        },
        _ => return Vec::new(),
    };
    let [before, after] =
        [Some(before), after].map(|it| names(&config_map::data(it.map(ObjectRecord::value).as_ref())));
    let lost = before.into_iter().filter(|name| !after.contains(name));
    lost.map(|holder| Revocation { holder, message: "no longer trusted by the hub".to_owned() }).collect()
}

fn group_keys(key: &ObjectKey, before: &ObjectRecord, after: &ObjectRecord) -> Vec<Revocation> {
    let [before, after] = [before, after].map(|it| GroupMembership::of_cluster(&it.value()));
    let lost = before.into_keys().filter(|group| !after.contains_key(group));
    let message = |group| format!("the cluster loses the keys of key group {group}, and cannot decrypt its files");
    lost.map(|group| Revocation { holder: key.to_string(), message: message(group) }).collect()
}
