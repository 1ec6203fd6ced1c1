//! Joins the subscriptions of an object, and resolves their triggers and services.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    StringMap,
    problem::{NameKind, Problem, ProblemKind},
    settings::{SUBSCRIPTIONS_KEY, Settings},
    subscriptions::{self, AnnotatedSubscription, Destination, GlobalSubscription},
    trigger::Trigger,
};

/// The maximum number of pairs of trigger and destination for one object, in each of the central and tenant settings.
const SUBSCRIPTIONS_MAX: usize = 200;

/// The subscribers of one trigger.
#[derive(Debug)]
pub(super) struct Route<'a> {
    pub(super) settings: &'a Settings,
    pub(super) name: String,
    pub(super) trigger: &'a Trigger,
    pub(super) subscribers: BTreeMap<Destination, Subscriber>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Subscriber {
    /// Whether the service exists and accepts the recipient.
    pub(super) is_reachable: bool,
    /// Whether the subscription is written only as `TYPE:NAME`, so that Argo CD has never delivered to it.
    pub(super) is_type_form: bool,
}

/// One trigger and destination, as an annotation or the `subscriptions` key specifies them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Subscription<'a> {
    key: &'a str,
    /// `None` if the subscription needs default triggers and there are none.
    trigger: Option<&'a str>,
    destination: &'a Destination,
}

/// Returns the routes of an object. `select` maps a subscribed trigger to the trigger to evaluate, or skips it.
pub(super) fn resolve<'a>(
    all_settings: &[&'a Settings],
    labels: &StringMap,
    annotations: &[StringMap],
    select: impl Fn(&Settings, Option<&str>) -> Selection,
    problems: &mut Vec<Problem>,
) -> Vec<Route<'a>> {
    let annotated: Vec<_> =
        annotations.iter().flat_map(|map| subscriptions::parse_annotations(map, problems)).collect();
    let mut routes = Vec::new();
    // An annotation is wrong only if neither the central settings nor the tenant's can deliver it.
    let (mut failures, mut delivered) = (Vec::new(), BTreeSet::new());
    for &settings in all_settings {
        let mut own: BTreeMap<&str, Route<'a>> = BTreeMap::new();
        for (subscription, name) in list(settings, labels, &annotated, &select, problems) {
            let found = add(settings, subscription, name, &mut own, problems);
            let named = annotated.iter().any(|one| one.annotation == subscription.key && !one.triggers.is_empty());
            let identity = (subscription.key, subscription.trigger.filter(|_| named), subscription.destination);
            if subscription.key == SUBSCRIPTIONS_KEY {
                problems.extend(found);
            } else if found.is_empty() {
                delivered.insert((identity, settings.tenant()));
            } else {
                failures.push((identity, settings.tenant(), found));
            }
        }
        routes.extend(own.into_values());
    }
    for (identity, tenant, found) in failures {
        let mut others = all_settings.iter().map(|settings| settings.tenant()).filter(|other| *other != tenant);
        if !others.any(|other| delivered.contains(&(identity, other))) {
            problems.extend(found);
        }
    }
    routes
}

impl Settings {
    /// Returns the problems of subscription annotations, including names that these settings do not define.
    #[must_use]
    pub fn check_subscriptions(&self, annotations: &StringMap) -> Vec<Problem> {
        let (mut problems, all) = (Vec::new(), std::slice::from_ref(annotations));
        resolve(&[self], &StringMap::new(), all, |_, _| Selection::Evaluate, &mut problems);
        problems.retain(|problem| annotations.contains_key(&problem.key));
        problems
    }
}

/// The use of a subscribed trigger in one evaluation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selection {
    Skip,
    Evaluate,
    /// The subscriber receives another trigger.
    Replace(&'static str),
}

/// Returns the triggers of a global subscription. The default triggers of a service do not apply to it.
pub(super) fn global_triggers<'a>(settings: &'a Settings, subscription: &'a GlobalSubscription) -> &'a [String] {
    if subscription.triggers.is_empty() { &settings.default_triggers } else { &subscription.triggers }
}

/// Returns the selected subscriptions, each with the trigger to evaluate. Global subscriptions come first, so that
/// annotations cannot displace them at the limit.
fn list<'s>(
    settings: &'s Settings,
    labels: &StringMap,
    annotated: &'s [AnnotatedSubscription<'_>],
    select: impl Fn(&Settings, Option<&str>) -> Selection,
    problems: &mut Vec<Problem>,
) -> Vec<(Subscription<'s>, Option<&'s str>)> {
    let global = settings.subscriptions.iter().filter(|one| one.selector.matches(labels)).flat_map(|one| {
        one.destinations.iter().map(move |destination| (SUBSCRIPTIONS_KEY, global_triggers(settings, one), destination))
    });
    let annotated = annotated.iter().flat_map(|one| {
        one.destinations.iter().map(move |destination| {
            let resolved = settings.resolve_type_form(destination);
            let service = resolved.as_ref().map_or(&destination.service, |(resolved, _)| &resolved.service);
            let defaults = settings.service_default_triggers.get(service).unwrap_or(&settings.default_triggers);
            (one.annotation, if one.triggers.is_empty() { defaults } else { &one.triggers }.as_slice(), destination)
        })
    });
    let mut listed = Vec::new();
    for (key, triggers, destination) in global.chain(annotated) {
        let named = triggers.iter().take(SUBSCRIPTIONS_MAX + 1).map(|name| Some(name.as_str()));
        for trigger in named.chain(triggers.is_empty().then_some(None)) {
            let name = match select(settings, trigger) {
                Selection::Skip => continue,
                Selection::Evaluate => trigger,
                Selection::Replace(name) => Some(name),
            };
            if listed.len() == SUBSCRIPTIONS_MAX {
                problems.push(Problem::new(key, ProblemKind::TooManySubscriptions { limit: SUBSCRIPTIONS_MAX }));
                return listed;
            }
            listed.push((Subscription { key, trigger, destination }, name));
        }
    }
    listed
}

/// Adds a subscription to the route of the trigger `name`, and returns the reasons why it cannot be delivered.
fn add<'a, 's>(
    settings: &'a Settings,
    subscription: Subscription<'_>,
    name: Option<&'s str>,
    routes: &mut BTreeMap<&'s str, Route<'a>>,
    warnings: &mut Vec<Problem>,
) -> Vec<Problem> {
    let Subscription { key, destination: written, .. } = subscription;
    let (destination, type_form) = settings.resolve_type_form(written).unzip();
    let (destination, is_type_form) = (destination.unwrap_or_else(|| written.clone()), type_form.is_some());
    // The settings report this warning for a global subscription, which can select every Application.
    warnings.extend(type_form.filter(|_| key != SUBSCRIPTIONS_KEY).map(|kind| Problem::new(key, kind)));
    let of_service = settings.problems_of(NameKind::Service, &destination.service);
    warnings.extend(of_service.filter(|problem| matches!(problem.kind, ProblemKind::MissingSecret { .. })).cloned());
    let mut errors = Vec::new();
    let is_reachable =
        settings.find_service(&destination).map_err(|kind| errors.push(explain(settings, key, kind))).is_ok();
    let Some(name) = name else {
        errors.push(Problem::new(key, ProblemKind::NoTrigger));
        return errors;
    };
    match settings.find_trigger(name) {
        Ok(trigger) => {
            let unusable =
                trigger.conditions.iter().filter_map(|condition| settings.find_templates(&condition.send).err());
            errors.extend(unusable.map(|kind| explain(settings, &format!("trigger.{name}"), kind)));
            let new = || Route { settings, name: name.to_owned(), trigger, subscribers: BTreeMap::new() };
            let subscribers = &mut routes.entry(name).or_insert_with(new).subscribers;
            subscribers.entry(destination).or_insert(Subscriber { is_reachable, is_type_form }).is_type_form &=
                is_type_form;
        }
        Err(kind) => errors.push(explain(settings, key, kind)),
    }
    errors
}

/// Returns the problem for a reference from `key`. For a disabled key, this is the error that disabled it.
pub(super) fn explain(settings: &Settings, key: &str, kind: ProblemKind) -> Problem {
    let cause = match &kind {
        ProblemKind::Disabled { kind, name } => settings.problems_of(*kind, name).find(|problem| problem.is_error()),
        _ => None,
    };
    cause.cloned().unwrap_or_else(|| Problem::new(key, kind))
}
