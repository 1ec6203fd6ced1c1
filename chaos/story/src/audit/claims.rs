//! Judges the hub's claims by the files of a commit and the objects in the cluster. It knows nothing about the faults.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::views::{items, number, text};

const TRACKING_ID: &str = "/metadata/annotations/argocd.argoproj.io~1tracking-id";

/// One reading of the hub, the cluster and Git.
#[derive(Debug, Default)]
pub(super) struct Reading {
    pub(super) applications: Vec<Value>,
    pub(super) rollouts: Vec<Value>,
    pub(super) live: Vec<Value>,
    /// The manifests of each commit.
    pub(super) commits: BTreeMap<String, Vec<Value>>,
}

/// What the auditor remembers between readings.
#[derive(Debug, Default)]
pub(super) struct Auditor {
    /// The commits that each Application has been seen to run with ready workloads.
    proven: BTreeSet<(String, String)>,
    /// The commits that must not reach an Application.
    withdrawn: BTreeSet<(String, String)>,
}

impl Auditor {
    pub(super) fn withdraw(&mut self, application: &str, commit: &str) {
        self.withdrawn.insert((application.to_owned(), commit.to_owned()));
    }

    pub(super) fn has_seen(&self, application: &str, commit: &str) -> bool {
        self.proven.contains(&(application.to_owned(), commit.to_owned()))
    }

    /// Returns the first claim that the reading contradicts.
    pub(super) fn judge(&mut self, reading: &Reading) -> Option<String> {
        for application in &reading.applications {
            let running = reading.commits.keys().filter(|commit| reading.runs(application, commit));
            self.proven.extend(running.map(|commit| (name(application).to_owned(), commit.clone())));
        }
        for (application, commit) in &self.withdrawn {
            if reading.applications.iter().any(|it| name(it) == application && reading.runs(it, commit)) {
                return Some(format!("the withdrawn commit {commit:.7} has reached {application}"));
            }
        }
        let of_application = reading.applications.iter().find_map(|it| reading.false_status(it));
        of_application.or_else(|| reading.rollouts.iter().find_map(|it| self.false_success(it)))
    }

    fn false_success(&self, rollout: &Value) -> Option<String> {
        if text(rollout, "/status/phase") != "Succeeded" {
            return None;
        }
        let commit = text(rollout, "/spec/revision");
        let members = items(rollout, "/spec/steps").iter().flat_map(|step| items(step, "/members"));
        let member = members.map(|it| text(it, "/application/name")).find(|it| !self.has_seen(it, commit))?;
        Some(format!("{} has succeeded, but {member} never ran {commit:.7}", name(rollout)))
    }
}

impl Reading {
    /// Returns whether the cluster has an Application's manifests of a commit, with ready workloads.
    fn runs(&self, application: &Value, commit: &str) -> bool {
        self.difference(application, commit).is_none() && self.unready(application).is_none()
    }

    fn false_status(&self, application: &Value) -> Option<String> {
        let commit = text(application, "/status/sync/revision");
        if text(application, "/status/sync/status") == "Synced"
            && let Some(difference) = self.difference(application, commit)
        {
            return Some(format!("{} is Synced at {commit:.7}, but {difference}", name(application)));
        }
        let workload = self.unready(application).filter(|_| text(application, "/status/health/status") == "Healthy")?;
        Some(format!("{} is Healthy, but {} is not ready", name(application), title(workload)))
    }

    fn difference(&self, application: &Value, commit: &str) -> Option<String> {
        let Some(manifests) = self.commits.get(commit) else { return Some("Git has no such commit".to_owned()) };
        for manifest in manifests {
            let Some(live) = self.objects(application).find(|it| title(it) == title(manifest)) else {
                return Some(format!("{} is missing", title(manifest)));
            };
            // The server converts an object to the version in which it is read.
            let mut fields = manifest.as_object().into_iter().flatten().filter(|(field, _)| *field != "apiVersion");
            if let Some((field, _)) = fields.find(|(field, wanted)| !contains(live.get(field), wanted)) {
                return Some(format!("{} differs in {field}", title(manifest)));
            }
        }
        let prefix = format!("{}:", name(application));
        let mut tracked = self.objects(application).filter(|it| text(it, TRACKING_ID).starts_with(&prefix));
        let extra = tracked.find(|live| manifests.iter().all(|it| title(it) != title(live)))?;
        Some(format!("{} is not in Git", title(extra)))
    }

    fn unready(&self, application: &Value) -> Option<&Value> {
        let is_ready = |it: &Value| {
            let counts = ["/status/replicas", "/status/updatedReplicas", "/status/availableReplicas"];
            number(it, "/status/observedGeneration") == number(it, "/metadata/generation")
                && counts.iter().all(|count| number(it, count) == number(it, "/spec/replicas"))
        };
        self.objects(application).find(|it| text(it, "/kind") == "Deployment" && !is_ready(it))
    }

    fn objects<'a>(&'a self, application: &Value) -> impl Iterator<Item = &'a Value> + use<'a> {
        let namespace = text(application, "/spec/destination/namespace").to_owned();
        self.live.iter().filter(move |it| text(it, "/metadata/namespace") == namespace)
    }
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

fn title(object: &Value) -> String {
    format!("{} {}", text(object, "/kind"), name(object))
}

/// Returns whether `live` has every value of `wanted`. It may have further fields, such as defaults.
fn contains(live: Option<&Value>, wanted: &Value) -> bool {
    match (live, wanted) {
        (Some(live), Value::Object(fields)) => fields.iter().all(|(field, value)| contains(live.get(field), value)),
        (Some(Value::Array(live)), Value::Array(wanted)) => {
            live.len() == wanted.len() && live.iter().zip(wanted).all(|(live, wanted)| contains(Some(live), wanted))
        }
        _ => live == Some(wanted),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::manifests::{deployment, merged};

    /// Returns a reading in which all claims are true, after `patch` was applied to the live Deployment.
    fn reading(patch: &Value) -> Reading {
        let manifest = deployment("web", "web:1", 1);
        let state = json!({"metadata": {"namespace": "east"},
            "status": {"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1}});
        Reading {
            applications: vec![json!({"metadata": {"name": "shop"}, "spec": {"destination": {"namespace": "east"}},
                "status": {"sync": {"status": "Synced", "revision": "one"}, "health": {"status": "Healthy"}}})],
            rollouts: vec![json!({"metadata": {"name": "shop-1"}, "status": {"phase": "Succeeded"},
                "spec": {"revision": "one", "steps": [{"members": [{"application": {"name": "shop"}}]}]}})],
            live: vec![merged(merged(manifest.clone(), &state), patch)],
            commits: [("one".to_owned(), vec![manifest])].into(),
        }
    }

    #[test]
    fn each_false_claim_is_found() {
        let judge = |reading: &Reading| Auditor::default().judge(reading).unwrap_or_default();
        assert_eq!(judge(&reading(&json!({"spec": {"paused": false}}))), "");
        assert!(judge(&reading(&json!({"spec": {"replicas": 2}}))).ends_with("Deployment web differs in spec"));
        assert!(judge(&reading(&json!({"metadata": {"name": "other"}}))).ends_with("Deployment web is missing"));
        assert!(judge(&reading(&json!({"status": {"availableReplicas": 0}}))).starts_with("shop is Healthy"));

        let mut unpruned = reading(&json!({}));
        unpruned.live.push(json!({"kind": "ConfigMap", "metadata": {"name": "old", "namespace": "east",
            "annotations": {"argocd.argoproj.io/tracking-id": "shop:/ConfigMap:east/old"}}}));
        assert!(judge(&unpruned).ends_with("ConfigMap old is not in Git"));

        let mut unproven = reading(&json!({}));
        unproven.rollouts[0]["spec"]["revision"] = json!("two");
        assert!(judge(&unproven).ends_with("shop never ran two"));

        let mut auditor = Auditor::default();
        auditor.withdraw("shop", "one");
        assert_eq!(auditor.judge(&reading(&json!({}))).unwrap(), "the withdrawn commit one has reached shop");
    }
}
