//! The newest writes of Applications, ApplicationSets and projects. The leader stores their Events a moment later, and
//! until then every hub derives those Events from this list.

use std::collections::VecDeque;

use windlass_formats::time::Millis;
use windlass_hub_core::{Change, Effect};
use windlass_model::resource::Kind;

/// How long a write is listed. The leader stores an Event after about one second.
const LISTED_TIME: Millis = Millis::from_secs(10);
/// The maximum number of listed writes.
const WRITES_MAX: usize = 100;

/// The newest changes that are not limited to a status, each with its time of day, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites(VecDeque<(Millis, Change)>);

impl RecentWrites {
    /// Records the writes among the effects of a command that was proposed at `now`.
    pub(crate) fn record(&mut self, effects: &[Effect], now: Millis) {
        for effect in effects {
            if let Effect::Object(change) = effect
                && matches!(change.kind(), Kind::Application | Kind::ApplicationSet | Kind::AppProject)
                && !change.is_status_only()
            {
                self.0.push_back((now, change.clone()));
            }
        }
        while self.0.len() > WRITES_MAX || self.0.front().is_some_and(|(time, _)| now.since(*time) > LISTED_TIME) {
            self.0.pop_front();
        }
    }

    pub(crate) fn list(&self, now: Millis) -> Vec<(Millis, Change)> {
        self.0.iter().filter(|(time, _)| now.since(*time) <= LISTED_TIME).cloned().collect()
    }
}
