//! Invariant: an assignment's release ordinal never decreases, in the hub state or on an agent's disk. A released
//! bundle must have been the assignment's target, or have been verified by another Application.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::State;
use windlass_model::ids::{Digest, Ordinal};

use super::InvariantViolation;
use crate::sim::History;

/// The highest release ordinal of each assignment, keyed by Application UID and cluster UID.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    state: BTreeMap<(String, String), Ordinal>,
    disks: BTreeMap<(String, String), Ordinal>,
    /// The bundles that an Application has verified. A new Application may receive one of them although a
    /// newer rollout has already reached the Applications that verified it.
    verified: BTreeSet<Digest>,
}

impl Releases {
    /// Checks the ordinals and released bundles after a log entry is applied for the first time.
    pub(crate) fn in_state(
        &mut self,
        state: &State,
        history: &History,
        crashing: &BTreeSet<Digest>,
    ) -> Result<(), InvariantViolation> {
        let good = state.assignments().filter_map(|(_, record)| Some((&record.uid, record.last_good.as_ref()?.digest)));
        let good = good.filter(|(uid, digest)| history.was_target(uid, *digest) && !crashing.contains(digest));
        self.verified.extend(good.map(|(_, digest)| digest));
        // A new Application also joins an unfinished rollout, whose earlier steps have verified a bundle that is not yet last good.
        for (name, record) in state.assignments() {
            let entries = state.ledger().track(name).into_iter().flat_map(|(.., track)| &track.history);
            let healthy = entries.filter(|entry| entry.is_healthy).map(|entry| entry.version.bundle.digest);
            self.verified.extend(healthy.filter(|it| history.was_target(&record.uid, *it) && !crashing.contains(it)));
        }
        let mut now = BTreeMap::new();
        for (name, record) in state.assignments() {
            let key = (record.uid.clone(), record.cluster.clone());
            if let Some(newest) = self.state.get(&key).filter(|newest| record.ordinal < **newest) {
                return Err(finding(format!(
                    "Application {name}: the ordinal in the hub state decreased from {newest} to {}",
                    record.ordinal
                )));
            }
            now.insert(key, record.ordinal);
            let Some(released) = &record.released else { continue };
            if !history.was_target(&record.uid, released.digest) && !self.verified.contains(&released.digest) {
                let digest = released.digest.short();
                return Err(finding(format!(
                    "Application {name}: bundle {digest} was released but was never its target"
                )));
            }
        }
        // Drop deleted assignments, because the ordinal restarts if the Application returns to the cluster.
        self.state = now;
        Ok(())
    }

    /// Checks that an Application's ordinal on an agent's disk has not decreased.
    pub(crate) fn on_disk(
        &mut self,
        cluster: &str,
        application: &str,
        ordinal: Ordinal,
    ) -> Result<(), InvariantViolation> {
        let newest = self.disks.entry((application.to_owned(), cluster.to_owned())).or_default();
        if ordinal < *newest {
            return Err(finding(format!(
                "Application {application} on cluster {cluster}: the ordinal on the agent's disk decreased from \
                 {newest} to {ordinal}"
            )));
        }
        *newest = ordinal;
        Ok(())
    }

    /// Forgets all ordinals after the hubs have returned to an earlier state.
    pub(crate) fn forget_ordinals(&mut self) {
        self.state.clear();
        self.disks.clear();
    }

    /// Forgets the on-disk ordinal of a deleted assignment, or all ordinals of the cluster if `application` is `None`.
    pub(crate) fn forget(&mut self, cluster: &str, application: Option<&str>) {
        self.disks.retain(|(uid, on), _| on != cluster || application.is_some_and(|application| uid != application));
    }
}

const fn finding(message: String) -> InvariantViolation {
    let rule = "the ordinal increases whenever the released bundle changes, and that bundle was a target or was verified \
         by another Application";
    InvariantViolation { invariant: "releases are ordered and valid", rule, message }
}
