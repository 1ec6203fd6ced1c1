//! The effects that only a request's own handler knows, because the leader's decisions do not follow them: the deletion of a
//! live resource, and the revocation of a credential.
//!
//! Their part of a confirmation follows the planner's part, after a semicolon. It needs no key, because the caller may read
//! each of these effects.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use http::StatusCode;
use windlass_decide::change_plan::{
    ApplicationAction, BoundForecast, ChangedResource, Forecast, ForecastApplication, ForecastGroup, ForecastNote,
    MalformedConfirmation, ProblemType, RequestRefusal,
};
use windlass_hub_core::ObjectKey;
use windlass_model::{
    ids::{Digest, NamespacedName},
    resource::Kind,
};

const SEPARATOR: char = ';';

#[derive(Debug)]
pub(crate) enum HandlerEffect {
    /// A manual sync is requested, which the planner can still refuse.
    SyncRequest(NamespacedName),
    /// The hub records the request in a Rollout with this random name, which the action would not repeat.
    OwnRollout(NamespacedName),
    LiveDeletion(LiveDeletion),
    Revocation(Revocation),
}

/// The deletion of one resource in an Application's cluster.
#[derive(Debug)]
pub(crate) struct LiveDeletion {
    pub(crate) application: NamespacedName,
    pub(crate) cluster: String,
    /// The UID of the resource, or empty if the agent has not listed it.
    pub(crate) uid: String,
    /// The resource, followed by its dependents.
    pub(crate) resources: Vec<ChangedResource>,
    pub(crate) bypasses: Vec<String>,
    pub(crate) unknown: Option<&'static str>,
}

/// A credential that stops working.
#[derive(Debug)]
pub(crate) struct Revocation {
    /// The holder of the credential, as `KIND NAME`.
    pub(crate) holder: String,
    /// The effect. It names the credential exactly, because a confirmation is bound to it.
    pub(crate) message: String,
}

/// The effects that the handler of one rehearsed request has reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct EffectLog(Arc<Mutex<Vec<HandlerEffect>>>);

impl EffectLog {
    pub(crate) fn add(&self, effect: HandlerEffect) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(effect);
    }

    pub(crate) fn add_revocation(&self, holder: String, message: String) {
        self.add(HandlerEffect::Revocation(Revocation { holder, message }));
    }

    pub(super) fn take(&self) -> Vec<HandlerEffect> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The planner's forecast, together with the effects of the handlers.
#[derive(Debug)]
pub(super) struct WholeForecast {
    pub(super) bound: BoundForecast,
    harms: BTreeSet<String>,
}

impl WholeForecast {
    /// Combines the effects. Each of `effects` has the index of its request.
    pub(super) fn new(bound: BoundForecast, effects: Vec<(usize, HandlerEffect)>, revoked: Vec<Revocation>) -> Self {
        let mut whole = Self { bound, harms: BTreeSet::new() };
        for (request, effect) in effects {
            match effect {
                HandlerEffect::SyncRequest(name) => whole.refuse_denied_sync(request, &name),
                HandlerEffect::OwnRollout(name) => {
                    let (kind, name) = (Kind::Rollout.info().name, name.to_string());
                    whole.bound.forecast.objects.retain(|object| object.kind != kind || object.name != name);
                }
                HandlerEffect::LiveDeletion(deletion) => whole.add_deletion(deletion),
                HandlerEffect::Revocation(revocation) => whole.add_revocation(revocation),
            }
        }
        revoked.into_iter().for_each(|revocation| whole.add_revocation(revocation));
        let forecast = &mut whole.bound.forecast;
        forecast.refusals.sort_by_key(|refusal| refusal.request);
        forecast.refusals.dedup_by_key(|refusal| refusal.request);
        forecast.harmful |= !whole.harms.is_empty();
        for harm in &whole.harms {
            forecast.confirmation.push(SEPARATOR);
            forecast.confirmation.push_str(harm);
        }
        whole
    }

    pub(super) fn is_confirmed_by(&self, confirmation: &str) -> Result<bool, MalformedConfirmation> {
        let mut parts = confirmation.split(SEPARATOR);
        let is_planned = self.bound.harms.are_confirmed_by(parts.next().unwrap_or_default())?;
        let confirmed: BTreeSet<&str> = parts.collect();
        Ok(is_planned && self.harms.iter().all(|harm| confirmed.contains(harm.as_str())))
    }

    fn add_harm(&mut self, identity: &str) {
        self.harms.insert(Digest::of(identity.as_bytes()).to_string());
    }

    /// Turns the planner's denial of a sync into the refusal of its request, unless the request has another effect on the
    /// Application. The planner's refusal would only replace the result of the last sync with an error.
    fn refuse_denied_sync(&mut self, request: usize, application: &NamespacedName) {
        let BoundForecast { forecast, deletions, .. } = &mut self.bound;
        if deletions.contains_key(application) {
            return;
        }
        let (name, object) = (application.to_string(), ObjectKey::application(application).to_string());
        let mut denials = forecast.problems.iter_mut().filter(|problem| problem.kind == ProblemType::Denied);
        let Some(denial) = denials.find(|denial| denial.objects.contains(&object)) else { return };
        if forecast.groups.iter().flat_map(|group| &group.applications).any(|listed| listed.name == name) {
            return;
        }
        denial.objects.retain(|other| *other != object);
        denial.count = denial.count.saturating_sub(1);
        let (code, message) = (StatusCode::BAD_REQUEST.as_u16(), denial.message.clone());
        forecast.refusals.push(RequestRefusal { request, code, message });
        forecast.problems.retain(|problem| problem.kind != ProblemType::Denied || problem.count > 0);
        forecast.summary.errors = forecast.summary.errors.saturating_sub(1);
    }

    fn add_revocation(&mut self, Revocation { holder, message }: Revocation) {
        self.add_harm(&format!("revoke {holder} {message}"));
        add_note(&mut self.bound.forecast.revocations, &message, holder);
    }

    fn add_deletion(&mut self, deletion: LiveDeletion) {
        let LiveDeletion { application, cluster, uid, resources, bypasses, unknown } = deletion;
        // Pods come and go, so only the dependents with data are bound.
        let bound = resources.iter().enumerate().filter(|(index, it)| *index == 0 || it.endangers_data());
        for (_, ChangedResource { key, may_hold_data, .. }) in bound {
            self.add_harm(&format!("delete {application} {cluster} {uid} {key} {may_hold_data}"));
        }
        let object = ObjectKey::application(&application).to_string();
        for bypass in bypasses {
            self.add_harm(&format!("bypass {application} {bypass}"));
            add_note(&mut self.bound.forecast.bypasses, &bypass, object.clone());
        }
        let forecast = &mut self.bound.forecast;
        if let Some(unknown) = unknown {
            add_note(&mut forecast.unknowns, unknown, object);
        }
        add_resources(forecast, ForecastApplication { name: application.to_string(), cluster }, resources);
    }
}

/// Lists deleted resources in the group of their Application.
fn add_resources(forecast: &mut Forecast, application: ForecastApplication, mut resources: Vec<ChangedResource>) {
    let is_own = |group: &&mut ForecastGroup| {
        group.applications == std::slice::from_ref(&application) && group.revision.is_empty() && group.wait.is_empty()
    };
    let group = forecast.groups.iter_mut().find(is_own);
    resources.retain(|resource| group.as_ref().is_none_or(|it| it.resources.iter().all(|it| it.key != resource.key)));
    forecast.summary.data_deletions += resources.iter().filter(|resource| resource.endangers_data()).count();
    if let Some(group) = group {
        return group.resources.append(&mut resources);
    }
    forecast.summary.updated += 1;
    let group = ForecastGroup {
        action: ApplicationAction::Update,
        revision: String::new(),
        wait: String::new(),
        resources,
        omitted_resources: 0,
        applications: vec![application],
        count: 1,
        clusters: 1,
    };
    forecast.groups.insert(0, group);
}

fn add_note(notes: &mut Vec<ForecastNote>, message: &str, object: String) {
    match notes.iter_mut().find(|note| note.message == message) {
        Some(note) if note.objects.contains(&object) => {}
        Some(note) => {
            note.objects.push(object);
            note.count += 1;
        }
        None => notes.push(ForecastNote { message: message.to_owned(), objects: vec![object], count: 1 }),
    }
}
