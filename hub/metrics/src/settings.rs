//! The `[metrics]` settings, which select the series to export.

use std::{collections::BTreeMap, fmt};

use windlass_hub_core::ObjectRecord;
use windlass_metrics::Samples;

/// The maximum number of Kubernetes labels that are exported for one kind.
const LABEL_KEYS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FleetSettings {
    /// Whether to omit the series of single Applications.
    pub aggregates_only: bool,
    pub application_labels: LabelKeys,
    pub applicationset_labels: LabelKeys,
}

/// The keys of the Kubernetes labels to export, by their Prometheus label name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelKeys(BTreeMap<String, String>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelKeysError {
    #[error("the list has {0} keys, but at most {LABEL_KEYS_MAX} are allowed: remove some")]
    TooMany(usize),
    #[error("{0:?} is not a label key: use a key such as team or app.kubernetes.io/name")]
    Invalid(String),
    #[error("{first:?} and {second:?} would both be exported as {name}: remove one of them")]
    Conflict { first: String, second: String, name: String },
}

impl LabelKeys {
    /// Derives the Prometheus name of each key, as Argo CD does.
    ///
    /// # Errors
    /// Fails if there are too many keys, one is invalid, or two get the same name. Prometheus would reject the whole scrape.
    pub fn new(keys: &[String]) -> Result<Self, LabelKeysError> {
        if keys.len() > LABEL_KEYS_MAX {
            return Err(LabelKeysError::TooMany(keys.len()));
        }
        let mut names = BTreeMap::new();
        for key in keys {
            if key.is_empty() || !key.chars().all(|it| it.is_ascii_alphanumeric() || "-_./".contains(it)) {
                return Err(LabelKeysError::Invalid(key.clone()));
            }
            let name = format!("label_{}", key.replace(['-', '.', '/'], "_"));
            if let Some(first) = names.insert(name.clone(), key.clone()) {
                return Err(LabelKeysError::Conflict { first, second: key.clone(), name });
            }
        }
        Ok(Self(names))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Writes the sample of one object, with the labels `identity` followed by its Kubernetes labels.
    pub(crate) fn write(
        &self,
        samples: &mut Samples<'_>,
        identity: &[(&str, &str)],
        object: &ObjectRecord,
    ) -> fmt::Result {
        let own = self.0.iter().map(|(name, key)| (name.as_str(), object.labels.get(key).map_or("", String::as_str)));
        samples.add(&identity.iter().copied().chain(own).collect::<Vec<_>>(), true)
    }
}
