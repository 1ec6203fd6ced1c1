//! Applies the generator runs of ApplicationSets to a rehearsal.

use serde_json::Value;
use windlass_generate::GeneratorRun;
use windlass_hub_core::ObjectKey;
use windlass_model::{
    ids::NamespacedName,
    manifest,
    resource::{ApplicationSetSpec, Kind, WITHHELD_ANNOTATION},
};

use super::{Branch, BranchState, Rehearsal, gate_delay};
use crate::{
    change_plan::{
        Finding, ProblemType, SearchedRemovals,
        draft::{
            commands::{Generation, SetDelay},
            set_error,
        },
        living,
    },
    planner::removal_gate::{Dependents, RemovalGate},
    rollouts::Delay,
};

impl Rehearsal {
    /// Applies an authorized run of an ApplicationSet's generators to one branch. Apply that of the baseline first. If it
    /// returns deletions, add their receiver to `receivers`, and call it again.
    pub fn store_generated(
        &mut self,
        (branch, key): (Branch, &ObjectKey),
        (spec, run): (&ApplicationSetSpec, &GeneratorRun),
        receivers: &SearchedRemovals,
    ) -> Option<Vec<ObjectKey>> {
        let BranchState { draft, waiting, .. } =
            if branch == Branch::Acted { &mut self.acted } else { &mut self.baseline };
        let (dropped, delayed, stored) = match draft.store_generated(key, spec, run, receivers) {
            Ok(Generation::Unsearched(removed)) => return Some(removed),
            Ok(Generation::Stored { dropped, delayed }) => (dropped, delayed, Ok(())),
            Err(rejection) => (std::collections::BTreeSet::new(), None, Err(rejection)),
        };
        let set = draft.state().object(key).map(|set| set.value()).unwrap_or_default();
        let gate = RemovalGate::new(draft.state());
        for dropped in dropped.iter().map(ObjectKey::application) {
            let delay = match (gate.obstacle(&dropped, Dependents::Deleted), delayed) {
                (Some(obstacle), _) => gate_delay(draft.state(), &obstacle),
                (None, Some(SetDelay::Receiver)) => {
                    Delay::automatic("the manifests of another Application, to which its resources may have moved")
                }
                (None, Some(SetDelay::AllChanges)) => Delay::manual(
                    "an approval of the ApplicationSet's changes, whose forecast shows the resources that move instead",
                ),
                (None, None) => Delay::manual("an approval of the ApplicationSet's deletions"),
            };
            let deleted = gate.deleted_with(&dropped, Dependents::Deleted, |_| false).into_iter();
            waiting.extend(deleted.filter(|key| key.kind == Kind::Application).map(|key| (key.name, delay.clone())));
        }
        if branch == Branch::Acted {
            self.touched.extend(self.acted.waiting.keys().cloned());
            self.note_returning(key, run);
            self.report_set(key, &set, run);
            self.note_rejection(key, stored);
        }
        None
    }

    fn note_returning(&mut self, set: &ObjectKey, run: &GeneratorRun) {
        let names = run.result.iter().flatten().map(|one| &one.name).chain(run.unchanged.values());
        for name in names.map(|name| NamespacedName::new(set.name.namespace.as_str(), name.as_str())) {
            let key = ObjectKey::application(&name);
            let Some(old) = self.live.object(&key) else { continue };
            if living(self.state(Branch::Acted), &key).is_none_or(|record| record.uid != old.uid) {
                self.returning.insert(name);
            }
        }
    }

    /// Adds the problems of an ApplicationSet that it lacks in the baseline.
    fn report_set(&mut self, key: &ObjectKey, set: &Value, run: &GeneratorRun) {
        if self.written.contains(key) {
            run.notes().into_iter().for_each(|note| self.add_finding(key, Finding::new(ProblemType::Warning, note)));
        }
        let Some(message) = set_error(set) else { return };
        let before = self.state(Branch::Baseline).object(key).map(|set| set.value()).unwrap_or_default();
        let is_known = set_error(&before) == Some(message);
        let is_withheld = manifest::annotation(set, WITHHELD_ANNOTATION).is_some_and(|it| !it.is_empty());
        let finding = match (run.result.is_err(), is_known) {
            // The requests take effect once the generators work again.
            (true, true) => Finding::not_planned(format!("its generators fail, so the effect is unknown: {message}")),
            (false, true) if self.written.contains(key) => Finding::new(ProblemType::Existing, message),
            (false, true) => return,
            (false, false) if is_withheld => Finding::new(ProblemType::ApprovalRequired, message),
            (_, false) => Finding::new(ProblemType::Error, message),
        };
        self.add_finding(key, finding);
    }
}
