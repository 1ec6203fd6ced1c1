//! Watch events that are encoded once for all watches: the text of an object in one form, kept for the short time in which
//! watchers come by for it.
//!
//! A whole object is sent as it is stored and needs nothing of this; tables, metadata alone, Applications with their detail and Rollouts
//! do. Secrets are never kept.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_protocol::{
    ids::StateRevision,
    resource::{Kind, KindInfo},
};

use super::{
    object::View,
    table::{Header, Presentation},
};
use crate::server::{error::ApiError, media::Form};

/// Texts kept at a time: about the changes of the last second of a busy hub, in a few forms.
const TEXTS_MAX: usize = 4_096;
/// Bytes of texts kept at a time.
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// The newest texts, for every watch that sends the same object in the same form.
#[derive(Debug, Default)]
pub(crate) struct EncodedEvents {
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    texts: BTreeMap<TextKey, Bytes>,
    bytes: usize,
}

/// Revisions are unique to a change, so they tell the object too; oldest first.
type TextKey = (StateRevision, Form, u8, &'static str);

impl EncodedEvents {
    /// The text of an object at its revision, and whether it was at hand or is cheap to make.
    pub(crate) fn find(&self, presentation: &Presentation, key: &ObjectKey, record: &ObjectRecord) -> Option<Bytes> {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.texts.get(&text_key(presentation, key.kind.info(), record)).cloned()
    }

    /// Writes an object, and keeps the text for the next watch.
    pub(crate) fn make(
        &self,
        presentation: &Presentation,
        view: &View,
        key: &ObjectKey,
        record: &ObjectRecord,
    ) -> Result<Bytes, ApiError> {
        if let Some(text) = self.find(presentation, key, record) {
            return Ok(text);
        }
        let text = Bytes::from(presentation.object(view, key, record, Header::Absent)?);
        if key.kind != Kind::Secret {
            let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
            kept.bytes += text.len();
            if let Some(old) = kept.texts.insert(text_key(presentation, key.kind.info(), record), text.clone()) {
                kept.bytes -= old.len();
            }
            while kept.texts.len() > TEXTS_MAX || kept.bytes > BYTES_MAX {
                let Some((_, oldest)) = kept.texts.pop_first() else { break };
                kept.bytes -= oldest.len();
            }
        }
        Ok(text)
    }
}

fn text_key(presentation: &Presentation, info: &'static KindInfo, record: &ObjectRecord) -> TextKey {
    let (form, included) = presentation.shape();
    (record.revision, form, included, info.plural)
}

/// Whether an object is sent as it is stored.
pub(crate) fn is_stored_text(presentation: &Presentation) -> bool {
    let plain = !matches!(presentation.kind, Kind::Secret | Kind::Application | Kind::Namespace | Kind::Rollout);
    presentation.form == Form::Full && plain
}
