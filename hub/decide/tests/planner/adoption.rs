//! Tests which existing Applications an ApplicationSet adopts, for every combination of the deciding facts.

use serde_json::{Value, json};
use windlass_decide::planner::adoption::{ADMINISTRATOR_SPEC, record_author};
use windlass_formats::json;
use windlass_model::{manifest, resource::Kind};

use super::Hub;

fn spec(project: &str, path: &str) -> Value {
    json!({"project": project, "source": {"repoURL": "r", "path": path}, "destination": {"name": "c"}})
}

fn set(policy: &str) -> Value {
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "s"},
        "spec": {
            "generators": [{"list": {"elements": [{"x": "web"}]}}], "syncPolicy": {"applicationsSync": policy},
            "template": {"metadata": {"name": "{{x}}"}, "spec": spec("shop", "new")},
        },
    })
}

fn application(project: &str, has_controller: bool) -> Value {
    let owner = json!({"apiVersion": "x/v1", "kind": "X", "name": "x", "uid": "x", "controller": has_controller});
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
        "metadata": {"name": "web", "ownerReferences": [owner]}, "spec": spec(project, "old"),
    })
}

#[test]
fn a_set_adopts_only_what_its_author_could_change() {
    for facts in 0..32_u8 {
        let [is_same_project, has_controller, is_by_administrator, is_edited_later, may_update] =
            [1, 2, 4, 8, 16].map(|bit| facts & bit != 0);
        let mut hub = Hub::new();
        let project = if is_same_project { "shop" } else { "bank" };
        let web = hub.create(Kind::Application, "argocd", &application(project, has_controller));
        let mut written = set(if may_update { "sync" } else { "create-only" });
        record_author(&hub.state, "argocd", None, &mut written, is_by_administrator);
        let key = hub.create(Kind::ApplicationSet, "argocd", &written);
        if is_edited_later {
            // A parent Application changes the spec without passing through the API.
            hub.change(&key, &["spec", "template", "metadata", "labels"], json!({"edited": "yes"}));
        }
        hub.generate(&key);
        let is_adopted = !has_controller && (is_same_project || (is_by_administrator && !is_edited_later));
        let after = hub.value(&web);
        assert_eq!(after["metadata"]["ownerReferences"][0]["name"] == "s", is_adopted, "{facts:05b}");
        assert_eq!(after["spec"], spec(project, "old"), "the adoption itself changes only the owner");
        hub.generate(&key);
        // A change of the project is a move, which the deletion safeguard carries out.
        let path = if is_adopted && may_update && is_same_project { "new" } else { "old" };
        assert_eq!(hub.value(&web)["spec"]["source"]["path"], path, "{facts:05b}");
    }
}

#[test]
fn a_client_cannot_claim_that_an_administrator_wrote_the_spec() {
    let mut hub = Hub::new();
    hub.create(Kind::Application, "argocd", &application("bank", false));
    let mut genuine = set("sync");
    record_author(&hub.state, "argocd", None, &mut genuine, true);
    let digest = manifest::annotation(&genuine, ADMINISTRATOR_SPEC).unwrap();
    let written = |old: Option<&Value>, mut new: Value, is_administrator| {
        record_author(&hub.state, "argocd", old, &mut new, is_administrator);
        json::text(&new, &["metadata", "annotations", ADMINISTRATOR_SPEC]).to_owned()
    };
    assert_eq!(written(None, genuine.clone(), false), "");
    assert_eq!(written(Some(&set("sync")), genuine.clone(), false), "");
    assert_eq!(written(Some(&set("sync")), set("sync"), true), "", "editing a label does not approve a tenant's spec");
    assert_eq!(written(Some(&genuine), set("sync"), false), digest);
}

#[test]
fn a_helm_value_named_controller_does_not_prevent_adoption() {
    let mut hub = Hub::new();
    let mut existing = application("shop", false);
    existing["spec"]["source"]["helm"] = json!({"valuesObject": {"controller": true}});
    let web = hub.create(Kind::Application, "argocd", &existing);
    let key = hub.create(Kind::ApplicationSet, "argocd", &set("sync"));
    hub.generate(&key);
    assert_eq!(hub.value(&web)["metadata"]["ownerReferences"][0]["name"], "s");
}
