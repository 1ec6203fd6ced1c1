//! Records the incidents that a service has listed and that the hubs do not watch.

use windlass_hub_core::{
    State, app_of_apps,
    notifications::{Destination, IncidentRecord, Notifications, Subject},
};
use windlass_model::resource::Kind;
use windlass_notify::services::{Failure, Message, OpenIncident, ServiceKind};

use super::{is_free, recovered};
use crate::notifications::{
    evaluator::{Evaluator, incidents::subject_of},
    outbox::{Outbox, Share},
    searches::{Findings, SearchResult, SearchedService},
};

/// The number of unacknowledged ends of one service or tenant at which further incidents wait. A tenant's server can
/// list any number of incidents, and must not fill the records.
const ENDING_MAX: usize = 200;

impl Evaluator {
    pub(super) fn record_found(
        &mut self,
        state: &State,
        target: &SearchedService,
        result: SearchResult,
        outbox: &mut Outbox,
    ) -> Findings {
        let (kind, share, is_recovering) = (target.service.kind(), Share::of(&target.scope), has_held_owner(state));
        let ending = outbox.records().incidents().filter(|(_, record)| !record.is_open && !record.is_settled);
        let room = ENDING_MAX.saturating_sub(ending.filter(|((_, to), _)| Share::of(to) == share).count());
        let mut findings = Findings { failure: result.failure, ..Findings::default() };
        for incident in result.found {
            let Some(subject) = subject_of(&incident.key).filter(|it| is_visible(it, &target.scope)) else { continue };
            let to = Destination { recipient: incident.recipient.clone(), ..target.scope.clone() };
            let endpoint = self.settings.endpoint(&to);
            if is_watched(outbox.records(), &subject, (kind, &incident), endpoint.as_ref()) {
                continue;
            }
            let Some(endpoint) = endpoint else {
                let OpenIncident { key, recipient, .. } = &incident;
                let reason = format!("the incident {key} has the unknown recipient {recipient:?}; add that recipient");
                findings.failure.get_or_insert_with(|| Failure::temporary(reason));
                continue;
            };
            // Without its Application, the incident would end although the outage may last.
            let may_return = is_recovering
                && matches!(&subject, Subject::Object(key) if key.kind == Kind::Application && state.object(key).is_none());
            let has_room = findings.recorded.len() < room && !outbox.is_full() && outbox.has_spare_incidents();
            // A second incident about one problem stays open until the first has ended.
            if may_return || !has_room || !is_free(outbox.records(), &subject, &to) {
                findings.is_postponed = true;
                continue;
            }
            let record = recovered(incident.key.clone(), Some(incident.identity.clone()), endpoint);
            self.record_recovered(state, (&subject, &to), record, outbox);
            findings.recorded.push(incident);
        }
        findings
    }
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

/// Returns whether an ApplicationSet or a parent is held, which can create lost Applications again when it is resumed.
fn has_held_owner(state: &State) -> bool {
    state.holds().any(|(key, _)| {
        key.kind == Kind::ApplicationSet
            || state.assignment(&key.name).is_some_and(|record| record.cluster == app_of_apps::CLUSTER)
    })
}
