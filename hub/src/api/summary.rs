//! `includeObject=Summary`: what an overview shows of an object.

use std::borrow::Cow;

use serde_json::{Value, json};
use windlass_hub_core::{ObjectKey, ObjectRecord, summary};
use windlass_protocol::resource::Kind;

use super::{error::ApiError, object::View};

/// Adds the summary of an object to a text.
pub(super) fn summary(view: &View, key: &ObjectKey, record: &ObjectRecord, text: &mut String) -> Result<(), ApiError> {
    if !summary::exists_for(key.kind) {
        return Err(ApiError::bad_request(format!("includeObject: {} have no Summary", key.kind.info().plural)));
    }
    // A part of a Rollout's status is not stored with it.
    let found = if key.kind == Kind::Rollout {
        summary::of(key.kind, &view.text(key, record)?).map(Cow::Owned)
    } else {
        record.summary(key.kind).map(Cow::Borrowed)
    };
    text.push_str(&found.ok_or_else(|| ApiError::internal(format!("the stored text of {} cannot be read", key.name)))?);
    if key.kind == Kind::Application {
        // A destination may name its cluster by any of its URLs.
        let assignment = view.state.assignment(&key.name).filter(|assignment| assignment.uid == record.uid);
        if let Some(cluster) = assignment.and_then(|assignment| view.state.cluster(&assignment.cluster)) {
            text.pop();
            text.extend([",\"cluster\":", &json!(cluster.name).to_string(), "}"]);
        }
    }
    Ok(())
}

/// The same for whoever reads it here.
pub(super) fn summary_value(view: &View, key: &ObjectKey, record: &ObjectRecord) -> Result<Value, ApiError> {
    let mut text = String::new();
    summary(view, key, record, &mut text)?;
    serde_json::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))
}
