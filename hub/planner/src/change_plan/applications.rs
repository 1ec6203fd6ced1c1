//! Renders one Application for a plan, and compares the result with the manifests that the hub has.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::Value;
use windlass_decide::{
    agents::rules::argo_cd,
    change_plan::{
        ApplicationAction, ApplicationChange, ChangedApplication, Finding, ProblemType, SourceUse, declared,
    },
    planner::{ApplicationRender, PreparedApplication, RenderableApplication},
    projects::{PLAN_PLUGINS_ANNOTATION, SourceRules},
    rollouts::{PendingChange, changed_resources, images::Image},
};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, app_of_apps, applications::is_skipped, command::TargetChange};
use windlass_model::{
    application_status::ApplicationStatus,
    data_kinds::DataKinds,
    ids::{Digest, NamespacedName},
    job_checks,
    resource::IN_CLUSTER_NAME,
    sources,
    status::blocker::Reason,
};
use windlass_protocol::message::AssignmentPolicy;
use windlass_rollout::{Sources, Version};

use super::{PlanError, PlanRun, PlanState, Side, impact::ReadCheck, living, off_thread, resources, running, sops};
use crate::{
    plan::damaged,
    rendering::{Captured, OpenedSource, Rendering, SourceRef},
};

/// The manifests of an Application before and after a change.
pub(super) struct Comparison {
    /// The version that the Application runs, or `None` if it has no manifests yet.
    pub(super) from: Option<Arc<Version>>,
    /// `None` if the Application is deleted.
    pub(super) to: Option<Arc<Version>>,
    pub(super) before: Vec<Value>,
    pub(super) after: Vec<Value>,
    /// The resources that an earlier commit has removed, and that only this change lets the agent delete.
    pub(super) unpruned: Vec<Value>,
    pub(super) policy: AssignmentPolicy,
    /// Whether the deletion of the Application includes its resources.
    pub(super) cascades: bool,
    /// Whether the project denies one of the new manifests.
    pub(super) is_denied: bool,
    /// The namespace of the Argo CD whose components the agent never deletes.
    pub(super) argo_cd_namespace: Option<String>,
    pub(super) data_kinds: DataKinds,
}

impl Comparison {
    fn job_templates(&self) -> BTreeSet<String> {
        let manifests = self.after.iter().filter(|_| !self.is_synced_by_hub());
        manifests.filter_map(job_checks::template_name).map(str::to_owned).collect()
    }

    pub(super) fn is_synced_by_hub(&self) -> bool {
        self.from.iter().chain(&self.to).any(|version| version.placement.cluster == app_of_apps::CLUSTER)
    }
}

/// The effect of a change on the manifests of one Application.
#[derive(Default)]
pub(super) struct Evaluation {
    findings: Vec<Finding>,
    /// `None` if the manifests stay as they are, or are unknown.
    pub(super) comparison: Option<Comparison>,
    /// The planner's result, if it differs from the current one.
    render: Option<ApplicationRender>,
}

/// The entries of a plan for one Application.
pub(super) struct ApplicationReport {
    pub(super) name: NamespacedName,
    pub(super) findings: Vec<Finding>,
    pub(super) render: Option<ApplicationRender>,
    pub(super) change: Option<ApplicationChange>,
    /// The new manifests, if a quarantine may have to compare them.
    pub(super) candidate: Option<(Digest, Vec<Value>)>,
    /// The names of the Job templates that an agent could run, if the manifests change.
    pub(super) job_templates: Option<BTreeSet<String>>,
}

/// The result of rendering an Application on one side.
struct Attempt {
    findings: Vec<Finding>,
    output: Option<Box<Output>>,
}

struct Output {
    rendering: Rendering,
    captured: Captured,
    change: TargetChange,
    render: ApplicationRender,
}

impl From<Finding> for Attempt {
    fn from(finding: Finding) -> Self {
        Self { findings: vec![finding], output: None }
    }
}

impl From<Finding> for Evaluation {
    fn from(finding: Finding) -> Self {
        Self { findings: vec![finding], ..Self::default() }
    }
}

impl PlanRun {
    /// Returns the entries for an Application, or `None` if the caller may not read it.
    pub(super) async fn report(
        self: Arc<Self>,
        stage: PlanState,
        name: NamespacedName,
    ) -> Result<Option<ApplicationReport>, PlanError> {
        if !self.access.may_read(&[&self.live.state, &stage.state], &name) {
            return Ok(None);
        }
        let Evaluation { mut findings, comparison, render } = Box::pin(self.evaluate(&stage, &name)).await;
        findings.extend(comparison.iter().flat_map(resources::new_duplicates));
        findings.extend(comparison.iter().flat_map(resources::inexact_previews));
        let key = ObjectKey::application(&name);
        if let Some((comparison, record)) = comparison.as_ref().zip(living(&stage.state, &key)) {
            findings.extend(sops::undecryptable_files(&stage.state, record.project(), comparison));
            findings.extend(sops::withheld_manifests(&stage.state, comparison));
        }
        let candidate = comparison.as_ref().filter(|_| running::has_own_quarantine(&self.live.state, &name));
        let candidate = candidate.and_then(|it| Some((it.to.as_ref()?.bundle.digest, it.after.clone())));
        let job_templates = comparison.as_ref().map(Comparison::job_templates);
        let is_same_object = is_same_record(&self.live.state, &stage.state, &key);
        let change = match comparison {
            None if is_same_object => None,
            comparison => off_thread(move || self.describe(&stage.state, &key, comparison, is_same_object)).await?,
        };
        Ok(Some(ApplicationReport { name, findings, render, change, candidate, job_templates }))
    }

    pub(super) async fn evaluate(self: &Arc<Self>, stage: &PlanState, name: &NamespacedName) -> Evaluation {
        let (live, key) = (self.live.state.as_ref(), ObjectKey::application(name));
        let Some(record) = living(&stage.state, &key) else {
            return self.evaluate_deletion(&stage.state, &key).await.unwrap_or_else(Evaluation::from);
        };
        if !self.access.may_plan(&[live, &stage.state], name) {
            return Finding::not_planned("it requires the RBAC permission `applications, plan`").into();
        }
        // Under a policy, a paused Application takes part in rollouts.
        if !live.is_tracked(name) && (is_skipped(record) || stage.applications.stays_paused(&stage.state, name, record))
        {
            return Finding::not_planned("its reconciliation is skipped, or its cluster is paused").into();
        }
        let Attempt { mut findings, output } = Box::pin(self.attempt(stage, name, record, Side::Proposed)).await;
        let (stored, from) = (living(live, &key), live.newest_version(name));
        let is_deployed = |output: &Output| {
            from.as_ref().is_some_and(|it| it.bundle.digest == output.rendering.observed.bundle.digest)
        };
        let is_as_stored = !stage.has_new_settings && is_same_record(live, &stage.state, &key);
        if let Some(output) = output.as_ref().filter(|output| is_as_stored && is_deployed(output)) {
            self.services.renderer.note_reads(record, &output.rendering);
        }
        // The base shows which problems are not new, and gives charts the same random values on both sides.
        let needs_base = findings.iter().any(|it| it.kind != ProblemType::Warning)
            || output.as_ref().is_some_and(|it| it.captured.has_charts && !is_deployed(it));
        let mut base = None;
        if let Some(stored) = stored.filter(|_| needs_base) {
            let attempt = Box::pin(self.attempt(&self.live, name, stored, Side::Base)).await;
            if is_as_stored && self.reads_no_change(stored, attempt.output.as_deref()).await {
                attempt
                    .output
                    .iter()
                    .filter(|it| is_deployed(it))
                    .for_each(|it| self.services.renderer.note_reads(stored, &it.rendering));
                return Evaluation::default();
            }
            self.mark_existing(&mut findings, &attempt.findings);
            base = attempt.output.filter(|it| it.captured.has_charts);
        }
        if let Some(stored) = stored.filter(|_| !findings.is_empty()) {
            let known = ApplicationStatus::of(&stored.value()).parse_conditions();
            findings
                .retain(|it| it.kind != ProblemType::Warning || !known.iter().any(|known| known.message == it.message));
        }
        let Some(output) = output else {
            let has_failed = findings.iter().any(|it| it.kind != ProblemType::NotPlanned);
            return Evaluation {
                findings,
                comparison: None,
                render: has_failed.then(|| ApplicationRender::failed(record)),
            };
        };
        if stored.is_some_and(|stored| has_encrypted_values(stored, running::running_version(live, name).as_deref())) {
            return Finding::not_planned(
                "its current manifests contain decrypted Helm values, which a plan does not show",
            )
            .into();
        }
        match Box::pin(self.compare(name, base, *output)).await {
            Ok(evaluation) => Evaluation { findings: [findings, evaluation.findings].concat(), ..evaluation },
            Err(finding) => finding.into(),
        }
    }

    async fn reads_no_change(self: &Arc<Self>, record: &ObjectRecord, base: Option<&Output>) -> bool {
        let base = base.filter(|base| !self.change.reaches_any(&base.rendering.remotes));
        let Some(read) = base.and_then(|base| base.rendering.read.clone()) else { return false };
        let (run, used) = (Arc::clone(self), SourceUse::of(record));
        off_thread(move || ReadCheck::new(&run.change).is_unchanged(used.sources(), &read.by_source(), ""))
            .await
            .unwrap_or(false)
    }

    fn mark_existing(&self, findings: &mut [Finding], known: &[Finding]) {
        for finding in findings.iter_mut().filter(|finding| finding.kind.is_failure()) {
            let at_base = finding.message.replace(self.change.label.as_str(), self.change.base_commit.as_str());
            if known.iter().any(|known| known.message == at_base) {
                finding.kind = ProblemType::Existing;
            }
        }
    }

    async fn evaluate_deletion(&self, draft: &State, key: &ObjectKey) -> Result<Evaluation, Finding> {
        let live = self.live.state.as_ref();
        let Some((stored, assignment)) = living(live, key).zip(live.assignment(&key.name)) else {
            return Ok(Evaluation::default());
        };
        let (from, unpruned) = (running::running_version(live, &key.name), self.unpruned_resources(&key.name).await);
        let findings = unpruned.as_ref().err().into_iter().cloned().collect();
        let comparison = Comparison {
            unpruned: unpruned.unwrap_or_default(),
            before: self.stored_manifests(from.as_deref()).await?,
            after: Vec::new(),
            data_kinds: windlass_decide::agents::rules::data_kinds(draft),
            argo_cd_namespace: from.as_ref().and_then(|it| argo_cd::spared_namespace(draft, &it.placement.cluster)),
            from,
            to: None,
            policy: (*assignment.policy).clone(),
            cascades: resources::cascades(&draft.object(key).unwrap_or(stored).value()),
            is_denied: false,
        };
        Ok(Evaluation { findings, comparison: Some(comparison), render: None })
    }

    async fn stored_manifests(&self, version: Option<&Version>) -> Result<Vec<Value>, Finding> {
        let Some(version) = version else { return Ok(Vec::new()) };
        let read = self.services.renderer.manifests(&version.bundle.digest).await;
        read.map_err(|error| Finding::not_planned(format!("its manifests cannot be read: {error}")))
    }

    async fn compare(
        &self,
        name: &NamespacedName,
        base: Option<Box<Output>>,
        output: Output,
    ) -> Result<Evaluation, Finding> {
        let Output { rendering, captured, change, render } = output;
        let Some(to) = render.version().cloned() else { return Ok(Evaluation::default()) };
        let live = self.live.state.as_ref();
        let (newest, from) = (live.newest_version(name), running::running_version(live, name));
        let base = base.filter(|_| captured.has_charts && newest.is_some());
        let prunes_more = running::prunes_more(live, name, &change.policy);
        let unpruned = if prunes_more { self.unpruned_resources(name).await } else { Ok(Vec::new()) };
        let is_same = |newest: &Arc<Version>| {
            let digest = base.as_ref().map_or(newest.bundle.digest, |base| base.rendering.observed.bundle.digest);
            // An edit that only restricts the agent needs no release.
            let is_released = match to.rules().zip(newest.rules()) {
                Some((new, old)) => !new.relaxations(old).is_empty(),
                None => !unpruned.as_ref().is_ok_and(Vec::is_empty),
            };
            digest == rendering.observed.bundle.digest && newest.placement == to.placement && !is_released
        };
        if newest.as_ref().is_some_and(is_same) {
            return Ok(Evaluation::default());
        }
        let findings = running::behind_base(live, name).into_iter().chain(unpruned.as_ref().err().cloned()).collect();
        let digest = |version: &Option<Arc<Version>>| version.as_ref().map(|version| version.bundle.digest);
        let base = base.filter(|_| digest(&from) == digest(&newest));
        let before = match base.and_then(|base| base.captured.manifests) {
            Some(manifests) => manifests,
            None => self.stored_manifests(from.as_deref()).await?,
        };
        let after = match captured.manifests {
            Some(manifests) => manifests,
            None => self.stored_manifests(Some(&to)).await?,
        };
        let is_denied = change.blockers.iter().any(|blocker| blocker.reason == Reason::SyncFailed);
        let comparison = Comparison {
            data_kinds: windlass_decide::agents::rules::data_kinds(live),
            argo_cd_namespace: argo_cd::spared_namespace(live, &to.placement.cluster),
            from,
            to: Some(to),
            before,
            after,
            unpruned: unpruned.unwrap_or_default(),
            policy: change.policy,
            cascades: false,
            is_denied,
        };
        Ok(Evaluation { findings, comparison: Some(comparison), render: Some(render) })
    }

    /// Checks and renders an Application as the planner does.
    async fn attempt(&self, stage: &PlanState, name: &NamespacedName, record: &ObjectRecord, side: Side) -> Attempt {
        let mut application = match stage.applications.prepare(name, record) {
            PreparedApplication::Render(application) => application,
            PreparedApplication::Blocked(change) => return Attempt { findings: findings(&change), output: None },
        };
        let opened = match self.open_permitted(stage, record, &mut application, side).await {
            Ok(opened) => opened,
            Err(finding) => return finding.into(),
        };
        let (result, captured) = match Box::pin(self.render_readable(stage, &application, &opened, side)).await {
            Ok(rendered) => rendered,
            Err(finding) => return finding.into(),
        };
        let result = match result {
            Err(error) if error.is_transient || captured.is_restricted => {
                return Finding::not_planned(error.problems.join("; ")).into();
            }
            Err(error) if error.is_unverified => return Finding::unverified(&error.problems.join("; ")).into(),
            Err(error) => Err(error.problems),
            Ok(rendering) => match self.find_damaged_file(&application, &rendering).await {
                Some(problem) => Err(vec![problem]),
                None => Ok(rendering),
            },
        };
        let (sources, values) = (application.sources.clone(), application.cluster_values.clone());
        let change = application.finish(result.as_ref().map(|it| it.observed.clone()).map_err(Clone::clone));
        let findings = findings(&change);
        let output = result.ok().filter(|_| change.target.is_some()).map(|rendering| {
            let render =
                ApplicationRender::of(record, &change, &sources, &rendering.inputs).with_values(name, values.as_ref());
            Box::new(Output { rendering, captured, change, render })
        });
        Attempt { findings, output }
    }

    /// Returns the rules of an Application's live project, if that permits its sources and plugins.
    fn live_rules(
        &self,
        stage: &PlanState,
        record: &ObjectRecord,
        application: &RenderableApplication,
    ) -> Result<Arc<SourceRules>, Finding> {
        let (name, project) = (application.application(), &application.project);
        let is_permitted = !stage.has_new_settings
            || matches!(self.live.applications.prepare(name, record), PreparedApplication::Render(_));
        let Some(rules) = self.rules.get(project).filter(|it| is_permitted && it.charts == application.rules.charts)
        else {
            return Err(Finding::not_planned(format!(
                "it needs the change to project {project} or to the hub's settings. A plan uses the current ones, so merge that change first"
            )));
        };
        let named =
            application.sources.iter().filter_map(|source| Some(json::text(&source.plugin.as_ref()?.0, &["name"])));
        let recorded =
            self.live.state.plugin_runs(name, application.uid()).last().into_iter().flat_map(|run| &run.plugins);
        let mut plugins = named.filter(|name| !name.is_empty()).chain(recorded.map(String::as_str));
        if let Some(plugin) = plugins.find(|plugin| !rules.plugins.contains(plugin)) {
            return Err(Finding::not_planned(format!(
                "it needs plugin {plugin}, which is not in the annotation {PLAN_PLUGINS_ANNOTATION} of project {project}"
            )));
        }
        Ok(Arc::clone(rules))
    }

    /// Restricts an Application to its live project, and opens its sources.
    pub(super) async fn open_permitted(
        &self,
        stage: &PlanState,
        record: &ObjectRecord,
        application: &mut RenderableApplication,
        side: Side,
    ) -> Result<Vec<OpenedSource>, Finding> {
        application.rules = self.live_rules(stage, record, application)?;
        let mut opened = Vec::new();
        for source in SourceRef::followed(application, &self.repositories) {
            let (commit, tree) = self.checkout(&application.rules, &source, side).await?;
            opened.push(OpenedSource::uploaded(commit, tree));
        }
        Ok(opened)
    }

    /// Returns the planner's error if a file that contained manifests can no longer be parsed.
    async fn find_damaged_file(&self, application: &RenderableApplication, rendering: &Rendering) -> Option<String> {
        let last = self.live.state.assignment(application.application())?.target.as_ref()?.revision.clone();
        let sources: Vec<_> =
            application.sources.iter().zip(sources::split(&last)).zip(rendering.unreadable.iter()).collect();
        for ((source, last), files) in sources {
            if !files.is_empty() {
                let repository = self.repositories.source(source, &application.rules);
                if let Some(problem) = Box::pin(damaged(&self.services.sources, &repository, last, files)).await {
                    return Some(problem);
                }
            }
        }
        None
    }

    /// Builds the entry of an Application. Returns `None` if neither its object nor its manifests change.
    fn describe(
        &self,
        draft: &State,
        key: &ObjectKey,
        comparison: Option<Comparison>,
        is_same_object: bool,
    ) -> Option<ApplicationChange> {
        let (stored, planned) = (living(&self.live.state, key), living(draft, key));
        let record = planned.or(stored)?;
        let value = record.value();
        let objects =
            stored.zip(planned).filter(|_| !is_same_object).map(|(old, _)| [declared(&old.value()), declared(&value)]);
        let objects = objects.filter(|[old, new]| old != new);
        let action = match (stored, planned) {
            (None, _) => ApplicationAction::Create,
            (_, None) => ApplicationAction::Delete,
            _ if comparison.is_none() && objects.is_none() => return None,
            _ => ApplicationAction::Update,
        };
        let current =
            comparison.as_ref().map_or_else(|| self.live.state.newest_version(&key.name), |it| it.from.clone());
        let version = comparison.as_ref().and_then(|it| it.to.clone()).or_else(|| current.clone());
        let written = |field| json::text(&value, &["spec", "destination", field]);
        let previous = current.as_deref().map(|version| cluster_name(draft, version));
        let cluster = match version.as_deref() {
            Some(version) => cluster_name(draft, version),
            None if written("name").is_empty() => written("server"),
            None => written("name"),
        };
        let entry = ChangedApplication {
            name: key.name.to_string(),
            action,
            project: record.project().to_owned(),
            cluster: cluster.to_owned(),
            previous_cluster: previous.filter(|previous| *previous != cluster).map(str::to_owned),
            namespace: written("namespace").to_owned(),
            manual_sync: planned.is_some() && comparison.as_ref().is_some_and(|it| it.policy.automated.is_none()),
            group: None,
            step: None,
            images: comparison.as_ref().and_then(|it| {
                Some([Image::in_manifests(&it.after).to_vec(), Image::charts_of(it.to.as_ref()?)].concat())
            }),
            resources: comparison.as_ref().map(resources::changes).unwrap_or_default(),
        };
        let diff = version.filter(|_| planned.is_some()).map(|to| {
            let (mut before, mut after) = comparison.map(|it| (it.before, it.after)).unwrap_or_default();
            // The diff of a parent already shows the change to its child.
            if let Some([old, new]) = objects.filter(|_| !record.owners.is_empty()) {
                before.push(old);
                after.push(new);
            }
            let change = PendingChange {
                application: key.name.clone(),
                step: String::new(),
                from: current,
                to,
                keeps_resources: false,
            };
            (change, changed_resources(before, after, &self.masked))
        });
        Some(ApplicationChange { entry, diff })
    }
}

fn cluster_name<'a>(state: &'a State, version: &'a Version) -> &'a str {
    match version.placement.cluster.as_str() {
        app_of_apps::CLUSTER => IN_CLUSTER_NAME,
        uid => state.cluster(uid).map_or(uid, |cluster| &cluster.name),
    }
}

/// Returns whether an Application's spec, or the version that it runs, has a Helm value file that the hub decrypts.
fn has_encrypted_values(application: &ObjectRecord, running: Option<&Version>) -> bool {
    let is_encrypted = |source: &Value| {
        let files = json::at(source, &["helm", "valueFiles"]).map(Value::to_string);
        files.is_some_and(|files| files.contains("secrets") && files.contains("://"))
    };
    let mut specs = application.spec().into_iter().chain(running.and_then(Version::sources).map(Sources::to_value));
    specs.any(|spec| {
        spec.get("sources").and_then(Value::as_array).into_iter().flatten().chain(spec.get("source")).any(is_encrypted)
    })
}

fn is_same_record(live: &State, draft: &State, key: &ObjectKey) -> bool {
    live.object(key).zip(draft.object(key)).is_some_and(|(old, new)| Arc::ptr_eq(old, new))
}

/// Returns the blockers and warnings that the planner would store, as problems of a plan.
pub(super) fn findings(change: &TargetChange) -> Vec<Finding> {
    let kind = |reason: Reason| match reason {
        Reason::ComparisonFailed | Reason::UnverifiedSignature => ProblemType::Error,
        Reason::SyncFailed => ProblemType::Denied,
        Reason::InvalidSpec if change.target.is_none() => ProblemType::Denied,
        _ => ProblemType::Warning,
    };
    let blockers = change.blockers.iter().map(|it| Finding::new(kind(it.reason), it.message.as_str()));
    blockers.chain(change.conditions.iter().map(|it| Finding::new(ProblemType::Warning, it.message.as_str()))).collect()
}
