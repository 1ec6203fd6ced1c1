//! The parsing of the ConfigMap and the Secret.

use windlass_notify::{Problem, ProblemKind, Settings};

use crate::harness::{ALWAYS, CENTRAL, HOOK, NOTE, Timeline, healthy, input, map, secrets, settings, texts};

#[test]
fn an_invalid_key_disables_only_itself() {
    for (key, value, reason) in [
        ("trigger.bad", "[{when: 'a = ', send: [note]}]", "[0].when"),
        ("trigger.bad", "[{when: 'true', oncePer: '(', send: [note]}]", "[0].oncePer"),
        ("trigger.bad", "when: 'true'", "must be a list"),
        ("trigger.bad", "[{when: 'true', send: note}]", "[0].send must be a list"),
        ("template.bad", "message: '{{toYaml .app}}'", "toYaml"),
        ("template.bad", "message: [", "invalid YAML"),
        ("service.webhook.a.b", HOOK.1, "further dots"),
        ("service.pigeon", "{}", "pigeon"),
        ("subscriptions", "[{recipients: [hook], selector: 'a b'}]", "[0].selector"),
        ("defaultTriggers", "always", "must be a list"),
        ("context", "a: [b]", "a must be a string"),
        ("config.yaml", "triggers: []", "obsolete format"),
    ] {
        let settings = settings(&[HOOK, NOTE, ALWAYS, (key, value)]);
        let [problem] = settings.problems() else { panic!("{key}: {:?}", texts(settings.problems())) };
        assert!(problem.is_error() && problem.key == key && problem.to_string().contains(reason), "{problem}");
        assert_eq!(Timeline::new(settings).subscribe("always.hook", "").triggers(healthy()), ["always"]);
    }
}

#[test]
fn unknown_keys_and_fields_are_warnings() {
    let settings = settings(&[NOTE, ("triggers.a", "[]"), ("trigger.b", "[{When: true, send: [note], once_per: a}]")]);
    assert_eq!(
        texts(settings.problems()),
        [
            "trigger.b: unknown field [0].once_per (did you mean \"oncePer\"?). Correct or remove it",
            "triggers.a: unknown key (did you mean \"trigger.a\"?). Correct or remove it",
        ]
    );
    assert!(!settings.problems().iter().any(Problem::is_error));
    assert_eq!(settings.run_trigger("b", &input(&healthy())).unwrap()[0].result, Ok(true));
}

#[test]
fn two_services_cannot_have_one_name() {
    let settings = settings(&[("service.slack.hook", "token: t"), HOOK]);
    assert_eq!(settings.problems()[0].key, HOOK.0);
    assert_eq!(settings.service("hook").unwrap().kind().as_str(), "slack");
}

#[test]
fn references_are_checked_only_with_the_secret() {
    let subscription = ("subscriptions", "[{recipients: [hook], triggers: [on-created]}]");
    let data = map(&[(HOOK.0, "url: $address"), subscription]);
    assert_eq!(Settings::check(&data), []);
    let without = Settings::parse(CENTRAL, &data, &secrets(&[("notifiers.yaml", "")]));
    let kinds: Vec<&ProblemKind> = without.problems().iter().map(|problem| &problem.kind).collect();
    assert!(kinds.contains(&&ProblemKind::MissingSecret { name: "address".to_owned() }), "{kinds:?}");
    assert!(kinds.contains(&&ProblemKind::ObsoleteFormat));
    let with = Settings::parse(CENTRAL, &data, &secrets(&[("address", "https://example.com/s3cr3t")]));
    assert_eq!(with.problems(), []);
    assert!(!format!("{with:?}").contains("s3cr3t"));
}

#[test]
fn a_condition_that_exceeds_a_limit_is_reported() {
    let expensive = ("trigger.t", "[{when: 'all(1..5000, all(1..5000, # > 0))', send: [note]}]");
    let evaluation = Timeline::new(settings(&[HOOK, NOTE, expensive])).subscribe("t.hook", "").evaluate(healthy());
    assert!(matches!(evaluation.problems[0].kind, ProblemKind::ConditionTooExpensive { .. }));
    assert_eq!(evaluation.triggers, [("t".to_owned(), false)]);
}

#[test]
fn a_failing_condition_is_reported_once_the_application_has_all_its_fields() {
    let mut unsynced = healthy();
    unsynced["status"]["operationState"].take();
    for (field, application, count) in
        [("operationState", unsynced, 0), ("operationState", healthy(), 0), ("helth", healthy(), 1)]
    {
        let trigger = format!("[{{when: \"app.status.{field}.phase == 'Failed'\", send: [note]}}]");
        let timeline = Timeline::new(settings(&[HOOK, NOTE, ("trigger.t", &trigger)]));
        let problems = timeline.subscribe("t.hook", "").evaluate(application).problems;
        let failed = problems.iter().filter(|it| matches!(it.kind, ProblemKind::ConditionFailed { .. }));
        assert_eq!(failed.count(), count, "{field}: {problems:?}");
    }
}

#[test]
fn a_template_that_reads_hidden_secrets_gets_a_warning() {
    let data = map(&[("template.key", "message: '{{.secrets.key}}'")]);
    let count = |self_service| {
        let scope = windlass_notify::Scope::Central { self_service };
        Settings::parse(scope, &data, &[].into()).problems().len()
    };
    assert_eq!((count(false), count(true)), (0, 1));
}
