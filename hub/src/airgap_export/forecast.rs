//! Checks the next export against the site's last report, so that a problem is found before the drive leaves.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_airgap::report::problems;
use windlass_formats::{command, json, time::Millis};
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    images, manifest,
    resource::Kind,
    site::LocalHold,
    sops::{FILES_FIELD, GROUP_RECORD_PREFIX, GroupMembership, SopsPolicy},
    views::ClusterRef,
};
use windlass_protocol::{message::Assignment, rules::ClusterRules};
use windlass_sops::{ClusterKeys, attached_files, fingerprint};

/// The maximum number of fields that a preview names as possible images.
const UNLISTED_MAX: usize = 1_000;

/// The keys and the hold that a site last reported, and the problems found so far.
pub(super) struct Forecast {
    cluster: Value,
    /// A field of a resource for each value that looks like an image.
    image_fields: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

impl Forecast {
    /// Starts with the problems of the whole Cluster.
    pub(super) fn new(state: &State, name: &str, now: Millis) -> Self {
        let cluster = state.object(&ObjectKey::new(Kind::Cluster, "", name)).map(|it| it.value()).unwrap_or_default();
        let own_key = fingerprint(ClusterRef::new(&cluster).status().recipient());
        let (kit_keys, mut warnings) = (ClusterKeys::kit_keys(&cluster), Vec::new());
        for (group, membership) in
            GroupMembership::of_cluster(&cluster).iter().filter(|(_, it)| it.cluster_key != own_key)
        {
            let problem = if kit_keys.contains(&membership.cluster_key) {
                format!("the keys of the group {group} are still encrypted to the kit's age key")
            } else {
                format!("the site cannot decrypt the keys of the group {group}, because its age key has changed")
            };
            warnings.push(format!(
                "{problem}; run `{}`, and export again",
                command!("windlass key-group add {} {}", group, name)
            ));
        }
        if let Some(hold) = LocalHold::of_cluster(&cluster) {
            warnings.push(format!("{}; run `windlass-agent resume` there before the import", hold.message()));
        }
        warnings.extend(problems::of_facts(ClusterRef::new(&cluster).status().facts().as_json(), now));
        Self { cluster, image_fields: BTreeMap::new(), warnings }
    }

    /// Names the Applications that the export for the Cluster with this UID omits because of their cluster values.
    pub(super) fn check_values(&mut self, state: &State, cluster: &str) {
        for application in windlass_decide::planner::awaiting_site_values(state, cluster) {
            self.warnings.push(format!(
                "the export omits {application}, because its release has cluster values that the site has not \
                 reported; import the export, bring a report back, check `{}`, and export again",
                command!("windlass app get {}", application)
            ));
        }
    }

    /// Names an Application whose images the export omits, because the site may have chosen them.
    pub(super) fn warn_of_unchecked_images(&mut self, application: &windlass_model::ids::NamespacedName) {
        self.warnings.push(format!(
            "the export omits the images of {application}, because its release uses cluster values and was not checked \
             for an air-gapped site; name its images in Git, sync it, and export again"
        ));
    }

    /// Checks that the site accepts the keys of its groups. `rules` are those that it has after the import.
    pub(super) fn check_groups(&mut self, rules: &ClusterRules) {
        for (group, membership) in GroupMembership::of_cluster(&self.cluster) {
            if rules.unconfirmed_groups.contains(&group) && rules.group_keys.get(&group) != Some(&membership.wrapped) {
                self.warnings.push(format!(
                    "the site does not get the keys of the group {group}, because its membership is unconfirmed; run \
                     `{}`, and export again",
                    command!("windlass key-group add {} {}", group, manifest::name(&self.cluster))
                ));
            }
        }
    }

    /// Remembers the values that look like images, also in variables, arguments and the files of ConfigMaps.
    pub(super) fn note_image_fields(&mut self, manifests: &[Value]) {
        // A Secret's values must not be shown, and a CRD has examples in its descriptions.
        for resource in
            manifests.iter().filter(|it| !["Secret", "CustomResourceDefinition"].contains(&manifest::kind(it)))
        {
            let mut pending: Vec<_> =
                ["spec", "data"].into_iter().filter_map(|it| Some((it, resource.get(it)?))).collect();
            while let Some((key, value)) = pending.pop() {
                let mut found = Vec::from_iter(split_image(key, value));
                match value {
                    Value::Object(fields)
                        if json::text(value, &["imagePullPolicy"]) == "Never" && fields.contains_key("name") =>
                    {
                        pending.extend(
                            fields.iter().filter(|(key, _)| *key != "image").map(|(key, it)| (key.as_str(), it)),
                        );
                    }
                    Value::Object(fields) => {
                        // The name of a variable says more than the field `value`.
                        let name = fields.get("name").and_then(Value::as_str);
                        let label = |key| name.filter(|_| key == "value").unwrap_or(key);
                        pending.extend(fields.iter().map(|(key, value)| (label(key.as_str()), value)));
                    }
                    Value::Array(items) => {
                        // An argument is the value of the flag before it.
                        let flags =
                            items.iter().map(|it| it.as_str().filter(|it| it.starts_with('-') && !it.contains('=')));
                        pending.extend(std::iter::once(None).chain(flags).map(|flag| flag.unwrap_or(key)).zip(items));
                    }
                    Value::String(text) if is_image_field(key, text) => found.push(text.clone()),
                    Value::String(text) => found.extend(images_in_text(text)),
                    _ => {}
                }
                let field = || format!("the field {key} of {} {}", manifest::kind(resource), manifest::name(resource));
                self.image_fields.extend(found.into_iter().map(|image| (image, field())));
            }
        }
    }

    /// Returns the remembered fields whose values are not in `exported`.
    pub(super) fn unlisted_images(&self, exported: &BTreeSet<String>) -> Vec<String> {
        let mut unlisted = self.image_fields.iter().filter(|(image, _)| !exported.contains(*image));
        let named = unlisted.by_ref().take(UNLISTED_MAX);
        let mut lines: Vec<String> = named.map(|(image, field)| format!("{image} in {field}")).collect();
        lines.extend(Some(unlisted.count()).filter(|more| *more > 0).map(|more| format!("each of {more} more values")));
        lines
    }

    /// Checks that the site may have a key for the SOPS files in the manifests of an Application.
    pub(super) fn check_keys(&mut self, state: &State, assignment: &Assignment, manifests: &[Value]) {
        let mut encrypted = manifests.iter().filter(|manifest| manifest.get(FILES_FIELD).is_some()).peekable();
        if encrypted.peek().is_none() {
            return;
        }
        let project = &assignment.policy.permitted.project;
        let value = |key: ObjectKey| state.object(&key).map(|record| record.value()).unwrap_or_default();
        let policy = SopsPolicy::of_project(&value(state.control_key(Kind::AppProject, project))).unwrap_or_default();
        let group = |name: &str| value(state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{name}")));
        let keys = ClusterKeys::of(&policy, &self.cluster, group);
        let of_kit = encrypted.clone().find_map(|resource| {
            attached_files(resource).flatten().find(|file| keys.as_ref().is_some_and(|it| it.needs_kit_key(file)))
        });
        if let Some(file) = of_kit {
            self.warnings.push(format!(
                "{} of {} needs the kit's age key, which the site deletes once no stored file needs it; add the site \
                 to its key groups again, or encrypt the file for `{}`",
                file.path(),
                assignment.application,
                command!("windlass cluster recipients {}", manifest::name(&self.cluster))
            ));
        }
        let undecryptable = encrypted.find_map(|resource| {
            let mut files = attached_files(resource).flatten();
            files.find(|file| !policy.permits_kind(resource) || keys.as_ref().is_some_and(|it| !it.can_decrypt(file)))
        });
        if let Some(file) = undecryptable {
            let cluster = manifest::name(&self.cluster);
            self.warnings.push(format!(
                "the site cannot decrypt {} of {}, because it has no key that the project {project} permits for it; run \
                 `{}`, or encrypt it for `{}`",
                file.path(),
                assignment.application, command!("windlass key-group add GROUP {}", cluster), command!("windlass cluster recipients {}", cluster)
            ));
        }
    }
}

/// Returns the images in these manifests.
pub(super) fn images_of(manifests: &[Value]) -> BTreeSet<String> {
    manifests.iter().flat_map(images::find).collect()
}

/// Returns the image that an object names with `repository` and `tag`, or with `repository`, `image` and `version`.
fn split_image(key: &str, object: &Value) -> Option<String> {
    let field = |name: &str| object.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let (repository, tag) = (field("repository")?, field("tag").or_else(|| field("version"))?);
    let (key, image) = match field("image") {
        Some(name) => ("image", format!("{repository}/{name}:{tag}")),
        None => (key, format!("{repository}:{tag}")),
    };
    is_image_field(key, &image).then_some(image)
}

/// Returns whether a field has a name such as `image` or `RELATED_IMAGE_PROXY`, and a value with a tag, a digest or a path.
fn is_image_field(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let has_ending = ["image", "images", "imagename", "imageref"].iter().any(|ending| key.ends_with(ending));
    // Other names, such as `IMAGE_SERVER`, often have a host and a port.
    let has_tag = || {
        value
            .rsplit_once(':')
            .is_some_and(|(_, tag)| !tag.is_empty() && !tag.contains('/') && tag.parse::<u16>().is_err())
    };
    ((has_ending && value.contains(['/', ':'])) || (key.contains("image") && has_tag()))
        && !value.starts_with(['/', '.'])
        && !value.contains("://")
        && value.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@".contains(c))
}

/// Returns the words that follow a name such as `--sidecar-image`, or that have a registry, a path and a tag or digest.
fn images_in_text(text: &str) -> impl Iterator<Item = String> {
    let is_qualified = |word: &str| {
        word.split_once('/').is_some_and(|(host, path)| {
            let has_version =
                path.rsplit('/').next().and_then(|name| name.split_once(':')).is_some_and(|it| !it.1.is_empty());
            host.contains(['.', ':'])
                && host.starts_with(char::is_alphanumeric)
                && has_version
                && is_image_field("image", word)
        })
    };
    let words = text
        .split(|it: char| it.is_whitespace() || "=,;\"'[]{}()".contains(it))
        .filter(|word| !word.is_empty() && *word != ":");
    let previous = std::iter::once("").chain(words.clone());
    let images = words.zip(previous).filter(move |(word, name)| {
        let name = name.trim_end_matches(':');
        !word.ends_with(':')
            && (is_qualified(word) || is_image_field(if name == "repository" { "image" } else { name }, word))
    });
    images.map(|(word, _)| word.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_image_may_be_split_into_fields() {
        let tagged = json!({"repository": "acme/web", "tag": "1"});
        assert_eq!(split_image("image", &tagged).as_deref(), Some("acme/web:1"));
        assert_eq!(split_image("chart", &tagged), None);
        let driver = json!({"repository": "nvcr.io/nvidia", "image": "driver", "version": "5"});
        assert_eq!(split_image("driver", &driver).as_deref(), Some("nvcr.io/nvidia/driver:5"));
    }

    #[test]
    fn an_image_is_found_in_variables_arguments_and_files_but_not_in_secrets() {
        let container = json!({
            "name": "main", "image": "local/own:1", "imagePullPolicy": "Never",
            "env": [{"name": "RELATED_IMAGE_A", "value": "r.example/a:1"}, {"name": "B_IMAGE", "value": "b:2"},
                {"name": "IMAGE_HELPER", "value": "e:1.3"}, {"name": "IMAGE_SERVER", "value": "cdn:8080"},
                {"name": "URL", "value": "http://db.example/x:1"}, {"name": "PEER", "value": "db.example:5432/shop"}],
            "args": ["--sidecar-image=c:3", "--listen=0.0.0.0:80", "--image=/etc/logo.png", "--image", "f:5"],
        });
        let data = json!({"values.yaml": "proxy:\n  image: \"acme/d:4\"\n  image:\n    tag: 1\n  type: apps/v1\n  repository: acme/g"});
        let mut forecast = Forecast::new(&State::default(), "plant", Millis(0));
        forecast.note_image_fields(&[
            json!({"kind": "Pod", "spec": {"containers": [container]}}),
            json!({"kind": "ConfigMap", "data": data}),
            json!({"kind": "Secret", "data": {"image": "r.example/secret:1"}}),
        ]);
        assert_eq!(
            Vec::from_iter(forecast.image_fields.keys()),
            ["acme/d:4", "acme/g", "b:2", "c:3", "e:1.3", "f:5", "r.example/a:1"]
        );
    }

    #[test]
    fn an_image_in_a_custom_resource_is_named_until_it_is_exported() {
        let spec = json!({"imageName": "pg:17", "image": "https://logo", "pods": [{"sidecarImage": "proxy:1"}]});
        let resource =
            json!({"apiVersion": "db.example/v1", "kind": "Database", "metadata": {"name": "a"}, "spec": spec});
        let mut forecast = Forecast::new(&State::default(), "plant", Millis(0));
        forecast.note_image_fields(&[resource]);
        let named = forecast.unlisted_images(&BTreeSet::from(["proxy:1".to_owned()]));
        assert_eq!(named, ["pg:17 in the field imageName of Database a"]);
    }
}
