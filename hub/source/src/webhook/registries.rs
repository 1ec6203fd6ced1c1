//! Parses the events of OCI registries: GitHub's package events, and Harbor's.

use serde_json::Value;
use windlass_formats::json;

use super::{Event, WebhookError, push_to, read, unknown};

/// Parses GitHub's event `package` or `registry_package`, whose body has the package under the event's name.
pub(super) fn parse_package(event: &str, body: &[u8]) -> Result<Event, WebhookError> {
    let body: Value = read(body)?;
    let field = |path: &[&str]| body.get(event).map_or("", |package| json::text(package, path));
    if !field(&["package_type"]).eq_ignore_ascii_case("container") {
        return Err(unknown(event));
    }
    match field(&["package_version", "package_url"]) {
        "" => pushed(&format!("ghcr.io/{}/{}", field(&["owner", "login"]), field(&["name"]))),
        reference => pushed(reference),
    }
}

pub(super) fn parse_harbor(body: &[u8]) -> Result<Event, WebhookError> {
    let body: Value = read(body)?;
    match json::text(&body, &["type"]) {
        "PUSH_ARTIFACT" => {
            pushed(body.pointer("/event_data/resources/0/resource_url").and_then(Value::as_str).unwrap_or_default())
        }
        other => Err(unknown(other)),
    }
}

/// Returns the event for `HOST/PATH/NAME:TAG` or `HOST/PATH/NAME@DIGEST`.
fn pushed(reference: &str) -> Result<Event, WebhookError> {
    let invalid = || WebhookError::Body("the artifact has no repository".to_owned());
    let (parent, name) = reference.rsplit_once('/').ok_or_else(invalid)?;
    let name = name.split([':', '@']).next().unwrap_or_default();
    push_to([format!("oci://{}/{name}", parent.to_lowercase())], String::new())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use windlass_model::repository_url::RepositoryUrl;

    use super::*;

    fn matches(event: &Result<Event, WebhookError>, source: &str) -> bool {
        let Ok(Event::Push(hint)) = event else { panic!("{event:?}") };
        let location = |url: &str| RepositoryUrl::new(url).location();
        hint.urls.iter().any(|url| location(url) == location(source))
    }

    #[test]
    fn an_event_names_the_full_address_of_its_artifact() {
        let package =
            json!({"package": {"package_type": "CONTAINER", "name": "charts/web", "owner": {"login": "Acme"}}});
        let resources = json!([{"resource_url": "harbor.test:8443/charts/web:1.2.0"}]);
        let artifact = json!({"type": "PUSH_ARTIFACT", "event_data": {"resources": resources}});
        for (event, parent) in [
            (parse_package("package", package.to_string().as_bytes()), "ghcr.io/acme/charts"),
            (parse_harbor(artifact.to_string().as_bytes()), "harbor.test:8443/charts"),
        ] {
            assert!(matches(&event, &format!("oci://{parent}/web")), "{parent}");
            assert!(!matches(&event, &format!("oci://{parent}/other")));
        }
        assert_eq!(parse_package("package", br#"{"package": {"package_type": "npm"}}"#), Err(unknown("package")));
    }
}
