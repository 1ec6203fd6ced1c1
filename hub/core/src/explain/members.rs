//! Where one member of a Rollout stands, and why it does not move.

use windlass_protocol::{
    application,
    ids::NamespacedName,
    resource::{RolloutMember, RolloutPhase},
    status::{HealthStatus, OperationPhase},
    time::Millis,
};

use super::{Explainer, Place};
use crate::{
    state::{AssignmentRecord, MemberState, ObjectKey, OpenMember, Stage, Wait, awaits_consent, complaint},
    windows::{self, CHANGES_MAX, HORIZON, Moment},
};

impl Explainer<'_> {
    /// Where a member stands; with the reason, where it has not proven the change.
    pub(super) fn place(&self, step: usize, member: &RolloutMember) -> (Place, Wait) {
        let application = &member.application;
        let record = self.state.assignment(application).filter(|record| record.cluster == member.cluster);
        let Some(record) = record else { return (Place::Superseded, Wait::default()) };
        let look = |wait: Wait| wait.or(format!("windlass app get {application}"), "shows more");
        // One that was deleted and made again has its step yet.
        let is_ahead = step > self.rollout.step;
        let stands = self.rollout.done.get(application).filter(|stands| *stands != MemberState::Gone || !is_ahead);
        if self.state.is_overridden(self.name, member) {
            let how = self.state.standing(application, &record.uid).health();
            return (
                Place::Superseded,
                look(Wait::new(format!("a person has synced the change all the same; it is {how}"))),
            );
        }
        let is_back = self.goes_back() && stands == Some(MemberState::Proven);
        if let Some(words) = self.gates.and_then(|gates| gates.failed.get(application)) {
            let open = self.gates.and_then(|gates| gates.open.get(application)).filter(|_| self.goes_back());
            let back = match open {
                Some(_) => format!("; on its way back: {}", self.on_way(step, record, member, None).why),
                None if is_back => "; it runs again what ran before".to_owned(),
                None => String::new(),
            };
            return (Place::Failed, look(Wait::new(format!("{words}{back}"))));
        }
        if let Some(open) = self.gates.and_then(|gates| gates.open.get(application)) {
            return (Place::Progressing, self.on_way(step, record, member, Some(open)));
        }
        if let Some(commit) = self.state.unproven_commit(member).filter(|_| self.goes_back()) {
            let wait = Wait::new(format!(
                "it did not get the change, and keeps commit {commit}, which no rollout has completed"
            ));
            return (Place::Waiting, look(wait));
        }
        let keeps_it = record.released.as_ref().is_some_and(|released| released.digest == member.digest);
        match stands {
            None if keeps_it && self.rollout.phase == RolloutPhase::Aborted => {
                (Place::Progressing, look(Wait::new(format!("it keeps the change: {}", self.words(member, record)))))
            }
            Some(MemberState::Proven) if is_back => (Place::Returned, Wait::default()),
            Some(MemberState::Proven) if self.lacks_answers(application) => {
                (Place::Progressing, Wait::new("it is healthy, and a check of it has no good answer"))
            }
            Some(MemberState::Proven) => (Place::Proven, Wait::default()),
            Some(MemberState::Superseded | MemberState::Gone) => (Place::Superseded, Wait::default()),
            Some(MemberState::Manual) => {
                let wait = Wait::new("it is synced by hand").or(format!("windlass app sync {application}"), "");
                (Place::Waiting, wait)
            }
            Some(MemberState::Failed) => (Place::Failed, look(Wait::new(self.words(member, record)))),
            Some(MemberState::Unreached) => (Place::Unreachable, self.unreached(member, record, keeps_it)),
            Some(MemberState::Skipped) => {
                let why =
                    if keeps_it { self.words(member, record) } else { "it waits for the next rollout".to_owned() };
                (Place::Skipped, Wait::new(format!("a person went on without it; {why}")))
            }
            None if self.gates.is_none() => (Place::Progressing, self.on_way(step, record, member, None)),
            None => match self.unreleased(step, application) {
                Some(wait) => (Place::Waiting, wait),
                None => (Place::Superseded, Wait::default()),
            },
        }
    }

    /// What is known of a member that was left out since nobody reaches it.
    fn unreached(&self, member: &RolloutMember, record: &AssignmentRecord, keeps_it: bool) -> Wait {
        let silence = self.silence(member).unwrap_or_else(|| "its agent could not be reached".to_owned());
        let has_it = record.receipt.as_ref().is_some_and(|receipt| receipt.applied == Some(member.digest));
        let what = match (keeps_it, self.goes_back()) {
            (_, true) if self.state.may_have_change(self.rollout, member) => ": it may run the change until it is back",
            (_, true) => "",
            (true, false) if has_it => ": it has the change, and proves nothing",
            (true, false) => ": the change is released to it, and nobody knows whether it has arrived",
            (false, false) => ": it gets the change when it is back",
        };
        Wait::new(format!("{silence}{what}"))
    }

    /// Whether the Rollout has stopped, and the checks of a member prove nothing.
    fn lacks_answers(&self, application: &NamespacedName) -> bool {
        let checked = || self.state.checked.get(&(self.name.clone(), application.clone()));
        self.gates.is_some_and(|gates| gates.stage == Stage::Halted)
            && checked().is_some_and(|record| !record.is_good(self.state.meta().now))
    }

    /// Why a member has not got the change.
    fn unreleased(&self, step: usize, application: &NamespacedName) -> Option<Wait> {
        let gates = self.gates?;
        let current = self.rollout.step;
        match gates.stage {
            Stage::Succeeded | Stage::Superseded => None,
            Stage::Aborted => {
                Some(Wait::new("it did not get the change; the next commit brings it unless that reverts it"))
            }
            Stage::RolledBack | Stage::Returning | Stage::Stranded => {
                Some(Wait::new("it did not get the change, and is not to get it"))
            }
            Stage::Releasing if gates.paused_by.is_empty() && step == current => {
                let most = gates.rule(step).and_then(|rules| rules.max_update);
                Some(match most {
                    Some(0) => Wait::new("nobody but people releases it (maxUpdate: 0)")
                        .or(format!("windlass app sync {application}"), ""),
                    Some(most) => Wait::new(format!("it waits for a place: maxUpdate lets {most} go at once")),
                    None => Wait::new("it is about to be released"),
                })
            }
            Stage::Approval | Stage::Window | Stage::Releasing | Stage::Halted | Stage::Unhealthy if step > current => {
                Some(Wait::new(format!("it waits for the end of step {}", self.step_name(current))))
            }
            Stage::Approval | Stage::Window | Stage::Releasing | Stage::Halted | Stage::Unhealthy => {
                Some(self.own.clone())
            }
        }
    }

    /// Why a member that has got the change has not proven it.
    fn on_way(
        &self,
        step: usize,
        record: &AssignmentRecord,
        member: &RolloutMember,
        open: Option<&OpenMember>,
    ) -> Wait {
        let is_paused = self.gates.is_some_and(|gates| !gates.paused_by.is_empty());
        let patience = open.zip(self.rules(step)).filter(|_| !is_paused).map(|(open, rules)| {
            let meta = self.state.meta();
            let ends = open.patience_ends(rules.deadline, meta).min(open.fails_at().unwrap_or(Millis(u64::MAX)));
            format!("; it fails at {}", meta.wall.plus(ends.since(meta.now)).rfc3339())
        });
        let patience = patience.unwrap_or_default();
        if let Some(silence) = self.silence(member) {
            return Wait::new(silence).and(&self.exits);
        }
        if let Some(closed) = self.closed(&member.application) {
            let wait = Wait::new(format!("{closed}: that counts for no deadline"));
            return wait
                .or(format!("windlass proj windows list {}", self.project(&member.application)), "shows the windows");
        }
        if awaits_consent(record) {
            let wait = Wait::new(format!("{}; that counts for no deadline", self.words(member, record)));
            return wait
                .or(format!("windlass app confirm-deletion {}", member.application), "lets it go on")
                .and(&self.exits);
        }
        let released = record.released.as_ref().map(|bundle| bundle.digest);
        let receipt = record.receipt.as_ref();
        let operation = receipt.and_then(|receipt| receipt.operation.as_ref());
        let running = operation.filter(|it| Some(it.bundle) == released && it.phase != OperationPhase::Succeeded);
        let why = match (receipt, running) {
            (_, Some(operation)) if operation.message.is_empty() => format!("its sync is {}", operation.phase.as_str()),
            (_, Some(operation)) => format!("its sync is {}: {}", operation.phase.as_str(), operation.message),
            (Some(receipt), None)
                if receipt.applied == released
                    || receipt.health == HealthStatus::Healthy && !receipt.message.is_empty() =>
            {
                self.words(member, record)
            }
            _ => "its agent has not begun".to_owned(),
        };
        Wait::new(format!("{why}{patience}")).and(&self.exits)
    }

    /// What its agent says of a member.
    fn words(&self, member: &RolloutMember, record: &AssignmentRecord) -> String {
        let Some(receipt) = &record.receipt else { return "its agent has not said anything".to_owned() };
        let charged = self.gates.map(|gates| gates.charged(&member.application, receipt));
        complaint(charged.as_deref().unwrap_or(receipt), record.released.as_ref().map(|bundle| bundle.digest))
    }

    /// Why nothing is heard of a member, if that is so.
    fn silence(&self, member: &RolloutMember) -> Option<String> {
        let cluster = self.state.cluster(&member.cluster)?;
        if let Some(silence) = self.state.silent(&member.cluster) {
            return Some(format!(
                "no word from the agent of cluster {} since {}",
                cluster.name,
                silence.since.rfc3339()
            ));
        }
        self.state
            .is_unheard(&member.cluster)
            .then(|| format!("the agent of cluster {} is not connected", cluster.name))
    }

    /// What the sync windows of its project say, while they hold it.
    fn closed(&self, application: &NamespacedName) -> Option<String> {
        let object = self.state.object(&ObjectKey::application(application)).filter(|_| self.has_windows)?;
        let windows = windows::of_application(self.state, object, &application.name);
        if windows.is_empty() {
            return None;
        }
        let Moment { calendar, now } = self.moment;
        let table = windows.timetable(calendar, now, now.plus(HORIZON), CHANGES_MAX);
        table.at(now).map(|_| table.sentence(now))
    }

    fn project(&self, application: &NamespacedName) -> String {
        let object = self.state.object(&ObjectKey::application(application)).map(|object| object.value());
        application::project(&object.unwrap_or_default()).to_owned()
    }
}
