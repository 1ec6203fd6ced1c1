//! Runs the Jobs of a rollout step's checks, from the templates of the released bundle.
//!
//! Invariants:
//! - A run is one release, step and `rollout verify`. The name of its Job follows from those, so a restart finds the Job
//!   instead of creating another, even without a checkpoint. The record and the hub keep the outcome after the Job is gone.
//! - Only a Job that completed passes. One that could not start, or whose Job or Pod was removed, has no result.
//! - A Job is deleted only once the hub can no longer request its result: at once if a later run replaces it or its
//!   release is replaced before it ends, and otherwise after a time in which users can read its log.
//! - An agent without a checkpoint creates no Job that was already requested, because that Job may have failed.

mod job;

use std::{collections::BTreeMap, sync::Arc};

use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_model::{
    deletion_cause::{DeletionCause, DeletionOrigin, DeletionReason},
    ids::Digest,
    job_checks::{JobOutcome, run_id},
    manifest::ResourceKey,
    status::{HealthStatus, blocker::Guard},
};
use windlass_protocol::checks::{CHECK_INTERVAL, JobResult};

use self::job::{JobEnd, RequestedJob};
use crate::{
    action::{Action, Failure, FailureReason, Outcome, Propagation, Work},
    discovery::GroupKind,
    hook::deletion::HookDeletion,
    metadata::Metadata as _,
    packed::Packed,
    resume::JobRun,
    scope::SharedKey,
    sync::{
        comparison::{placement, pod_list, view::View},
        decision::{
            delete_facts, freeze,
            health_history::HealthHistory,
            permits::{Intent, PermitRequest},
        },
        inputs::{
            Inputs,
            live_cache::{AssessmentContext, CacheLookup, LiveCache},
            record::Record,
            schedule::{JobRequest, Purpose, Schedule},
        },
    },
    tracking::Owner,
};

/// The delays between the requests for one Job.
const RETRY: Backoff<Millis> = Backoff::doubling(Millis::from_secs(1), CHECK_INTERVAL);

/// The state of the Jobs that is not stored.
#[derive(Debug, Default)]
pub(crate) struct JobChecks {
    attempts: BTreeMap<SharedKey, Attempts>,
    /// The results that the caller has last taken, and the time at which they are repeated.
    reported: (Vec<(String, JobResult)>, Millis),
}

/// The requests that were made for one Job.
#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    retry_at: Millis,
    /// The reason why the Job could not be created, or why its Pod has not started.
    problem: String,
    /// Whether the Job's Pod has started without a sidecar, so that the Job ends with its test.
    ends_by_itself: bool,
}

/// Returns whether the Application has anything to do with Job checks.
pub(crate) fn is_used(inputs: &Inputs, record: &Record) -> bool {
    !inputs.rules.job_checks.is_empty() || !record.job_runs.is_empty()
}

/// Returns whether a request for a Job is in flight.
pub(crate) fn is_busy(schedule: &Schedule) -> bool {
    schedule.in_flight().any(|purpose| matches!(purpose, Purpose::CheckJob(..)))
}

/// Notes the requested run of a reconciler without a resume point.
pub(crate) fn recall(inputs: &Inputs, record: &mut Record) {
    if let Some(run) = job::requested_run(inputs) {
        record.edit().uncertain_run = Some(run.to_owned());
    }
}

/// Ends the uncertainty about a run if the Application was never deployed. A site gets its checks with the first release.
pub(crate) fn note_first_deployment(view: View<'_>, record: &mut Record) {
    let released = view.inputs.assignment.released.as_ref().filter(|_| record.uncertain_run.is_some());
    let Some(comparison) = released.and_then(|bundle| view.bundles.comparison(bundle.digest)) else { return };
    if view.cache.ours().next().is_none() && comparison.placed.keys().all(|key| view.cache.knows(key)) {
        record.edit().uncertain_run = None;
    }
}

/// Records new runs and the progress of their Jobs, and forgets old ones. Returns whether the record has changed.
pub(crate) fn update_runs(view: View<'_>, record: &mut Record, history: &HealthHistory, now: Millis) -> bool {
    let (requested, release) = (job::requested(view, record), job::release(view.inputs));
    let rules = &view.inputs.rules;
    let is_uncertain =
        record.uncertain_run.is_some() && record.uncertain_run.as_deref() == job::requested_run(view.inputs);
    let mut runs = record.job_runs.clone();
    // Nothing else would delete the Jobs that a lost checkpoint listed.
    for (key, _) in view.cache.ours().filter(|(key, live)| job::is_run(key, &live.object)) {
        if runs.iter().all(|run| *run.job != *key) {
            runs.push(JobRun { is_created: true, ..new_run(&key.name, key, release) });
        }
    }
    for run in &mut runs {
        follow(view.cache, run, is_uncertain);
    }
    for (check, job) in requested.iter().filter_map(|(check, job)| Some((*check, job.as_ref().ok()?))) {
        if let Some(known) = runs.iter_mut().find(|run| *run.job == job.key) {
            if known.check != check {
                (known.check, known.release, known.kept) = (check.to_owned(), release, job.kept());
            }
            continue;
        }
        let recorded = rules.finished_jobs.get(run_id(&job.key.name)).copied();
        let end = recorded.filter(|outcome| outcome.passes().is_some()).map(|outcome| (outcome, String::new()));
        if job.template.denied.is_none() && (end.is_some() || start_obstacle(view, record, history).is_none()) {
            let (is_created, has_started) = (recorded.is_some() || is_uncertain, end.is_some());
            runs.push(JobRun { is_created, has_started, end, kept: job.kept(), ..new_run(check, &job.key, release) });
        }
    }
    // The hub has the results once the release's rollout has succeeded, which also ends the protection of data.
    let is_undecided = rules.asked.is_some() || rules.keeps_data;
    for run in &mut runs {
        let is_awaited = (is_undecided && run.release == release) || record.is_rolled_back_at_site();
        let expires_at = run.expires_at.unwrap_or_else(|| view.inputs.time.offset.apply(now).plus(run.kept));
        run.expires_at = (!is_awaited).then_some(expires_at);
    }
    let is_needed = |run: &&JobRun| {
        let may_exist = match view.cache.find(&run.job) {
            CacheLookup::Live(live) => live.owner == Owner::Ours,
            CacheLookup::Absent => false,
            CacheLookup::Unknown => run.is_created || view.cache.error(&GroupKind::of(&run.job)).is_none(),
        };
        // The hub stops requesting the checks while the Application is unhealthy, and the outcome must outlast that.
        let may_be_requested = run.is_created && run.release == release && !is_replaced(&runs, run);
        may_exist || may_be_requested || find(&requested, run).is_some()
    };
    let runs: Vec<JobRun> = runs.iter().filter(is_needed).cloned().collect();
    let is_changed = runs != record.job_runs;
    if is_changed {
        record.edit().job_runs = runs;
    }
    is_changed
}

fn new_run(check: &str, key: &ResourceKey, release: Digest) -> JobRun {
    JobRun {
        check: check.to_owned(),
        job: Arc::new(key.clone()),
        release,
        is_created: false,
        has_started: false,
        end: None,
        kept: job::KEPT,
        expires_at: None,
    }
}

impl JobChecks {
    /// Returns the next request for a recorded Job. The record must be saved, and no other request may be in flight.
    pub(crate) fn poll(
        &mut self,
        view: View<'_>,
        record: &Record,
        history: &HealthHistory,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Option<Action> {
        self.attempts.retain(|key, _| record.job_runs.iter().any(|run| run.job == *key));
        let (requested, release) = (job::requested(view, record), job::release(view.inputs));
        for run in &record.job_runs {
            let job = find(&requested, run);
            let next = match view.cache.find(&run.job) {
                CacheLookup::Live(live) if live.owner == Owner::Ours && !live.object.is_terminating() => {
                    let expires_at = run.expires_at.map(|at| view.inputs.time.offset.revert(at));
                    if let Some(at) = expires_at.filter(|at| now < *at) {
                        schedule.wake(at);
                    }
                    let is_obsolete = is_replaced(&record.job_runs, run)
                        || expires_at.is_some_and(|at| at <= now)
                        || (run.release != release && job::end(&live.object).is_none());
                    let is_watched = !self.attempts.get(&run.job).is_some_and(|it| it.ends_by_itself);
                    request_for_live_job(view, record, (run, &live.object), job, (is_obsolete, is_watched))
                }
                CacheLookup::Absent if !run.is_created && start_obstacle(view, record, history).is_none() => job
                    .filter(|job| job.template.denied.is_none())
                    .map(|job| (job.creation(view.inputs, record), JobRequest::Create)),
                CacheLookup::Live(_) | CacheLookup::Absent | CacheLookup::Unknown => None,
            };
            let Some((work, request)) = next else { continue };
            let attempts = self.attempts.entry(Arc::clone(&run.job)).or_default();
            if now < attempts.retry_at {
                schedule.wake(attempts.retry_at);
                continue;
            }
            attempts.retry_at = now.plus(RETRY.delay(attempts.count));
            attempts.count = attempts.count.saturating_add(1);
            return Some(schedule.start(work, Purpose::CheckJob(ResourceKey::clone(&run.job), request)));
        }
        None
    }

    /// Processes the outcome of a request.
    pub(crate) fn settle(
        &mut self,
        (key, request): (&ResourceKey, JobRequest),
        outcome: Outcome<Packed>,
        record: &mut Record,
        cache: &mut LiveCache,
        context: &AssessmentContext<'_>,
    ) {
        let Some(mut run) = record.job_runs.iter().find(|run| *run.job == *key).cloned() else { return };
        let attempts = self.attempts.entry(Arc::clone(&run.job)).or_default();
        match (request, outcome) {
            (JobRequest::Create, Outcome::Applied(object)) => {
                cache.insert(object, context);
                (run.is_created, *attempts) = (true, Attempts::default());
            }
            (JobRequest::Create, Outcome::Failed(Failure { reason: FailureReason::AlreadyExists, .. }))
            | (JobRequest::Delete, Outcome::Gone) => cache.invalidate(key),
            (JobRequest::Create, Outcome::Failed(failure)) => attempts.problem = failure.message,
            (JobRequest::Create | JobRequest::Delete, _)
            | (_, Outcome::Failed(Failure { reason: FailureReason::Unavailable, .. })) => {}
            (JobRequest::Pods | JobRequest::LastPods, outcome) => {
                let listed = pod_list::parse(&outcome);
                let pods = listed.as_deref().unwrap_or_default();
                let has_started_pod = pods.iter().any(|pod| job::has_started(pod));
                run.has_started |= has_started_pod;
                attempts.problem = job::pod_problem(pods).unwrap_or_default();
                let live = cache.object(key).map(|job| job.parse_fields(&["spec"])).unwrap_or_default();
                attempts.ends_by_itself = has_started_pod && !pods.iter().any(|pod| job::has_sidecar(&live, pod));
                if let Some(outcome) = pods.iter().find_map(|pod| job::outcome_beside_sidecar(&live, pod)) {
                    let cause = if outcome == JobOutcome::Failed { attempts.problem.clone() } else { String::new() };
                    run.end.get_or_insert((outcome, cause));
                } else if request == JobRequest::LastPods
                    && let Some(JobEnd::Failed { is_timeout, message }) = cache.object(key).and_then(job::end)
                {
                    // Kubernetes deletes the Pods of a Job that reaches its deadline, and keeps those that have failed.
                    let has_run = if is_timeout { run.has_started } else { has_started_pod };
                    let outcome = if has_run { JobOutcome::Failed } else { JobOutcome::NoResult };
                    let cause = if attempts.problem.is_empty() { &message } else { &attempts.problem };
                    // Only the Pods tell a failed test from a Pod that was removed.
                    let prefix = match (has_run, listed.is_some()) {
                        (true, _) => "",
                        (false, true) => "it could not start, or its Pod was removed: ",
                        (false, false) => "the agent needs permission to list Pods to know whether it ran: ",
                    };
                    run.end = Some((outcome, format!("{prefix}{cause}")));
                }
            }
        }
        record.update(|point| {
            let known = point.job_runs.iter_mut().find(|known| known.job == run.job);
            known.is_some_and(|known| std::mem::replace(known, run) != *known)
        });
    }

    /// Returns the result of each requested check if one has changed, or if they must be repeated. A hub forgets the
    /// results of an Application that was briefly unhealthy.
    pub(crate) fn take_results(
        &mut self,
        view: View<'_>,
        record: &Record,
        history: &HealthHistory,
        schedule: &mut Schedule,
        now: Millis,
    ) -> Vec<(String, JobResult)> {
        let run = view.inputs.rules.asked.as_ref().map_or("", |asked| asked.questions.as_str());
        let describe = |(check, job): (&str, Result<RequestedJob<'_>, (JobOutcome, String)>)| {
            let result = match job {
                Ok(job) => self.result(view, record, history, (run, &job)),
                Err((outcome, message)) => JobResult::new(run, outcome, &message),
            };
            (check.to_owned(), result)
        };
        let results: Vec<(String, JobResult)> = job::requested(view, record).into_iter().map(describe).collect();
        let is_due = results != self.reported.0 || now >= self.reported.1;
        if is_due {
            self.reported = (results.clone(), now.plus(CHECK_INTERVAL));
        }
        if !results.is_empty() {
            schedule.wake(self.reported.1);
        }
        if is_due { results } else { Vec::new() }
    }

    fn result(
        &self,
        view: View<'_>,
        record: &Record,
        history: &HealthHistory,
        (run, job): (&str, &RequestedJob<'_>),
    ) -> JobResult {
        let problem = self.attempts.get(&job.key).map_or("", |attempts| attempts.problem.as_str());
        if let Some(known) = record.job_runs.iter().find(|known| *known.job == job.key && known.is_created) {
            let (outcome, message) = match &known.end {
                Some((outcome, message)) => (*outcome, message.as_str()),
                None if known.has_started => (JobOutcome::Running, ""),
                None if problem.is_empty() => (JobOutcome::Pending, "no Pod has started yet"),
                None => (JobOutcome::Pending, problem),
            };
            return JobResult::new(run, outcome, message).of_job(&job.key);
        }
        let is_taken = view.cache.get(&job.key).is_some_and(|live| live.owner != Owner::Ours);
        let errors = [
            job.template.denied.as_deref(),
            view.cache.error(&GroupKind::of(&job.key)),
            is_taken.then_some("another Job has its name"),
            Some(problem).filter(|problem| !problem.is_empty()),
        ];
        match errors.into_iter().flatten().next() {
            Some(error) => JobResult::new(run, JobOutcome::NoResult, error),
            None => JobResult::new(run, JobOutcome::Pending, start_obstacle(view, record, history).unwrap_or_default()),
        }
    }
}

fn request_for_live_job(
    view: View<'_>,
    record: &Record,
    (run, live): (&JobRun, &Packed),
    requested: Option<&RequestedJob<'_>>,
    (is_obsolete, is_watched): (bool, bool),
) -> Option<(Work, JobRequest)> {
    let (key, uid) = (ResourceKey::clone(&run.job), live.uid().to_owned());
    if requested.is_none() && is_obsolete {
        let may_delete =
            write_obstacle(view, record).is_none() && view.inputs.assignment.policy.permitted.check_key(&key).is_ok();
        let cause = Box::new(DeletionCause::new(DeletionReason::HookCleanup, DeletionOrigin::default()));
        let permit = delete_facts::permit_hook(view, record, &key, HookDeletion::Finished)?;
        let work =
            Work::Delete { key, version: None, uid: Some(uid), propagation: Propagation::Background, cause, permit };
        return may_delete.then_some((work, JobRequest::Delete));
    }
    let request = match job::end(live) {
        Some(JobEnd::Failed { .. }) if run.end.is_none() => JobRequest::LastPods,
        None if requested.is_some() && is_watched && run.end.is_none() => JobRequest::Pods,
        Some(JobEnd::Failed { .. } | JobEnd::Complete) | None => return None,
    };
    Some((Work::Pods { owner: key, uid, selector: String::new() }, request))
}

/// Updates a run from its live Job. A failure is recorded only once the Pods have been read.
fn follow(cache: &LiveCache, run: &mut JobRun, is_uncertain: bool) {
    match cache.find(&run.job) {
        _ if run.end.is_some() => {}
        CacheLookup::Live(live) if live.owner == Owner::Ours => {
            run.is_created = true;
            if job::end(&live.object) == Some(JobEnd::Complete) {
                run.end = Some((JobOutcome::Succeeded, String::new()));
            }
        }
        CacheLookup::Live(_) | CacheLookup::Absent if run.is_created => {
            let why = if is_uncertain {
                "the agent has lost its checkpoint, and cannot know whether the Job has run"
            } else {
                "it was deleted before its result was read"
            };
            run.end = Some((JobOutcome::NoResult, why.to_owned()));
        }
        CacheLookup::Live(_) | CacheLookup::Absent | CacheLookup::Unknown => {}
    }
}

fn find<'a, 'b>(requested: &'a [job::CheckRequest<'b>], run: &JobRun) -> Option<&'a RequestedJob<'b>> {
    requested.iter().filter_map(|(_, job)| job.as_ref().ok()).find(|job| job.key == *run.job)
}

/// Returns whether the same check has a later run.
fn is_replaced(runs: &[JobRun], run: &JobRun) -> bool {
    runs.iter().rfind(|other| other.check == run.check).is_some_and(|last| last.job != run.job)
}

/// Returns why the agent may neither create nor delete a Job now.
fn write_obstacle(view: View<'_>, record: &Record) -> Option<&'static str> {
    let stopped = PermitRequest::new(view, record, Intent::JobCheck, view.inputs.polled_at).decide().err()?;
    Some(match stopped.first() {
        Guard::ObserveMode => "the cluster is in observe mode",
        Guard::Paused => "reconciliation is paused",
        Guard::Frozen => freeze::FROZEN,
        Guard::Held => "the hub holds the Application",
        Guard::UndeletePeriod => "the Application is being deleted",
        Guard::LocalHold => "updates are on hold at the site",
        other => other.reason().summary(),
    })
}

/// Returns why no Job may start now. A Job that tested an unfinished release would give a false result.
fn start_obstacle(view: View<'_>, record: &Record, history: &HealthHistory) -> Option<&'static str> {
    write_obstacle(view, record).or_else(|| {
        let released = view.inputs.assignment.released.as_ref().map(|bundle| bundle.digest);
        let is_applied = record.running.is_none() && placement::reported_applied(view.inputs, record) == released;
        let health = || history.release_health(view, record).map(|release| release.health).or_else(|| view.health());
        (!is_applied || health() != Some(HealthStatus::Healthy)).then_some("the release is not synced and healthy yet")
    })
}
