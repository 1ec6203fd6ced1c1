//! Checks the next export against the site's last report, so that a problem is found before the drive leaves.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, State};
use windlass_model::{
    images,
    resource::Kind,
    site::LocalHold,
    sops::{FILES_FIELD, GroupMembership, KeySource, SopsPolicy},
    views::ClusterRef,
};
use windlass_protocol::message::Assignment;

/// The keys and the hold that a site last reported, and the problems found so far.
pub(super) struct Forecast {
    cluster: String,
    recipient: String,
    groups: BTreeMap<String, GroupMembership>,
    pub(super) warnings: Vec<String>,
}

impl Forecast {
    /// Starts with the problems of the whole Cluster.
    pub(super) fn new(state: &State, name: &str) -> Self {
        let cluster = state.object(&ObjectKey::new(Kind::Cluster, "", name)).map(|it| it.value()).unwrap_or_default();
        let recipient = ClusterRef::new(&cluster).status().recipient().to_owned();
        let (mut groups, mut warnings) = (GroupMembership::of_cluster(&cluster), Vec::new());
        groups.retain(|group, membership| {
            let is_usable = membership.cluster_key == windlass_sops::fingerprint(&recipient);
            if !is_usable {
                warnings.push(format!(
                    "the site cannot decrypt the keys of the group {group}, because its age key has changed; run \
                     `windlass key-group add {group} {name}`, and export again"
                ));
            }
            is_usable
        });
        if let Some(hold) = LocalHold::of_cluster(&cluster) {
            warnings.push(format!("{}; run `windlass-agent resume` there before the import", hold.message()));
        }
        Self { cluster: name.to_owned(), recipient, groups, warnings }
    }

    /// Checks that the site may have a key for the SOPS files in the manifests of an Application.
    pub(super) fn check_keys(&mut self, state: &State, assignment: &Assignment, manifests: &[Value]) {
        let files: Vec<&Value> = manifests.iter().filter_map(|manifest| json::at(manifest, &[FILES_FIELD])).collect();
        if files.is_empty() {
            return;
        }
        let project = &assignment.policy.permitted.project;
        let object = state.object(&state.control_key(Kind::AppProject, project));
        let policy = object.and_then(|it| SopsPolicy::of_project(&it.value()).ok()).unwrap_or_default();
        let may_decrypt = policy.sources().any(|(source, _)| match source {
            // A SOPS file lists its age recipients in plain text.
            KeySource::Cluster => files.iter().all(|file| file.to_string().contains(&self.recipient)),
            KeySource::Group(group) => self.groups.contains_key(&group),
            // Only the site can read its Secrets.
            KeySource::Secret { .. } => true,
        });
        if !may_decrypt {
            self.warnings.push(format!(
                "the site cannot decrypt the SOPS files of {}, because it has no key for them that the project \
                 {project} permits; run `windlass key-group add GROUP {cluster}`, or encrypt them for `windlass cluster \
                 recipients {cluster}`",
                assignment.application,
                cluster = self.cluster
            ));
        }
    }
}

/// Returns the images in these manifests.
pub(super) fn images_of(manifests: &[Value]) -> BTreeSet<String> {
    manifests.iter().flat_map(images::find).collect()
}
