//! Starts the manual syncs of a forecast with the planner's own checks, and selects their manifests.

use std::sync::Arc;

use windlass_decide::{
    change_plan::{Branch, Finding, ProblemType, Rehearsal, living},
    planner::{
        self, Applications, PendingRequest,
        requests::{self, RequestedSync, SyncSource},
        reviewed,
    },
};
use windlass_hub_core::{Command, ObjectKey, ObjectRecord, State, command::BundleNotes, operations::operation};
use windlass_hub_state::calendar;
use windlass_model::{
    ids::NamespacedName,
    resource::{ApplicationOperation, OVERRIDE_OPTION},
    sources,
};
use windlass_protocol::message::BundleRef;

use super::renders::ActionRenderer;
use crate::rendering::{self, SourceRef};

/// A manual sync that has passed the checks that need no manifests.
struct AdmittedSync {
    record: Arc<ObjectRecord>,
    asked: Box<ApplicationOperation>,
    requested: RequestedSync,
    /// The sources at the requested revisions.
    named: Vec<SourceRef>,
    revision: String,
    source: SyncSource,
}

fn refusal(message: String) -> Finding {
    Finding::new(ProblemType::Denied, message)
}

impl AdmittedSync {
    fn of(
        state: &State,
        (renderer, checks): (&ActionRenderer, &Applications),
        name: &NamespacedName,
    ) -> Result<Option<Self>, String> {
        let Some(record) = living(state, &ObjectKey::application(name)).cloned() else { return Ok(None) };
        let mut pending = planner::pending_requests_of(state, name, &record).into_iter();
        let Some(PendingRequest::Operation { operation, .. }) = pending.next() else { return Ok(None) };
        let asked = requests::admit(state, (name, &record), operation, calendar::moment(state))?;
        let requested = RequestedSync::prepare(state, checks, (name, &record), &asked)?;
        let RequestedSync { render, sync, .. } = &requested;
        let revisions = sources::requested_revisions(render.sources.len(), &sync.revision, &sync.revisions);
        let named = SourceRef::with_revisions(render, &revisions.map_err(|it| it.to_string())?, &renderer.repositories);
        let revision = sources::join(named.iter().map(|named| named.reference.as_str()));
        let is_followed = named == SourceRef::followed(render, &renderer.repositories);
        let source = requested.source(&state.status_inputs(name, &record.uid), &revision, is_followed);
        Ok(Some(Self { record, asked, requested, named, revision, source }))
    }

    /// Returns the manifests that the sync names, or `None` for the target.
    async fn bundle(
        &self,
        state: &State,
        renderer: &ActionRenderer,
        name: &NamespacedName,
    ) -> Result<Option<BundleRef>, Finding> {
        let Self { record, asked, requested, named, source, .. } = self;
        let status = state.status_inputs(name, &record.uid);
        match source {
            SyncSource::Released(bundle) => Ok(bundle.clone()),
            SyncSource::Newest if let Some(message) = requests::unrendered_message(&status, record) => {
                Err(refusal(message))
            }
            SyncSource::Shown | SyncSource::Newest => requested.partial_bundle(&status, record).map_err(refusal),
            SyncSource::Other => {
                if let Some(stored) = renderer.services.deployed.recorded(state, record, asked, &requested.render) {
                    return Ok(Some(stored));
                }
                let rendered = Box::pin(renderer.render(&requested.render, named)).await?;
                rendered.map(|it| Some(it.observed.bundle)).map_err(|problems| refusal(problems.join("; ")))
            }
        }
    }

    fn command(&self, state: &State, name: &NamespacedName, bundle: Option<BundleRef>) -> Result<Command, String> {
        let Self { record, asked, revision, .. } = self;
        let application = (name, record.as_ref());
        if let Some(message) = requests::replaced_output_message(state, application, asked, revision, bundle.as_ref()) {
            return Err(message);
        }
        let mut begun = requests::restore_release(state, application, asked, operation(asked, bundle))?;
        let status = state.status_inputs(name, &record.uid);
        reviewed::pin((record, &status), asked, None, &mut begun).map_err(|error| error.to_string())?;
        requests::start(state, application, (begun, BundleNotes::default()), calendar::moment(state))
    }
}

/// Returns whether an Application must be planned before its sync starts, because the sync gets other manifests than its
/// target: those of a commit that no poll has found yet, or those that a rollback has deferred.
pub(super) async fn needs_plan(
    rehearsal: &mut Rehearsal,
    (renderer, checks): (&ActionRenderer, &Applications),
    name: &NamespacedName,
) -> bool {
    let state = rehearsal.state(Branch::Acted);
    let Ok(Some(sync)) = AdmittedSync::of(state, (renderer, checks), name) else { return false };
    if !matches!(sync.source, SyncSource::Shown | SyncSource::Newest) {
        return false;
    }
    if requests::takes_deferred_manifests(state, (name, &sync.record), &sync.requested.sync) {
        return true;
    }
    if sync.source == SyncSource::Shown || planner::keeps_rejected_change(&sync.record) {
        return false;
    }
    match renderer.resolve(&sync.named).await {
        Ok(commits) => state.status_inputs(name, &sync.record.uid).revision() != Some(&rendering::revision(&commits)),
        Err(finding) => {
            let kind = if finding.kind.is_failure() { finding.kind } else { ProblemType::Warning };
            let message = format!("the forecast uses the last known revision: {}", finding.message);
            rehearsal.add_finding(&ObjectKey::application(name), Finding::new(kind, message));
            false
        }
    }
}

/// Returns whether an Application has a manual sync that accepts a change which a user has rolled back.
pub(super) fn overrides(state: &State, planner: (&ActionRenderer, &Applications), name: &NamespacedName) -> bool {
    let Ok(Some(AdmittedSync { record, requested, .. })) = AdmittedSync::of(state, planner, name) else { return false };
    requested.sync.sync_options.iter().any(|option| option == OVERRIDE_OPTION)
        || requests::takes_deferred_manifests(state, (name, &record), &requested.sync)
}

/// Starts the manual sync of an Application, or records why the planner would refuse it.
pub(super) async fn start(
    rehearsal: &mut Rehearsal,
    (renderer, checks): (&ActionRenderer, &Applications),
    name: &NamespacedName,
) {
    let state = rehearsal.state(Branch::Acted);
    let started = match AdmittedSync::of(state, (renderer, checks), name) {
        Ok(None) => return,
        Ok(Some(sync)) => {
            let bundle = Box::pin(sync.bundle(state, renderer, name)).await;
            bundle.and_then(|bundle| sync.command(state, name, bundle).map_err(refusal)).map(|it| (sync.record, it))
        }
        Err(message) => Err(refusal(message)),
    };
    match started {
        Ok((record, command)) => rehearsal.start_sync(&record, command),
        Err(finding) => rehearsal.add_finding(&ObjectKey::application(name), finding),
    }
}
