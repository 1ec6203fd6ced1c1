//! Writes one imported object to the hub, with the sync history of an Application.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{application_status::ApplicationStatus, manifest};

use super::{
    merge::FieldNote,
    rules::{HubRules, ImportStep, MergedObject, Outcome},
};
use crate::client::{ApiError, Client, path};

/// The number of attempts to write an object that the hub changes at the same time.
const ATTEMPTS_MAX: usize = 10;

/// Merges a step into the hub's current object, which may be newer than the one in the plan.
pub(super) async fn put(
    client: &Client,
    rules: &HubRules,
    step: &ImportStep,
    is_dry: bool,
) -> Result<(Outcome, Vec<FieldNote>), ApiError> {
    let address = path(step.kind, Some(manifest::namespace(&step.object)), Some(manifest::name(&step.object)));
    let (outcome, notes) = with_retries(|| put_once(client, rules, step, &address, is_dry)).await?;
    if step.history().is_empty() || (is_dry && outcome == Outcome::Created) {
        return Ok((outcome, notes));
    }
    let is_written = with_retries(|| put_history(client, &address, step.history(), is_dry)).await?;
    Ok((if is_written && outcome == Outcome::Unchanged { Outcome::Updated } else { outcome }, notes))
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
    rules: &HubRules,
    step: &ImportStep,
    address: &str,
    is_dry: bool,
) -> Result<(Outcome, Vec<FieldNote>), ApiError> {
    let query = if is_dry { "?dryRun=All" } else { "" };
    let live = client.find(address).await?;
    let MergedObject { mut object, outcome, notes } = rules.merge(step, live.as_ref());
    match live {
        None => {
            let collection = path(step.kind, Some(manifest::namespace(&object)), None);
            client.create(&format!("{collection}{query}"), &object).await?;
        }
        Some(_) if outcome == Outcome::Unchanged => {}
        Some(live) => {
            for field in [&["metadata", "resourceVersion"][..], &["status"][..], &["operation"][..]] {
                if let Some(value) = json::at(&live, field) {
                    json::set(&mut object, field, value.clone());
                }
            }
            client.replace(&format!("{address}{query}"), &object).await?;
        }
    }
    Ok((outcome, notes))
}

/// Adds imported entries to an Application's history. Returns whether the history has changed.
async fn put_history(client: &Client, address: &str, imported: &[Value], is_dry: bool) -> Result<bool, ApiError> {
    let live = client.get(address).await?;
    let Some(history) = merged_history(imported, ApplicationStatus::of(&live).history()) else { return Ok(false) };
    if is_dry {
        return Ok(true);
    }
    let version = json::text(&live, &["metadata", "resourceVersion"]);
    let patch = json!({"metadata": {"resourceVersion": version}, "status": {"history": history}});
    client.patch_without_response(&format!("{address}/status"), &patch).await.map(|()| true)
}

/// Returns the entries of both histories in the order of their deployment, with increasing IDs. Returns `None` if the
/// hub already has the newest imported entry.
pub(super) fn merged_history(imported: &[Value], live: &[Value]) -> Option<Vec<Value>> {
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
