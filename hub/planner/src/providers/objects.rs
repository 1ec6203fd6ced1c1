//! Reads the Secrets and ConfigMaps that generators refer to, and records their revisions in order to detect changes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_decide::projects::private_hosts_of_namespace;
use windlass_formats::json;
use windlass_generate::provider::{Objects as Lookup, ProviderError, SecretChooser};
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_hub_state::sealing::Sealer;
use windlass_model::{
    ids::StateRevision,
    resource::{Kind, SECRET_TYPE_LABEL, SecretRef},
};
use windlass_source::PrivateHosts;

use super::CurrentState;

/// Gives provider queries access to the Secrets and ConfigMaps in the replicated state.
#[derive(Debug)]
pub(super) struct Objects {
    pub(super) now: CurrentState,
    pub(super) sealer: Arc<Sealer>,
    pub(super) labelled_only: bool,
}

/// The objects that a provider query read, each with its revision, or `None` if it did not exist.
pub(super) type ObjectRevisions = Vec<(ObjectKey, Option<StateRevision>)>;

impl Objects {
    pub(super) fn read(&self) -> ObjectReader<'_> {
        ObjectReader { objects: self, state: (self.now.0)(), seen: Mutex::default() }
    }

    /// Returns whether any object in `seen` has been created, changed or deleted since it was read.
    pub(super) fn differ(&self, seen: &ObjectRevisions) -> bool {
        let state = (self.now.0)();
        seen.iter().any(|(key, revision)| state.object(key).map(|record| record.revision) != *revision)
    }
}

/// A snapshot of the state that records which objects are read from it.
pub(super) struct ObjectReader<'a> {
    objects: &'a Objects,
    state: Arc<State>,
    seen: Mutex<ObjectRevisions>,
}

impl ObjectReader<'_> {
    pub(super) fn seen(self) -> ObjectRevisions {
        self.seen.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the limit of the tenant that owns `namespace`. A change of its project then repeats the query.
    pub(super) fn private_hosts(&self, namespace: &str) -> Option<PrivateHosts> {
        let hosts = private_hosts_of_namespace(&self.state, namespace)?;
        drop(self.object(Kind::AppProject, self.state.control_namespace(), namespace));
        Some(PrivateHosts::new(&hosts))
    }

    fn object(&self, kind: Kind, namespace: &str, name: &str) -> Result<&Arc<ObjectRecord>, ProviderError> {
        let key = ObjectKey::new(kind, namespace, name);
        let found = self.state.object(&key);
        let revision = found.map(|record| record.revision);
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).push((key, revision));
        found.ok_or_else(|| missing(kind, namespace, name, "does not exist"))
    }
}

impl Lookup for ObjectReader<'_> {
    fn control_namespace(&self) -> &str {
        self.state.control_namespace()
    }

    fn secret(
        &self,
        chosen: SecretChooser,
        namespace: &str,
        reference: &SecretRef,
    ) -> Result<Option<String>, ProviderError> {
        let name = &reference.secret_name;
        let problem = |message: &str| missing(Kind::Secret, namespace, name, message);
        let record = self.object(Kind::Secret, namespace, name)?;
        let must_be_labelled = self.objects.labelled_only && chosen == SecretChooser::ByAuthor;
        if must_be_labelled && record.labels.get(SECRET_TYPE_LABEL).is_none_or(|kind| kind != "scm-creds") {
            return Err(problem("may not be used: it lacks the label argocd.argoproj.io/secret-type: scm-creds"));
        }
        let mut secret = record.value();
        if let Some(sealed) = &record.sealed {
            self.objects.sealer.join_secret(&mut secret, sealed).map_err(|error| problem(&error.to_string()))?;
        }
        let Some(value) = json::at(&secret, &["data", &reference.key]).and_then(Value::as_str) else { return Ok(None) };
        let text = STANDARD.decode(value).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        text.map(Some).ok_or_else(|| problem(&format!("the value of key {:?} is not valid UTF-8 text", reference.key)))
    }

    fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, ProviderError> {
        let config_map = self.object(Kind::ConfigMap, namespace, name)?.value();
        let entries = config_map.get("data").and_then(Value::as_object).into_iter().flatten();
        Ok(entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect())
    }
}

fn missing(kind: Kind, namespace: &str, name: &str, message: &str) -> ProviderError {
    ProviderError::Field { field: format!("{} {namespace}/{name}", kind.info().name), message: message.to_owned() }
}
