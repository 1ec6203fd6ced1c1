//! A short-lived cache of encoded watch events, so that an object is encoded once per representation instead of once
//! per watch.
//!
//! Objects that are sent exactly as stored bypass the cache. It serves tables, metadata-only objects, and kinds whose
//! status is computed on read, such as Applications and Rollouts. Secrets are never cached.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use windlass_hub_core::{ObjectKey, ObjectRecord};
use windlass_model::{
    ids::StateRevision,
    resource::{Kind, KindInfo},
};

use super::{
    object::View,
    table::{Header, Presentation},
};
use crate::server::{error::ApiError, media::Representation};

/// The maximum number of cached events. It covers about one second of changes on a busy hub, in a few representations.
const TEXTS_MAX: usize = 4_096;
/// The number of later changes after which an event is dropped, so that the cache of a quiet hub stays small.
const REVISIONS_MAX: u64 = 10_000;
/// The maximum total size of the cached events.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// A cache of recently encoded objects, shared by all watches that send the same object in the same representation.
#[derive(Debug, Default)]
pub(crate) struct EncodedEvents {
    kept: Mutex<EventCache>,
}

#[derive(Debug, Default)]
struct EventCache {
    texts: BTreeMap<TextKey, Bytes>,
    bytes: usize,
}

/// The cache key: revision, representation, `includeObject` mode and resource. A revision identifies one change and
/// therefore one object. Keys sort oldest first.
type TextKey = (StateRevision, Representation, u8, &'static str);

impl EncodedEvents {
    /// Returns the cached encoding of an object at its revision, if there is one.
    pub(crate) fn find(&self, presentation: &Presentation, key: &ObjectKey, record: &ObjectRecord) -> Option<Bytes> {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.texts.get(&text_key(presentation, key.kind.info(), record)).cloned()
    }

    /// Returns the encoding of an object, and caches it for other watches unless it is a Secret, may be incomplete or depends on the caller.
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
        // The copy has no spare capacity, which the limit would not count.
        let text = Bytes::copy_from_slice(presentation.object(view, key, record, Header::Absent)?.as_bytes());
        if key.kind != Kind::Secret && !view.is_unshareable() {
            let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
            kept.bytes += text.len();
            if let Some(old) = kept.texts.insert(text_key(presentation, key.kind.info(), record), text.clone()) {
                kept.bytes -= old.len();
            }
            let is_old = |(revision, ..): &TextKey| record.revision.0.saturating_sub(revision.0) > REVISIONS_MAX;
            while kept.texts.len() > TEXTS_MAX || kept.bytes > BYTES_MAX || kept.texts.keys().next().is_some_and(is_old)
            {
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

/// Returns whether objects can be sent exactly as they are stored, without encoding them again.
pub(crate) fn is_stored_text(presentation: &Presentation) -> bool {
    let plain = !matches!(
        presentation.kind,
        Kind::Secret | Kind::Application | Kind::ApplicationSet | Kind::Namespace | Kind::Rollout
    );
    presentation.form == Representation::Full && plain
}
