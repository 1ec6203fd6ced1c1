//! Passes the result of an API discovery to the reconcilers.

use std::sync::Arc;

use windlass_engine::{ActionId, Outcome};
use windlass_formats::time::Millis;

use super::{DISCOVERY_RETRY, Executor, Key, perform};
use crate::cluster::{ClusterError, Discovery, Freshness};

impl Executor {
    pub(super) fn handle_discovery(
        &mut self,
        answer: Result<Arc<Discovery>, ClusterError>,
        asked: Option<(Key, ActionId)>,
        now: Millis,
    ) {
        let outcome = match answer {
            Ok(discovery) => {
                if self.cluster_error.take().is_some() {
                    tracing::info!("API discovery succeeded after an earlier failure");
                }
                let same = self.discovery.as_ref().is_some_and(|known| known.kinds() == discovery.kinds());
                for (key, slot) in self.slots.iter_mut().filter(|_| !same) {
                    slot.reconciler.handle_kinds(Arc::clone(discovery.kinds()));
                    self.dirty.insert(key.clone());
                }
                if !same {
                    self.leave_unserved_types(&discovery);
                }
                self.discovery = Some(discovery);
                self.search();
                Outcome::Done
            }
            Err(error) => {
                if self.cluster_error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "cannot discover the cluster's API resource types");
                }
                let failure = perform::failure(&error);
                self.cluster_error = Some(error);
                if self.discovery.is_none() {
                    self.discover(Freshness::Fresh, None, DISCOVERY_RETRY);
                    self.dirty.extend(self.slots.keys().cloned());
                }
                Outcome::Failed(failure)
            }
        };
        if let Some((key, action)) = asked
            && let Some(slot) = self.slots.get_mut(&key)
        {
            slot.finish(action, outcome, now);
            self.dirty.insert(key);
        }
    }
}
