//! Explains the state of one Application in a Rollout, and why it is not progressing.

use windlass_formats::time::Millis;
use windlass_hub_core::{
    legacy::{OpenMember, Stage},
    state::{AssignmentRecord, MemberState, Wait},
};
use windlass_model::{
    ids::NamespacedName,
    resource::{RolloutMember, RolloutPhase},
};

use super::GatedExplainer;
use crate::status::explain::{MemberProgress, reported_message};

impl GatedExplainer<'_> {
    /// Returns the state of a member and, unless it is verified, the reason.
    pub(super) fn place(&self, step: usize, member: &RolloutMember) -> (MemberProgress, Wait) {
        let application = &member.application;
        let record = self.state.assignment(application).filter(|record| record.cluster == member.cluster);
        let Some(record) = record else { return (MemberProgress::Superseded, Wait::default()) };
        let look = |wait: Wait| wait.or(format!("windlass app get {application}"), "shows details");
        // An Application that was deleted and recreated is still updated if its step has not started.
        let is_ahead = step > self.rollout.step;
        let stands = self.rollout.done.get(application).filter(|stands| *stands != MemberState::Gone || !is_ahead);
        if self.state.is_overridden(self.name, member) {
            let how = self.state.status_inputs(application, &record.uid).health();
            return (
                MemberProgress::Superseded,
                look(Wait::new(format!("a user has manually synced the change anyway; the Application is {how}"))),
            );
        }
        let is_back = self.goes_back() && stands == Some(MemberState::Proven);
        if let Some(words) = self.gates.and_then(|gates| gates.failed.get(application)) {
            let open = self.gates.and_then(|gates| gates.open.get(application)).filter(|_| self.goes_back());
            let back = match open {
                Some(_) => format!("; rolling back: {}", self.in_progress_reason(step, record, member, None).why),
                None if is_back => "; rolled back to the previous revision".to_owned(),
                None => String::new(),
            };
            return (MemberProgress::Failed, look(Wait::new(format!("{words}{back}"))));
        }
        if let Some(open) = self.gates.and_then(|gates| gates.open.get(application)) {
            return (MemberProgress::Progressing, self.in_progress_reason(step, record, member, Some(open)));
        }
        if let Some(commit) = self.state.unproven_commit(member).filter(|_| self.goes_back()) {
            let wait = Wait::new(format!("not updated; it keeps commit {commit}, whose rollout never completed"));
            return (MemberProgress::Waiting, look(wait));
        }
        let keeps_it = record.released.as_ref().is_some_and(|released| released.digest == member.digest);
        match stands {
            None if keeps_it && self.rollout.phase == RolloutPhase::Aborted => (
                MemberProgress::Progressing,
                look(Wait::new(format!("keeps the change after the abort: {}", self.reported_message(member, record)))),
            ),
            Some(MemberState::Proven) if is_back => (MemberProgress::Returned, Wait::default()),
            Some(MemberState::Proven) if self.lacks_answers(application) => {
                (MemberProgress::Progressing, Wait::new("healthy, but one of its checks has no passing result"))
            }
            Some(MemberState::Proven) => (MemberProgress::Proven, Wait::default()),
            Some(MemberState::Superseded | MemberState::Gone) => (MemberProgress::Superseded, Wait::default()),
            Some(MemberState::Manual) => {
                let wait = Wait::new("waiting for a manual sync").or(format!("windlass app sync {application}"), "");
                (MemberProgress::Waiting, wait)
            }
            Some(MemberState::Failed) => {
                (MemberProgress::Failed, look(Wait::new(self.reported_message(member, record))))
            }
            Some(MemberState::Unreached) => (MemberProgress::Unreachable, self.unreached(member, record, keeps_it)),
            Some(MemberState::Skipped) => {
                let why = if keeps_it {
                    self.reported_message(member, record)
                } else {
                    "the Application will be updated by the next rollout".to_owned()
                };
                (MemberProgress::Skipped, Wait::new(format!("skipped by a user; {why}")))
            }
            None if self.gates.is_none() => {
                (MemberProgress::Progressing, self.in_progress_reason(step, record, member, None))
            }
            None => match self.unreleased(step, application) {
                Some(wait) => (MemberProgress::Waiting, wait),
                None => (MemberProgress::Superseded, Wait::default()),
            },
        }
    }

    /// Returns the message for a member that was skipped because its cluster is unreachable.
    fn unreached(&self, member: &RolloutMember, record: &AssignmentRecord, keeps_it: bool) -> Wait {
        let silence = self
            .common
            .members
            .disconnection_message(&member.cluster)
            .unwrap_or_else(|| "the cluster's agent could not be reached".to_owned());
        let has_it = record.receipt.as_ref().is_some_and(|receipt| receipt.applied == Some(member.digest));
        let what = match (keeps_it, self.goes_back()) {
            (_, true) if self.state.may_have_change(self.rollout, member) => {
                ": the Application may still run the change until the cluster reconnects"
            }
            (_, true) => "",
            (true, false) if has_it => ": the Application has the change, but its health cannot be verified",
            (true, false) => ": the Application was updated, but it is unknown whether the agent received the change",
            (false, false) => ": the Application gets the change when the cluster reconnects",
        };
        Wait::new(format!("{silence}{what}"))
    }

    /// Returns whether the Rollout has halted and a member has a check without a passing result.
    fn lacks_answers(&self, application: &NamespacedName) -> bool {
        let checked = || self.state.checked(self.name, application);
        self.gates.is_some_and(|gates| gates.stage == Stage::Halted)
            && checked().is_some_and(|record| !record.is_good(self.state.meta().now))
    }

    /// Returns why a member has not been updated, or `None` if this Rollout has succeeded or was superseded.
    fn unreleased(&self, step: usize, application: &NamespacedName) -> Option<Wait> {
        let gates = self.gates?;
        let current = self.rollout.step;
        match gates.stage {
            Stage::Succeeded | Stage::Superseded => None,
            Stage::Aborted => Some(Wait::new(
                "not updated, because the rollout was aborted; the next commit that changes the Application's \
                 manifests also deploys this change, unless that commit reverts it",
            )),
            Stage::RolledBack | Stage::Returning | Stage::Stranded => {
                Some(Wait::new("not updated, because the rollout was rolled back"))
            }
            Stage::Releasing if gates.paused_by.is_empty() && step == current => {
                let most = gates.rule(step).and_then(|rules| rules.max_update);
                Some(match most {
                    Some(0) => Wait::new("waiting for a manual sync (maxUpdate: 0)")
                        .or(format!("windlass app sync {application}"), ""),
                    Some(most) => Wait::new(format!("queued, because maxUpdate limits concurrent updates to {most}")),
                    None => Wait::new("about to be updated"),
                })
            }
            Stage::Approval | Stage::Window | Stage::Releasing | Stage::Halted | Stage::Unhealthy if step > current => {
                Some(Wait::new(format!("waiting for step {} to complete", self.step_name(current))))
            }
            Stage::Approval | Stage::Window | Stage::Releasing | Stage::Halted | Stage::Unhealthy => {
                Some(self.own.clone())
            }
        }
    }

    /// Returns why an updated member is not verified yet.
    fn in_progress_reason(
        &self,
        step: usize,
        record: &AssignmentRecord,
        member: &RolloutMember,
        open: Option<&OpenMember>,
    ) -> Wait {
        let is_paused = self.gates.is_some_and(|gates| !gates.paused_by.is_empty());
        let patience = open.zip(self.rules(step)).filter(|_| !is_paused).map(|(open, rules)| {
            let meta = self.state.meta();
            let ends = open.deadline_at(rules.deadline, meta).min(open.fails_at().unwrap_or(Millis(u64::MAX)));
            format!("; it fails at {} unless it is healthy by then", meta.wall.plus(ends.since(meta.now)).rfc3339())
        });
        let patience = patience.unwrap_or_default();
        self.common.members.in_progress_reason(
            record,
            &member.application,
            || self.reported_message(member, record),
            &patience,
            &self.exits,
        )
    }

    /// Returns the sync or health message from a member's last status report.
    fn reported_message(&self, member: &RolloutMember, record: &AssignmentRecord) -> String {
        let receipt = record.receipt.as_ref();
        let charged =
            self.gates.zip(receipt).map(|(gates, it)| gates.without_preexisting_failures(&member.application, it));
        reported_message(record, charged.as_deref().or(receipt))
    }
}
