//! Looks up single fields of a stored object, for code that runs for every object or on every status write.
//!
//! Invariant: every function here has the same result as parsing the whole object. A text search may show that a field is absent,
//! which is the usual case. Only a parse of the enclosing part may show that it is present.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::{Value, value::RawValue};
use windlass_model::{
    resource::{CONFIRM_CONNECTION, ClusterMode, ConfirmConnection, Kind},
    status::AGENT_VERSION_FACT,
    status::{OperationPhase, SyncStatus, conditions},
    version::ProductVersion,
};

use super::ObjectRecord;
use super::agent_feature::{AgentFeature, MISSING_FEATURES_FACT, VERIFIED_RELEASES_FACT};
use crate::status::{agent_features, verified_bundles};

/// The optional settings that the spec of an Application, an AppProject or a Cluster has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpecFlags {
    /// Whether an AppProject has the field `syncWindows`.
    pub has_sync_windows: bool,
    /// Whether an AppProject has the field `destinationServiceAccounts`.
    pub has_service_accounts: bool,
    /// Whether an AppProject has the field `orphanedResources`.
    pub has_orphan_monitoring: bool,
    /// Whether an AppProject has the field `signatureKeys` or `sourceIntegrity`.
    pub has_signature_rules: bool,
    /// Whether a Cluster has the field `namespaces`.
    pub has_namespaces: bool,
    /// Whether a Cluster has the mode `Observe`.
    pub has_observe_mode: bool,
    /// Whether an Application has the field `sources`.
    pub has_sources: bool,
    /// Whether an ApplicationSet may have a `pullRequest` generator, at any depth.
    pub mentions_pull_request: bool,
}

impl SpecFlags {
    pub(super) fn of(object: &ObjectRecord) -> Self {
        let spec = members(object.spec_text().unwrap_or_default());
        let mode = spec.get("mode").and_then(|mode| string_at(mode.get(), &[]));
        Self {
            has_sync_windows: spec.contains_key("syncWindows"),
            has_service_accounts: spec.contains_key("destinationServiceAccounts"),
            has_orphan_monitoring: spec.contains_key("orphanedResources"),
            has_signature_rules: spec.contains_key("signatureKeys") || spec.contains_key("sourceIntegrity"),
            has_namespaces: spec.contains_key("namespaces"),
            has_observe_mode: mode.as_deref() == Some(ClusterMode::Observe.as_str()),
            has_sources: spec.contains_key("sources"),
            mentions_pull_request: spec.get("generators").is_some_and(|it| it.get().contains("pullRequest")),
        }
    }
}

/// The unusual states that the status of an Application reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatusFlags {
    /// Whether the type of any condition ends in `Error`.
    pub has_error: bool,
    /// Whether a condition has the type `ComparisonError`.
    pub has_comparison_error: bool,
    /// Whether a condition has the type `InvalidSpecError`.
    pub has_invalid_spec: bool,
    /// Whether a condition has the type `PrunePending`.
    pub has_pending_prune: bool,
    /// Whether a condition has the type `PruneDelayed`.
    pub has_delayed_prune: bool,
    /// Whether a condition has the type `RenderingChanged`.
    pub has_changed_rendering: bool,
    /// Whether the status of an ApplicationSet has `outdatedApplications`.
    pub has_outdated_applications: bool,
    /// Whether `sync.status` is `Unknown`.
    pub is_sync_unknown: bool,
    /// Whether `operationState.phase` is `Terminating`.
    pub is_terminating: bool,
}

impl StatusFlags {
    pub(super) fn of(application: &ObjectRecord) -> Self {
        let (unknown, terminating) = (SyncStatus::Unknown.as_str(), OperationPhase::Terminating.as_str());
        let (pending, delayed) = (conditions::PRUNE_PENDING, conditions::PRUNE_DELAYED);
        let outdated = "outdatedApplications";
        let markers = ["Error\"", pending, delayed, conditions::RENDERING_CHANGED, unknown, terminating, outdated];
        let is_unusual = |status: &&str| markers.iter().any(|text| status.contains(text));
        let Some(status) = application.any_status_text().filter(is_unusual).map(members) else {
            return Self::default();
        };
        let field = |name: &str| status.get(name).map_or("", |value| value.get());
        let types: Vec<_> =
            items(field("conditions")).filter_map(|condition| string_at(condition, &["type"])).collect();
        Self {
            has_error: types.iter().any(|name| name.ends_with("Error")),
            has_comparison_error: types.iter().any(|name| name == conditions::COMPARISON_ERROR),
            has_invalid_spec: types.iter().any(|name| name == conditions::INVALID_SPEC_ERROR),
            has_pending_prune: types.iter().any(|name| name == pending),
            has_delayed_prune: types.iter().any(|name| name == delayed),
            has_changed_rendering: types.iter().any(|name| name == conditions::RENDERING_CHANGED),
            has_outdated_applications: status.contains_key(outdated),
            is_sync_unknown: string_at(field("sync"), &["status"]).as_deref() == Some(unknown),
            is_terminating: string_at(field("operationState"), &["phase"]).as_deref() == Some(terminating),
        }
    }
}

/// The kinds of owners in `metadata.ownerReferences`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnerFlags {
    /// Whether a reference has `controller: true`.
    pub has_controller: bool,
    /// Whether a reference has the kind ApplicationSet.
    pub has_application_set: bool,
}

impl OwnerFlags {
    pub(super) fn of(object: &ObjectRecord) -> Self {
        let references = json_at(object.body.serialized(), &["metadata", "ownerReferences"]).unwrap_or_default();
        let is_set = |owner| string_at(owner, &["kind"]).as_deref() == Some(Kind::ApplicationSet.info().name);
        Self {
            has_controller: items(references).any(|owner| json_at(owner, &["controller"]) == Some("true")),
            has_application_set: items(references).any(is_set),
        }
    }
}

/// The size of annotations up to which a search is cheap. The names of larger ones are cached.
const SEARCHED_BYTES_MAX: usize = 8 * 1024;

impl ObjectRecord {
    /// Returns whether the object has this annotation, whatever its value.
    #[must_use]
    pub fn has_annotation(&self, name: &str) -> bool {
        self.annotations_text().is_some_and(|all| {
            if all.len() > SEARCHED_BYTES_MAX {
                return self.annotation_names(|| members(all).into_keys().collect()).contains(name);
            }
            may_contain(all, name) && members(all).contains_key(name)
        })
    }

    /// Returns whether the name of any annotation starts with `prefix`.
    #[must_use]
    pub fn has_annotation_with_prefix(&self, prefix: &str) -> bool {
        let annotations = self.annotations_text().filter(|all| may_contain(all, prefix));
        annotations.is_some_and(|all| members(all).keys().any(|name| name.starts_with(prefix)))
    }

    /// Returns whether the name of any annotation satisfies `is_wanted`.
    pub fn has_annotation_named(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.annotations_text().is_some_and(|all| members(all).keys().any(|name| is_wanted(name)))
    }

    /// Returns whether the object has this annotation with a string that satisfies `is_wanted`.
    pub fn has_annotation_where(&self, name: &str, is_wanted: impl FnOnce(&str) -> bool) -> bool {
        let annotations = self.annotations_text().filter(|all| may_contain(all, name));
        annotations.and_then(|all| string_at(all, &[name])).is_some_and(|value| is_wanted(&value))
    }

    /// Returns the unparsed members of a Cluster's `status.facts`.
    #[must_use]
    pub fn raw_facts(&self) -> BTreeMap<String, &RawValue> {
        members(self.any_status_text().and_then(|status| json_at(status, &["facts"])).unwrap_or_default())
    }

    /// Returns whether `metadata.finalizers` lists `name`.
    #[must_use]
    pub fn has_finalizer(&self, name: &str) -> bool {
        let json = Some(self.body.serialized()).filter(|json| may_contain(json, name));
        json.and_then(|json| json_at(json, &["metadata", "finalizers"]))
            .is_some_and(|list| strings(list).any(|finalizer| finalizer == name))
    }

    /// Returns whether any string in the object, or any quoted text within a string, starts with `prefix`.
    #[must_use]
    pub fn has_string_with_prefix(&self, prefix: &str) -> bool {
        let quoted = Value::from(prefix).to_string();
        self.body.serialized().contains(quoted.strip_suffix('"').unwrap_or(&quoted))
    }

    /// Returns whether an Application has a requested `operation`.
    #[must_use]
    pub fn has_operation(&self) -> bool {
        let parse = || json_at(self.body.serialized(), &["operation"]).is_some_and(is_object);
        self.layout().map_or_else(parse, |layout| layout.has_operation)
    }

    /// Returns whether the `data` of a ConfigMap has this key.
    #[must_use]
    pub fn has_data_key(&self, key: &str) -> bool {
        let json = self.body.serialized();
        may_contain(json, key) && json_at(json, &["data", key]).is_some()
    }

    /// Returns the value of a key in the `data` of a ConfigMap.
    #[must_use]
    pub fn data_text(&self, key: &str) -> Option<String> {
        string_at(self.body.serialized(), &["data", key])
    }

    /// Returns whether `spec.servers` of a Cluster lists this URL, ignoring trailing slashes.
    #[must_use]
    pub fn has_server(&self, url: &str) -> bool {
        let url = url.trim_end_matches('/');
        let servers =
            self.spec_text().filter(|spec| may_contain(spec, url)).and_then(|spec| json_at(spec, &["servers"]));
        servers.is_some_and(|servers| strings(servers).any(|server| server.trim_end_matches('/') == url))
    }

    /// Returns `spec.strategy` of an ApplicationSet if it has this type. The generators, which can be very large, are skipped.
    pub(crate) fn strategy_of_type(&self, name: &str) -> Option<Value> {
        let strategy = json_at(self.spec_text().filter(|spec| may_contain(spec, name))?, &["strategy"])?;
        (string_at(strategy, &["type"])? == name).then(|| serde_json::from_str(strategy).ok())?
    }

    /// Returns `spec.confirmConnection` of a RolloutPolicy, if it is set and valid.
    #[must_use]
    pub fn confirm_connection(&self) -> Option<ConfirmConnection> {
        let spec = self.spec_text().filter(|spec| may_contain(spec, CONFIRM_CONNECTION))?;
        let value = serde_json::from_str(json_at(spec, &[CONFIRM_CONNECTION])?).ok()?;
        ConfirmConnection::read(&value).ok()?
    }

    /// Returns whether the status of a Cluster lists this feature as missing from its agent.
    pub(crate) fn lacks_agent_feature(&self, feature: AgentFeature) -> bool {
        let Some(status) = self.any_status_text() else { return false };
        // A site lacks these features without listing them.
        let may_be_older_site = || {
            AgentFeature::OF_VERIFIED_RELEASES.contains(&feature)
                && self.head_text().contains("\"airGapped\"")
                && !status.contains(VERIFIED_RELEASES_FACT)
        };
        let has_list = self.may_list_missing_features(|| may_contain(status, MISSING_FEATURES_FACT));
        ((has_list && may_contain(status, feature.name())) || may_be_older_site())
            && feature.is_missing_in(&self.value())
    }

    /// Returns the agent features that the target bundle of an Application uses.
    pub(crate) fn used_agent_features(&self) -> Vec<AgentFeature> {
        let has_any = self.any_status_text().is_some_and(|status| may_contain(status, agent_features::FIELD));
        if has_any { agent_features::stored(&self.brief_status()) } else { Vec::new() }
    }

    /// Returns the version in the facts of a Cluster, if its agent has reported one.
    #[must_use]
    pub fn agent_version(&self) -> Option<ProductVersion> {
        self.cached_agent_version(|| {
            let reported = string_at(self.any_status_text()?, &["facts", AGENT_VERSION_FACT])?;
            Some(reported.parse().unwrap_or(ProductVersion::UNKNOWN))
        })
    }

    /// Returns the record of the bundles of an Application that have passed the signature verification.
    #[must_use]
    pub fn verified_bundles(&self) -> Option<&str> {
        let status = self.any_status_text().filter(|status| may_contain(status, verified_bundles::FIELD))?;
        json_at(status, &[verified_bundles::FIELD])
    }

    /// Returns whether the operation in the status of an Application has the phase Failed or Error.
    #[must_use]
    pub fn has_failed_operation(&self) -> bool {
        let phases = [OperationPhase::Failed.as_str(), OperationPhase::Error.as_str()];
        let status = self.any_status_text().filter(|status| phases.iter().any(|phase| status.contains(phase)));
        let phase = status.and_then(|status| string_at(status, &["operationState", "phase"]));
        phases.iter().any(|failed| phase.as_deref() == Some(*failed))
    }

    fn annotations_text(&self) -> Option<&str> {
        let json = self.body.serialized();
        let parse = || json_at(json, &["metadata", "annotations"]);
        self.layout().map_or_else(parse, |layout| json.get(layout.annotations))
    }

    fn spec_text(&self) -> Option<&str> {
        let json = self.body.serialized();
        self.layout().map_or_else(|| json_at(json, &["spec"]), |layout| json.get(layout.spec?))
    }

    /// Returns the JSON of the status, even if the state machine has not written this record.
    fn any_status_text(&self) -> Option<&str> {
        if self.layout().is_some() { self.status_text() } else { json_at(self.body.serialized(), &["status"]) }
    }
}

/// Returns false only if no string in `json` contains `text`. A text that JSON escapes cannot be searched for.
fn may_contain(json: &str, text: &str) -> bool {
    json.contains(text) || text.bytes().any(|byte| byte < b' ' || matches!(byte, b'"' | b'\\'))
}

pub(super) fn is_object(json: &str) -> bool {
    json.starts_with('{')
}

/// Returns the unparsed members of a JSON object. Other values have none.
fn members(json: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(json).unwrap_or_default()
}

/// Returns the unparsed items of a JSON array. Other values have none.
fn items(json: &str) -> impl Iterator<Item = &str> {
    serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default().into_iter().map(RawValue::get)
}

fn strings(array: &str) -> impl Iterator<Item = String> {
    items(array).filter_map(|item| string_at(item, &[]))
}

fn json_at<'a>(json: &'a str, path: &[&str]) -> Option<&'a str> {
    path.iter().try_fold(json, |object, name| members(object).remove(*name).map(RawValue::get))
}

fn string_at(json: &str, path: &[&str]) -> Option<String> {
    serde_json::from_str(json_at(json, path)?).ok()
}
