//! Carries out a user's requests for rollbacks at an air-gapped site.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;
use windlass_engine::{
    StatusView,
    sync::{SiteRollbackProgress, SiteRollbackView},
};
use windlass_model::{ids::NamespacedName, status::conditions::ROLLED_BACK_AT_SITE};

use super::{Executor, slot::Slot};

/// A request to start or cancel rollbacks. One without Applications only reads the state.
#[derive(Debug)]
pub(crate) struct RollbackCommand {
    pub(crate) applications: BTreeSet<NamespacedName>,
    pub(crate) cancels: bool,
    /// The receiver of the resulting state of every Application that has a release at the site.
    pub(crate) reply: oneshot::Sender<BTreeMap<NamespacedName, SiteRollbackView>>,
}

impl Slot {
    /// Logs each change in the state of a rollback at the site. Call it for each status report.
    pub(super) fn log_site_rollback(&mut self, view: &StatusView) {
        let condition = view.conditions.iter().find(|condition| condition.kind == ROLLED_BACK_AT_SITE);
        let state = condition.map_or("", |condition| condition.message.as_str());
        if state != self.logged_rollback && !state.is_empty() {
            tracing::warn!(application = %view.application, reason = state, "rollback at the site");
        }
        state.clone_into(&mut self.logged_rollback);
        let progress = condition.and_then(|_| self.reconciler.site_rollback()?.progress);
        self.has_reported_rollback = progress == Some(SiteRollbackProgress::Applied);
    }

    /// Returns the state of rollbacks. One is applied only once a report that a user writes next would show that.
    fn reported_site_rollback(&self) -> Option<SiteRollbackView> {
        let mut view = self.reconciler.site_rollback()?;
        if view.progress == Some(SiteRollbackProgress::Applied) && !self.has_reported_rollback {
            view.progress = Some(SiteRollbackProgress::Pending(String::new()));
        }
        Some(view)
    }
}

impl Executor {
    pub(super) fn handle_site_rollback(&mut self, command: RollbackCommand) {
        let now = self.clock.now();
        for (key, slot) in self.slots.iter_mut().filter(|(key, _)| command.applications.contains(&key.0)) {
            let reconciler = &mut slot.reconciler;
            if command.cancels && reconciler.cancel_site_rollback() {
                tracing::info!(application = %key.0, "a user cancelled the rollback at the site");
            } else if !command.cancels && reconciler.roll_back_at_site("requested by a user", now) {
                tracing::info!(application = %key.0, "a user requested a rollback at the site");
            }
            slot.has_reported_rollback = false;
            self.dirty.insert(key.clone());
        }
        let views = self.slots.iter().filter_map(|(key, slot)| Some((key.0.clone(), slot.reported_site_rollback()?)));
        // Sending fails only if the request was cancelled.
        let _ = command.reply.send(views.collect());
    }
}
