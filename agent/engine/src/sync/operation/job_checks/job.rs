//! Builds the Job of a check from its template, and reads the status of that Job and its Pods.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_model::{
    ids::Digest,
    job_checks::{JOB_TEMPLATE_ANNOTATION, JobOutcome, run_id},
    manifest::ResourceKey,
};

use crate::{
    action::{Apply, ApplyMode, DryRun, Validation, Work},
    hook,
    metadata::Metadata as _,
    packed::Packed,
    prepare,
    scope::{ResolvedBundle, ResolvedManifest},
    sync::{
        comparison::view::View,
        inputs::{Inputs, record::Record},
    },
};

/// The time for which a finished Job and its log are kept, unless the template sets one.
pub(super) const KEPT: Millis = Millis::from_secs(86_400);
/// The shortest such time, which leaves time to read the log after a rollback.
const KEPT_MIN: Millis = Millis::from_secs(3_600);
/// The length of the template's name that a Job keeps. With a dash and a digest, it fills the label `job-name`.
const STEM_MAX: usize = 50;
/// The length of that digest.
const RUN_ID_LENGTH: usize = 12;
/// The reasons of a terminated container that has never run its command.
const NEVER_RAN: [&str; 3] = ["StartError", "ContainerCannotRun", "ContainerStatusUnknown"];

/// The name of a check with its Job, or with the outcome and the message of a check that has none.
pub(super) type CheckRequest<'a> = (&'a str, Result<RequestedJob<'a>, (JobOutcome, String)>);

/// The Job that a check requests for the current run.
pub(super) struct RequestedJob<'a> {
    pub(super) key: ResourceKey,
    pub(super) template: &'a ResolvedManifest,
}

/// The final condition of a Job.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JobEnd {
    Complete,
    Failed { is_timeout: bool, message: String },
}

impl RequestedJob<'_> {
    /// Returns the time for which the Job is kept once the hub can no longer request its result.
    pub(super) fn kept(&self) -> Millis {
        let job = self.template.manifest.parse_fields(&["spec"]);
        let seconds = json::at(&job, &["spec", "ttlSecondsAfterFinished"]).and_then(Value::as_u64);
        seconds.map_or(KEPT, |seconds| Millis::from_secs(seconds).max(KEPT_MIN))
    }

    /// Returns the request that creates the Job.
    pub(super) fn creation(&self, inputs: &Inputs, record: &Record) -> Work {
        let mut job = self.template.manifest.parse();
        let number = |field: &str| json::at(&job, &["spec", field]).and_then(Value::as_u64);
        // By default, Kubernetes would try a failing test seven times, and one success would pass it.
        let retries = number("backoffLimit").or_else(|| number("backoffLimitPerIndex").is_none().then_some(0));
        json::set(&mut job, &["metadata", "name"], Value::from(self.key.name.as_str()));
        // Kubernetes cannot know whether the hub has the result, so the agent deletes the Job itself.
        json::remove(&mut job, &["spec", "ttlSecondsAfterFinished"]);
        // With `OnFailure`, Kubernetes deletes the failed Pod, which is the evidence that the test ran, and has its log.
        json::set(&mut job, &["spec", "template", "spec", "restartPolicy"], Value::from("Never"));
        if let Some(retries) = retries {
            json::set(&mut job, &["spec", "backoffLimit"], Value::from(retries));
        }
        let is_lenient = inputs.sync_options(record).is(&job, "Validate", "false");
        let assignment = &inputs.assignment;
        Work::Apply(Apply {
            key: self.key.clone(),
            manifest: Arc::new(prepare::into_prepared(
                job,
                &self.key,
                &assignment.tracking_name,
                &assignment.namespace,
            )),
            mode: ApplyMode::Create,
            dry_run: DryRun::No,
            validation: if is_lenient { Validation::Ignore } else { Validation::Strict },
            may_merge: false,
            may_be_scaled: false,
            takes_over: false,
            reclaimed: None,
        })
    }
}

/// Returns the identity of the current release. It omits the ordinal, which rises when a bundle is released again.
pub(super) fn release(inputs: &Inputs) -> Digest {
    let assignment = &inputs.assignment;
    let bundle = assignment.released.as_ref().map(|bundle| bundle.digest.to_string()).unwrap_or_default();
    Digest::of(format!("{} {bundle} {}", assignment.uid, assignment.namespace).as_bytes())
}

/// Returns the identity of the requested run, if the hub requests any Job.
pub(super) fn requested_run(inputs: &Inputs) -> Option<&str> {
    let asked = inputs.rules.asked.as_ref().filter(|_| !inputs.rules.job_checks.is_empty())?;
    Some(run_id(&asked.questions))
}

/// Returns whether an object was created from a template, and is not a template that another tool has applied.
pub(super) fn is_run(key: &ResourceKey, object: &Packed) -> bool {
    let id = run_id(&key.name);
    key.kind == "Job"
        && id.len() == RUN_ID_LENGTH
        && id.bytes().all(|byte| byte.is_ascii_hexdigit())
        && hook::job_template(object).is_some()
}

/// Returns the checks that the hub requests for the current release. There are none until its manifests are loaded.
pub(super) fn requested<'a>(view: View<'a>, record: &Record) -> Vec<CheckRequest<'a>> {
    let Inputs { assignment, rules, .. } = view.inputs;
    // Rules arrive before their assignment.
    let asked = rules.asked.as_ref().filter(|asked| asked.ordinal == assignment.ordinal);
    let asked = asked.filter(|_| !record.is_rolled_back_at_site() && !record.is_deleting());
    let comparison = assignment.released.as_ref().and_then(|bundle| view.bundles.comparison(bundle.digest));
    let Some((asked, comparison)) = asked.zip(comparison) else { return Vec::new() };
    let release = release(view.inputs);
    let requests = rules.job_checks.iter().filter_map(|check| {
        let job = template(&comparison.placed, check.job()?).map(|template| {
            let run =
                Digest::of(format!("{release} {} {} {}", run_id(&asked.questions), check.name, check.path).as_bytes());
            let stem: String = template.key.name.chars().take(STEM_MAX).collect();
            let name = format!("{}-{}", stem.trim_end_matches(['-', '.']), run.short());
            RequestedJob { key: ResourceKey { name, ..ResourceKey::clone(&template.key) }, template }
        });
        Some((check.name.as_str(), job))
    });
    requests.collect()
}

fn template<'a>(bundle: &'a ResolvedBundle, name: &str) -> Result<&'a ResolvedManifest, (JobOutcome, String)> {
    let mut found = bundle.job_templates.iter().filter(|(known, _)| known == name).map(|(_, template)| template);
    let marker = format!("{JOB_TEMPLATE_ANNOTATION}: {name}");
    let problem = match (found.next(), found.next()) {
        (Some(Some(template)), None) => return Ok(template),
        (None, _) if bundle.complete => return Err((JobOutcome::Skipped, format!("no Job is annotated {marker}"))),
        (None, _) => "some manifests are invalid".to_owned(),
        (Some(None), None) => "the settings in argocd-cm exclude Jobs".to_owned(),
        (Some(_), Some(_)) => format!("several Jobs are annotated {marker}"),
    };
    Err((JobOutcome::NoResult, problem))
}

/// Returns how a Job has ended. Its health is not used, because a resource customization can change that.
pub(super) fn end(job: &Packed) -> Option<JobEnd> {
    let job = job.parse_fields(&["status"]);
    let conditions = json::at(&job, &["status", "conditions"]).and_then(Value::as_array)?;
    let find = |kind: &str| {
        conditions.iter().find(|it| json::text(it, &["type"]) == kind && json::text(it, &["status"]) == "True")
    };
    let failed = find("Failed").map(|condition| JobEnd::Failed {
        is_timeout: json::text(condition, &["reason"]) == "DeadlineExceeded",
        message: json::text(condition, &["message"]).to_owned(),
    });
    failed.or_else(|| find("Complete").map(|_| JobEnd::Complete))
}

/// Returns whether a Pod has begun the test: a container has run its command, or an init container has failed in it.
/// A Pod that is deleted, evicted or preempted is no evidence about the release.
pub(super) fn has_started(pod: &Value) -> bool {
    let has_run =
        |container: &Value| json::at(container, &["state", "running"]).is_some() || exit_code(container).is_some();
    let is_disruption =
        |it: &Value| json::text(it, &["type"]) == "DisruptionTarget" && json::text(it, &["status"]) == "True";
    !pod.is_terminating()
        && !status_items(pod, "conditions").any(is_disruption)
        && (status_items(pod, "containerStatuses").any(has_run)
            || status_items(pod, "initContainerStatuses").any(|it| exit_code(it).is_some_and(|code| code != 0)))
}

/// Returns whether a Pod has a container that its Job's template lacks, such as the injected proxy of a service mesh.
pub(super) fn has_sidecar(job: &Value, pod: &Value) -> bool {
    status_items(pod, "containerStatuses").any(|container| !is_in_template(job, container))
}

/// Returns the outcome of a test whose own containers have ended. A sidecar keeps its Pod running, and with it the Job.
pub(super) fn outcome_beside_sidecar(job: &Value, pod: &Value) -> Option<JobOutcome> {
    let is_single = json::at(job, &["spec", "completions"]).and_then(Value::as_u64).is_none_or(|count| count <= 1);
    let own = status_items(pod, "containerStatuses").filter(|container| is_in_template(job, container));
    let codes: Vec<i64> = own.map(exit_code).collect::<Option<_>>()?;
    let outcome = if codes.iter().all(|code| *code == 0) { JobOutcome::Succeeded } else { JobOutcome::Failed };
    (is_single && !codes.is_empty() && has_started(pod) && has_sidecar(job, pod)).then_some(outcome)
}

fn is_in_template(job: &Value, container: &Value) -> bool {
    let own = json::at(job, &["spec", "template", "spec", "containers"]).and_then(Value::as_array);
    own.into_iter().flatten().any(|it| json::text(it, &["name"]) == json::text(container, &["name"]))
}

/// Returns why a Pod has failed or is waiting. It never quotes a termination message, which can be a part of the log.
pub(super) fn pod_problem(pods: &[Arc<Value>]) -> Option<String> {
    let describe = |container: &Value| {
        let name = json::text(container, &["name"]);
        let reasons = ["waiting", "terminated"].map(|state| json::text(container, &["state", state, "reason"]));
        match exit_code(container) {
            Some(0) => None,
            Some(code) => Some(format!("container {name} exited with code {code}")),
            None => reasons.into_iter().find(|it| !it.is_empty()).map(|it| format!("container {name}: {it}")),
        }
    };
    pods.iter().find_map(|pod| {
        let mut all = status_items(pod, "initContainerStatuses").chain(status_items(pod, "containerStatuses"));
        all.find_map(describe).or_else(|| {
            let reasons = status_items(pod, "conditions").map(|condition| json::text(condition, &["reason"]));
            let mut reasons =
                reasons.filter(|it| *it == "Unschedulable").chain([json::text(pod, &["status", "reason"])]);
            reasons.find(|it| !it.is_empty()).map(|it| format!("the Pod is {it}"))
        })
    })
}

/// Returns the items of a list in a Pod's status.
fn status_items<'a>(pod: &'a Value, field: &str) -> std::slice::Iter<'a, Value> {
    json::at(pod, &["status", field]).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default().iter()
}

/// Returns the exit code of a container whose command has run and ended.
fn exit_code(container: &Value) -> Option<i64> {
    let ended = ["state", "lastState"].into_iter().find_map(|state| json::at(container, &[state, "terminated"]))?;
    ended.get("exitCode")?.as_i64().filter(|_| !NEVER_RAN.contains(&json::text(ended, &["reason"])))
}
