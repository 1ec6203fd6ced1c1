//! The hub's part in SOPS: it decrypts only Helm value files, and only with keys that belong to the Application's project.

use std::sync::Arc;

use serde_json::Value;
use windlass_decide::planner::RenderableApplication;
use windlass_encryption::Keyring;
use windlass_hub_core::{State, app_of_apps::is_hub_object};
use windlass_hub_state::sealing::Sealer;
use windlass_model::{
    manifest::ResourceKey,
    resource::Kind,
    secret_references::{REFERENCES_ANNOTATION, has_references},
    sops::{FILES_FIELD, HELM_KEYS_LABEL, has_encrypted_value_files},
};
use windlass_render::{HelmSecrets, SopsOptions};

const NOT_IN_PREVIEWS: &str = "the hub does not decrypt Helm values for a preview of another revision or of uploaded files. \
                               Merge the change, then run `windlass app diff` without a revision";

/// Returns the SOPS settings for rendering an Application.
pub(super) fn options(state: &State, sealer: &Sealer, application: &RenderableApplication) -> SopsOptions {
    let needs_keys =
        application.sources.iter().filter_map(|it| it.helm.as_ref()).any(|helm| has_encrypted_value_files(&helm.0));
    let helm = match (needs_keys, application.is_preview) {
        (false, _) => HelmSecrets::Refuse,
        // An unreviewed chart could print the values into any resource.
        (true, true) => HelmSecrets::Unavailable(NOT_IN_PREVIEWS.to_owned()),
        (true, false) => helm_keys(state, sealer, &application.project),
    };
    SopsOptions { project: Some(application.rules.sops.clone()), helm }
}

fn helm_keys(state: &State, sealer: &Sealer, project: &str) -> HelmSecrets {
    let (mut keyring, mut version) = (Keyring::default(), String::new());
    let secrets = state.objects(Kind::Secret, Some(state.control_namespace()));
    for (key, record) in secrets.filter(|(_, it)| it.labels.get(HELM_KEYS_LABEL).is_some_and(|name| name == project)) {
        let mut secret = record.value();
        let opened = record.sealed.as_ref().map_or(Ok(()), |sealed| sealer.join_secret(&mut secret, sealed));
        let opened = opened.map_err(|error| error.to_string());
        if let Err(error) = opened.and_then(|()| keyring.add_secret(&secret).map_err(|error| error.to_string())) {
            return HelmSecrets::Unavailable(format!("cannot read the project's keys from {key}: {error}"));
        }
        version.push_str(&format!("{} ", record.revision.0));
    }
    if version.is_empty() { HelmSecrets::Refuse } else { HelmSecrets::Decrypt { keys: Arc::new(keyring), version } }
}

/// Refuses a manifest with encrypted values or references of an Application for `in-cluster` that the hub would apply to its own API.
pub(super) fn check_hub_objects(manifests: &[Value], namespace: &str, control_namespace: &str) -> Result<(), String> {
    if let Some(secret) =
        manifests.iter().find(|it| has_references(it) && is_hub_object(it, namespace, control_namespace))
    {
        return Err(format!(
            "{} refers to other Secrets, but belongs to the hub's own API, and their values never leave the cluster. Remove the \
             annotation {REFERENCES_ANNOTATION}",
            ResourceKey::of(secret)
        ));
    }
    let is_refused = |it: &&Value| it.get(FILES_FIELD).is_some() && is_hub_object(it, namespace, control_namespace);
    let message = |manifest: &Value| {
        format!(
            "{} is encrypted with SOPS, but belongs to the hub's own API, and the hub does not decrypt manifests. Deploy it \
             to another namespace, and let the hub mirror it from there (how-to/private-repositories.md)",
            ResourceKey::of(manifest)
        )
    };
    manifests.iter().find(is_refused).map(message).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_encrypted_objects_of_the_hubs_own_api_are_refused() {
        let is_refused = |labels: Value, is_encrypted: bool, destination: &str| {
            let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "labels": labels}});
            if is_encrypted {
                secret[FILES_FIELD] = json!([]);
            }
            check_hub_objects(&[json!({}), secret], destination, "argocd").is_err()
        };
        let repository = || json!({"argocd.argoproj.io/secret-type": "repository"});
        assert!(is_refused(repository(), true, "argocd"));
        assert!(!is_refused(repository(), false, "argocd"));
        assert!(!is_refused(repository(), true, "shop"));
        assert!(!is_refused(json!({}), true, "argocd"));
    }
}
