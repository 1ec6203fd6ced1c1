//! Records the incidents that a service has listed and that the hubs do not watch.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    State,
    notifications::{Destination, IncidentRecord, IncidentReview, Notifications, Subject},
};
use windlass_model::resource::Kind;
use windlass_notify::{
    INCIDENTS_UNWATCHED,
    services::{Failure, Message, OpenIncident, ServiceKind},
};

use super::{config_map, is_free, recovered};
use crate::notifications::{
    evaluator::{Evaluator, incidents::subject_of},
    outbox::Outbox,
    searches::{Findings, SearchResult, SearchedService},
    settings::SettingsCache,
};

/// The maximum number of incidents that one search records, so that their ends do not delay real alerts.
const RECORDED_MAX: usize = 200;
/// The time for which the problem of a lost Application or cluster may last. Afterwards, the object counts as deleted.
const RETURN_TIME: Millis = Millis::from_secs(24 * 3_600);

impl Evaluator {
    pub(super) fn record_found(
        &mut self,
        state: &State,
        target: &SearchedService,
        result: SearchResult,
        review: &IncidentReview,
        outbox: &mut Outbox,
    ) -> Findings {
        let (kind, may_return) = (target.service.kind(), outbox.now().since(review.since) < RETURN_TIME);
        let endpoints: BTreeMap<String, String> = target.service.incident_endpoints("").into_iter().collect();
        let (mut findings, mut unknown) = (Findings { failure: result.failure, ..Findings::default() }, Vec::new());
        // Agents enforce a lost freeze until their Applications are resumed.
        let has_lost_freeze = LazyCell::new(|| state.holds().any(|(key, _)| state.has_lost_freeze(&key.name)));
        for incident in result.found {
            let is_alert = incident.key.starts_with(INCIDENTS_UNWATCHED);
            let subject = subject_of(&incident.key).filter(|it| is_visible(it, &target.scope));
            let Some(subject) = subject.or_else(|| is_alert.then(|| config_map(state, &target.scope))) else {
                continue;
            };
            let endpoint = endpoints.get(&incident.recipient).filter(|_| incident.has_origin);
            if is_watched(outbox.records(), &subject, (kind, &incident), endpoint.filter(|_| !is_alert)) {
                continue;
            }
            let Some(endpoint) = endpoint else {
                unknown.push(incident);
                continue;
            };
            let to = Destination { recipient: incident.recipient.clone(), ..target.scope.clone() };
            let is_awaited = match &subject {
                Subject::Object(key) => may_return && state.object(key).is_none(),
                Subject::Freeze(_) => *has_lost_freeze,
                Subject::Hub(_) | Subject::HubProblem { .. } | Subject::Backup => false,
            };
            // A second incident about one problem stays open until the first has ended.
            let is_due = !is_awaited && is_free(outbox.records(), &subject, &to);
            if is_due && findings.recorded.len() < RECORDED_MAX && !outbox.is_full() && outbox.take_recovery_room(&to) {
                let record = recovered(incident.key.clone(), Some(incident.identity.clone()), endpoint.clone());
                self.record_recovered(state, (&subject, &to), record, outbox);
                findings.recorded.push(incident);
            } else {
                findings.is_postponed = true;
            }
        }
        let others = LazyCell::new(|| recipients_beside(&self.settings, target));
        if let Some(incident) = unknown.iter().find(|it| !it.has_origin || !others.contains(&it.recipient)) {
            findings.failure.get_or_insert_with(|| unresolvable(incident));
        }
        findings
    }
}

/// Returns the reason why the hubs cannot resolve an incident that has no known recipient.
fn unresolvable(OpenIncident { key, recipient, has_origin, .. }: &OpenIncident) -> Failure {
    Failure::temporary(if *has_origin {
        format!("the incident {key} has the unknown recipient {recipient:?}; add that recipient")
    } else {
        format!(
            "the incident {key} is from an earlier Windlass version and names no installation; if it belongs to this \
             one, close it manually"
        )
    })
}

/// Returns the recipients of all services of the same namespace that may share the account of `target`.
fn recipients_beside(settings: &SettingsCache, target: &SearchedService) -> BTreeSet<String> {
    let own = settings.of(&target.scope).into_iter();
    let services = own.flat_map(|settings| settings.service_names().filter_map(|name| settings.service(name)));
    let similar = services.filter(|service| service.kind() == target.service.kind());
    similar.flat_map(|service| service.incident_endpoints("")).map(|(recipient, _)| recipient).collect()
}

/// Returns whether the owner of a service may learn the state of a subject, which the end of an incident reveals.
fn is_visible(subject: &Subject, scope: &Destination) -> bool {
    scope.tenant.as_ref().is_none_or(|namespace| {
        matches!(subject, Subject::Object(key) if key.kind == Kind::Application && key.name.namespace == *namespace)
    })
}

/// Returns whether a record will resolve an incident. It can belong to another service with the same `endpoint`.
fn is_watched(
    records: &Notifications,
    subject: &Subject,
    (kind, incident): (ServiceKind, &OpenIncident),
    endpoint: Option<&String>,
) -> bool {
    let resolves = |record: &IncidentRecord| {
        let current = record.identity.iter().filter(|_| record.is_open || !record.is_settled);
        let mut all = current.chain(record.earlier_alerts.keys());
        all.any(|identity| Message::as_listed(kind, "", identity).1 == incident.identity)
    };
    let of_subject = records.incidents_of(subject);
    of_subject.iter().any(|(_, it)| (endpoint.is_none() || it.endpoint.as_ref() == endpoint) && resolves(it))
}
