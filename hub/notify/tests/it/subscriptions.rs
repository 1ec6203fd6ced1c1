//! Subscriptions in the settings and in annotations, and the settings of tenants.

use serde_json::json;
use windlass_notify::{ProblemKind, Rules, Scope, Settings, check_annotations, is_self_service_enabled};

use crate::harness::{ALWAYS, HOOK, NOTE, NOTHING, Timeline, healthy, map, render, secrets, settings, texts};

#[test]
fn all_sources_are_joined_without_duplicates() {
    let global = "[{recipients: ['hook:a'], selector: stage=live}, {recipients: ['hook:no'], selector: '!stage'}]";
    let settings = settings(&[HOOK, NOTE, ALWAYS, ("subscriptions", global), ("defaultTriggers", "[always]")]);
    let mut timeline = Timeline::new(settings).subscribe("hook", " a;b ;");
    timeline.annotations.extend(map(&[
        (
            "notifications.argoproj.io/subscriptions",
            "[{trigger: [always], destinations: [{service: hook, recipients: [c, 4]}]}]",
        ),
        ("always.recipients.argocd-notifications.argoproj.io", "hook:d, hook:a"),
    ]));
    timeline.project =
        Some(json!({"metadata": {"annotations": {"notifications.argoproj.io/subscribe.always.hook": "e"}}}));
    assert_eq!(
        timeline.deliveries(healthy()),
        ["4", "a", "b", "c", "d", "e"].map(|name| format!("always hook:{name}"))
    );
}

#[test]
fn the_default_triggers_of_a_service_apply_only_to_annotations() {
    let defaults = [("defaultTriggers", "[always]"), ("defaultTriggers.hook", "[on-created]")];
    let settings =
        settings(&[HOOK, NOTE, ALWAYS, defaults[0], defaults[1], ("subscriptions", "[{recipients: ['hook:a']}]")]);
    assert_eq!(
        Timeline::new(settings).subscribe("hook", "b").deliveries(healthy()),
        ["always hook:a", "on-created hook:b"]
    );
}

#[test]
fn a_type_names_a_service_only_if_no_service_has_that_name() {
    let mut timeline = Timeline::new(settings(&[HOOK, NOTE, ALWAYS])).subscribe("always.webhook", "hook");
    let evaluation = timeline.evaluate(healthy());
    assert_eq!(evaluation.notifications[0].destination.to_string(), "hook");
    assert!(matches!(evaluation.problems[0].kind, ProblemKind::TypeAsService { .. }));
    timeline.central = settings(&[HOOK, NOTE, ALWAYS, ("service.webhook", HOOK.1)]);
    assert_eq!(timeline.deliveries(healthy()), ["always webhook:hook"]);
    let mut other_type = Timeline::new(settings(&[HOOK, NOTE, ALWAYS])).subscribe("always.slack", "hook");
    assert_eq!(other_type.deliveries(healthy()), NOTHING);
}

#[test]
fn mistakes_are_named_and_sent_once_they_are_corrected() {
    let mut timeline =
        Timeline::new(settings(&[HOOK, ALWAYS])).subscribe("always.hook", "").subscribe("on-deploed.hook", "");
    let evaluation = timeline.evaluate(healthy());
    assert_eq!(
        texts(&evaluation.problems),
        [
            "notifications.argoproj.io/subscribe.on-deploed.hook: trigger \"on-deploed\" is not defined (did you mean \
             \"on-deployed\"?). Correct the name, or define the trigger in argocd-notifications-cm",
            "trigger.always: template \"note\" is not defined. Correct the name, or define the template in \
             argocd-notifications-cm"
        ]
    );
    timeline.central = settings(&[HOOK, ALWAYS, NOTE]);
    assert_eq!(timeline.triggers(healthy()), ["always"]);
    let without_defaults = Timeline::new(settings(&[HOOK])).subscribe("hook", "").evaluate(healthy());
    assert_eq!(without_defaults.problems[0].kind, ProblemKind::NoTrigger);
}

#[test]
fn annotations_are_checked_without_settings() {
    for (name, value, is_error) in [
        ("subscribe", "a", true),
        ("subscriptions", "trigger: [a]", true),
        ("subscriptions", "[{triggers: [a], destinations: [{service: s, recipients: [r]}]}]", false),
        ("subscriptions", "[{destinations: [{service: s}]}]", false),
        ("subscribe.a.b.c", "", false),
    ] {
        let problems = check_annotations(&map(&[(&format!("notifications.argoproj.io/{name}"), value)]));
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| problem.is_error())), [is_error], "{name}: {value}");
    }
}

#[test]
fn annotations_cannot_displace_global_subscriptions() {
    let recipients: Vec<String> = (0..500).map(|index| format!("a{index}")).collect();
    let settings = settings(&[HOOK, NOTE, ALWAYS, ("subscriptions", "[{recipients: ['hook:z'], triggers: [always]}]")]);
    let evaluation = Timeline::new(settings).subscribe("always.hook", &recipients.join(";")).evaluate(healthy());
    assert_eq!(evaluation.notifications.len(), 200);
    assert_eq!(evaluation.notifications[199].destination.recipient, "z");
    assert_eq!(evaluation.problems[0].kind, ProblemKind::TooManySubscriptions { limit: 200 });
}

#[test]
fn tenants_use_only_their_own_settings_in_their_own_namespace() {
    assert!(is_self_service_enabled(&map(&[("notificationscontroller.selfservice.enabled", "true")])));
    assert!(!is_self_service_enabled(&map(&[])));
    let leak = ("template.note", "message: '{{.secrets}} {{.context.site}}'");
    let data = map(&[HOOK, leak, ALWAYS, ("context", "site: central")]);
    let central =
        Settings::parse(Scope::Central { self_service: true }, &data, &secrets(&[("token", "central-token")]));
    let tenant = |namespace: &str| {
        let data = map(&[("service.webhook.own", "url: https://team.example.com/$token"), leak, ALWAYS]);
        Settings::parse(Scope::Tenant { namespace: namespace.to_owned() }, &data, &secrets(&[]))
    };
    let mut timeline = Timeline::new(central).subscribe("always.hook", "").subscribe("always.own", "");
    timeline.tenant = Some(tenant("other"));
    let first = timeline.evaluate(healthy());
    assert_eq!((first.notifications.len(), first.problems.len()), (1, 1));
    assert_eq!(render(&timeline.central, &first.notifications[0]), "<no value> central");
    timeline.tenant = Some(tenant("team"));
    let second = timeline.evaluate(healthy());
    assert_eq!(render(&tenant("team"), &second.notifications[0]), "<no value> <no value>");
    let kinds: Vec<_> = second.problems.into_iter().map(|problem| problem.kind).collect();
    assert_eq!(kinds, [ProblemKind::MissingSecret { name: "token".to_owned() }]);
}

#[test]
fn prechecks_find_the_applications_and_data_that_conditions_need() {
    let global =
        "[{recipients: [hook], triggers: [on-hub-down]}, {recipients: [hook], triggers: [on-created], selector: a}]";
    let central = settings(&[HOOK, ("subscriptions", global)]);
    let (rules, none) = (Rules { central: &central, tenant: None }, map(&[]));
    assert!(rules.has_subscribers(&none, &none, &none) && !rules.has_application_subscribers(&none, &none, &none));
    assert!(rules.has_application_subscribers(&map(&[("a", "")]), &none, &none));
    assert!(rules.has_application_subscribers(&none, &none, &map(&[("notifications.argoproj.io/subscribe.hook", "")])));
    assert!(!rules.reads_clock() && !rules.reads_details());
    let tenant = settings(&[("trigger.t", "[{when: 'time.Now().Hour() > len(app.status.resources)'}]")]);
    let rules = Rules { tenant: Some(&tenant), ..rules };
    assert!(rules.reads_clock() && rules.reads_details());
}
