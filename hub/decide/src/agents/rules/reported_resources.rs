//! Returns the resources of each Application's last status report to an agent that has lost its checkpoint.
//!
//! Such an agent reads only the kinds and names in the current manifests, so it would forget a resource that has left
//! Git. It gets back only the keys that an agent of its own cluster reported for the same Application.

use windlass_hub_core::state::{AssignmentRecord, State};
use windlass_model::{
    ids::{Digest, NamespacedName},
    status::SyncStatus,
};
use windlass_protocol::rules::{ClusterRules, RULES_BYTES_MAX, ReportedResources, RulesDocument};

/// The maximum size of the resource keys in one rules document. It allows about 20,000 resources.
const RESOURCES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The size of the field names and punctuation around one Application's resources, rounded up.
const ENTRY_BYTES: usize = 100;

/// The location of the resource list in an Application's last status report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportReference {
    pub application: NamespacedName,
    pub uid: String,
    /// The digest of the report's detail.
    pub detail: Digest,
}

/// Returns the last reports of a cluster's Applications, including those that are being deleted. The Applications that
/// are in sync with their released bundle come last, because that bundle names their resources too.
#[must_use]
pub fn last_reports(state: &State, cluster: &str) -> Vec<ReportReference> {
    let is_settled = |record: &AssignmentRecord| {
        let released = record.released.as_ref().map(|bundle| bundle.digest);
        record.receipt.as_ref().is_some_and(|it| it.sync == SyncStatus::Synced && it.target == released)
    };
    let assigned = state.assignments_of(cluster).filter(|(_, record)| record.cluster == cluster);
    let mut reports: Vec<(bool, ReportReference)> = Vec::new();
    let mut add = |name: &NamespacedName, record: &AssignmentRecord| {
        if let Some(detail) = record.receipt.as_ref().and_then(|receipt| receipt.detail) {
            let report = ReportReference { application: name.clone(), uid: record.uid.clone(), detail };
            // A prune that waits for a receiver leaves the Application Synced.
            let flags = state.object(&windlass_hub_core::ObjectKey::application(name)).map(|it| it.status_flags());
            let has_waiting_prune = flags.is_some_and(|it| it.has_pending_prune || it.has_delayed_prune);
            reports.push((is_settled(record) && !has_waiting_prune, report));
        }
    };
    assigned.for_each(|(name, record)| add(name, record));
    state.endings_of(cluster).for_each(|(name, record)| add(name, record));
    reports.sort_by_key(|(is_settled, _)| *is_settled);
    reports.into_iter().map(|(_, report)| report).collect()
}

/// A rules document to which reported resources are added while they fit.
#[derive(Debug)]
pub struct RecallDocument {
    original: RulesDocument,
    rules: ClusterRules,
    free_bytes: usize,
}

impl RecallDocument {
    #[must_use]
    pub fn new(original: RulesDocument) -> Self {
        // Decoding cannot fail, because the hub has just encoded the document.
        let rules = original.rules().unwrap_or_default();
        let free_bytes = RULES_BYTES_MAX.saturating_sub(original.content.len()).min(RESOURCES_BYTES_MAX);
        Self { original, rules, free_bytes }
    }

    /// Adds the resources of one report. Returns false if they do not fit.
    pub fn add(&mut self, report: &ReportReference, resources: ReportedResources) -> bool {
        if resources.is_empty() {
            return true;
        }
        let name = report.application.to_string();
        let encoded = serde_json::to_vec(&(&name, &report.uid, &resources)).unwrap_or_default();
        let Some(free_bytes) = self.free_bytes.checked_sub(encoded.len().saturating_add(ENTRY_BYTES)) else {
            return false;
        };
        let rules = self.rules.applications.entry(name).or_default();
        // The rules can belong to a newer Application with the same name.
        if rules.uid.is_empty() || rules.uid == report.uid {
            rules.uid.clone_from(&report.uid);
            rules.last.get_or_insert_default().resources = resources;
            self.free_bytes = free_bytes;
        }
        true
    }

    /// Returns the document with the added resources.
    #[must_use]
    pub fn finish(self) -> RulesDocument {
        self.rules.document().unwrap_or(self.original)
    }
}

#[cfg(test)]
mod tests {
    use windlass_model::manifest::ResourceKey;

    use super::*;

    fn report(name: &str, uid: &str) -> ReportReference {
        let application = NamespacedName::new("argocd", name);
        ReportReference { application, uid: uid.to_owned(), detail: Digest::of(b"") }
    }

    fn resources(count: usize) -> ReportedResources {
        let key = |number: usize| ResourceKey { name: format!("{number:0>200}"), ..ResourceKey::default() };
        ReportedResources { desired: (0..count).map(key).collect(), ..ReportedResources::default() }
    }

    fn recalled(rules: &ClusterRules, report: &ReportReference) -> usize {
        rules.of(&report.application, &report.uid).last.map_or(0, |last| last.resources.desired.len())
    }

    #[test]
    fn resources_are_added_while_the_document_has_room() {
        let mut rules = ClusterRules::default();
        rules.settings.insert("resource.exclusions".to_owned(), "x".repeat(RULES_BYTES_MAX - 10_000));
        let mut document = RecallDocument::new(rules.document().unwrap());
        let reports = ["first", "large", "last"].map(|name| report(name, "uid"));
        let added: Vec<bool> =
            reports.iter().zip([20, 30, 10]).map(|(report, count)| document.add(report, resources(count))).collect();
        assert_eq!(added, [true, false, true]);
        let rules = document.finish().rules().unwrap();
        assert_eq!(reports.map(|report| recalled(&rules, &report)), [20, 0, 10]);
    }

    #[test]
    fn a_newer_application_with_the_same_name_gets_no_resources_of_its_predecessor() {
        let mut document = RecallDocument::new(RulesDocument::default());
        let (newer, deleted) = (report("shop", "newer"), report("shop", "deleted"));
        document.add(&newer, resources(1));
        document.add(&deleted, resources(2));
        let rules = document.finish().rules().unwrap();
        assert_eq!((recalled(&rules, &newer), recalled(&rules, &deleted)), (1, 0));
    }
}
