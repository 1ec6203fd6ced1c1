//! The brake on ApplicationSets: what a run of the generators may take away before a person has to agree.
//!
//! An Application that its set no longer makes would be deleted with everything that it runs, and one that it makes for another
//! destination or project leaves what it ran behind. Up to a budget both just happen. Beyond it, and always for the last
//! Application of a set, of a cluster or of a project, the whole run waits for an approval. The planner asks these rules to
//! say what it waits for; `apply` asks them again and refuses.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_protocol::{
    ids::{Digest, NamespacedName},
    json,
    resource::{
        CONTROL_NAMESPACE, DELETION_BUDGET_ANNOTATION, DELETION_BUDGET_SETTING, FieldError, Kind, SETTINGS_CONFIG_MAP,
        UNDELETE_HOLD_ANNOTATION, UNDELETE_HOLD_SETTING, UNDELETED_ANNOTATION,
    },
    time::Millis,
};

use crate::{
    command::Withdrawal,
    feature::Feature,
    state::{ObjectKey, ObjectRecord, Owner, State},
};

/// How many Applications a set may take away or move in 24 hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// So many.
    Count(u64),
    /// This share of the set, at least one.
    Percent(u64),
    /// Any number, also the last of a cluster or a project; never the last of the set.
    Unlimited,
}

impl Budget {
    /// Reads `10%`, `25` or `unlimited`.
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

    /// The number for a set of this size.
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

/// What holds for one set: its annotations, else the hub's settings, else 10 % and 5 minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// How much it may take away.
    pub budget: Budget,
    /// How long what it takes away can be brought back as it is.
    pub hold: Millis,
}

impl Allowance {
    /// The allowance of a set.
    #[must_use]
    pub fn of(state: &State, set: &Value) -> Self {
        let settings = ObjectKey::new(Kind::ConfigMap, CONTROL_NAMESPACE, SETTINGS_CONFIG_MAP);
        let settings = state.object(&settings).map(|record| record.value()).unwrap_or_default();
        let texts = |annotation: &str, setting: &str| {
            let own = json::text(set, &["metadata", "annotations", annotation]).to_owned();
            [own, json::text(&settings, &["data", setting]).to_owned()]
        };
        let budget = texts(DELETION_BUDGET_ANNOTATION, DELETION_BUDGET_SETTING);
        let hold = texts(UNDELETE_HOLD_ANNOTATION, UNDELETE_HOLD_SETTING);
        let budget = if state.has(Feature::UnreadableBudgets) {
            // Settings are not checked when they are written: whoever misspells `0` must not get the default.
            let written = budget.iter().find(|text| !text.trim().is_empty());
            written.map(|text| Budget::parse(text).unwrap_or(Budget::Count(0)))
        } else {
            budget.iter().find_map(|text| Budget::parse(text))
        };
        Self {
            budget: budget.unwrap_or(Budget::Percent(10)),
            hold: hold.iter().find_map(|text| Millis::parse_duration(text)).unwrap_or(HOLD_DEFAULT),
        }
    }
}

/// Unless somebody says otherwise: long enough to see a mistake and to undo it.
const HOLD_DEFAULT: Millis = Millis::from_secs(300);

/// What is wrong with the annotations of a set.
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
        refuse(DELETION_BUDGET_ANNOTATION, budget, "must be a share such as 10%, a number, or unlimited");
    }
    if !hold.is_empty() && Millis::parse_duration(&hold).is_none() {
        refuse(UNDELETE_HOLD_ANNOTATION, hold, "must be a duration such as 5m, or 0");
    }
}

/// Names one part of what a run takes away: which Applications, and where those go that stay.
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

/// Names everything that waits for one approval.
#[must_use]
pub fn approval(parts: &[Digest]) -> String {
    let bytes: Vec<u8> = parts.iter().flat_map(|part| part.0).collect();
    Digest::of(&bytes).short()
}

/// `spec.destination` and `spec.project` of an Application.
fn place(body: &str) -> (Value, String) {
    let value: Value = serde_json::from_str(body).unwrap_or_default();
    place_of(&value)
}

fn place_of(value: &Value) -> (Value, String) {
    let destination = json::at(value, &["spec", "destination"]).cloned().unwrap_or_default();
    (destination, json::text(value, &["spec", "project"]).to_owned())
}

/// Whether an Application would get another destination or project.
#[must_use]
pub fn moves(old: &Value, new: &Value) -> bool {
    place_of(old) != place_of(new)
}

/// Whether a person brought an Application back after its set took it away: then the set leaves it alone.
#[must_use]
pub fn is_undeleted(record: &ObjectRecord) -> bool {
    // A look at the text spares parsing; the parsed object decides.
    record.body.contains(UNDELETED_ANNOTATION)
        && !json::text(&record.value(), &["metadata", "annotations", UNDELETED_ANNOTATION]).is_empty()
}

/// What an Application leaves without being there any more.
#[derive(Clone, Copy, Debug)]
struct Leaves {
    cluster: bool,
    project: bool,
}

/// Why changes need an approval; empty when they may just happen. `total` is the number of Applications that run something in
/// these changes and in those that follow them.
#[must_use]
pub fn objections(
    state: &State,
    key: &ObjectKey,
    set: &ObjectRecord,
    changes: &[Withdrawal],
    total: u64,
) -> Vec<String> {
    let budget = Allowance::of(state, &set.value()).budget;
    let namespace = key.name.namespace.as_str();
    let owned = state.objects(Kind::Application, Some(namespace));
    let owned = owned.filter(|(_, record)| !record.deleting && record.owners.contains(&set.uid)).count() as u64;
    let leaving = leaving(state, namespace, changes);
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
        objections.extend(emptied(state, &leaving));
    }
    objections
}

/// Why no Application of a set may move now, whoever has approved it.
pub(crate) fn pause(state: &State, set: &ObjectKey, changes: &[Withdrawal]) -> Option<String> {
    changes.iter().find(|change| change.body.is_some())?;
    let (name, gates) = state.pause_of(&Owner::from(set.clone()))?;
    Some(format!(
        "{} has paused its rollout: approved or not, nobody moves before `windlass rollout resume {name}`",
        gates.paused_by
    ))
}

/// The Applications that run something and leave it. What has no assignment, since its cluster is gone or its spec was never
/// valid, runs nothing that could be lost.
fn leaving(state: &State, namespace: &str, changes: &[Withdrawal]) -> BTreeMap<NamespacedName, Leaves> {
    let mut leaving = BTreeMap::new();
    for change in changes {
        let name = NamespacedName::new(namespace, change.name.as_str());
        if state.assignment(&name).is_none_or(|record| record.uid != change.uid) {
            continue;
        }
        let leaves = match change.body.as_deref().map(place) {
            None => Leaves { cluster: true, project: true },
            Some((destination, project)) => {
                let old = state.object(&ObjectKey::application(&name));
                let (was, before) = place_of(&old.map(|record| record.value()).unwrap_or_default());
                let differs = |field: &str| json::text(&was, &[field]) != json::text(&destination, &[field]);
                Leaves { cluster: differs("name") || differs("server"), project: before != project }
            }
        };
        leaving.insert(name, leaves);
    }
    leaving
}

/// Clusters and projects that would be left without any Application.
fn emptied(state: &State, leaving: &BTreeMap<NamespacedName, Leaves>) -> Vec<String> {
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
        let leaves = leaving.get(name).copied().unwrap_or(Leaves { cluster: false, project: false });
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
    clusters.chain(projects).take(OBJECTIONS_MAX).collect()
}

/// Clusters and projects that are named.
const OBJECTIONS_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_are_shares_or_numbers() {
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
