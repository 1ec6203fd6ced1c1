//! Explains the state of one Application in a Rollout, and why it is not progressing.

use windlass_formats::command;
use windlass_hub_core::{
    dependencies::Dependant,
    state::{AssignmentRecord, MemberState, ObjectKey, State, Wait, awaits_consent, failure_message},
};
use windlass_model::{
    application,
    ids::NamespacedName,
    resource::RolloutMember,
    status::{HealthStatus, OperationPhase},
    windows::{CHANGES_MAX, HORIZON, Moment},
};
use windlass_protocol::message::AssignmentReceipt;

use super::{Explainer, MemberProgress};
use crate::projects::windows;

impl Explainer<'_> {
    /// Returns the state of a member of a Rollout without gates and, unless it is verified, the reason.
    pub(super) fn place(&self, member: &RolloutMember) -> (MemberProgress, Wait) {
        let application = &member.application;
        let record = self.state.assignment(application).filter(|record| record.cluster == member.cluster);
        let Some(record) = record else { return (MemberProgress::Superseded, Wait::default()) };
        let reported = || reported_message(record, record.receipt.as_ref());
        match self.rollout.done.get(application) {
            None => (
                MemberProgress::Progressing,
                self.members.in_progress_reason(record, application, reported, "", &Wait::default()),
            ),
            Some(MemberState::Proven) => (MemberProgress::Proven, Wait::default()),
            Some(MemberState::Superseded | MemberState::Gone) => (MemberProgress::Superseded, Wait::default()),
            Some(MemberState::Manual) => {
                let wait = Wait::new("waiting for a manual sync")
                    .or(command!("windlass app sync {}", application).to_string(), "");
                (MemberProgress::Waiting, wait)
            }
            Some(MemberState::Failed) => {
                let wait =
                    Wait::new(reported()).or(command!("windlass app get {}", application).to_string(), "shows details");
                (MemberProgress::Failed, wait)
            }
            Some(MemberState::Unreached) => (MemberProgress::Unreachable, Wait::default()),
            Some(MemberState::Skipped) => (MemberProgress::Skipped, Wait::default()),
        }
    }
}

/// The explanations of an updated Application that do not depend on its Rollout.
#[derive(Clone, Copy)]
pub(crate) struct MemberExplainer<'a> {
    pub(super) state: &'a State,
    pub(crate) moment: Moment<'a>,
    /// Whether any project has sync windows. If none has, the lookup is skipped for each member.
    pub(super) has_windows: bool,
}

impl MemberExplainer<'_> {
    /// Returns why an updated member is not verified yet. `reported` returns the message of its last status report,
    /// `deadline` is a suffix that names its deadline, and `exits` has the commands that end the wait.
    pub(crate) fn in_progress_reason(
        &self,
        record: &AssignmentRecord,
        application: &NamespacedName,
        reported: impl Fn() -> String,
        deadline: &str,
        exits: &Wait,
    ) -> Wait {
        if let Some(hold) = self.state.hold_message(application) {
            return Wait::new(hold);
        }
        let is_frozen = self.state.frozen(application).is_some_and(|frozen| record.ordinal <= frozen.ordinal);
        if is_frozen && !crate::rollouts::freezes::has_started_release(record) {
            return Wait::new(self.state.freeze_message(application)).and(exits);
        }
        if let Some(block) = crate::agents::agent_upgrade::release_block(self.state, application) {
            return Wait::new(block)
                .or(command!("windlass app get {}", application).to_string(), "shows details")
                .and(exits);
        }
        if let Some(silence) = self.disconnection_message(&record.cluster) {
            return Wait::new(silence).and(exits);
        }
        if let Some(closed) = self.closed(application) {
            let wait = Wait::new(format!("{closed}; the deadline of the rollout step does not run during this time"));
            return wait.or(
                command!("windlass proj windows list {}", self.project(application)).to_string(),
                "shows the windows",
            );
        }
        if let Some(reason) = Dependant::of(self.state, application).and_then(|dependant| dependant.wait_reason()) {
            let why = format!("waiting for dependencies: {reason}; no deadline runs during this time");
            return Wait::new(why)
                .or(command!("windlass app get {}", application).to_string(), "lists the dependencies")
                .and(exits);
        }
        if awaits_consent(record) {
            let wait =
                Wait::new(format!("{}; the deadline of the rollout step does not run during this time", reported()));
            return wait
                .or(command!("windlass app confirm-deletion {}", application).to_string(), "confirms the pruning")
                .and(exits);
        }
        let released = record.released.as_ref().map(|bundle| bundle.digest);
        let receipt = record.receipt.as_ref();
        let operation = receipt.and_then(|receipt| receipt.operation.as_ref());
        let running = operation.filter(|it| Some(it.bundle) == released && it.phase != OperationPhase::Succeeded);
        if running.is_none()
            && let Some(block) = crate::projects::verification::release_block(self.state, application)
        {
            return Wait::new(format!("{block}{deadline}")).and(exits);
        }
        let why = match (receipt, running) {
            (_, Some(operation)) if operation.message.is_empty() => format!("its sync is {}", operation.phase.as_str()),
            (_, Some(operation)) => format!("its sync is {}: {}", operation.phase.as_str(), operation.message),
            (Some(receipt), None)
                if receipt.applied == released
                    || (receipt.health == HealthStatus::Healthy && !receipt.message.is_empty()) =>
            {
                reported()
            }
            _ => "the cluster's agent has not started the sync".to_owned(),
        };
        Wait::new(format!("{why}{deadline}")).and(exits)
    }

    /// Returns a message if a member's cluster is disconnected or has a local hold.
    pub(crate) fn disconnection_message(&self, uid: &str) -> Option<String> {
        let cluster = self.state.cluster(uid)?;
        if self.state.offline_site(uid).is_some() {
            let hold = self.state.local_hold(uid).map(|hold| format!("; {}", hold.message())).unwrap_or_default();
            return Some(format!(
                "cluster {} is air-gapped, and no report has confirmed the change{hold}",
                cluster.name
            ));
        }
        if let Some(silence) = self.state.silent(uid) {
            return Some(format!(
                "no word from the agent of cluster {} since {}",
                cluster.name,
                silence.since.rfc3339()
            ));
        }
        if let Some(hold) = self.state.local_hold(uid) {
            return Some(format!("cluster {}: {}", cluster.name, hold.message()));
        }
        if let Some(absence) = self.state.between_connections(uid) {
            return Some(absence.message(&cluster.name));
        }
        self.state.has_no_session(uid).then(|| format!("the agent of cluster {} is not connected", cluster.name))
    }

    /// Returns a message if the sync windows of an Application's project currently block its sync.
    fn closed(&self, application: &NamespacedName) -> Option<String> {
        let object = self.state.object(&ObjectKey::application(application)).filter(|_| self.has_windows)?;
        let windows = windows::of_application(self.state, object, &application.name);
        if windows.is_empty() {
            return None;
        }
        let Moment { calendar, now } = self.moment;
        let table = windows.timetable(calendar, now, now.plus(HORIZON), CHANGES_MAX);
        table.at(now).map(|_| table.blocked_message(now))
    }

    fn project(&self, application: &NamespacedName) -> String {
        let object = self.state.object(&ObjectKey::application(application)).map(|object| object.value());
        application::project(&object.unwrap_or_default()).to_owned()
    }
}

/// Returns the sync or health message from a status report about an assignment.
pub(crate) fn reported_message(record: &AssignmentRecord, receipt: Option<&AssignmentReceipt>) -> String {
    let Some(receipt) = receipt else {
        return "the cluster's agent has not reported the Application's status yet".to_owned();
    };
    failure_message(receipt, record.released.as_ref().map(|bundle| bundle.digest))
}
