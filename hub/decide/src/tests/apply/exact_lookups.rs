//! Tests that a string in an unrelated field is not mistaken for the field that it names.

use std::collections::BTreeSet;

use serde_json::json;
use windlass_formats::time::Millis;
use windlass_hub_core::{
    Command, Effect, ObjectKey, STATE_VERSION,
    audit::{self, TOKEN_IDS_ANNOTATION},
    command::{Part, Write},
};
use windlass_model::{
    resource::{Kind, RESOURCES_FINALIZER},
    windows::Moment,
};

use super::{CLUSTER, Hub, rules::Hourly};
use crate::agents::rules::{AffectedClusters, CommonRules, affected_clusters};

/// The last state version that searches the text.
const INEXACT_VERSION: u32 = 7;

fn set_label(hub: &mut Hub, application: &str, value: &str) {
    let mut body = hub.object(application).unwrap();
    body["metadata"]["labels"] = json!({"note": value});
    let key = ObjectKey::new(Kind::Application, "argocd", application);
    let write = Write::Replace { key, part: Part::Main, body: body.to_string(), sealed: None };
    hub.apply(Command::Write { writes: vec![write] }).unwrap();
}

#[test]
fn only_a_token_secret_is_audited_as_one() {
    let detail = |version, annotations| {
        let mut hub = Hub::at_version(version);
        let metadata = json!({"name": "s", "annotations": annotations});
        hub.create(
            Kind::Secret,
            "argocd",
            "s",
            "s",
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata}),
        )
        .unwrap();
        audit::input(&hub.state.decisions_after(0).next_back().unwrap().decision, "changed").to_owned()
    };
    assert_eq!(detail(INEXACT_VERSION, json!({"note": TOKEN_IDS_ANNOTATION})), "tokens of : ");
    assert_eq!(detail(STATE_VERSION, json!({"note": TOKEN_IDS_ANNOTATION})), "");
    assert_eq!(detail(STATE_VERSION, json!({TOKEN_IDS_ANNOTATION: "one"})), "tokens of : one");
}

#[test]
fn two_clusters_cannot_claim_a_url_that_json_escapes() {
    for (version, is_accepted) in [(INEXACT_VERSION, true), (STATE_VERSION, false)] {
        let mut hub = Hub::at_version(version);
        let mut create = |name: &str| {
            let cluster = json!({
                "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name},
                "spec": {"servers": ["https://host/a\\b"]},
            });
            hub.create(Kind::Cluster, "", name, name, cluster)
        };
        create("a").unwrap();
        assert_eq!(create("b").is_ok(), is_accepted, "version {version}");
    }
}

#[test]
fn a_deletion_waits_for_a_new_application_whose_label_names_a_condition() {
    let mut hub = Hub::new();
    hub.application("old", "o", &[RESOURCES_FINALIZER]);
    hub.target("old", "o", "v1", true).unwrap();
    hub.application("renamed", "n", &[]);
    set_label(&mut hub, "renamed", "InvalidSpecError");
    hub.delete("old");
    let moment = Moment { calendar: &Hourly, now: Millis(0) };
    let rules = CommonRules::new(&hub.state).document(&hub.state, CLUSTER, moment).unwrap().rules().unwrap();
    assert_eq!(Vec::from_iter(rules.deletion_waits.unwrap().projects), ["default"]);
}

#[test]
fn a_label_that_names_a_status_does_not_affect_the_rules_of_agents() {
    for value in ["ComparisonError", "Unknown"] {
        let mut hub = Hub::new();
        hub.application("web", "w", &[]);
        hub.target("web", "w", "v1", true).unwrap();
        set_label(&mut hub, "web", value);
        let affected = hub.effects.iter().find_map(|effect| match effect {
            Effect::Object(change) => Some(affected_clusters(&hub.state, change)),
            _ => None,
        });
        assert_eq!(affected, Some(AffectedClusters::These(BTreeSet::new())), "{value}");
    }
}
