//! What agents are told beyond their assignments. Most clusters share one document, which is made once.

use std::sync::{Arc, Mutex, PoisonError};

use windlass_hub_core::{State, rules::CommonRules};
use windlass_hub_state::calendar;
use windlass_protocol::rules::RulesDocument;

/// The part that all clusters have in common, as of the newest state that was looked at.
#[derive(Debug, Default)]
pub(super) struct RulesCache {
    common: Mutex<Option<Arc<CommonRules>>>,
}

impl RulesCache {
    /// What the agent of a cluster, by uid, has to know; `None` when that is too much: it keeps what it has.
    pub(super) fn document(&self, state: &State, cluster: &str) -> Option<RulesDocument> {
        let document = self.common(state).document(state, cluster, calendar::moment(state));
        document.inspect_err(|error| tracing::error!(cluster, %error, "the agent keeps its former rules")).ok()
    }

    /// The same with what was last heard of its Applications; without, where that is too much.
    pub(super) fn recalling(&self, state: &State, cluster: &str) -> Option<RulesDocument> {
        let document = self.common(state).recalling(state, cluster, calendar::moment(state));
        document.ok().or_else(|| self.document(state, cluster))
    }

    fn common(&self, state: &State) -> Arc<CommonRules> {
        let mut known = self.common.lock().unwrap_or_else(PoisonError::into_inner);
        let current = known.take().filter(|common| common.is_current(state));
        let common = current.unwrap_or_else(|| Arc::new(CommonRules::new(state)));
        *known = Some(Arc::clone(&common));
        common
    }
}
