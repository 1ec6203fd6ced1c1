//! Writes one imported object to the hub, with the sync history of an Application.

use serde_json::{Value, json};
use windlass_decide::{access::ADOPTION_ANNOTATION, adoption::ADMINISTRATOR_SPEC};
use windlass_formats::json;
use windlass_hub_core::app_of_apps::{PARENT_ANNOTATION, PARENT_PROJECT_ANNOTATION};
use windlass_model::{application_status::ApplicationStatus, manifest, resource::Kind};

use crate::{
    client::{ApiError, Client, path},
    command::{
        admin::{export::strip, tokens::keep_newer_passwords},
        key_group::keep_membership,
    },
    view,
};

/// The number of attempts to write an object that the hub changes at the same time.
const ATTEMPTS_MAX: usize = 10;
const OWNERS: [&str; 2] = ["metadata", "ownerReferences"];
const BINDING: [&str; 3] = ["metadata", "annotations", PARENT_ANNOTATION];

/// The effect of importing an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Created,
    Updated,
    Unchanged,
}

impl Outcome {
    pub(super) const fn verb(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Unchanged => "unchanged",
        }
    }
}

/// Creates the object, or replaces the hub's object if it differs.
pub(super) async fn put(client: &Client, kind: Kind, object: &Value, is_dry: bool) -> Result<Outcome, ApiError> {
    let address = path(kind, Some(manifest::namespace(object)), Some(manifest::name(object)));
    let outcome = with_retries(|| put_once(client, kind, &address, object, is_dry)).await?;
    let history = ApplicationStatus::of(object).history();
    if kind != Kind::Application || history.is_empty() || is_dry {
        return Ok(outcome);
    }
    let is_written = with_retries(|| put_history(client, &address, history)).await?;
    Ok(if is_written && outcome == Outcome::Unchanged { Outcome::Updated } else { outcome })
}

async fn with_retries<T, F: Future<Output = Result<T, ApiError>>>(attempt: impl Fn() -> F) -> Result<T, ApiError> {
    for _ in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(error) if error.is_conflict() || error.is_already_exists() => {}
            result => return result,
        }
    }
    attempt().await
}

async fn put_once(
    client: &Client,
    kind: Kind,
    address: &str,
    exported: &Value,
    is_dry: bool,
) -> Result<Outcome, ApiError> {
    let mut object = exported.clone();
    strip(&mut object);
    // A binding names a UID, which differs on each hub.
    json::remove(&mut object, &BINDING);
    // The UID of an ApplicationSet differs on each hub, and the hub deletes an object whose owner does not exist.
    if view::items(&object, &OWNERS).any(|owner| json::text(owner, &["kind"]) == "ApplicationSet") {
        json::remove(&mut object, &OWNERS);
    }
    let query = if is_dry { "?dryRun=All" } else { "" };
    let live = client.find(address).await?;
    keep_membership(kind, &mut object, live.as_ref());
    let Some(live) = live else {
        client.create(&format!("{}{query}", path(kind, Some(manifest::namespace(&object)), None)), &object).await?;
        return Ok(Outcome::Created);
    };
    let limits = [ADMINISTRATOR_SPEC, ADOPTION_ANNOTATION, PARENT_PROJECT_ANNOTATION];
    let limits = limits.map(|annotation| ["metadata", "annotations", annotation]);
    for field in [&OWNERS[..], &BINDING[..]].into_iter().chain(limits.iter().map(|field| &field[..])) {
        if let (None, Some(value)) = (json::at(&object, field), json::at(&live, field)) {
            json::set(&mut object, field, value.clone());
        }
    }
    if kind == Kind::Secret && manifest::name(&object) == "argocd-secret" {
        keep_newer_passwords(&mut object, &live);
    }
    let mut bare = live.clone();
    strip(&mut bare);
    if bare == object {
        return Ok(Outcome::Unchanged);
    }
    for field in [&["metadata", "resourceVersion"][..], &["status"][..], &["operation"][..]] {
        if let Some(value) = json::at(&live, field) {
            json::set(&mut object, field, value.clone());
        }
    }
    client.replace(&format!("{address}{query}"), &object).await?;
    Ok(Outcome::Updated)
}

/// Adds imported entries to an Application's history. Returns whether the history has changed.
async fn put_history(client: &Client, address: &str, imported: &[Value]) -> Result<bool, ApiError> {
    let live = client.get(address).await?;
    let Some(history) = merged_history(imported, ApplicationStatus::of(&live).history()) else { return Ok(false) };
    let version = json::text(&live, &["metadata", "resourceVersion"]);
    let patch = json!({"metadata": {"resourceVersion": version}, "status": {"history": history}});
    client.patch_without_response(&format!("{address}/status"), &patch).await.map(|()| true)
}

/// Returns the entries of both histories in the order of their deployment, with increasing IDs. Returns `None` if the
/// hub already has the newest imported entry.
fn merged_history(imported: &[Value], live: &[Value]) -> Option<Vec<Value>> {
    let is_in = |list: &[Value], entry: &Value| {
        let is_same = |other: &Value| ["deployedAt", "revision"].iter().all(|it| other.get(it) == entry.get(it));
        list.iter().any(is_same)
    };
    if is_in(live, imported.last()?) {
        return None;
    }
    let mut all: Vec<Value> = imported.iter().chain(live.iter().filter(|it| !is_in(imported, it))).cloned().collect();
    all.sort_by_cached_key(|entry| json::text(entry, &["deployedAt"]).to_owned());
    let mut next = 0;
    for entry in &mut all {
        let id = entry.get("id").and_then(Value::as_u64).unwrap_or_default().max(next);
        json::set(entry, &["id"], json!(id));
        next = id.saturating_add(1);
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_histories_keeps_every_entry_and_is_idempotent() {
        let history = |days: u32, first_id: u64| -> Vec<Value> {
            let days = (1..=5).filter(|day| (days >> (day - 1)) & 1 == 1).zip(first_id..);
            days.map(|(day, id)| json!({"id": id, "revision": "r", "deployedAt": format!("2026-01-0{day}")})).collect()
        };
        for (theirs, ours) in (1..32_u32).flat_map(|theirs| (0..32_u32).map(move |ours| (theirs, ours))) {
            let (imported, live) = (history(theirs, 7), history(ours, 0));
            let Some(merged) = merged_history(&imported, &live) else {
                assert_eq!((ours >> theirs.ilog2()) & 1, 1, "skipped although the newest entry is missing");
                continue;
            };
            let days = |list: &[Value]| list.iter().map(|it| it["deployedAt"].clone()).collect::<Vec<_>>();
            assert_eq!(days(&merged), days(&history(theirs | ours, 0)));
            assert!(merged.windows(2).all(|pair| pair[0]["id"].as_u64() < pair[1]["id"].as_u64()), "{merged:?}");
            assert!(ours != 0 || merged == imported, "the IDs of Argo CD are kept");
            assert_eq!(merged_history(&imported, &merged), None);
        }
    }
}
