//! Tests that a new tenant starts without plugins and private hosts, and that an upgrade takes neither away.

use windlass_model::resource::TENANT_ANNOTATION;

use super::*;
use crate::projects::{
    PLUGINS_ANNOTATION, PRIVATE_HOSTS_ANNOTATION, PermittedPlugins, SourceRules, private_hosts_of_namespace,
};

fn tenant() -> Value {
    annotated(project("bank", &json!([])), TENANT_ANNOTATION, "true")
}

/// Writes a project as an administrator. Returns whether it may run the plugin `vault`, and its private hosts.
fn store_as_administrator(hub: &mut Hub, manifest: &Value) -> (bool, Option<String>) {
    let written =
        hub.try_write(&Hub::user_rights(["*, *, *".to_owned(), "hubs, update, *".to_owned()]), manifest).unwrap();
    hub.store_object(&written);
    let hosts = private_hosts_of_namespace(&hub.state, "bank");
    assert_eq!(SourceRules::of(&written).private_hosts, hosts);
    (PermittedPlugins::of(&written).contains("vault"), hosts)
}

#[test]
fn a_new_tenant_gets_only_listed_plugins_and_private_hosts() {
    let mut hub = Hub::with_root(STATE_VERSION, &[]);
    assert_eq!(store_as_administrator(&mut hub, &project("bank", &json!([]))), (true, None));
    assert_eq!(store_as_administrator(&mut hub, &tenant()), (false, Some(String::new())));
    let listed = annotated(annotated(tenant(), PLUGINS_ANNOTATION, "vault"), PRIVATE_HOSTS_ANNOTATION, "git.corp");
    let editor = Hub::user_rights(["projects, *, bank".to_owned()]);
    assert!(hub.try_write(&editor, &listed).is_err());
    assert_eq!(store_as_administrator(&mut hub, &listed), (true, Some("git.corp".to_owned())));
    // This manifest lacks both lists and the hub's annotation.
    assert_eq!(store_as_administrator(&mut hub, &tenant()), (false, Some(String::new())));
}

#[test]
fn a_tenant_from_an_upgrade_keeps_its_plugins_and_private_hosts() {
    let mut hub = Hub::with_root(STATE_VERSION, &[tenant()]);
    assert_eq!(store_as_administrator(&mut hub, &annotated(tenant(), "team", "payments")), (true, None));
}
