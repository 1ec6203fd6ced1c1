//! The random actions of users, as the API requests that a client would send.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::{Value, json};
use windlass_decide::change_plan::ActionRequest;
use windlass_formats::json;
use windlass_model::resource::{
    APPROVE_PRUNE_OPTION, APPROVED_ANNOTATION, DECISION_ANNOTATION, DELETION_APPROVED_ANNOTATION, OVERRIDE_OPTION,
    UNDELETE_HOLD_ANNOTATION, WITHHELD_ANNOTATION,
};
use windlass_test_support::Random;

use super::{
    fleet::{CLUSTERS, OWN, PROBE, SETS, STANDALONE, UntidyFleet, delete, items, name_of, patch, post, sync},
    repository::{CHILDREN, GATED},
};
use crate::plan::ARGO;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ActionKind {
    Sync,
    SelectiveSync,
    ForcedSync,
    OverridingSync,
    BulkSync,
    Rollback,
    ConfirmDeletion,
    Delete,
    BulkDelete,
    DeleteSet,
    Create,
    Decision,
    ApproveSet,
    Undelete,
    Relabel,
    EditApplication,
    EditSet,
    Freeze,
    Unfreeze,
}

/// Each kind with its weight. A kind that the fleet rarely allows has a large one.
const WEIGHTS: [(ActionKind, usize); 19] = [
    (ActionKind::Sync, 14),
    (ActionKind::SelectiveSync, 4),
    (ActionKind::ForcedSync, 3),
    (ActionKind::OverridingSync, 5),
    (ActionKind::BulkSync, 4),
    (ActionKind::Rollback, 8),
    (ActionKind::ConfirmDeletion, 20),
    (ActionKind::Delete, 4),
    (ActionKind::BulkDelete, 1),
    (ActionKind::DeleteSet, 1),
    (ActionKind::Create, 20),
    (ActionKind::Decision, 14),
    (ActionKind::ApproveSet, 10),
    (ActionKind::Undelete, 5),
    (ActionKind::Relabel, 8),
    (ActionKind::EditApplication, 4),
    (ActionKind::EditSet, 4),
    (ActionKind::Freeze, 3),
    (ActionKind::Unfreeze, 12),
];

impl ActionKind {
    /// Returns the kinds that can change an Application or a resource.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        WEIGHTS.into_iter().map(|(kind, _)| kind).filter(|kind| *kind != Self::Freeze)
    }
}

/// Returns a random action that the fleet's state allows a user to try.
pub(super) async fn choose(fleet: &UntidyFleet, random: &mut Random) -> Result<(ActionKind, Vec<ActionRequest>)> {
    let mut applications = fleet.list(&format!("{ARGO}/applications")).await?;
    applications.retain(|it| name_of(it) != PROBE);
    let sets = fleet.list(&format!("{ARGO}/applicationsets")).await?;
    let mut user = User { fleet, random, applications: &applications, sets: &sets };
    let kinds = Vec::from_iter(WEIGHTS.into_iter().flat_map(|(kind, weight)| std::iter::repeat_n(kind, weight)));
    loop {
        let kind = *user.random.pick(&kinds);
        let requests = user.requests(kind).await?;
        if !requests.is_empty() {
            return Ok((kind, requests));
        }
    }
}

struct User<'a> {
    fleet: &'a UntidyFleet,
    random: &'a mut Random,
    applications: &'a [Value],
    sets: &'a [Value],
}

impl<'a> User<'a> {
    async fn requests(&mut self, kind: ActionKind) -> Result<Vec<ActionRequest>> {
        let request = match kind {
            ActionKind::Sync | ActionKind::SelectiveSync | ActionKind::ForcedSync | ActionKind::OverridingSync => {
                self.sync(kind)
            }
            ActionKind::BulkSync => return Ok((0..4).filter_map(|_| self.sync(ActionKind::Sync)).collect()),
            ActionKind::BulkDelete => {
                // The second deletion of an Application would race with the end of the first.
                let mut seen = BTreeSet::new();
                let is_new = |it: &ActionRequest| seen.insert(it.path.split('?').next().map(str::to_owned));
                return Ok((0..3).filter_map(|_| self.delete()).filter(is_new).collect());
            }
            ActionKind::Rollback => self.rollback(),
            ActionKind::ConfirmDeletion => self.confirm_deletion(),
            ActionKind::Delete => self.delete(),
            ActionKind::DeleteSet => self.random.try_pick(self.sets).map(|set| delete(set_path(set))),
            ActionKind::Create => {
                let exists = |name: &str| self.applications.iter().chain(self.sets).any(|it| name_of(it) == name);
                let missing = Vec::from_iter(STANDALONE.into_iter().chain(SETS).filter(|name| !exists(name)));
                self.random.try_pick(&missing).map(|name| self.fleet.creation(name))
            }
            ActionKind::Decision => self.decide().await?,
            ActionKind::ApproveSet => self.sets.iter().find_map(|set| {
                let withheld = json::at(set, &["metadata", "annotations", WITHHELD_ANNOTATION])?;
                Some(annotate(set_path(set), APPROVED_ANNOTATION, withheld))
            }),
            ActionKind::Undelete => self.undelete().await?,
            ActionKind::Relabel => Some(self.relabel().await?),
            ActionKind::EditApplication => self.edit_application(),
            ActionKind::EditSet => self.edit_set(),
            ActionKind::Freeze | ActionKind::Unfreeze => self.freeze(kind).await?,
        };
        Ok(Vec::from_iter(request))
    }

    /// Picks an Application. Most choices are among those that `is_preferred` accepts.
    fn application(&mut self, is_preferred: impl Fn(&Value) -> bool) -> Option<&'a Value> {
        let is_any = self.random.chance(15);
        let candidates = Vec::from_iter(self.applications.iter().filter(|it| is_any || is_preferred(it)));
        self.random.try_pick(&candidates).copied()
    }

    fn sync(&mut self, kind: ActionKind) -> Option<ActionRequest> {
        let application = self.application(|it| match kind {
            ActionKind::OverridingSync => has_blocker(it, &["Quarantined", "Frozen", "RolloutDecision", "LargePrune"]),
            _ => it["status"]["sync"]["status"] == "OutOfSync",
        })?;
        let mut body = json!({"prune": self.random.chance(70)});
        match kind {
            ActionKind::SelectiveSync => {
                let chosen = items(&application["status"]["resources"]).iter().filter(|_| self.random.chance(50));
                let key = |it: &Value| json!({"group": json::text(it, &["group"]), "kind": it["kind"], "namespace": it["namespace"], "name": it["name"]});
                body["resources"] = chosen.map(key).collect();
                if self.random.chance(30) {
                    body["syncOptions"] = json!({"items": [APPROVE_PRUNE_OPTION]});
                }
            }
            ActionKind::ForcedSync => {
                body["strategy"] = json!({"hook": {"force": self.random.chance(70)}});
                if self.random.chance(70) {
                    body["syncOptions"] = json!({"items": ["Replace=true"]});
                }
            }
            ActionKind::OverridingSync => {
                let is_large = has_blocker(application, &["LargePrune"]);
                body["syncOptions"] = json!({"items": [if is_large { APPROVE_PRUNE_OPTION } else { OVERRIDE_OPTION }]});
            }
            _ => body["dryRun"] = json!(self.random.chance(5)),
        }
        Some(sync(name_of(application), body))
    }

    fn rollback(&mut self) -> Option<ActionRequest> {
        let application = self.application(|it| items(&it["status"]["history"]).len() > 1)?;
        let entry = self.random.try_pick(items(&application["status"]["history"]))?;
        let mut body = json!({"id": entry["id"], "terminateOperation": self.random.chance(50)});
        body[if self.random.chance(60) { "prune" } else { "keepResources" }] = json!(self.random.chance(70));
        Some(post(format!("/api/v1/applications/{}/rollback", name_of(application)), body))
    }

    fn confirm_deletion(&mut self) -> Option<ActionRequest> {
        let name = name_of(self.applications.iter().find(|it| has_blocker(it, &["Confirmation"]))?);
        if self.random.chance(25) {
            return Some(delete(format!("/api/v1/applications/{name}/operation")));
        }
        let now = json!(windlass_transport::clock::system_time().rfc3339());
        Some(annotate(format!("{ARGO}/applications/{name}"), DELETION_APPROVED_ANNOTATION, &now))
    }

    fn delete(&mut self) -> Option<ActionRequest> {
        let name = name_of(self.random.try_pick(self.applications)?);
        // The ApplicationSet would create the Application again, and only the cluster knows the resources that it finds.
        let cascades = self.random.chance(70) || SETS.iter().any(|set| name.starts_with(set));
        Some(delete(format!("/api/v1/applications/{name}?cascade={cascades}")))
    }

    async fn decide(&mut self) -> Result<Option<ActionRequest>> {
        let mut rollouts = self.fleet.list(&format!("{OWN}/namespaces/argocd/rollouts")).await?;
        rollouts.retain(|it| it["spec"]["owner"]["name"] == GATED);
        rollouts.sort_by_key(|it| std::cmp::Reverse(it["status"]["number"].as_u64()));
        let paused = rollouts.iter().filter(|it| it["status"].get("pausedBy").is_some());
        let mut choices = Vec::new();
        for rollout in rollouts.iter().take(2).chain(paused) {
            let path = format!("{OWN}/namespaces/argocd/rollouts/{}", name_of(rollout));
            for decision in items(&self.fleet.get(&format!("{path}/explanation")).await?["status"]["decisions"]) {
                let weight = if matches!(decision.as_str(), Some("approve" | "resume" | "retry")) { 6 } else { 1 };
                choices.extend(std::iter::repeat_n(annotate(path.clone(), DECISION_ANNOTATION, decision), weight));
            }
        }
        Ok(self.random.try_pick(&choices).cloned())
    }

    async fn undelete(&mut self) -> Result<Option<ActionRequest>> {
        let deleted = self.applications.iter().filter(|it| it["metadata"].get("deletionTimestamp").is_some());
        let cancel = |it| post(format!("{ARGO}/applications/{}/undelete", name_of(it)), Value::Null);
        let mut choices = Vec::from_iter(deleted.map(cancel));
        for path in self.sets.iter().map(|set| set_path(set) + "/undelete") {
            let deleted = self.fleet.list(&path).await?;
            let undeletable = deleted.iter().filter(|it| it["state"] != "Replaced");
            choices.extend(undeletable.map(|it| post(path.clone(), json!({"applications": [it["application"]]}))));
        }
        Ok(self.random.try_pick(&choices).cloned())
    }

    async fn relabel(&mut self) -> Result<ActionRequest> {
        let (path, label) = (format!("{OWN}/clusters/{}", self.random.pick(&CLUSTERS)), *self.random.pick(&SETS));
        let is_on = self.fleet.get(&path).await?["metadata"]["labels"][label] == "on";
        let value = if is_on && self.random.chance(60) { "off" } else { "on" };
        Ok(patch(path, json!({"metadata": {"labels": {label: value}}})))
    }

    fn edit_application(&mut self) -> Option<ActionRequest> {
        let name = *self.random.pick(&["manual", "auto", "lazy", CHILDREN]);
        let spec = match self.random.below(4) {
            0 if name != CHILDREN => json!({"source": {"path": *self.random.pick(&[name, "blog-next"])}}),
            0 | 1 => json!({"syncPolicy": {"automated": null}}),
            _ => json!({"syncPolicy": {"automated": {"prune": self.random.chance(60)}}}),
        };
        let exists = self.applications.iter().any(|it| name_of(it) == name);
        exists.then(|| patch(format!("{ARGO}/applications/{name}"), json!({"spec": spec})))
    }

    fn edit_set(&mut self) -> Option<ActionRequest> {
        let set = self.random.try_pick(self.sets)?;
        let spec = match self.random.below(4) {
            0 => {
                let hold = json!(*self.random.pick(&["0", "0", "1h"]));
                return Some(annotate(set_path(set), UNDELETE_HOLD_ANNOTATION, &hold));
            }
            1 => {
                let mut labels = json!({name_of(set): "on"});
                if self.random.chance(40) {
                    labels["stage"] = json!("production");
                }
                json!({"generators": [{"clusters": {"selector": {"matchLabels": labels}}}]})
            }
            2 if name_of(set) != GATED => {
                json!({"template": {"spec": {"source": {"path": *self.random.pick(&["blog", "blog-next"])}}}})
            }
            _ => json!({"template": {"spec": {"syncPolicy": {"automated": {"prune": self.random.chance(60)}}}}}),
        };
        Some(patch(set_path(set), json!({"spec": spec})))
    }

    async fn freeze(&mut self, kind: ActionKind) -> Result<Option<ActionRequest>> {
        let path = format!("{OWN}/freezes");
        Ok(match (kind, self.fleet.list(&path).await?.first()) {
            (ActionKind::Unfreeze, Some(freeze)) => Some(delete(format!("{path}/{}", json::text(freeze, &["id"])))),
            (ActionKind::Freeze, None) => {
                let selector =
                    format!("team notin ({PROBE}, {})", self.random.pick(&["manual", "auto", "blog", GATED]));
                Some(post(path, json!({"reason": "sale", "selector": selector})))
            }
            _ => None,
        })
    }
}

pub(super) fn has_blocker(application: &Value, reasons: &[&str]) -> bool {
    items(&application["status"]["blockers"]).iter().any(|it| reasons.contains(&json::text(it, &["reason"])))
}

fn set_path(set: &Value) -> String {
    format!("{ARGO}/applicationsets/{}", name_of(set))
}

pub(super) fn annotate(path: String, name: &str, value: &Value) -> ActionRequest {
    patch(path, json!({"metadata": {"annotations": {name: value}}}))
}
