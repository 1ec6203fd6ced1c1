//! Health from generic conditions, for kinds without a health check. `Stalled` or `Failed` means Degraded; otherwise
//! `Ready` decides.

use std::borrow::Cow;

use serde_json::Value;
use windlass_formats::{
    json::{self, text},
    time::Millis,
};
use windlass_model::status::Health;

use super::{condition, conditions, degraded, generation_number, healthy, is_newest, progressing};

/// Returns the health that the generic conditions indicate, or `None` if the object has none of them.
pub(super) fn generic(object: &Value) -> Option<Health> {
    for kind in ["Stalled", "Failed"] {
        if let Some(bad) = condition(object, kind).filter(|it| text(it, &["status"]) == "True") {
            return Some(degraded(condition_message(bad)));
        }
    }
    let ready = condition(object, "Ready")?;
    let seen = [json::at(object, &["status", "observedGeneration"]), ready.get("observedGeneration")];
    if seen.into_iter().any(|seen| is_newest(object, seen) == Some(false)) {
        return Some(progressing("Waiting for the resource's controller to observe the newest generation"));
    }
    Some(if text(ready, &["status"]) == "True" {
        healthy(condition_message(ready))
    } else {
        progressing(condition_message(ready))
    })
}

/// Returns the object with at most one generic condition of each type. Some operators append instead of replacing them.
pub(super) fn without_outdated(object: &Value) -> Cow<'_, Value> {
    let mut current = Cow::Borrowed(object);
    for (kind, good) in [("Ready", "True"), ("Stalled", "False"), ("Failed", "False")] {
        let is_of_kind = |condition: &&Value| text(condition, &["type"]) == kind;
        let entries: Vec<&Value> = conditions(object).filter(is_of_kind).collect();
        let Some(newest) = newest(&entries, good).filter(|_| entries.len() > 1) else { continue };
        let kept = conditions(&current).filter(|it| !is_of_kind(it) || *it == newest).cloned().collect();
        json::set(current.to_mut(), &["status", "conditions"], kept);
    }
    current
}

/// Returns the entry with the highest generation, and then with the latest time. Without an order, the worst one decides.
fn newest<'a>(entries: &[&'a Value], good: &str) -> Option<&'a Value> {
    let generation = |entry: &Value| entry.get("observedGeneration").and_then(generation_number);
    let time = |entry: &Value| {
        let times = ["lastTransitionTime", "lastUpdateTime"].map(|field| Millis::parse_rfc3339(text(entry, &[field])));
        times.into_iter().flatten().max()
    };
    let have_generations = entries.iter().all(|entry| generation(entry).is_some());
    let have_times = entries.iter().all(|entry| time(entry).is_some());
    entries.iter().copied().max_by_key(|entry| {
        let status = text(entry, &["status"]);
        let badness = (status != good, status != "Unknown");
        (generation(entry).filter(|_| have_generations), time(entry).filter(|_| have_times), badness)
    })
}

fn condition_message(condition: &Value) -> String {
    let message = text(condition, &["message"]);
    if message.is_empty() { text(condition, &["reason"]).to_owned() } else { message.to_owned() }
}
