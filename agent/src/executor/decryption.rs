//! Decrypts the SOPS values of a bundle after it is read from the checkpoint. Plaintext exists only in memory.
//!
//! Invariant: a reconciler has decrypted manifests only while the [`DecryptionContext`] that permitted them is current.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::time::timeout;
use windlass_encryption::Keyring;
use windlass_engine::{Metadata as _, Packed};
use windlass_formats::{command, json, time::Millis};
use windlass_model::{
    ids::Digest,
    secret_references::remove_reserved_keys,
    sops::{FIELDS_ANNOTATION, KeySource, SopsPolicy},
};
use windlass_protocol::{message::Assignment, rules::ClusterRules};
use windlass_sops::{DataKeys, FileError, Resolver, ResourceError, SopsError};

use crate::{
    cluster::{ClusterPort, Freshness, Target},
    identity::IdentityStorage,
};

/// The interval at which a bundle that could not be decrypted is tried again, because its key Secret may appear at any time.
pub(super) const RETRY_INTERVAL: Millis = Millis::from_secs(10);
/// The time allowed for reading one source of keys. Other bundles wait meanwhile.
pub(super) const KEY_DEADLINE: Duration = Duration::from_secs(10);

/// The resource version of each key Secret. It is empty for a Secret that does not exist.
pub(super) type KeyVersions = BTreeMap<KeySource, String>;

/// The inputs that decide whether the values of an Application may be decrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DecryptionContext {
    policy: SopsPolicy,
    namespace: String,
    /// The wrapped keys of the groups that `policy` names.
    groups: BTreeMap<String, String>,
}

impl DecryptionContext {
    pub(crate) fn new(rules: &ClusterRules, assignment: &Assignment) -> Self {
        let policy = rules.sops.get(&assignment.policy.permitted.project).cloned().unwrap_or_default();
        let groups = policy.sources().filter_map(|(source, _)| match source {
            KeySource::Group(name) => rules.group_keys.get(&name).map(|wrapped| (name, wrapped.clone())),
            KeySource::Cluster | KeySource::Secret { .. } => None,
        });
        Self { groups: groups.collect(), namespace: assignment.namespace.clone(), policy }
    }
}

/// The state of the encrypted bundles of one assignment.
#[derive(Debug, Default)]
pub(super) struct EncryptedBundles {
    /// The context in which `digests` were loaded.
    pub(super) context: DecryptionContext,
    pub(super) digests: BTreeSet<Digest>,
    /// The time at which the bundles that failed are tried again.
    pub(super) retry_at: Option<Millis>,
    /// The key Secrets with which `digests` were loaded.
    pub(super) key_versions: KeyVersions,
    /// The time at which those Secrets are read again.
    pub(super) check_at: Option<Millis>,
}

impl EncryptedBundles {
    /// Forgets the bundles and returns them, for the caller to unload.
    pub(super) fn discard(&mut self) -> BTreeSet<Digest> {
        self.key_versions.clear();
        std::mem::take(&mut self.digests)
    }
}

pub(super) async fn read_secret(port: &dyn ClusterPort, namespace: &str, name: &str) -> Result<Option<Value>, String> {
    let discovery = port.discovery(Freshness::Cached).await.map_err(|error| error.to_string())?;
    let resource = discovery.find("", "Secret", None).map_err(|error| error.to_string())?.clone();
    let target = Target { resource, namespace: namespace.to_owned(), name: name.to_owned() };
    port.get(&target).await.map_err(|error| error.to_string())
}

pub(super) fn version_of(secret: &Value) -> String {
    json::text(secret, &["metadata", "resourceVersion"]).to_owned()
}

/// Returns whether a manifest refers to encrypted values, without parsing it.
pub(super) fn is_encrypted(manifest: &Packed) -> bool {
    manifest.control_annotation(FIELDS_ANNOTATION).is_some()
}

/// The decrypter for one batch of bundles. It reads each source of keys once.
pub(crate) struct Decrypter {
    /// `None` if no agent is running.
    port: Option<Arc<dyn ClusterPort>>,
    identity: Arc<IdentityStorage>,
    own_keys: Option<Result<Keyring, String>>,
    keyrings: BTreeMap<KeySource, Result<Arc<Keyring>, String>>,
    versions: KeyVersions,
}

impl Decrypter {
    pub(crate) const fn new(port: Option<Arc<dyn ClusterPort>>, identity: Arc<IdentityStorage>) -> Self {
        Self { port, identity, own_keys: None, keyrings: BTreeMap::new(), versions: BTreeMap::new() }
    }

    /// Returns the key Secrets of a context that have been read.
    pub(super) fn key_versions(&self, context: &DecryptionContext) -> KeyVersions {
        let read = context.policy.sources().filter_map(|(source, _)| self.versions.get_key_value(&source));
        read.map(|(source, version)| (source.clone(), version.clone())).collect()
    }

    /// Replaces the agent's stored age keys.
    pub(crate) fn with_own_keys(self, keys: Option<Keyring>) -> Self {
        Self { own_keys: keys.map(Ok), ..self }
    }

    /// Returns the manifests with their decrypted values, or the message for the Application's condition.
    pub(crate) async fn decrypt(
        &mut self,
        manifests: Vec<Packed>,
        context: &DecryptionContext,
    ) -> Result<Vec<Packed>, String> {
        let (mut keyrings, mut unavailable) = (Vec::new(), String::new());
        for (source, is_shared) in context.policy.sources().collect::<Vec<_>>() {
            match self.keyring(&source, context).await {
                Ok(keyring) => keyrings.push((keyring, is_shared)),
                Err(reason) => unavailable.push_str(&format!(". The key {source} is unavailable: {reason}")),
            }
        }
        let context = context.clone();
        let work = move || resolve(manifests, &context, &keyrings, &unavailable);
        tokio::task::spawn_blocking(work).await.unwrap_or_else(|_| Err("decryption ended abnormally".to_owned()))
    }

    async fn keyring(&mut self, source: &KeySource, context: &DecryptionContext) -> Result<Arc<Keyring>, String> {
        if let Some(known) = self.keyrings.get(source) {
            return known.clone();
        }
        let read = timeout(KEY_DEADLINE, self.read(source, context)).await;
        let read = read.unwrap_or_else(|_| Err("the API server did not respond".to_owned())).map(Arc::new);
        self.keyrings.insert(source.clone(), read.clone());
        read
    }

    async fn read(&mut self, source: &KeySource, context: &DecryptionContext) -> Result<Keyring, String> {
        match source {
            KeySource::Cluster => self.own_keys().await,
            KeySource::Group(name) => {
                let advice = format!("run `{}` for this cluster", command!("windlass key-group add {}", name));
                let wrapped = context.groups.get(name);
                let wrapped = wrapped.ok_or_else(|| {
                    format!("the cluster is not a member of the group, or must be confirmed; {advice}")
                })?;
                let keys = self.own_keys().await?.decrypt(wrapped.as_bytes());
                let keys = keys.map_err(|error| format!("{error}; {advice}"))?;
                Keyring::from_identity_file(&String::from_utf8_lossy(&keys)).map_err(|error| error.to_string())
            }
            KeySource::Secret { namespace, name } => {
                let port = self.port.as_ref().ok_or("it can be read only while the agent is running")?;
                let secret = read_secret(&**port, namespace, name).await?.ok_or("the Secret does not exist")?;
                self.versions.insert(source.clone(), version_of(&secret));
                let mut keyring = Keyring::default();
                keyring.add_secret(&secret).map_err(|error| error.to_string())?;
                Ok(keyring)
            }
        }
    }

    async fn own_keys(&mut self) -> Result<Keyring, String> {
        let key = match self.own_keys.take() {
            Some(known) => known,
            None => self.identity.keyring().await.map_err(|error| format!("{:#}", anyhow::Error::from(error))),
        };
        self.own_keys.insert(key).clone()
    }
}

fn resolve(
    manifests: Vec<Packed>,
    context: &DecryptionContext,
    keyrings: &[(Arc<Keyring>, bool)],
    unavailable: &str,
) -> Result<Vec<Packed>, String> {
    let keys: Vec<_> = keyrings.iter().map(|(keyring, is_shared)| (&**keyring as &dyn DataKeys, *is_shared)).collect();
    let mut resolver = Resolver::new(&context.policy, &keys);
    let resolve = |manifest: Packed| {
        if !is_encrypted(&manifest) {
            return Ok(manifest);
        }
        let mut resource = manifest.parse();
        remove_reserved_keys(&mut resource);
        resolver.resolve(resource, &context.namespace).map(|resolved| Packed::of(&resolved)).map_err(|error| {
            let lacks_key = matches!(error, ResourceError::File(FileError { error: SopsError::NoKey(_), .. }));
            let (kind, name) = (manifest.kind(), manifest.name());
            format!("cannot decrypt {kind} '{name}': {error}{}", if lacks_key { unavailable } else { "" })
        })
    };
    manifests.into_iter().map(resolve).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::secret_references::{REFERENCES_ANNOTATION, reserve_keys};

    use super::*;

    #[test]
    fn an_agent_without_secret_references_cannot_load_a_bundle_that_has_one() {
        let metadata = json!({"name": "db", "annotations": {REFERENCES_ANNOTATION: "a=rds/b"}});
        let mut manifests =
            [json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"c": "ZA=="}})];
        reserve_keys(&mut manifests);
        let (packed, context) = (Packed::of(&manifests[0]), DecryptionContext::default());

        // An older agent passes the manifest to the resolver as it is.
        assert!(is_encrypted(&packed));
        let older = Resolver::new(&context.policy, &[]).resolve(packed.parse(), "shop");
        assert!(matches!(older, Err(ResourceError::Embedded(_))));

        let loaded = resolve(vec![packed], &context, &[], "").unwrap();
        assert_eq!(loaded[0].parse()["data"], json!({"c": "ZA=="}));
    }
}
