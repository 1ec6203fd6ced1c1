//! Seeded property and fuzz tests of the parsers and the keys.

use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};
use windlass_notify::{NOTIFIED_ANNOTATION, Settings};

use crate::harness::{ALWAYS, CENTRAL, HOOK, NOTE, Timeline, application, healthy, map, secrets, settings};

const FRAGMENTS: &[&str] = &[
    "[",
    "]",
    "{",
    "}",
    "[{",
    "}]",
    ", ",
    ": ",
    "\n",
    "- ",
    "'",
    "\"",
    "when: ",
    "send: ",
    "oncePer: ",
    "recipients: ",
    "selector: ",
    "triggers: ",
    "destinations: ",
    "message: ",
    "url: ",
    "{{",
    "}}",
    "app",
    ".",
    "$",
    "$a",
    "é",
    "!",
    "(",
    ")",
    " in ",
    "=",
    ";",
    ":",
    "&a ",
    "*a",
    "true",
    "1",
    "hook",
];
const KEYS: &[&str] = &[
    "service.webhook.b",
    "service.",
    "template.b",
    "trigger.b",
    "subscriptions",
    "defaultTriggers",
    "context",
    "é.",
    "",
];

fn noise() -> impl Strategy<Value = String> {
    vec(select(FRAGMENTS), 0..16).prop_map(|fragments| fragments.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_key_or_annotation_affects_another_subscription(key in select(KEYS), value in noise(), name in noise()) {
        let data = map(&[HOOK, NOTE, ALWAYS, (key, &value)]);
        let settings = Settings::parse(CENTRAL, &data, &secrets(&[("a", "$a")]));
        let mut timeline = Timeline::new(settings).subscribe(&name, &value).subscribe("always.hook", "kept");
        for name in ["notifications.argoproj.io/subscriptions", NOTIFIED_ANNOTATION] {
            timeline.annotations.insert(name.to_owned(), value.clone());
        }
        prop_assert!(timeline.deliveries(healthy()).contains(&"always hook:kept".to_owned()));
    }

    #[test]
    fn recoveries_follow_outages_and_built_in_keys_do_not_accumulate(
        states in vec((select(&["Running", "Failed", "Succeeded"][..]), 0..3_u8, select(&["Healthy", "Progressing", "Degraded"][..])), 1..20),
    ) {
        let triggers = "[on-deployed, on-sync-failed, on-sync-running, on-health-degraded, on-health-recovered]";
        let mut timeline = Timeline::new(settings(&[HOOK, ("defaultTriggers", triggers)])).subscribe("hook", "");
        let mut is_open = false;
        for (phase, revision, health) in states {
            let sent = timeline.triggers(application(phase, &revision.to_string(), health));
            let has = |trigger: &str| sent.iter().any(|name| name == trigger);
            prop_assert_eq!(has("on-health-recovered"), is_open && health == "Healthy");
            prop_assert!(is_open || has("on-health-degraded") == (health == "Degraded"));
            is_open = health == "Degraded" || (is_open && health != "Healthy");
            prop_assert!(timeline.keys.len() <= 6);
        }
    }
}
