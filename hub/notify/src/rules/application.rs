//! Evaluates the triggers of one Application against the keys of its earlier notifications.

use serde_json::Value;
use windlass_formats::{json, time::Millis};

use super::{
    ApplicationInput, Evaluation, Mode, Rules, TenantTurn, commit_status,
    conditions::Evaluator,
    routes::{self, Route, Selection},
};
use crate::{
    StringMap, catalogue,
    incident::IncidentSubject,
    keys::{self, KeyLedger, KeyScope, Keys, RANKED},
    notification::{self, Notification},
    services::{Incident, IncidentAction},
    settings::{Settings, TemplateSetting, sort_problems},
    subscriptions::Destination,
    trigger::{self, Condition, Repetition},
};

/// A longer `oncePer` value or revision is stored as its hash.
const ONCE_PER_BYTES_MAX: usize = 256;

impl Rules<'_> {
    /// Returns the notifications that the current state of an Application causes, and its new keys.
    #[must_use]
    pub fn evaluate(&self, input: &ApplicationInput<'_>, previous: &Keys) -> Evaluation {
        self.evaluate_in_turn(input, previous, TenantTurn::Now)
    }

    /// Does the same as [`Self::evaluate`], but can postpone the tenant's own triggers.
    #[must_use]
    pub fn evaluate_in_turn(&self, input: &ApplicationInput<'_>, previous: &Keys, turn: TenantTurn) -> Evaluation {
        let application = input.application;
        let mut evaluation = Evaluation::default();
        let mut settings = self.settings_for(Some(json::text(application, &["metadata", "namespace"])));
        // Even finding the routes of many triggers is slow.
        let postponed = settings.pop_if(|it| turn == TenantTurn::Later && it.tenant().is_some());
        let annotations: Vec<StringMap> =
            std::iter::once(application).chain(input.project).map(|object| metadata(object, "annotations")).collect();
        let select = |settings: &Settings, name: Option<&str>| match name.and_then(|name| settings.trigger(name)) {
            Some(trigger) if trigger.is_for_events => Selection::Skip,
            _ => Selection::Evaluate,
        };
        let labels = metadata(application, "labels");
        let mut routes = routes::resolve(&settings, &labels, &annotations, select, &mut evaluation.problems);
        routes.sort_by_key(commit_status::rank);
        let mut ledger = KeyLedger::open(previous, application, input.now);
        evaluation.is_incomplete = ledger.is_frozen();
        let is_status_usable = !is_stale(application) && (keys::has_sync_status(application) || !ledger.is_frozen());
        if is_status_usable || input.mode == Mode::Baseline {
            for route in &routes {
                if !route.is_exhausted(evaluation.tenant_steps, &mut evaluation.problems) {
                    evaluate_route(input, route, &routes, &mut ledger, &mut evaluation);
                }
            }
            if let Some(tenant) = postponed.and_then(Settings::tenant) {
                ledger.keep_tenant(tenant);
                evaluation.is_incomplete = true;
            }
            evaluation.keys = ledger.close();
        } else if ledger.is_frozen() {
            evaluation.keys = ledger.close();
        } else {
            evaluation.keys.clone_from(previous);
        }
        sort_problems(&mut evaluation.problems);
        evaluation
    }
}

fn evaluate_route(
    input: &ApplicationInput<'_>,
    route: &Route<'_>,
    all_routes: &[Route<'_>],
    ledger: &mut KeyLedger,
    evaluation: &mut Evaluation,
) {
    let settings = route.settings;
    let evaluator = Evaluator::for_application(settings, route.trigger, input);
    let mut is_any_true = false;
    for (index, condition) in route.trigger.conditions.iter().enumerate() {
        if route.is_exhausted(evaluation.tenant_steps, &mut evaluation.problems) {
            break;
        }
        let is_true = evaluator.test(&route.name, condition, &mut evaluation.problems);
        let observation = Observation::new(&evaluator, condition, index, is_true, input.application);
        evaluator.charge(route, &mut evaluation.tenant_steps);
        if evaluator.take_pending() {
            evaluation.is_incomplete = true;
            continue;
        }
        is_any_true |= is_true;
        let templates = settings.find_templates(&condition.send).ok();
        let mut snapshot = None;
        for (destination, subscriber) in &route.subscribers {
            let scope = KeyScope { tenant: settings.tenant(), trigger: &route.name, destination };
            let due = observation.update(scope, commit_status::is_ranked(route, destination), ledger);
            let can_send = input.mode == Mode::Send && subscriber.is_reachable && templates.is_some();
            if is_true && due.is_none() && can_send && opens_incident(input.application, route, all_routes, destination)
            {
                evaluation.unsent_outages.insert((settings.tenant().map(str::to_owned), destination.clone()));
            }
            let is_postponed =
                commit_status::postpone(route, all_routes, destination, &observation.stored_identity, ledger);
            let Some(key) = due.filter(|_| !is_postponed) else { continue };
            if input.mode == Mode::Baseline || (subscriber.is_type_form && ledger.is_takeover) {
                ledger.insert(key);
                continue;
            }
            // Without a key, the notification is sent once the settings are corrected.
            let Some(templates) = templates.as_ref().filter(|_| subscriber.is_reachable) else { continue };
            ledger.insert(key.clone());
            let variables = snapshot.get_or_insert_with(|| snapshot_for(input, templates));
            evaluation.notifications.push(Notification {
                tenant: settings.tenant().map(str::to_owned),
                trigger: route.name.clone(),
                destination: destination.clone(),
                subject: notification::application_subject(input.application),
                templates: condition.send.clone(),
                variables: variables.clone(),
                cluster: None,
                incident: health_incident(input.application, route, all_routes, destination),
                key,
                created: input.now,
            });
        }
    }
    evaluation.triggers.push((route.name.clone(), is_any_true));
}

/// Returns the variables that `templates` need.
pub(super) fn snapshot_for(input: &ApplicationInput<'_>, templates: &[&TemplateSetting]) -> Value {
    let sources: String = templates.iter().map(|template| template.sources.as_str()).collect();
    let is_built_in = templates.iter().all(|template| template.is_built_in);
    let variables = notification::application_variables(input.application, input.project);
    // The built-in templates read none of the optional fields.
    notification::snapshot(variables, if is_built_in { "" } else { &sources })
}

/// The results of a condition's expressions, which are the same for all destinations.
struct Observation<'a> {
    condition: &'a Condition,
    application: &'a Value,
    index: usize,
    is_true: bool,
    /// The value of `oncePer`, or the revision for a built-in trigger. Empty if there is none.
    identity: String,
    /// The form of `identity` that is stored.
    stored_identity: String,
    /// Whether the second expression of a built-in trigger is true.
    is_reset: bool,
}

impl<'a> Observation<'a> {
    fn new(
        evaluator: &Evaluator<'_>,
        condition: &'a Condition,
        index: usize,
        is_true: bool,
        application: &'a Value,
    ) -> Self {
        let (identity, is_secret, is_reset) = match &condition.repetition {
            Repetition::OncePer(program) if is_true => (evaluator.print(program), program.reads("secrets"), false),
            Repetition::PerRevision { reset } => {
                (synced_revision(application), false, reset.as_ref().is_some_and(|reset| evaluator.is_true(reset)))
            }
            Repetition::Recovery { incident } => (String::new(), false, evaluator.is_true(incident)),
            Repetition::OncePer(_) | Repetition::AfterFalse | Repetition::Never => (String::new(), false, false),
        };
        let is_hashed = identity.len() > ONCE_PER_BYTES_MAX || (is_secret && !identity.is_empty());
        let stored_identity = if is_hashed { trigger::hash(&identity) } else { identity.clone() };
        Self { condition, application, index, is_true, identity, stored_identity, is_reset }
    }

    /// Removes the outdated keys of one destination, and returns the key of the notification that is due, if any.
    fn update(&self, scope: KeyScope<'_>, is_ranked: bool, ledger: &mut KeyLedger) -> Option<String> {
        match &self.condition.repetition {
            Repetition::AfterFalse | Repetition::OncePer(_) => self.update_configured(scope, ledger),
            Repetition::Never | Repetition::PerRevision { .. } => self.update_built_in(scope, is_ranked, ledger),
            Repetition::Recovery { .. } => {
                let [open, resolved] = ["open", "resolved"].map(|state| format!("{state}{}", scope.built_in_suffix()));
                if self.is_reset {
                    ledger.take(&resolved);
                    ledger.insert(open.clone());
                } else if ledger.keep(&resolved) {
                    ledger.take(&open);
                }
                (ledger.keep(&open) && self.is_true).then_some(resolved)
            }
        }
    }

    fn update_configured(&self, scope: KeyScope<'_>, ledger: &mut KeyLedger) -> Option<String> {
        let key = scope.key(&self.stored_identity, self.index, &self.condition.hash);
        let argo_key = scope.key(&self.identity, self.index, &self.condition.argo_hash);
        if argo_key != key && ledger.take(&argo_key) {
            ledger.insert(key.clone());
        }
        if !self.is_true {
            ledger.reset(&key);
            return None;
        }
        (!ledger.keep(&key)).then_some(key)
    }

    fn update_built_in(&self, scope: KeyScope<'_>, is_ranked: bool, ledger: &mut KeyLedger) -> Option<String> {
        let suffix = scope.built_in_suffix();
        let plain = format!("{}{suffix}", self.stored_identity);
        let key = format!("{}{plain}", if is_ranked { RANKED } else { "" });
        if (self.is_true || !self.identity.is_empty()) && self.adopt_argo_keys(scope, ledger) {
            ledger.insert(key.clone());
        }
        // Without an operation, the revision is unknown. During one, the health is still that of the earlier revision.
        let is_running =
            matches!(json::text(self.application, &["status", "operationState", "phase"]), "Running" | "Terminating");
        let is_of_earlier_revision = is_running && scope.trigger == catalogue::HEALTH_DEGRADED;
        let keeps_revision = self.identity.is_empty() || is_of_earlier_revision;
        let mut is_sent = false;
        for stored in ledger.find(|stored| stored.ends_with(&suffix)) {
            let ranked = stored.strip_prefix(RANKED);
            // A status that was sent without regard to the ranks may be hidden by a wrong one.
            let is_outdated = is_ranked && ranked.is_none() && self.is_true && !is_of_earlier_revision;
            let is_current = (ranked.unwrap_or(&stored) == plain || keeps_revision) && !is_outdated;
            if self.is_reset || !is_current {
                ledger.reset(&stored);
            }
            is_sent |= ledger.keep(&stored) && is_current;
        }
        (self.is_true && !is_sent).then_some(key)
    }

    /// Removes the keys that Argo CD's trigger of the same name has left, and returns whether one covers this revision.
    fn adopt_argo_keys(&self, scope: KeyScope<'_>, ledger: &mut KeyLedger) -> bool {
        let namespace = json::text(self.application, &["metadata", "namespace"]);
        let name = json::text(self.application, &["metadata", "name"]);
        let mut is_covered = false;
        for key in ledger.find(|key| scope.once_per_in(key).is_some()) {
            let once_per = scope.once_per_in(&key).unwrap_or_default();
            let is_never_repeated = matches!(self.condition.repetition, Repetition::Never);
            let is_of_tenant = scope.tenant.is_none()
                && once_per.rsplit(':').next() == Some(namespace)
                && !(is_never_repeated && once_per == name);
            if !is_of_tenant {
                // Argo CD's catalogue uses `<nil>` for an Application with several sources.
                is_covered |= self.identity.is_empty() || ["", "<nil>", self.identity.as_str()].contains(&once_per);
                ledger.take(&key);
            }
        }
        is_covered
    }
}

/// Returns whether the messages of a route open an incident at the service of a destination.
fn opens_incident(application: &Value, route: &Route<'_>, all: &[Route<'_>], destination: &Destination) -> bool {
    route.name == catalogue::HEALTH_DEGRADED
        && route.settings.service(&destination.service).is_some_and(|service| service.kind().tracks_incidents())
        && health_incident(application, route, all, destination).is_some()
}

/// Returns the incident of a built-in health trigger, if the destination receives both the outage and the recovery.
pub(super) fn health_incident(
    application: &Value,
    route: &Route<'_>,
    all: &[Route<'_>],
    destination: &Destination,
) -> Option<Incident> {
    let (action, counterpart) = match route.name.as_str() {
        catalogue::HEALTH_DEGRADED => (IncidentAction::Open, catalogue::HEALTH_RECOVERED),
        catalogue::HEALTH_RECOVERED => (IncidentAction::Resolve, catalogue::HEALTH_DEGRADED),
        _ => return None,
    };
    let is_paired = all.iter().any(|other| {
        other.name == counterpart
            && other.settings.tenant() == route.settings.tenant()
            && other.subscribers.contains_key(destination)
    });
    let field = |name| json::text(application, &["metadata", name]);
    let subject = IncidentSubject::Health { namespace: field("namespace"), name: field("name") };
    is_paired.then(|| Incident { key: subject.to_string(), action })
}

/// Returns the revisions of the latest operation, or an empty string if there is no operation.
fn synced_revision(application: &Value) -> String {
    let revisions = |path: &str| {
        let parent = application.pointer(path)?;
        let several = parent.get("revisions").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let joined = several.collect::<Vec<_>>().join(",");
        [joined.as_str(), json::text(parent, &["revision"])]
            .into_iter()
            .find(|text| !text.is_empty())
            .map(str::to_owned)
    };
    let operation = |name| json::text(application, &["status", "operationState", name]);
    // An operation has no result when it starts, or if it fails before it has resolved the revision.
    let fallback = || match operation("phase") {
        "Running" => revisions("/status/sync"),
        _ => revisions("/status/operationState/operation/sync"),
    };
    revisions("/status/operationState/syncResult")
        .or_else(fallback)
        .unwrap_or_else(|| operation("startedAt").to_owned())
}

/// Returns whether the sync status and health are older than the end of the operation.
fn is_stale(application: &Value) -> bool {
    let time = |path: &[&str]| Millis::parse_rfc3339(json::text(application, path));
    let compared = time(&["status", "reconciledAt"]).max(time(&["status", "observedAt"]));
    matches!(json::text(application, &["status", "operationState", "phase"]), "Succeeded" | "Failed" | "Error")
        && time(&["status", "operationState", "finishedAt"]).is_none_or(|finished| Some(finished) > compared)
}

pub(super) fn metadata(object: &Value, field: &str) -> StringMap {
    let entries = json::at(object, &["metadata", field]).and_then(Value::as_object).into_iter().flatten();
    entries.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}
