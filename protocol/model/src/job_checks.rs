//! The Job templates that rollout checks run, and the outcomes of those Jobs.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::json;

use crate::manifest;

/// The annotation that makes a Job a template. Its value is the name by which a check of a RolloutPolicy refers to it.
pub const JOB_TEMPLATE_ANNOTATION: &str = "windlass.io/check";

/// The state of the Job of one check. This enum is stored by position, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    /// The Job does not exist yet, or none of its containers has started.
    Pending,
    Running,
    Succeeded,
    Failed,
    /// The Application has no such template.
    Skipped,
    /// The Job cannot be created, or has ended without testing the release.
    NoResult,
}

impl JobOutcome {
    /// Returns whether the check has passed, or `None` if the outcome is no evidence either way.
    #[must_use]
    pub const fn passes(self) -> Option<bool> {
        match self {
            Self::Succeeded | Self::Skipped => Some(true),
            Self::Failed => Some(false),
            Self::Pending | Self::Running | Self::NoResult => None,
        }
    }
}

/// Returns the name of the template, if a manifest is a Job template.
#[must_use]
pub fn template_name(object: &Value) -> Option<&str> {
    let is_job = manifest::kind(object) == "Job" && manifest::group_version(object).0 == "batch";
    is_job.then(|| manifest::annotation(object, JOB_TEMPLATE_ANNOTATION)).flatten()
}

/// Returns the end of a Job's name, which identifies its release, step and check.
#[must_use]
pub fn run_id(job: &str) -> &str {
    job.rsplit('-').next().unwrap_or_default()
}

/// Marks the Job templates as skipped hooks, so that not even an agent without Job checks applies them. Returns a
/// warning for the first other resource with the annotation.
pub fn hide_templates(manifests: &mut [Value]) -> Option<String> {
    for template in manifests.iter_mut().filter(|object| template_name(object).is_some()) {
        json::set(template, &["metadata", "annotations", "argocd.argoproj.io/hook"], Value::from("Skip"));
        // Agents accept `generateName` only on hooks that they run.
        if manifest::name(template).is_empty() {
            let name = format!("{}check", json::text(template, &["metadata", "generateName"]));
            json::set(template, &["metadata", "name"], Value::from(name));
            json::remove(template, &["metadata", "generateName"]);
        }
    }
    let is_marked = |object: &Value| manifest::annotation(object, JOB_TEMPLATE_ANNOTATION).is_some();
    let other = manifests.iter().find(|object| is_marked(object) && template_name(object).is_none())?;
    let (kind, name) = (manifest::kind(other), manifest::name(other));
    Some(format!(
        "{kind} {name} is synced like any other resource, because {JOB_TEMPLATE_ANNOTATION} applies only to Jobs"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_annotated_jobs_are_templates() {
        let object = |api: &str, kind: &str, key: &str| {
            let metadata = json!({"annotations": {key: "smoke"}});
            json!({"apiVersion": api, "kind": kind, "metadata": metadata})
        };
        let before = [
            object("batch/v1", "Job", JOB_TEMPLATE_ANNOTATION),
            object("batch/v1", "Job", "example.com/check"),
            object("v1", "ConfigMap", JOB_TEMPLATE_ANNOTATION),
        ];
        let mut after = before.clone();
        assert!(hide_templates(&mut after).is_some_and(|warning| warning.starts_with("ConfigMap")));
        assert_eq!(after.each_ref().map(template_name), [Some("smoke"), None, None]);
        assert_eq!(manifest::annotation(&after[0], "argocd.argoproj.io/hook"), Some("Skip"));
        assert_eq!(after[1..], before[1..]);
    }

    #[test]
    fn a_template_gets_a_name_from_its_generate_name() {
        let mut jobs = [("generateName", "smoke-"), ("name", "smoke")].map(|(field, name)| {
            let metadata = json!({field: name, "annotations": {JOB_TEMPLATE_ANNOTATION: "smoke"}});
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata})
        });
        assert_eq!(hide_templates(&mut jobs), None);
        assert_eq!(jobs.each_ref().map(manifest::name), ["smoke-check", "smoke"]);
    }
}
