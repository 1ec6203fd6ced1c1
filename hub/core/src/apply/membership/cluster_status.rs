//! Writes the status of a Cluster from its record.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::resource::{ClusterPhase, Kind};

use crate::{
    apply::{Transaction, statuses::partial_status},
    feature::Feature,
    state::{ClusterBasis, ClusterCounters, ClusterRecord, CounterPositions, ObjectKey, StatusBasis},
};

impl Transaction {
    pub(in crate::apply) fn settle_cluster(&mut self, uid: &str) {
        let Some(record) = self.state.cluster(uid).cloned() else { return };
        let key = ObjectKey::new(Kind::Cluster, "", record.name.as_str());
        let Some(object) = self.state.object(&key).cloned() else { return };
        let basis = Box::new(self.cluster_basis(uid, &record));
        let counters = ClusterCounters { acknowledged: record.acknowledged.0, generation: record.generation.0 };
        self.follow_quarantines_in_transit(uid);
        let site = self.state.air_gaps.get(uid).cloned();
        if site.is_none()
            && let Some(StatusBasis::Cluster(known, positions)) = object.status_basis()
            && *known == basis
            && let Some((text, positions)) = object.status_text().and_then(|text| positions.replace(text, counters))
        {
            self.put_status_text(&key, &object, &text, Some(StatusBasis::Cluster(basis, positions)));
            if let Some(stored) = self.state.object(&key) {
                stored.reuse_searches_of(&object);
            }
            return;
        }
        let mut status = partial_status(&object);
        if let Some(site) = &site {
            site.write_status(&mut status.value, self.state.air_gap_status(uid));
        }
        write_status(&mut status.value, &basis, counters, &self.wall.rfc3339());
        let text = status.to_text();
        let positions = StatusBasis::suits(&status.value).then(|| CounterPositions::of(&text)).flatten();
        self.put_status_text(&key, &object, &text, positions.map(|positions| StatusBasis::Cluster(basis, positions)));
    }

    fn cluster_basis(&self, uid: &str, record: &ClusterRecord) -> ClusterBasis {
        let schedule =
            self.state.connection_schedule(uid).map(|it| it.map(ToString::to_string).map_err(ToString::to_string));
        let is_scheduled = matches!(schedule, Some(Ok(_))) && self.state.silent(uid).is_none();
        let phase = match (record.session, record.key) {
            (Some(_), _) => ClusterPhase::Connected,
            (None, Some(_)) if self.state.air_gap(uid).is_some() => ClusterPhase::AirGapped,
            (None, Some(_)) if is_scheduled => ClusterPhase::Scheduled,
            (None, Some(_)) => ClusterPhase::Disconnected,
            (None, None) => ClusterPhase::Pending,
        };
        ClusterBasis {
            phase,
            has_schedules: self.state.has(Feature::ScheduledSites),
            schedule,
            assignments: self.state.count_assignments(uid),
            silent_since: self.state.silent(uid).map(|silence| silence.since),
            hub: record.session,
            orphaned: record.orphaned.keys().cloned().collect(),
        }
    }
}

/// Writes the basis and the counters to a Cluster's status. Doing it again changes nothing.
fn write_status(status: &mut Value, basis: &ClusterBasis, counters: ClusterCounters, now: &str) {
    let phase = basis.phase.as_str();
    if json::text(status, &["phase"]) != phase {
        // While the agent has no session, the time stays that of its last contact.
        let absent = [ClusterPhase::Scheduled.as_str(), ClusterPhase::Disconnected.as_str()];
        let stays_absent = absent.contains(&json::text(status, &["phase"])) && absent.contains(&phase);
        json::set(status, &["phase"], json!(phase));
        if !(basis.has_schedules && stays_absent) {
            json::set(status, &["lastTransitionTime"], json!(now));
        }
    }
    let mut write = |field: &str, value: Option<Value>| match value {
        Some(value) => json::set(status, &[field], value),
        None => drop(json::remove(status, &[field])),
    };
    if basis.has_schedules {
        let schedule = basis.schedule.as_ref();
        write("schedule", schedule.and_then(|it| it.as_ref().ok()).map(|text| json!(text)));
        write("scheduleError", schedule.and_then(|it| it.as_ref().err()).map(|text| json!(text)));
    }
    write(ClusterCounters::GENERATION, Some(json!(counters.generation)));
    write(ClusterCounters::ACKNOWLEDGED, Some(json!(counters.acknowledged)));
    write("assignments", Some(json!(basis.assignments)));
    write("silentSince", basis.silent_since.map(|since| json!(since.rfc3339())));
    write("hub", basis.hub.map(|hub| json!(hub)));
    let orphaned: Vec<String> = basis.orphaned.iter().map(ToString::to_string).collect();
    write("orphaned", (!orphaned.is_empty()).then(|| json!(orphaned)));
}
