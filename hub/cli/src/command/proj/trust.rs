//! `windlass proj trust` and `untrust`: edit the list of trusted projects in `argocd-cm`, and a project's grants for settings.

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::{Map, Value, json};
use windlass_formats::glob::{self, Dialect};
use windlass_hub_core::app_of_apps::{
    CHILD_PROJECTS, HUB_DATA_PREFIX, HUB_OBJECTS, HUB_SETTINGS, KEPT_SETTINGS, TRUSTED_PROJECTS, UNTRUSTED_PROJECTS,
    patterns, trusted_in,
};
use windlass_model::{
    repository_settings::config_map::ConfigData,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

use crate::{
    client::Client,
    command::trusted,
    output::{Output, clean},
};

#[derive(Args, Debug)]
pub(crate) struct TrustedProject {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    name: String,
}

impl TrustedProject {
    pub(super) async fn trust(&self, client: &Client, output: &mut Output) -> Result<()> {
        // A misspelled name would trust whichever project gets that name later.
        client.get(&client.control_path(Kind::AppProject, Some(&self.name)).await?).await?;
        let change = |data: &mut ConfigData| {
            self.set_listed(data, UNTRUSTED_PROJECTS, false);
            Ok(self.set_listed(data, TRUSTED_PROJECTS, true))
        };
        trusted::edit(client, SETTINGS_CONFIG_MAP, change).await?;
        output.line(format!("project {} is trusted", self.name))
    }

    pub(super) async fn untrust(&self, client: &Client, output: &mut Output) -> Result<()> {
        let (name, address) = (&self.name, client.control_path(Kind::AppProject, Some(&self.name)).await?);
        let has_grants = !without_settings(&client.find(&address).await?.unwrap_or_default()).is_empty();
        let change = |data: &mut ConfigData| {
            ensure!(
                self.set_listed(data, TRUSTED_PROJECTS, false) || has_grants,
                "project {name} is not listed in {TRUSTED_PROJECTS} of {SETTINGS_CONFIG_MAP}, and has no grant for a setting"
            );
            Ok(self.set_listed(data, UNTRUSTED_PROJECTS, true))
        };
        trusted::edit(client, SETTINGS_CONFIG_MAP, change).await?;
        // Until now, the project's Applications could add grants.
        let project = client.find(&address).await?.unwrap_or_default();
        let annotations = without_settings(&project);
        if !annotations.is_empty() {
            client.patch(&address, &json!({"metadata": {"annotations": annotations}})).await?;
        }
        for annotation in annotations.keys() {
            let removed = patterns(&project, annotation).into_iter().filter(|pattern| matches_setting(pattern));
            let removed = removed.collect::<Vec<_>>().join(", ");
            output.print_message(clean(&format!("removed {removed} from the project's annotation {annotation}")));
        }
        let children = patterns(&project, CHILD_PROJECTS).join(", ");
        if !children.is_empty() {
            output.print_message(clean(&format!(
                "Note: the project's annotation {CHILD_PROJECTS} still lets its Applications act in these projects: {children}"
            )));
        }
        output.line(format!("project {name} is no longer trusted"))
    }

    /// Adds the project to the list `key` or removes it, and returns whether the list has changed.
    fn set_listed(&self, data: &mut ConfigData, key: &str, is_listed: bool) -> bool {
        let before = data.remove(key).unwrap_or_default();
        let mut names = trusted_in(&before);
        let has_changed = if is_listed { names.insert(self.name.as_str()) } else { names.remove(self.name.as_str()) };
        if !names.is_empty() {
            data.insert(key.to_owned(), Vec::from_iter(names).join(","));
        }
        has_changed
    }
}

/// Returns the merge patch for a project's annotations that removes every grant for a setting of the hub.
fn without_settings(project: &Value) -> Map<String, Value> {
    let changed = [HUB_OBJECTS, KEPT_SETTINGS].into_iter().filter_map(|annotation| {
        let (removed, kept): (Vec<_>, Vec<_>) =
            patterns(project, annotation).into_iter().partition(|it| matches_setting(it));
        let value = if kept.is_empty() { Value::Null } else { json!(kept.join(",")) };
        (!removed.is_empty()).then(|| (annotation.to_owned(), value))
    });
    changed.collect()
}

/// Returns whether a glob can match the name of a setting, or of an object with the hub's own data.
fn matches_setting(pattern: &str) -> bool {
    let start = pattern.split(['*', '?', '[', '{', '\\']).next().unwrap_or_default();
    HUB_SETTINGS.iter().any(|name| glob::matches(pattern, name, Dialect::Text))
        || start.starts_with(HUB_DATA_PREFIX)
        || (start != pattern && HUB_DATA_PREFIX.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_grants_that_can_match_a_setting_are_removed() {
        let annotations =
            json!({HUB_OBJECTS: "repo-*, argocd-r*, *-token, windlass-accounts", KEPT_SETTINGS: "argocd-cm"});
        let patch = without_settings(&json!({"metadata": {"annotations": annotations}}));
        assert_eq!(json!(patch), json!({HUB_OBJECTS: "repo-*", KEPT_SETTINGS: null}));
        assert!(without_settings(&json!({"metadata": {"annotations": {HUB_OBJECTS: "repo-*"}}})).is_empty());
    }
}
