//! Stores the leader's decisions about notifications.

use windlass_model::resource::Kind;

use super::Transaction;
use crate::{
    command::Rejection,
    feature::Feature,
    notifications::{
        IncidentReview, NOTIFICATIONS_CONFIG_MAP, NotificationProgress, NotificationWrite, Subject, SubjectRecord,
    },
};

impl Transaction {
    pub(super) fn store_notifications(&mut self, serial: u64, writes: &[NotificationWrite]) -> Result<(), Rejection> {
        if serial != self.state.notifications.progress().serial {
            return Err(Rejection::Precondition("the notification records have changed".to_owned()));
        }
        for write in writes {
            if let NotificationWrite::Subject(subject @ Subject::Object(key), new) = write
                && key.kind == Kind::Application
            {
                let old = self.state.notifications.subject(subject).into_iter().flat_map(SubjectRecord::warnings);
                // The conditions are computed on read, so watches need an event.
                if self.state.object(key).is_some() && old.ne(new.iter().flat_map(SubjectRecord::warnings)) {
                    self.touched.insert(key.clone());
                    self.dirty_applications.insert(key.name.clone());
                }
            }
            self.state.notifications.write(write.clone());
        }
        let progress = NotificationProgress { serial: serial.wrapping_add(1), ..self.state.notifications.progress() };
        self.state.notifications.write(NotificationWrite::Progress(progress));
        Ok(())
    }

    /// Makes the leader look for the incidents that a lost history may have opened.
    pub(super) fn start_incident_review(&mut self) {
        let records = &self.state.notifications;
        if self.state.has(Feature::Incidents) {
            let current = self.state.hubs().map(|(node, hub)| (node, hub.name.clone()));
            let earlier = records.review().into_iter().flat_map(|review| review.hubs.clone());
            let review = IncidentReview {
                since: self.state.meta.now,
                installation: None,
                hubs: current.chain(earlier).collect(),
            };
            self.state.notifications.write(NotificationWrite::Review(Some(review)));
        }
    }

    /// Marks the events so far as old, if the state version was just raised from `previous` to one that sends
    /// notifications and settings are already stored.
    pub(super) fn set_notification_baseline(&mut self, previous: u32) {
        if Feature::Notifications.is_in(previous) || !self.state.has(Feature::Notifications) {
            return;
        }
        if self.state.objects(Kind::ConfigMap, None).any(|(key, _)| key.name.name == NOTIFICATIONS_CONFIG_MAP) {
            let revision = Some(self.state.meta.revision);
            let progress = NotificationProgress { cursor: revision, baseline: revision, ..Default::default() };
            self.state.notifications.write(NotificationWrite::Progress(progress));
        }
    }
}
