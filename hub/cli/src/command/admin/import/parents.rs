//! The steps of an import that concern the rights of app-of-apps parents.
//!
//! Invariant: an import never restores access that `windlass proj untrust` has removed.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::{Value, json};
use windlass_decide::{access::GRANT_ANNOTATIONS, settings::kind_of};
use windlass_formats::json;
use windlass_hub_core::app_of_apps::{
    BOUND_KINDS, PARENT_ANNOTATION, PARENT_PROJECT_ANNOTATION, TRUSTED_PROJECTS, UNTRUSTED_PROJECTS, binding,
    is_hub_setting, tracker, trusted_in,
};
use windlass_model::{
    application, manifest,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

use super::{Importer, shown};
use crate::{
    client::{Client, path},
    manifest::Manifest,
};

/// Returns the projects whose trust was revoked on the hub and has not been granted again.
pub(super) async fn revoked_projects(client: &Client) -> Result<BTreeSet<String>> {
    let settings = match client.find(&client.control_path(Kind::ConfigMap, Some(SETTINGS_CONFIG_MAP)).await?).await {
        // A user who may not read the settings cannot grant anything either.
        Err(error) if error.is_forbidden() => None,
        found => found?,
    };
    let settings = settings.unwrap_or_default();
    let [revoked, trusted] = [UNTRUSTED_PROJECTS, TRUSTED_PROJECTS].map(|key| listed(&settings, key));
    Ok(&revoked - &trusted)
}

fn listed(settings: &Value, key: &str) -> BTreeSet<String> {
    trusted_in(json::text(settings, &["data", key])).into_iter().map(str::to_owned).collect()
}

/// Removes the revoked projects from the imported `argocd-cm`, and keeps the grants that they have on the hub.
pub(super) async fn keep_revocations(importer: &Importer<'_>, manifests: &mut [Manifest]) -> Result<()> {
    let (client, revoked) = (importer.client, &importer.revoked);
    let control = client.control_namespace().await?;
    for Manifest { object, .. } in manifests.iter_mut().filter(|it| manifest::namespace(&it.object) == control) {
        let (kind, name) = (kind_of(object), manifest::name(object).to_owned());
        if kind == Some(Kind::ConfigMap) && name == SETTINGS_CONFIG_MAP {
            revoke_in(object, revoked);
        } else if kind == Some(Kind::AppProject) && revoked.contains(&name) {
            let live = client.find(&path(Kind::AppProject, Some(control), Some(&name))).await?.unwrap_or_default();
            for annotation in GRANT_ANNOTATIONS {
                let field = ["metadata", "annotations", annotation];
                match json::at(&live, &field) {
                    Some(value) => json::set(object, &field, value.clone()),
                    None => drop(json::remove(object, &field)),
                }
            }
        }
    }
    Ok(())
}

fn revoke_in(settings: &mut Value, revoked: &BTreeSet<String>) {
    if revoked.is_empty() {
        return;
    }
    let trusted = &listed(settings, TRUSTED_PROJECTS) - revoked;
    let untrusted = &listed(settings, UNTRUSTED_PROJECTS) | revoked;
    for (key, names) in [(TRUSTED_PROJECTS, trusted), (UNTRUSTED_PROJECTS, untrusted)] {
        json::remove(settings, &["data", key]);
        if !names.is_empty() {
            json::set(settings, &["data", key], json!(Vec::from_iter(names).join(",")));
        }
    }
}

/// Binds the imported objects to the imported parents that track them. An object that is already bound keeps its parent.
pub(super) async fn bind(importer: &mut Importer<'_>, objects: &[Value]) {
    for object in objects {
        if let Err(error) = bind_one(importer, object).await {
            let name = manifest::name(object);
            importer.failures.push(format!("cannot bind {name} to its parent Application: {error:#}"));
        }
    }
}

/// Returns whether an imported object may need a binding.
pub(super) fn is_bindable(object: &Value) -> bool {
    kind_of(object).is_some_and(|kind| {
        BOUND_KINDS.contains(&kind)
            && manifest::annotation(object, manifest::TRACKING_ANNOTATION).is_some()
            && !(matches!(kind, Kind::ConfigMap | Kind::Secret) && is_hub_setting(manifest::name(object)))
    })
}

async fn bind_one(importer: &Importer<'_>, object: &Value) -> Result<()> {
    let client = importer.client;
    let (Some(kind), Some(name)) = (kind_of(object), tracker(client.control_namespace().await?, object)) else {
        return Ok(());
    };
    let stub = json!({"metadata": {"namespace": name.namespace, "name": name.name}});
    if !importer.kept.contains(&shown(Kind::Application, &stub)) {
        return Ok(());
    }
    let address = path(kind, Some(manifest::namespace(object)), Some(manifest::name(object)));
    let parent = client.find(&path(Kind::Application, Some(&name.namespace), Some(&name.name))).await?;
    let (Some(parent), Some(live)) = (parent, client.find(&address).await?) else { return Ok(()) };
    // The binding of an ApplicationSet only restricts it.
    let is_revoked = kind != Kind::ApplicationSet && importer.revoked.contains(application::project(&parent));
    if is_revoked || manifest::annotation(&live, PARENT_ANNOTATION).is_some() {
        return Ok(());
    }
    let mut annotations = json!({PARENT_ANNOTATION: binding(&name, json::text(&parent, &["metadata", "uid"]))});
    if kind == Kind::ApplicationSet {
        json::set(&mut annotations, &[PARENT_PROJECT_ANNOTATION], json!(application::project(&parent)));
    }
    Ok(client.patch_without_response(&address, &json!({"metadata": {"annotations": annotations}})).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_settings_do_not_trust_a_revoked_project() {
        let revoked = BTreeSet::from(["shop".to_owned()]);
        for (imported, expected) in [
            (json!({TRUSTED_PROJECTS: "shop"}), json!({UNTRUSTED_PROJECTS: "shop"})),
            (
                json!({TRUSTED_PROJECTS: "bank, shop", UNTRUSTED_PROJECTS: "old"}),
                json!({TRUSTED_PROJECTS: "bank", UNTRUSTED_PROJECTS: "old,shop"}),
            ),
        ] {
            let mut settings = json!({"data": imported});
            revoke_in(&mut settings, &revoked);
            assert_eq!(settings, json!({"data": expected}));
        }
    }
}
