//! Announces each fleet event once to each of its destinations.

use serde_json::Value;
use windlass_decide::rollouts::RolloutView;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{Change, ChangeType, ObjectKey, ObjectRecord, notifications::Subject};
use windlass_model::{ids::NamespacedName, resource::Kind};
use windlass_notify::{Announcement, EventSubject, FleetEvent, Mode, Notification, TenantTurn};

use super::{About, Evaluator, Inputs, destination};
use crate::notifications::{
    fleet::{self, Signal},
    outbox::{MESSAGE_AGE_MAX, Outbox},
};

/// A subject of fleet events, with the metadata that selects its subscribers.
struct Watched<'a> {
    about: About<'a>,
    namespace: &'a str,
    metadata: &'a dyn Fn() -> EventSubject,
    mode: Mode,
}

impl Evaluator {
    pub(super) fn follow_rollout(&mut self, inputs: &Inputs, change: &Change, outbox: &mut Outbox) {
        if change.change == ChangeType::Deleted {
            return;
        }
        let (key, record) = (&change.key, &*change.object);
        if let Some(previous) = &change.previous
            && outbox.progress_mut().baseline.is_some_and(|baseline| previous.revision <= baseline)
        {
            let object = &previous.value();
            let signal = fleet::rollout(&inputs.state, &key.name, object, false);
            self.announce_object(inputs, (key, previous, object), signal, Mode::Baseline, outbox);
        }
        let object = record.value();
        let is_new_phase =
            change.previous.as_ref().is_none_or(|before| phase(&before.brief_status()) != phase(&object));
        let mut signal = fleet::rollout(&inputs.state, &key.name, &object, is_new_phase);
        // A change that only records a user's decision is not a new failure.
        if let Some(stuck) = fleet::stuck_rollback(&inputs.state, &key.name)
            && change.previous.as_ref().is_none_or(|before| message(&before.value()) != message(&object))
        {
            signal = stuck;
        }
        self.announce_object(inputs, (key, record, &object), signal, Mode::Send, outbox);
    }

    /// Resolves the incident of a deleted Cluster, if it has one.
    pub(super) fn follow_removal(&mut self, inputs: &Inputs, change: &Change, outbox: &mut Outbox) {
        let (key, record) = (&change.key, &*change.object);
        let event = FleetEvent::ClusterReconnected { cluster: key.name.name.clone(), removed: true, air_gapped: false };
        self.announce_object(inputs, (key, record, &record.value()), Signal::Ended(Some(event)), Mode::Send, outbox);
    }

    pub(super) fn visit_object(
        &mut self,
        inputs: &Inputs,
        key: &ObjectKey,
        record: &ObjectRecord,
        mode: Mode,
        outbox: &mut Outbox,
    ) {
        let object = record.value();
        let signal = match key.kind {
            Kind::Rollout => {
                let finished_at = Millis::parse_rfc3339(json::text(&object, &["status", "finishedAt"]));
                let is_recent = finished_at.is_some_and(|at| outbox.wall.since(at) < MESSAGE_AGE_MAX);
                let was_missed = self.gap.is_some_and(|gap| record.revision > gap);
                let is_unfinished = self.unfinished_rollouts.remove(&key.name);
                let stuck = fleet::stuck_rollback(&inputs.state, &key.name);
                let has_just_ended = is_recent && (was_missed || is_unfinished);
                stuck.unwrap_or_else(|| fleet::rollout(&inputs.state, &key.name, &object, has_just_ended))
            }
            Kind::Cluster => fleet::cluster(&inputs.state, &key.name.name, &record.uid),
            _ => fleet::application_set(&key.name, &object),
        };
        self.announce_object(inputs, (key, record, &object), signal, mode, outbox);
    }

    /// Evaluates a hub, one of its problems, a freeze, or the backups.
    pub(super) fn visit_hubs(&mut self, inputs: &Inputs, subject: &Subject, mode: Mode, outbox: &mut Outbox) {
        let signal = fleet::of_hubs(&inputs.state, subject, &inputs.hubs);
        let about = About { subject, uid: "", project: "" };
        self.announce(
            inputs,
            &Watched { about, namespace: "", metadata: &EventSubject::default, mode },
            signal,
            outbox,
        );
    }

    fn announce_object(
        &mut self,
        inputs: &Inputs,
        (key, record, object): (&ObjectKey, &ObjectRecord, &Value),
        signal: Signal,
        mode: Mode,
        outbox: &mut Outbox,
    ) {
        let project = &fleet::lane(&inputs.state, key, object);
        let about = About { subject: &Subject::Object(key.clone()), uid: &record.uid, project };
        let metadata = &|| fleet::event_subject(&inputs.state, key, object);
        let watched = Watched { about, namespace: &key.name.namespace, metadata, mode };
        if !self.announce(inputs, &watched, signal, outbox) && key.kind == Kind::Rollout {
            self.unfinished_rollouts.insert(key.name.clone());
        }
    }

    /// Returns whether all notifications were evaluated, and had room in the queue.
    fn announce(&mut self, inputs: &Inputs, watched: &Watched<'_>, signal: Signal, outbox: &mut Outbox) -> bool {
        let About { subject, uid, .. } = watched.about;
        let mut stored = outbox.subject(subject, uid);
        let (id, mut event, has_ended) = match signal {
            Signal::Active { id, event } => (format!("{id}\n"), event, false),
            Signal::Ended(Some(event)) if !stored.keys.is_empty() => ("ended\n".to_owned(), event, true),
            Signal::Ended(_) => {
                outbox.forget(subject);
                return true;
            }
            Signal::Unchanged => return true,
        };
        stored.keys.retain(|key, _| key.starts_with(&id));
        let key_of = |notification: &Notification| {
            let to = destination(notification);
            format!("{id}{}/{to}", to.tenant.as_deref().unwrap_or_default())
        };
        let (mut rules, metadata) = (self.settings.rules(watched.namespace), (watched.metadata)());
        let mut is_complete =
            rules.tenant.take_if(|_| self.shares.turn(watched.namespace) == TenantTurn::Later).is_none();
        if !is_complete {
            self.deferred.insert(subject.clone());
        }
        let mut unsent = |event: &FleetEvent| {
            let Announcement { mut notifications, tenant_steps, .. } = rules.announce(event, &metadata, outbox.wall);
            self.shares.charge(watched.namespace, tenant_steps);
            notifications.retain(|notification| !stored.keys.contains_key(&key_of(notification)));
            notifications
        };
        let mut notifications = unsent(&event);
        // Comparing manifests is expensive, so it is done only for a message that will be sent.
        if let FleetEvent::ApprovalNeeded { rollout, changes, .. } = &mut event
            && !notifications.is_empty()
        {
            let view = RolloutView::find(&inputs.state, &NamespacedName::new(&rollout.namespace, &rollout.name));
            *changes = inputs.sources.summarize(&view.map(|view| view.pending_changes()).unwrap_or_default());
            notifications = unsent(&event);
        }
        for notification in &notifications {
            if watched.mode == Mode::Baseline || self.enqueue(watched.about, notification, outbox) {
                stored.keys.insert(key_of(notification), outbox.wall.as_secs());
            } else {
                is_complete = false;
            }
        }
        if has_ended && is_complete {
            stored.keys.clear();
        } else if has_ended {
            // The record must not be empty, or the rest of the recovery would never be announced.
            stored.keys.insert(id, outbox.wall.as_secs());
        }
        outbox.set_subject(subject, stored);
        is_complete
    }
}

fn phase(rollout: &Value) -> &str {
    json::text(rollout, &["status", "phase"])
}

fn message(rollout: &Value) -> &str {
    json::text(rollout, &["status", "message"])
}
