//! Translates the messages in the status of Applications, ApplicationSets and Rollouts.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use windlass_formats::json;
use windlass_hub_core::state::Body;
use windlass_model::resource::Kind;

use super::translate;

/// The fields of a status that have a `message`, directly or in each element of a list. Other messages, such as those of
/// individual resources, come from Kubernetes.
const FIELDS_WITH_MESSAGES: [&str; 3] = ["conditions", "health", "operationState"];

/// Translates the messages in the `status` of an object. Nothing outside the status is changed.
pub fn translate_status(kind: Kind, object: &mut Value) {
    if let Some(status) = object.get_mut("status").filter(|_| has_stored_messages(kind)) {
        translate_messages(status);
    }
}

/// Does the same as [`translate_status`] for an object in compact JSON.
///
/// Only the status is decoded, and only if a message needs translation, because the spec of a Rollout can list 10,000
/// Applications.
#[must_use]
pub fn translate_object_text(kind: Kind, object: &Body) -> Cow<'_, str> {
    let text = object.serialized();
    let translated = (has_stored_messages(kind) && may_need_translation(object)).then(|| splice_status(text));
    translated.flatten().map_or(Cow::Borrowed(text), Cow::Owned)
}

/// Restores the stored text of each status message that a client has sent back in its translated form.
///
/// Without this, a client that reads, modifies and writes an object would appear to change messages that it did not touch,
/// which only administrators may do.
pub fn restore_status(kind: Kind, stored: &Value, written: &mut Value) {
    let Some(status) = written.get_mut("status").filter(|_| has_stored_messages(kind)) else { return };
    let mut stored_status = json::at(stored, &["status"]).cloned().unwrap_or_default();
    let mut originals = Vec::new();
    visit_messages(&mut stored_status, |message| originals.push((translate(message).into_owned(), message.clone())));
    visit_messages(status, |message| {
        if let Some((_, original)) = originals.iter().find(|(translated, _)| *translated == *message) {
            message.clone_from(original);
        }
    });
}

const fn has_stored_messages(kind: Kind) -> bool {
    matches!(kind, Kind::Application | Kind::ApplicationSet | Kind::Rollout)
}

/// Returns whether any `message` field of the object has a stored phrase, whether or not it is in the status.
fn may_need_translation(object: &Body) -> bool {
    object.messages().any(|message| matches!(translate(&message), Cow::Owned(_)))
}

/// Returns the object with its status replaced by the translated one, or `None` if it has no status.
fn splice_status(object: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct WithStatus<'a> {
        #[serde(borrow)]
        status: &'a RawValue,
    }
    let stored = serde_json::from_str::<WithStatus<'_>>(object).ok()?.status.get();
    let mut status: Value = serde_json::from_str(stored).ok()?;
    translate_messages(&mut status);
    // `stored` is a slice of `object`, so the addresses give its position.
    let start = stored.as_ptr().addr().checked_sub(object.as_ptr().addr())?;
    Some(format!("{}{status}{}", object.get(..start)?, object.get(start + stored.len()..)?))
}

fn translate_messages(status: &mut Value) {
    visit_messages(status, |message| {
        if let Cow::Owned(translated) = translate(message) {
            *message = translated;
        }
    });
}

/// Calls `visit` for each message in a status that can contain a stored phrase.
fn visit_messages(status: &mut Value, mut visit: impl FnMut(&mut String)) {
    let mut visit_in = |parent: &mut Value| {
        if let Some(Value::String(message)) = parent.get_mut("message") {
            visit(message);
        }
    };
    visit_in(status);
    for field in FIELDS_WITH_MESSAGES {
        match status.get_mut(field) {
            Some(Value::Array(items)) => items.iter_mut().for_each(&mut visit_in),
            Some(parent) => visit_in(parent),
            None => {}
        }
    }
}
