//! Builds the rules document for each agent, with settings such as sync windows. The part that all clusters share is
//! cached.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::timeout;
use windlass_decide::agents::rules::{
    CommonRules,
    reported_resources::{RecallDocument, last_reports},
};
use windlass_hub_core::State;
use windlass_hub_state::{blobs::Bundles, calendar};
use windlass_protocol::rules::{ReportedResources, RulesDocument};

/// The time allowed for reading the last status reports of a cluster. The agent waits for its desired state meanwhile.
const REPORTS_DEADLINE: Duration = Duration::from_secs(10);

/// A cache of the agent rules that all clusters share. It is rebuilt when the relevant state changes.
#[derive(Debug, Default)]
pub(super) struct RulesCache {
    common: Mutex<Option<Arc<CommonRules>>>,
}

impl RulesCache {
    /// Returns the rules document for the cluster with UID `cluster`. Returns `None` if it is too large, in which case
    /// the agent keeps its previous rules.
    pub(super) fn document(&self, state: &State, cluster: &str) -> Option<RulesDocument> {
        let document = self.common(state).document(state, cluster, calendar::moment(state));
        document.inspect_err(|error| tracing::error!(cluster, %error, "cannot send updated project and hub settings to the agent; the agent keeps the previous settings")).ok()
    }

    /// Returns the rules document including each Application's last reported sync and resources, for an agent that has
    /// no local state. Falls back to the plain document if that is too large.
    pub(super) async fn recalling(&self, bundles: &Bundles, state: &State, cluster: &str) -> Option<RulesDocument> {
        let document = self.common(state).document_with_last_reports(state, cluster, calendar::moment(state));
        let Ok(document) = document else { return self.document(state, cluster) };
        Some(with_reported_resources(document, bundles, state, cluster).await)
    }

    fn common(&self, state: &State) -> Arc<CommonRules> {
        let mut known = self.common.lock().unwrap_or_else(PoisonError::into_inner);
        let current = known.take().filter(|common| common.is_current(state));
        let common = current.unwrap_or_else(|| Arc::new(CommonRules::new(state)));
        *known = Some(Arc::clone(&common));
        common
    }
}

/// Adds the resources of the last status reports of a cluster to its rules, for an agent that has no checkpoint.
pub(crate) async fn with_reported_resources(
    document: RulesDocument,
    bundles: &Bundles,
    state: &State,
    cluster: &str,
) -> RulesDocument {
    let reports = last_reports(state, cluster);
    if reports.is_empty() {
        return document;
    }
    let (mut document, mut omitted) = (RecallDocument::new(document), reports.len());
    let add_resources = async {
        for report in &reports {
            let Some(detail) = bundles.fetch_detail(report.detail).await else { continue };
            let resources =
                ReportedResources { comparison: detail.comparison.clone(), ..ReportedResources::of(&detail.resources) };
            omitted -= usize::from(document.add(report, resources));
        }
    };
    let is_late = timeout(REPORTS_DEADLINE, add_resources).await.is_err();
    if is_late || omitted > 0 {
        tracing::warn!(
            cluster,
            omitted,
            "cannot return the resource lists of some Applications to an agent without a checkpoint, because they \
             are missing or too large; the agent may overlook their resources that were removed from Git"
        );
    }
    document.finish()
}
