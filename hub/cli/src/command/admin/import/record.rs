//! The hub's record of the imports from Argo CD: a fingerprint of each imported object.
//!
//! The record is stored in Secrets, because a digest lets its reader test guesses of a password. An entry never moves to
//! another Secret, so an interrupted write loses none.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::resource::Kind;

use crate::{
    client::{ApiError, Client, path},
    command::admin::export::IMPORT_RECORD_TYPE,
};

const NAME_PREFIX: &str = "windlass-import-";
const DATA_KEY: &str = "record";
/// The size up to which a Secret gets new entries. It leaves room for its entries to grow within the hub's object limit.
const PART_BYTES: usize = 128 << 10;

/// The content of one Secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RecordContent {
    /// Whether an import that kept no record came first.
    follows_unrecorded: bool,
    /// The hub's own settings that an import has added. Each is added only once, so that a user can remove it.
    additions: BTreeSet<String>,
    objects: BTreeMap<String, Value>,
}

#[derive(Clone, Debug, Default)]
struct RecordPart {
    content: RecordContent,
    /// The resource version of the Secret, or `None` if it does not exist yet.
    version: Option<String>,
    bytes: usize,
    is_changed: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ImportRecord {
    parts: Vec<RecordPart>,
    /// The position in `parts` of each object's entry.
    positions: BTreeMap<String, usize>,
}

impl ImportRecord {
    /// Reads the record. `secret` returns a Secret of the control namespace by its name.
    pub(super) fn read<'a>(secret: impl Fn(&str) -> Option<&'a Value>) -> Result<Self> {
        let mut record = Self::default();
        while let Some(stored) = secret(&format!("{NAME_PREFIX}{}", record.parts.len())) {
            let position = record.parts.len();
            let bytes = STANDARD.decode(json::text(stored, &["data", DATA_KEY])).unwrap_or_default();
            let content: RecordContent = serde_json::from_slice(&bytes).with_context(|| {
                format!("cannot read the record of earlier imports in the Secret {NAME_PREFIX}{position}")
            })?;
            record.positions.extend(content.objects.keys().map(|id| (id.clone(), position)));
            let version = Some(json::text(stored, &["metadata", "resourceVersion"]).to_owned());
            record.parts.push(RecordPart { content, version, bytes: bytes.len(), is_changed: false });
        }
        Ok(record)
    }

    pub(super) const fn exists(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Starts the record, unless it exists.
    pub(super) fn start(&mut self, follows_unrecorded: bool) {
        if !self.exists() {
            let content = RecordContent { follows_unrecorded, ..RecordContent::default() };
            self.parts.push(RecordPart { content, is_changed: true, ..RecordPart::default() });
        }
    }

    pub(super) fn follows_unrecorded(&self) -> bool {
        self.parts.first().is_some_and(|part| part.content.follows_unrecorded)
    }

    pub(super) fn has_addition(&self, name: &str) -> bool {
        self.parts.first().is_some_and(|part| part.content.additions.contains(name))
    }

    pub(super) fn insert_addition(&mut self, name: String) {
        if let Some(part) = self.parts.first_mut() {
            part.is_changed |= part.content.additions.insert(name);
        }
    }

    pub(super) fn fingerprint(&self, id: &str) -> Option<&Value> {
        self.parts.get(*self.positions.get(id)?)?.content.objects.get(id)
    }

    pub(super) fn insert(&mut self, id: &str, fingerprint: Value) {
        if self.fingerprint(id) == Some(&fingerprint) {
            return;
        }
        if !self.positions.contains_key(id) && self.parts.last().is_none_or(|part| part.bytes >= PART_BYTES) {
            self.parts.push(RecordPart::default());
        }
        let position = *self.positions.entry(id.to_owned()).or_insert_with(|| self.parts.len().saturating_sub(1));
        if let Some(part) = self.parts.get_mut(position) {
            part.bytes += id.len() + fingerprint.to_string().len();
            part.content.objects.insert(id.to_owned(), fingerprint);
            part.is_changed = true;
        }
    }

    pub(super) fn remove(&mut self, id: &str) {
        if let Some(part) = self.positions.remove(id).and_then(|position| self.parts.get_mut(position)) {
            part.content.objects.remove(id);
            part.is_changed = true;
        }
    }

    /// Writes the changed Secrets. It fails with a conflict if another import has written them meanwhile.
    pub(super) async fn save(&mut self, client: &Client, namespace: &str) -> Result<(), ApiError> {
        for (position, part) in self.parts.iter_mut().enumerate().filter(|(_, part)| part.is_changed) {
            let name = format!("{NAME_PREFIX}{position}");
            let mut secret = json!({
                "apiVersion": "v1", "kind": "Secret", "type": IMPORT_RECORD_TYPE,
                "metadata": {"name": name, "namespace": namespace},
                "data": {DATA_KEY: STANDARD.encode(json!(part.content).to_string())},
            });
            let stored = match &part.version {
                Some(version) => {
                    json::set(&mut secret, &["metadata", "resourceVersion"], json!(version));
                    client.replace(&path(Kind::Secret, Some(namespace), Some(&name)), &secret).await?
                }
                None => client.create(&path(Kind::Secret, Some(namespace), None), &secret).await?,
            };
            part.version = Some(json::text(&stored, &["metadata", "resourceVersion"]).to_owned());
            part.is_changed = false;
        }
        Ok(())
    }
}
