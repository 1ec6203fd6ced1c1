//! Converts the `operation` of an Application into the request that its agent receives.

use serde::Deserialize;
use serde_json::Value;
use windlass_formats::json;
use windlass_formats::time::Millis;
use windlass_model::resource::RetryStrategy;
use windlass_model::{
    manifest::ResourceKey,
    resource::{APPLY_ONLY_OPTION, ApplicationOperation},
    sources,
};
use windlass_protocol::{
    message::{BundleRef, Operation, RetryPolicy},
    retry::OperationRetry,
};

use crate::{applications::has_automated_sync, state::ObjectRecord, status::version8::NOTE_PREFIX};

/// Returns whether an automated Application has a pending request for a full sync to another revision. That is a
/// rollback, so the newest revision must not be deployed in the meantime.
#[must_use]
pub fn has_rollback_request(record: &ObjectRecord) -> bool {
    if !record.has_operation() {
        return false;
    }
    let value = record.value();
    let sync = |field: &str| json::at(&value, &["operation", "sync", field]);
    let own = sources::of_application(&value);
    let revisions = sync("revisions").and_then(|list| Vec::<String>::deserialize(list).ok()).unwrap_or_default();
    let asked =
        sources::requested_revisions(own.len(), json::text(&value, &["operation", "sync", "revision"]), &revisions);
    let is_other =
        |(asked, source): (&str, &Value)| !asked.is_empty() && asked != json::text(source, &["targetRevision"]);
    // An earlier deployment may have had a different number of sources.
    let names_other = asked.map_or(true, |asked| asked.into_iter().zip(own).any(is_other));
    let is_part = sync("resources").and_then(Value::as_array).is_some_and(|resources| !resources.is_empty());
    let is_dry = sync("dryRun") == Some(&Value::Bool(true));
    has_automated_sync(&value) && !is_part && !is_dry && names_other
}

/// Converts a user's request to an operation for the agent. `bundle` is set if the request is for a revision other than
/// the target.
#[must_use]
pub fn operation(asked: &ApplicationOperation, bundle: Option<BundleRef>) -> Operation {
    let sync = asked.sync.clone().unwrap_or_default();
    let force = sync.sync_strategy.as_ref().is_some_and(|strategy| {
        ["apply", "hook"].iter().any(|kind| json::at(strategy, &[kind, "force"]).is_some_and(|force| force == true))
    });
    let has = |kind: &str| sync.sync_strategy.as_ref().is_some_and(|strategy| json::at(strategy, &[kind]).is_some());
    let applies_only = has("apply") && !has("hook");
    let resources = sync.resources.into_iter().map(|resource| ResourceKey {
        group: resource.group,
        kind: resource.kind,
        namespace: resource.namespace,
        name: resource.name,
    });
    let mut sync_options = sync.sync_options;
    sync_options.retain(|option| !option.starts_with(NOTE_PREFIX));
    sync_options.extend(applies_only.then(|| APPLY_ONLY_OPTION.to_owned()));
    // As in Argo CD, a manual sync is not retried unless the request says so.
    let once = RetryPolicy { limit: 0, ..RetryPolicy::default() };
    let policy = asked.retry.as_ref().map_or(once, |strategy| retry(Some(strategy)));
    let refresh = asked.retry.as_ref().is_some_and(|strategy| strategy.refresh);
    sync_options.push(OperationRetry { policy, refresh }.to_option());
    Operation {
        bundle,
        prune: sync.prune,
        dry_run: sync.dry_run,
        force,
        resources: resources.collect(),
        sync_options,
        initiated_by: asked.initiated_by.clone().unwrap_or_default().username,
        ..Operation::default()
    }
}

/// Converts `syncPolicy.retry` to a retry policy, with Argo CD's defaults: a `retry` without `limit` means no retry.
pub fn retry(strategy: Option<&RetryStrategy>) -> RetryPolicy {
    let default = RetryPolicy::default();
    let Some(strategy) = strategy else { return default };
    let backoff = strategy.backoff.clone().unwrap_or_default();
    RetryPolicy {
        limit: strategy.limit.unwrap_or(0),
        initial: Millis::parse_duration(&backoff.duration).unwrap_or(default.initial),
        factor_percent: backoff.factor.map_or(default.factor_percent, |factor| factor.saturating_mul(100)),
        max: Millis::parse_duration(&backoff.max_duration).unwrap_or(default.max),
    }
}
