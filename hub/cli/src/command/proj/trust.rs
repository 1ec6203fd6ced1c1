//! `windlass proj trust` and `untrust`: edit the list of trusted projects in `argocd-cm`, and a project's grants for settings.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::{Map, Value, json};
use windlass_decide::access::matches_setting;
use windlass_formats::{
    command,
    glob::{self, Dialect},
    json,
};
use windlass_hub_core::app_of_apps::{
    CHILD_PROJECTS, HUB_OBJECTS, KEPT_SETTINGS, TRUSTED_PROJECTS, UNTRUSTED_PROJECTS, patterns, tracker, trusted_in,
};
use windlass_model::{
    application, manifest,
    repository_settings::config_map::ConfigData,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

use crate::{
    client::{Client, Query, WriteRequest, path},
    command::trusted,
    forecast::{WriteFlags, Writer},
    output::{Output, clean},
};

#[derive(Args, Debug)]
pub(crate) struct TrustedProject {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    name: String,
    #[command(flatten)]
    write: WriteFlags,
}

impl TrustedProject {
    pub(super) async fn trust(&self, client: &Client, output: &mut Output) -> Result<()> {
        // A misspelled name would trust whichever project gets that name later.
        client.get(&client.control_path(Kind::AppProject, Some(&self.name)).await?).await?;
        let change = |data: &mut ConfigData| {
            self.set_listed(data, UNTRUSTED_PROJECTS, false);
            Ok(self.set_listed(data, TRUSTED_PROJECTS, true))
        };
        let writer = &mut self.write.writer(client, output);
        trusted::edit_with(client, SETTINGS_CONFIG_MAP, change, async |request| writer.send(request).await).await?;
        // A dry run ends here if the project is already trusted.
        writer.review(&[]).await?;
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
        let writer = &mut self.write.writer(client, output);
        if writer.is_reviewing() {
            let mut requests = Vec::from_iter(trusted::request(client, SETTINGS_CONFIG_MAP, change).await?.0);
            let own = client.find(&address).await?;
            for project in own.iter().chain(&passed_on(client, name).await?.0) {
                requests.extend(removal(client, project).await?);
            }
            writer.review(&requests).await?;
        }
        trusted::edit_with(client, SETTINGS_CONFIG_MAP, change, async |request| writer.send(request).await).await?;
        // Until now, the project's Applications could add grants.
        let project = client.find(&address).await?.unwrap_or_default();
        remove_settings(writer, &project).await?;
        let (granted, warnings) = passed_on(client, name).await?;
        for other in &granted {
            remove_settings(writer, other).await?;
        }
        warnings.iter().for_each(|warning| output.print_message(clean(warning)));
        let children = patterns(&project, CHILD_PROJECTS).join(", ");
        if !children.is_empty() {
            output.print_message(clean(&format!(
                "Note: the project's annotation {CHILD_PROJECTS} still lets its Applications act in these projects: {children}"
            )));
        }
        output.print_message(
            "If a parent syncs these grants from Git, remove them there too: its syncs fail until you do.",
        );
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

/// Returns the request that removes a project's grants for settings, if it has any.
async fn removal(client: &Client, project: &Value) -> Result<Option<WriteRequest>> {
    let (name, annotations) = (manifest::name(project), without_settings(project));
    let address = client.control_path(Kind::AppProject, Some(name)).await?;
    let patch = (!annotations.is_empty()).then(|| json!({"metadata": {"annotations": annotations}}));
    Ok(patch.map(|patch| WriteRequest::merge_patch(address, patch)))
}

async fn remove_settings(writer: &mut Writer<'_>, project: &Value) -> Result<()> {
    let Some(request) = removal(writer.client, project).await? else { return Ok(()) };
    writer.send(&request).await??;
    let (name, annotations, output) = (manifest::name(project), without_settings(project), &mut *writer.output);
    for annotation in annotations.keys() {
        let removed = patterns(project, annotation).into_iter().filter(|pattern| matches_setting(pattern));
        let removed = removed.collect::<Vec<_>>().join(", ");
        output.print_message(clean(&format!("removed {removed} from the annotation {annotation} of project {name}")));
    }
    Ok(())
}

/// Returns the projects to which a project has passed on grants for settings, and in which it can still act. Also returns a
/// warning for each grant that an administrator has given.
async fn passed_on(client: &Client, name: &str) -> Result<(Vec<Value>, Vec<String>)> {
    let control = client.control_namespace().await?;
    let projects = client.list(Kind::AppProject, Some(control), &Query::default()).await?;
    let settings = client.find(&client.control_path(Kind::ConfigMap, Some(SETTINGS_CONFIG_MAP)).await?).await?;
    let (settings, mut granted, mut warnings) = (settings.unwrap_or_default(), Vec::new(), Vec::new());
    let trusted = trusted_in(json::text(&settings, &["data", TRUSTED_PROJECTS]));
    let reached = reached_projects(name, &projects);
    for project in projects.iter().filter(|it| reached.contains(manifest::name(it))) {
        let (other, mut has_grants) = (manifest::name(project), !without_settings(project).is_empty());
        if let Some(parent) = tracker(control, project).filter(|_| has_grants) {
            let parent = client.find(&path(Kind::Application, Some(&parent.namespace), Some(&parent.name))).await?;
            if parent.is_some_and(|parent| reached.contains(application::project(&parent))) {
                granted.push(project.clone());
                has_grants = false;
            }
        }
        if has_grants || trusted.contains(other) {
            warnings.push(format!(
                "warning: project {name} can still change settings of the hub through Applications in project \
                 {other}; to end that, run `{}`",
                command!("windlass proj untrust {}", other)
            ));
        }
    }
    Ok((granted, warnings))
}

/// Returns a project with all projects in which it can create Applications, directly or through others.
fn reached_projects<'a>(name: &'a str, projects: &'a [Value]) -> BTreeSet<&'a str> {
    let (mut reached, mut open) = (BTreeSet::from([name]), vec![name]);
    while let Some(parent) = open.pop() {
        let own = projects.iter().filter(|it| manifest::name(it) == parent);
        let children: Vec<String> = own.flat_map(|it| patterns(it, CHILD_PROJECTS)).collect();
        let is_child = |name: &&str| children.iter().any(|pattern| glob::matches(pattern, name, Dialect::Text));
        open.extend(projects.iter().map(manifest::name).filter(is_child).filter(|name| reached.insert(*name)));
    }
    reached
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_reaches_the_children_of_its_children() {
        let projects = [("ops", "team-*"), ("team-x", "ops, deep"), ("deep", ""), ("bank", "*")]
            .map(|(name, children)| json!({"metadata": {"name": name, "annotations": {CHILD_PROJECTS: children}}}));
        assert_eq!(Vec::from_iter(reached_projects("ops", &projects)), ["deep", "ops", "team-x"]);
    }

    #[test]
    fn only_the_grants_that_can_match_a_setting_are_removed() {
        let annotations =
            json!({HUB_OBJECTS: "repo-*, argocd-r*, *-token, windlass-accounts", KEPT_SETTINGS: "argocd-cm"});
        let patch = without_settings(&json!({"metadata": {"annotations": annotations}}));
        assert_eq!(json!(patch), json!({HUB_OBJECTS: "repo-*", KEPT_SETTINGS: null}));
        assert!(without_settings(&json!({"metadata": {"annotations": {HUB_OBJECTS: "repo-*"}}})).is_empty());
    }
}
