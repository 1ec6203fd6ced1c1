//! The checkpoint's part in a hold: the mark of the hub's history, the list of releases, and the rules that are kept.

use serde::{Deserialize, Serialize};
use windlass_protocol::{
    history::{HistoryClaim, HistoryMark, RunningApplication},
    rules::{ClusterRules, RulesDocument, RulesTooLarge},
};

use super::{
    Checkpoint, CheckpointError, Position, RULES, RestoredState, StoredAssignment, encode, import::ignore_damage,
    read_rules,
};

/// The key of the record with the newest mark that a hub has sent.
pub(super) const MARK: &str = "history";

#[derive(Debug, Serialize, Deserialize)]
enum StoredMark {
    V1(HistoryMark),
}

impl RestoredState {
    /// Returns the releases of the Applications that are not being deleted.
    pub(crate) fn releases(&self) -> Vec<RunningApplication> {
        let assignments = self.assignments.iter().map(|record| &record.assignment);
        let running = assignments.filter(|it| self.tombstones.iter().all(|tombstone| tombstone.uid != it.uid));
        let releases = running.map(|it| {
            let point = self.resume.get(&(it.application.clone(), it.uid.clone()));
            let progress = point.map(|point| (point.applied.as_ref().map(|it| it.digest), point.last_requested));
            RunningApplication::new(it.clone(), &self.rules, progress.unwrap_or_default())
        });
        releases.collect()
    }
}

impl Checkpoint {
    /// Returns the history that the agent presents to a hub. `position` is that of its last complete desired state.
    pub(crate) fn history_claim(&self, position: Position) -> Result<HistoryClaim, CheckpointError> {
        let newest = position.max(ignore_damage(self.partial_position().map(Some))?.unwrap_or_default());
        let claim = HistoryClaim::new((newest.epoch, newest.generation), self.mark()?);
        let import = self.last_import()?.map(|import| import.order).filter(|order| order.epoch == claim.epoch);
        Ok(HistoryClaim { export: import.map_or(0, |order| order.sequence), ..claim })
    }

    pub(crate) fn mark(&self) -> Result<Option<HistoryMark>, CheckpointError> {
        Ok(ignore_damage(self.read_record(MARK))?.map(|StoredMark::V1(mark)| mark))
    }

    /// Returns the record that stores a mark together with the desired state that it describes.
    pub(super) fn mark_record(mark: HistoryMark) -> Result<(String, Option<Vec<u8>>), CheckpointError> {
        Ok((MARK.to_owned(), Some(encode(&StoredMark::V1(mark))?)))
    }

    /// Returns the rules to store for a document from a hub. They include the agent's own rules for the Applications
    /// that the hub holds or does not know.
    pub(crate) fn rules_to_store(
        &self,
        document: &RulesDocument,
    ) -> Result<(ClusterRules, RulesDocument), CheckpointError> {
        let rules = read_rules(document)?;
        if rules.hold.is_none() && rules.unconfirmed_groups.is_empty() {
            return Ok((rules, document.clone()));
        }
        let previous = ignore_damage(self.rules().and_then(|it| read_rules(&it)).map(Some))?;
        let Some(previous) = previous else {
            // The document pauses the held Applications, whose own rules are lost.
            return Ok((rules, document.clone()));
        };
        let records = self.scan::<StoredAssignment>("assignment/")?.into_iter().filter_map(|it| it.record.ok());
        let running: Vec<_> =
            records.map(|StoredAssignment::V1 { assignment, .. }| (assignment.application, assignment.uid)).collect();
        let rules = rules.keeping(&previous, &running);
        let too_large =
            |error: RulesTooLarge| CheckpointError::Damaged { record: RULES.to_owned(), reason: error.to_string() };
        let document = rules.document().map_err(too_large)?;
        Ok((rules, document))
    }
}
