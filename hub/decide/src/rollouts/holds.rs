//! Decides which held Applications continue without a user, and explains the holds of the others.
//!
//! Invariant: an Application continues only if its agent then has nothing new to do. Parents and ApplicationSets have
//! their own rule, because no agent runs them.

use std::collections::BTreeMap;

use windlass_formats::command;
use windlass_hub_core::{
    app_of_apps,
    command::{Command, ENVELOPE_OBJECTS_MAX},
    holds::{AgentReport, Continuation, Hold, HoldCommand},
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
    status::{
        SyncStatus,
        blocker::{Blocker, Reason},
    },
    windows::{Calendar, Moment},
};
use windlass_protocol::{history::RunningApplication, rules::ClusterRules};
use windlass_rollout::{Placement, Render, SyncRules, Version};

use crate::{agents::rules::CommonRules, planner::Renders};

/// The message for an Application that was resumed without a release that the hub could send.
const UNRELEASED: &str = "the Application was resumed, but its agent gets no changes until the next rollout or sync \
                          releases a version. An agent of an earlier version does not self-heal it until then";

/// Returns the commands that record fresh targets, and that end the holds of Applications whose agents run them.
pub(super) fn commands(state: &State, renders: &Renders, calendar: &dyn Calendar) -> Vec<Command> {
    let (mut rendered, mut equal) = (Vec::new(), BTreeMap::<&str, Vec<_>>::new());
    for (key, hold) in state.holds().filter(|(key, _)| key.kind == Kind::Application) {
        let Some((object, record)) = state.object(key).zip(state.assignment(&key.name)) else { continue };
        // With an error, the render is that of the last commit that could be read.
        let render = (!object.status_flags().has_comparison_error).then(|| renders.render(&key.name, object));
        let Some(Render::Done(version)) = render else { continue };
        let digest = version.bundle.digest;
        if record.target.as_ref().is_none_or(|target| target.digest != digest) {
            continue;
        }
        rendered.extend((hold.rendered != Some(digest)).then(|| (key.name.clone(), digest)));
        let AgentReport::Runs(running) = &hold.agent else { continue };
        let held = HeldApplication { state, name: &key.name, object, record, running };
        if held.runs(&version) && held.is_at_rest() && !state.needs_deletion_confirmation(key) {
            let continuation = Continuation { object: key.clone(), uid: hold.uid.clone(), bundle: Some(digest) };
            equal.entry(record.cluster.as_str()).or_default().push((continuation, running.permissions));
        }
    }
    let mut continued = Vec::new();
    let common = (!equal.is_empty()).then(|| CommonRules::new(state));
    for (cluster, candidates) in equal {
        let moment = Moment { calendar, now: state.meta().wall };
        let document = common.as_ref().and_then(|common| common.document(state, cluster, moment).ok());
        let Some(rules) = document.and_then(|document| document.rules().ok()) else { continue };
        let permitted = candidates.into_iter().filter(|(it, own)| *own == write_permissions(&rules, it));
        continued.extend(permitted.map(|(continuation, _)| continuation));
    }
    let continued = continued.chunks(ENVELOPE_OBJECTS_MAX).map(|it| HoldCommand::Continue { objects: it.to_vec() });
    let rendered = rendered.chunks(ENVELOPE_OBJECTS_MAX).map(|it| HoldCommand::Rendered { targets: it.to_vec() });
    continued.chain(rendered).map(Command::from).collect()
}

/// Returns the digest of the rules that an Application's agent would get after its hold.
fn write_permissions(rules: &ClusterRules, held: &Continuation) -> Digest {
    let is_paused = rules.hold.as_ref().is_some_and(|hold| hold.paused.contains(&held.uid));
    rules.write_permissions(&held.object.name, &held.uid, is_paused)
}

/// A held Application whose agent has reported its release.
struct HeldApplication<'a> {
    state: &'a State,
    name: &'a NamespacedName,
    object: &'a ObjectRecord,
    record: &'a AssignmentRecord,
    running: &'a RunningApplication,
}

impl HeldApplication<'_> {
    /// Returns whether the agent has the manifests, the destination and the sync rules of a version.
    fn runs(&self, version: &Version) -> bool {
        let (own, record) = (&self.running.assignment, self.record);
        let placement = Placement {
            cluster: record.cluster.clone(),
            namespace: own.namespace.clone(),
            labels: own.policy.namespace_labels.clone(),
            annotations: own.policy.namespace_annotations.clone(),
        };
        // An agent syncs again when the hash of the sources changes. Under a policy it changes only with the manifests.
        let keeps_parameters = self.state.is_tracked(self.name)
            || own.policy.parameters == self.state.requested_parameters(self.name, record);
        record.cluster != app_of_apps::CLUSTER
            && (&own.uid, &own.tracking_name) == (&record.uid, &record.tracking_name)
            && own.released.as_ref().is_some_and(|released| released.digest == version.bundle.digest)
            && placement == version.placement
            && version.rules() == Some(&SyncRules::of(&own.policy, self.object.depends_on()))
            && own.policy.permitted == record.policy.permitted
            && keeps_parameters
    }

    /// Returns whether the agent's release is synced and its rollout has succeeded. Otherwise the end of the hold could
    /// start a sync or a prune, or count an unverified canary as good.
    fn is_at_rest(&self) -> bool {
        let own = &self.running.assignment;
        let released = own.released.as_ref().map(|bundle| bundle.digest);
        // A hold makes the last status Unknown, so any other status is a new one.
        let status = self.record.receipt.as_ref().filter(|receipt| receipt.sync != SyncStatus::Unknown);
        let is_applied = self.running.applied == released || status.is_some_and(|it| it.applied == released);
        let is_manual = own.policy.automated.is_none() && !self.state.is_tracked(self.name);
        (is_applied || is_manual) && !self.running.keeps_data
    }
}

/// Returns the blocker of an Application whose assignment is kept from its agent.
pub(crate) fn blocker(state: &State, application: &NamespacedName) -> Option<Blocker> {
    let Some(hold) = state.application_hold(application) else {
        return state.is_withheld(application).then(|| Blocker::new(Reason::Held, UNRELEASED));
    };
    let message = format!("{}. {}", state.hold_message(application)?, obstacle(state, application, hold));
    let command = command!("windlass recovery resume {}", application).to_string();
    Some(Blocker::new(Reason::Held, message).since(Some(hold.since)).ended_by(command))
}

/// Returns the reason why a held Application has not continued.
fn obstacle(state: &State, application: &NamespacedName, hold: &Hold) -> String {
    if state.has_lost_freeze(application) {
        return "Its agent has a freeze that the hub has lost: run `windlass freeze` again before you resume"
            .to_owned();
    }
    if state.needs_deletion_confirmation(&ObjectKey::application(application)) {
        return "Its deletion waits for `windlass recovery resume --confirm-deletions`".to_owned();
    }
    let record = state.assignment(application).filter(|_| state.has_fresh_target(application));
    let Some(record) = record else {
        return "A pause or an error has kept the hub from rendering its source since the hold began".to_owned();
    };
    let cluster = record.cluster.as_str();
    let reason = match &hold.agent {
        _ if cluster == app_of_apps::CLUSTER => "It resumes automatically once a sync would change nothing",
        AgentReport::Runs(running) if running.assignment.uid != hold.uid => {
            "Resuming would take over the resources of another Application with the same name"
        }
        AgentReport::Runs(_) => match hold.running_bundle() {
            Some(own) if record.target.as_ref().is_some_and(|target| target.digest == own.digest) => {
                "Its agent has the manifests in Git, but its settings differ, or a sync or rollout has not succeeded"
            }
            Some(own) => return format!("Its agent runs revision {}, whose manifests differ from Git's", own.revision),
            None => "Its agent has no revision of the Application to deploy",
        },
        AgentReport::Absent => "Its agent does not know the Application, and does not sync or self-heal it",
        AgentReport::Unknown if state.offline_site(cluster).is_some() => {
            "The site must import a new export, and then report which release it runs"
        }
        AgentReport::Unknown if state.has_no_session(cluster) => "Its agent has not connected since the hold began",
        AgentReport::Unknown => {
            "Its agent has not reported which revision it runs. If the agent is older than the hub, upgrade it"
        }
    };
    reason.to_owned()
}
