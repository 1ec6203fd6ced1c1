//! The deletion safeguard, which limits how many Applications an ApplicationSet may delete or move without an approval.
//!
//! An Application that is no longer generated is deleted with its resources. One that gets another destination or
//! project leaves its old resources behind. Within the deletion budget, both happen automatically. If a generator run
//! exceeds the budget, or removes the last Application of an ApplicationSet, cluster or project, the whole run waits
//! for an approval.
//!
//! The planner evaluates these rules to report the pending approval, and `apply` enforces them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::{
        DELETION_BUDGET_ANNOTATION, DELETION_BUDGET_SETTING, FieldError, Kind, SETTINGS_CONFIG_MAP,
        UNDELETE_HOLD_ANNOTATION, UNDELETE_HOLD_SETTING, UNDELETED_ANNOTATION,
    },
};

use crate::{
    command::Withdrawal,
    feature::Feature,
    state::{ObjectKey, ObjectRecord, Owner, State},
};

/// The number of Applications that an ApplicationSet may delete or move in 24 hours without an approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// A fixed number of Applications.
    Count(u64),
    /// A percentage of the ApplicationSet's Applications. Any percentage above zero allows at least one.
    Percent(u64),
    /// Any number, including the last Application of a cluster or project, but not the last one of the ApplicationSet.
    Unlimited,
}

impl Budget {
    /// Parses a budget such as `10%`, `25` or `unlimited`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "unlimited" => Some(Self::Unlimited),
            text => match text.strip_suffix('%') {
                Some(percent) => percent.parse().ok().filter(|percent| *percent <= 100).map(Self::Percent),
                None => text.parse().ok().map(Self::Count),
            },
        }
    }

    /// Returns the number of deletions and moves allowed for an ApplicationSet with `size` Applications.
    #[must_use]
    pub const fn of(self, size: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            Self::Percent(0) => 0,
            Self::Percent(percent) => {
                let share = size.saturating_mul(percent) / 100;
                if share == 0 { 1 } else { share }
            }
            Self::Unlimited => u64::MAX,
        }
    }
}

/// The deletion safeguard settings of one ApplicationSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SafeguardSettings {
    /// The number of Applications that may be deleted or moved without an approval.
    pub budget: Budget,
    /// How long a deleted Application keeps its resources, so that the deletion can be undone.
    pub hold: Millis,
}

impl SafeguardSettings {
    /// Reads the settings from the ApplicationSet's annotations, then from `argocd-cm`. The defaults are 10% and 5
    /// minutes.
    #[must_use]
    pub fn of(state: &State, set: &Value) -> Self {
        let settings = ObjectKey::new(Kind::ConfigMap, state.control_namespace(), SETTINGS_CONFIG_MAP);
        let settings = state.object(&settings).map(|record| record.value()).unwrap_or_default();
        let texts = |annotation: &str, setting: &str| {
            let own = json::text(set, &["metadata", "annotations", annotation]).to_owned();
            [own, json::text(&settings, &["data", setting]).to_owned()]
        };
        let budget = texts(DELETION_BUDGET_ANNOTATION, DELETION_BUDGET_SETTING);
        let hold = texts(UNDELETE_HOLD_ANNOTATION, UNDELETE_HOLD_SETTING);
        let budget = if state.has(Feature::UnreadableBudgets) {
            // Settings are not validated on write, and a mistyped `0` must not fall back to the more permissive
            // default.
            let written = budget.iter().find(|text| !text.trim().is_empty());
            written.map(|text| Budget::parse(text).unwrap_or(Budget::Count(0)))
        } else {
            budget.iter().find_map(|text| Budget::parse(text))
        };
        Self {
            budget: budget.unwrap_or(Budget::Percent(10)),
            hold: hold.iter().find_map(|text| Millis::parse_duration(text)).unwrap_or(UNDELETE_PERIOD_DEFAULT),
        }
    }
}

/// The default undelete hold, which is long enough to notice a mistake and undo it.
const UNDELETE_PERIOD_DEFAULT: Millis = Millis::from_secs(300);

/// Validates the deletion safeguard annotations of an ApplicationSet and appends the problems to `errors`.
pub fn check(set: &Value, errors: &mut Vec<FieldError>) {
    let text = |annotation: &str| json::text(set, &["metadata", "annotations", annotation]).to_owned();
    let mut refuse = |annotation: &str, text: String, wanted: &str| {
        errors.push(FieldError::new(
            format!("metadata.annotations.{annotation}"),
            format!("Invalid value: {text:?}: {wanted}"),
        ));
    };
    let (budget, hold) = (text(DELETION_BUDGET_ANNOTATION), text(UNDELETE_HOLD_ANNOTATION));
    if !budget.is_empty() && Budget::parse(&budget).is_none() {
        refuse(DELETION_BUDGET_ANNOTATION, budget, "must be a percentage such as 10%, a number, or unlimited");
    }
    if !hold.is_empty() && Millis::parse_duration(&hold).is_none() {
        refuse(UNDELETE_HOLD_ANNOTATION, hold, "must be a duration such as 5m, or 0");
    }
}

/// Returns a digest that identifies a list of deletions and moves, including the new destinations and projects.
#[must_use]
pub fn part(changes: &[Withdrawal]) -> Digest {
    let lines = changes.iter().map(|change| {
        let Withdrawal { name, uid, body } = change;
        match body.as_deref().map(place) {
            None => format!("{name} {uid}\n"),
            Some((destination, project)) => format!("{name} {uid} {destination} {project}\n"),
        }
    });
    Digest::of(lines.collect::<String>().as_bytes())
}

/// Returns the approval ID for a change that consists of these parts.
#[must_use]
pub fn approval(parts: &[Digest]) -> String {
    let bytes: Vec<u8> = parts.iter().flat_map(|part| part.0).collect();
    Digest::of(&bytes).short()
}

/// Returns `spec.destination` and `spec.project` from an Application's JSON.
fn place(body: &str) -> (Value, String) {
    let value: Value = serde_json::from_str(body).unwrap_or_default();
    place_of(&value)
}

fn place_of(value: &Value) -> (Value, String) {
    let destination = json::at(value, &["spec", "destination"]).cloned().unwrap_or_default();
    (destination, json::text(value, &["spec", "project"]).to_owned())
}

/// Returns whether an update changes an Application's destination or project.
#[must_use]
pub fn changes_placement(old: &Value, new: &Value) -> bool {
    place_of(old) != place_of(new)
}

/// Returns whether a user restored the Application after its ApplicationSet deleted it. The ApplicationSet does not
/// delete it again.
#[must_use]
pub fn is_undeleted(record: &ObjectRecord) -> bool {
    record.has_annotation(UNDELETED_ANNOTATION)
        && !json::text(&record.value(), &["metadata", "annotations", UNDELETED_ANNOTATION]).is_empty()
}

/// Whether a deletion or move takes an Application out of its cluster and out of its project.
#[derive(Clone, Copy, Debug)]
struct Departure {
    cluster: bool,
    project: bool,
}

/// Returns the reasons why `changes` need an approval, or an empty list if they do not. `total` is the number of
/// deployed Applications in these changes and in the later parts of the same run.
#[must_use]
pub fn approval_reasons(
    state: &State,
    key: &ObjectKey,
    set: &ObjectRecord,
    changes: &[Withdrawal],
    total: u64,
) -> Vec<String> {
    let budget = SafeguardSettings::of(state, &set.value()).budget;
    let namespace = key.name.namespace.as_str();
    let owned = state.applications_owned_by(&set.uid, namespace).filter(|(_, record)| !record.deleting).count() as u64;
    let leaving = departing_applications(state, namespace, changes);
    let count = total.max(leaving.len() as u64);
    let mut objections = Vec::new();
    let (spent, removed) =
        (state.withdrawn_by(&set.uid), changes.iter().filter(|change| change.body.is_none()).count());
    let (size, allowed) = (owned.saturating_add(spent), budget.of(owned.saturating_add(spent)));
    if count > 0 && count.saturating_add(spent) > allowed {
        let earlier = if spent == 0 { String::new() } else { format!(" after {spent} in the last 24 hours") };
        objections.push(format!("{count} of {size} Applications{earlier}, the budget is {allowed}"));
    }
    if removed > 0 && removed as u64 >= owned {
        objections.push("no Application of the set would be left".to_owned());
    }
    if budget != Budget::Unlimited {
        objections.extend(emptied_scopes(state, &leaving));
    }
    objections
}

/// Returns a message if `changes` move an Application while the ApplicationSet's rollout is paused. An approval does
/// not override this.
pub fn pause(state: &State, set: &ObjectKey, changes: &[Withdrawal]) -> Option<String> {
    changes.iter().find(|change| change.body.is_some())?;
    let (name, gates) = state.pause_of(&Owner::from(set.clone()))?;
    let resume = windlass_formats::command!("windlass rollout resume {}", name);
    Some(format!("{} has paused its rollout: approved or not, nobody moves before `{resume}`", gates.paused_by))
}

/// Returns the deployed Applications among `changes`. An Application without an assignment has no resources to lose,
/// because its cluster is gone or its spec was never valid.
fn departing_applications(
    state: &State,
    namespace: &str,
    changes: &[Withdrawal],
) -> BTreeMap<NamespacedName, Departure> {
    let mut leaving = BTreeMap::new();
    for change in changes {
        let name = NamespacedName::new(namespace, change.name.as_str());
        if state.assignment(&name).is_none_or(|record| record.uid != change.uid) {
            continue;
        }
        let leaves = match change.body.as_deref().map(place) {
            None => Departure { cluster: true, project: true },
            Some((destination, project)) => {
                let old = state.object(&ObjectKey::application(&name));
                let (was, before) = place_of(&old.map(|record| record.value()).unwrap_or_default());
                let differs = |field: &str| json::text(&was, &[field]) != json::text(&destination, &[field]);
                Departure { cluster: differs("name") || differs("server"), project: before != project }
            }
        };
        leaving.insert(name, leaves);
    }
    leaving
}

/// Returns a message for each cluster and project that would be left without any Application.
fn emptied_scopes(state: &State, leaving: &BTreeMap<NamespacedName, Departure>) -> Vec<String> {
    let (mut clusters, mut projects) = (BTreeSet::new(), BTreeSet::new());
    for (name, leaves) in leaving {
        let Some(record) = state.assignment(name) else { continue };
        clusters.extend(leaves.cluster.then_some(record.cluster.as_str()));
        projects.extend(leaves.project.then_some(record.policy.permitted.project.as_str()));
    }
    for (name, record) in state.assignments() {
        if clusters.is_empty() && projects.is_empty() {
            break;
        }
        let (cluster, project) = (record.cluster.as_str(), record.policy.permitted.project.as_str());
        if !clusters.contains(cluster) && !projects.contains(project) {
            continue;
        }
        let key = ObjectKey::application(name);
        if state.object(&key).is_none_or(|object| object.deleting) {
            continue;
        }
        let leaves = leaving.get(name).copied().unwrap_or(Departure { cluster: false, project: false });
        if !leaves.cluster {
            clusters.remove(cluster);
        }
        if !leaves.project {
            projects.remove(project);
        }
    }
    let name = |uid: &str| state.cluster(uid).map_or_else(|| uid.to_owned(), |record| record.name.clone());
    let clusters =
        clusters.into_iter().map(|uid| format!("cluster {} would be left without any Application", name(uid)));
    let projects = projects.into_iter().map(|name| format!("project {name} would be left without any Application"));
    clusters.chain(projects).take(NAMED_SCOPES_MAX).collect()
}

/// The maximum number of clusters and projects that the message names.
const NAMED_SCOPES_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_are_percentages_or_numbers() {
        let check = |text: &str, expect: Option<u64>| {
            assert_eq!(Budget::parse(text).map(|budget| budget.of(50)), expect, "{text}");
        };
        check("10%", Some(5));
        check("1%", Some(1));
        check("0%", Some(0));
        check("7", Some(7));
        check("unlimited", Some(u64::MAX));
        check("110%", None);
        check("-1", None);
        check("some", None);
    }
}
