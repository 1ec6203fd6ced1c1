//! Reads the resource records of a resume point. Until 0.4.0, each safeguard stored its own list of resources.

use serde::Deserialize;
use windlass_model::{manifest::ResourceKey, postponed::PostponedPrune};

use super::resources::{Origin, PruneHold, ResourceRecord, ResourceRecords, SwapStage};

/// The stored fields of [`ResourceRecords`], in every released format.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct StoredRecords {
    resources: Vec<(ResourceKey, ResourceRecord)>,
    tracks_hub: bool,
    tracks_waits: bool,
    lacks_origins: bool,

    spared: Vec<ResourceKey>,
    waiting_prunes: Vec<ResourceKey>,
    large_prune: Vec<ResourceKey>,
    replaced_claims: Vec<ResourceKey>,
    data_swap: Option<SwapStage>,
    kept_since_upgrade: Option<Vec<ResourceKey>>,
    postponed_prunes: Vec<PostponedPrune>,
    adopted: Vec<ResourceKey>,
    maybe_adopted: Vec<ResourceKey>,
    not_adopted: Option<Vec<ResourceKey>>,
    kept_after_restore: Vec<ResourceKey>,
    known_to_hub: Option<Vec<ResourceKey>>,
}

impl From<StoredRecords> for ResourceRecords {
    fn from(stored: StoredRecords) -> Self {
        let mut all = Self {
            records: stored.resources.into_iter().collect(),
            tracks_hub: stored.tracks_hub || stored.known_to_hub.is_some(),
            tracks_waits: stored.tracks_waits || stored.kept_since_upgrade.is_some(),
            lacks_origins: stored.lacks_origins || stored.not_adopted.is_some(),
        };
        all.hold(PruneHold::Rollback, &stored.spared);
        all.hold(PruneHold::LeftOut, &stored.waiting_prunes);
        all.hold(PruneHold::LargePrune, &stored.large_prune);
        all.hold(PruneHold::Upgrade, stored.kept_since_upgrade.iter().flatten());
        all.hold(PruneHold::Restore, &stored.kept_after_restore);
        all.note_origin(Origin::Own, stored.not_adopted.iter().flatten());
        all.note_origin(Origin::MayBeTakenOver, &stored.maybe_adopted);
        all.note_origin(Origin::TakenOver, &stored.adopted);
        for key in stored.known_to_hub.iter().flatten() {
            all.update(key, |record| record.is_known_to_hub = true);
        }
        for key in &stored.replaced_claims {
            all.update(key, |record| record.swap = Some(stored.data_swap.unwrap_or(SwapStage::Unapproved)));
        }
        for prune in stored.postponed_prunes {
            all.update(&prune.key.clone(), |record| record.postponed = Some(Box::new(prune)));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::resume::ResumePoint;

    fn key(name: &str) -> ResourceKey {
        ResourceKey { kind: "PersistentVolumeClaim".to_owned(), name: name.to_owned(), ..ResourceKey::default() }
    }

    /// Reads a resume point, and checks that it survives being stored again.
    fn read(stored: &Value) -> ResourceRecords {
        let point: ResumePoint = serde_json::from_str(&stored.to_string()).unwrap();
        let again: ResumePoint = serde_json::from_str(&serde_json::to_string(&point).unwrap()).unwrap();
        assert_eq!(again, point);
        point.resources
    }

    #[test]
    fn every_earlier_list_becomes_part_of_a_record() {
        let prune = PostponedPrune { key: key("postponed"), uid: "u".to_owned(), ..PostponedPrune::default() };
        let records = read(&json!({
            "uid": "application",
            "spared": [key("spared"), key("both")],
            "waitingPrunes": [key("waiting"), key("both")],
            "largePrune": [key("large")],
            "replacedClaims": [key("replaced")],
            "dataSwap": "Waiting",
            "keptSinceUpgrade": [key("upgrade")],
            "postponedPrunes": [prune],
            "adopted": [key("adopted")],
            "maybeAdopted": [key("maybe")],
            "notAdopted": [key("own"), key("maybe")],
            "keptAfterRestore": [key("restored")],
            "knownToHub": [key("known")],
        }));
        let held = |hold| Vec::from_iter(records.held(hold).map(|key| key.name.as_str()));
        assert_eq!(held(PruneHold::Rollback), ["both", "spared"]);
        assert_eq!(held(PruneHold::LeftOut), ["both", "waiting"]);
        assert_eq!(held(PruneHold::LargePrune), ["large"]);
        assert_eq!(held(PruneHold::Upgrade), ["upgrade"]);
        assert_eq!(held(PruneHold::Restore), ["restored"]);
        let origins = ["own", "maybe", "adopted"].map(|name| records.get(&key(name)).origin);
        assert_eq!(origins, [Origin::Own, Origin::MayBeTakenOver, Origin::TakenOver]);
        assert_eq!(records.get(&key("replaced")).swap, Some(SwapStage::Waiting));
        assert_eq!(Vec::from_iter(records.keys(|record| record.is_known_to_hub)), [&key("known")]);
        assert_eq!(Vec::from_iter(records.postponed()), [&prune]);
        assert!(records.tracks_hub && records.tracks_waits && records.lacks_origins);
    }

    #[test]
    fn a_missing_list_differs_from_an_empty_one() {
        assert_eq!(read(&json!({})), ResourceRecords::default());
        assert_eq!(read(&json!({"knownToHub": [], "keptSinceUpgrade": []})), ResourceRecords::blank());
    }

    #[test]
    fn a_copy_from_before_approvals_stops_only_the_prune() {
        let records = read(&json!({"replacedClaims": [key("old")]}));
        assert_eq!(records.get(&key("old")).swap, Some(SwapStage::Unapproved));
        assert!(!records.awaits_swap_approval() && !records.is_swap_approved());
    }
}
