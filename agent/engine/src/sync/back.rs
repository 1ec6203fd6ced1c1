//! The way back of a rollout: what is kept so that there is one, and what it undoes beyond applying the bundle of before.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_protocol::{
    ids::Digest, json, manifest::ResourceKey, message::BundleRef, resource::BY_STEP_OPTION, time::Millis,
};

use super::{
    Reconciler,
    plan::{Task, TaskWork},
    world::Known,
};
use crate::{
    hook,
    neighbours::may_hold_data,
    packed::Packed,
    pair::Owner,
    prune, quantity,
    resume::{Cause, Undo},
};

/// Between the word that there is no way back and the pruning of what was kept for it: an assignment that wants it again comes after that
/// word.
const GRACE: Millis = Millis(30_000);
/// Of a claim.
const SIZE: &[&str] = &["spec", "resources", "requests", "storage"];

impl Reconciler {
    /// Whether an object that is not desired stays unless somebody says otherwise, because data may go with it: a rollout can still go
    /// back, or the newest commit has it.
    pub(super) fn is_spared(&self, key: &ResourceKey) -> bool {
        let target = digest(self.assignment.target.as_ref());
        let newest = target.and_then(|target| self.comparisons.get(&target));
        let is_of_newest = target != digest(self.assignment.released.as_ref())
            && may_hold_data(key)
            && newest.is_none_or(|newest| newest.desires(key));
        let has_grace = self.record.spared.contains(key) && !self.is_grace_over();
        is_of_newest || has_grace || self.is_undecided() && self.holds_data(key)
    }

    pub(super) fn is_grace_over(&self) -> bool {
        self.spared_until.is_some_and(|until| until <= self.seen_at)
    }

    /// Whether a rollout can go back, or went back from something that Git has not taken back.
    fn is_undecided(&self) -> bool {
        let newest = [self.assignment.target.as_ref(), self.assignment.released.as_ref()];
        self.rules.way_back.is_some() && newest.into_iter().any(|bundle| digest(bundle) != self.rules.way_back)
    }

    fn holds_data(&self, key: &ResourceKey) -> bool {
        may_hold_data(key) || self.world.get(key).is_some_and(|live| live.facts.deletes_claims)
    }

    /// Remembers what is kept for the way back, so that it goes later also without `selfHeal`.
    pub(super) fn note_way_back(&mut self, now: Millis) {
        let way_back = self.rules.way_back;
        self.record_changed |= self.record.undo.take_if(|undo| Some(undo.to) != way_back).is_some();
        self.note_adopted();
        if self.is_undecided() {
            self.spared_until = None;
            let prunes = self.assignment.policy.automated.is_some_and(|automated| automated.prune);
            let released = digest(self.assignment.released.as_ref()).filter(|_| prunes && self.operation.is_none());
            let Some(comparison) = released.and_then(|released| self.comparisons.get(&released)) else { return };
            let orphans = self.world.orphans(comparison).map(|(key, _)| key);
            let new: Vec<ResourceKey> =
                orphans.filter(|key| self.holds_data(key) && !self.record.spared.contains(*key)).cloned().collect();
            self.record_changed |= !new.is_empty();
            self.record.spared.extend(new);
        } else if !self.record.spared.is_empty() {
            let until = *self.spared_until.get_or_insert_with(|| now.plus(GRACE));
            if now < until {
                self.wake(until);
            }
        }
    }

    /// With the next proven bundle it is ours for good, and what was given back needs no note.
    fn note_adopted(&mut self) {
        let good = digest(self.assignment.last_good.as_ref());
        let is_proven =
            good.is_some() && good != self.record.adopted_after && good == digest(self.record.applied.as_ref());
        let is_given_back =
            |key: &ResourceKey| self.record.running.is_none() && !self.world.inventory().contains_key(key);
        let is_over = |key: &&ResourceKey| is_proven || is_given_back(key);
        for key in self.record.adopted.iter().filter(is_over).cloned().collect::<Vec<_>>() {
            self.record_changed |= self.record.adopted.remove(&key);
        }
    }

    /// Prunes what was kept for a way back that there is no more.
    pub(super) fn prune_spared(&mut self, prunable: &BTreeSet<ResourceKey>, released: &BundleRef, now: Millis) {
        let keys: Vec<ResourceKey> = std::mem::take(&mut self.record.spared).intersection(prunable).cloned().collect();
        (self.spared_until, self.record_changed) = (None, true);
        if !keys.is_empty() {
            self.begin(Cause::Heal(keys), released.clone(), now);
        }
    }

    /// Notes what an attempt on an unproven bundle is about to bring.
    pub(super) fn note_undo(&mut self, bundle: Digest, tasks: &[Task]) {
        let Some(to) = self.rules.way_back.filter(|to| *to != bundle) else { return };
        let undo = self.record.undo.get_or_insert_with(|| Undo { to, created: BTreeSet::new(), has_hooks: false });
        for task in tasks {
            match &task.work {
                TaskWork::Apply { .. } if matches!(self.world.find(&task.key), Known::Absent) => {
                    self.record_changed |= undo.created.insert(task.key.clone());
                }
                TaskWork::Apply { .. } if self.world.get(&task.key).is_some_and(|live| live.owner != Owner::Ours) => {
                    self.record.adopted_after = Some(to);
                    self.record_changed |= self.record.adopted.insert(task.key.clone());
                }
                TaskWork::Hook { manifest, .. } if hook::is_passive(manifest) => {
                    self.record_changed |= !std::mem::replace(&mut undo.has_hooks, true);
                }
                TaskWork::Apply { .. } | TaskWork::Hook { .. } | TaskWork::Namespace(_) | TaskWork::Prune => {}
            }
        }
    }

    /// Whether the way back to a bundle deletes an object that it does not have, also without `prune`.
    pub(super) fn undoes(&self, bundle: Digest, key: &ResourceKey) -> bool {
        let is_free = |live: &Packed| prune::verdict(live, &self.sync_options()) == prune::Verdict::Allowed;
        self.record.undo.as_ref().is_some_and(|undo| undo.to == bundle && undo.created.contains(key))
            && !self.holds_data(key)
            && self.world.object(key).is_some_and(is_free)
    }

    /// Whether the way back to a bundle has something to do that no comparison shows.
    pub(super) fn has_to_undo(&self, bundle: Digest) -> bool {
        let undo = self.record.undo.as_ref().filter(|undo| undo.to == bundle);
        let is_left = |key: &ResourceKey| self.comparisons.get(&bundle).is_some_and(|bundle| !bundle.desires(key));
        undo.is_some_and(|undo| undo.has_hooks || undo.created.iter().any(|key| self.undoes(bundle, key)))
            || self.record.adopted.iter().any(is_left)
    }

    /// Whether the running operation brings back what ran before a rollout.
    pub(super) fn is_on_way_back(&self) -> bool {
        self.record.running.as_ref().is_some_and(|running| Some(running.bundle.digest) == self.rules.way_back)
    }

    /// A claim cannot shrink: on a way back it keeps its size, or its refusal would hold everything else.
    pub(super) fn keep_size(&self, key: &ResourceKey, object: &mut Value, live: &Value) {
        let bundle = digest(self.record.running.as_ref().map(|running| &running.bundle));
        let goes_back = bundle == self.rules.way_back || bundle != digest(self.assignment.target.as_ref());
        if !goes_back || !key.group.is_empty() || key.kind != "PersistentVolumeClaim" {
            return;
        }
        let wanted = json::at(object, SIZE).and_then(quantity::value);
        if let Some(size) = json::at(live, SIZE).filter(|size| quantity::value(size) > wanted) {
            json::set(object, SIZE, size.clone());
        }
    }
}

/// Whether an operation carries out a release, and no person's wish.
pub(super) fn is_of_release(cause: &Cause) -> bool {
    match cause {
        Cause::Asked(asked) => asked.sync_options.iter().any(|option| option == BY_STEP_OPTION),
        Cause::Automatic => true,
        Cause::Heal(_) | Cause::End(_) => false,
    }
}

fn digest(bundle: Option<&BundleRef>) -> Option<Digest> {
    bundle.map(|bundle| bundle.digest)
}
