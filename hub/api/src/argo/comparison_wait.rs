//! Delays a response until an Application's resource list is current. Argo CD's clients read it immediately afterwards, for
//! example to check the `--resource` of a sync.

use std::time::Duration;

use serde_json::Value;
use windlass_decide::planner::PreparedApplication;
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_hub_state::repositories::Repositories;
use windlass_model::{
    application::is_skipped, application_status::ApplicationStatus, ids::Digest, resource::Kind, status::SyncStatus,
};

use super::request::{ArgoRequest, object};

/// How long a response waits for the agent to compare new manifests with the cluster.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(15);
/// How long a creation waits for the first render. The validation has usually cached its result.
const FIRST_RENDER_TIME_MAX: Duration = Duration::from_secs(5);

/// Waits until a new Application is rendered and compared, if its cluster's agent is connected.
pub(super) async fn after_creation(gate: &ArgoRequest<'_>, name: &str, application: &Value) {
    let (replica, key) = (&gate.api.context.replica, ObjectKey::new(Kind::Application, gate.namespace(), name));
    if is_skipped(application) || !has_connected_agent(gate, &key, application) {
        return;
    }
    let mut revisions = replica.live().revision();
    let rendered = revisions.wait_for(|_| {
        let state = replica.state();
        state.object(&key).is_none_or(|record| {
            let inputs = state.status_inputs(&key.name, &record.uid);
            inputs.is_failing() || inputs.assignment.is_some_and(|it| it.target.is_some())
        })
    });
    // A timeout is not an error: the Application exists.
    let _ = tokio::time::timeout(FIRST_RENDER_TIME_MAX, rendered).await;
    until_compared(gate, name).await;
}

fn has_connected_agent(gate: &ArgoRequest<'_>, key: &ObjectKey, application: &Value) -> bool {
    let state = gate.api.context.replica.state();
    let applications = Repositories::new(&state, &gate.api.context.sealer).applications(&state);
    match applications.prepare(&key.name, &ObjectRecord::unstored(application)) {
        PreparedApplication::Render(render) => {
            render.cluster().and_then(|uid| state.cluster(uid)).is_some_and(|cluster| cluster.session.is_some())
        }
        PreparedApplication::Blocked(_) => false,
    }
}

/// Waits until a connected agent has compared the Application's target, or has reported why it cannot.
pub(super) async fn until_compared(gate: &ArgoRequest<'_>, name: &str) {
    let (replica, key) = (&gate.api.context.replica, ObjectKey::new(Kind::Application, gate.namespace(), name));
    let path = object(Kind::Application, gate.namespace(), name);
    let mut revisions = replica.live().revision();
    let compared = async {
        // A report with the status Unknown is final only if its details have an error.
        let mut incomplete = None;
        while revisions.wait_for(|_| has_other_report(&replica.state(), &key, incomplete)).await.is_ok() {
            incomplete = unknown_report(&replica.state(), &key);
            if incomplete.is_none() || !gate.get(&path).await.is_ok_and(|it| has_no_error(&it)) {
                break;
            }
        }
    };
    // A timeout is not an error: the caller returns the Application as it is.
    let _ = tokio::time::timeout(COMPARISON_TIME_MAX, compared).await;
}

/// A connected agent's report with the status Unknown, identified by its details.
#[derive(Clone, Copy, PartialEq, Eq)]
struct UnknownReport(Option<Digest>);

fn unknown_report(state: &State, key: &ObjectKey) -> Option<UnknownReport> {
    let inputs = state.status_inputs(&key.name, &state.object(key)?.uid);
    let report = inputs.assignment?.receipt.as_ref()?;
    let is_connected = inputs.cluster.is_some_and(|cluster| cluster.session.is_some());
    (is_connected && report.sync == SyncStatus::Unknown).then_some(UnknownReport(report.detail))
}

/// Returns whether no report on the target is outstanding, and the latest one is not `incomplete`.
fn has_other_report(state: &State, key: &ObjectKey, incomplete: Option<UnknownReport>) -> bool {
    !state.object(key).is_some_and(|record| state.status_inputs(&key.name, &record.uid).awaits_comparison())
        && (incomplete.is_none() || unknown_report(state, key) != incomplete)
}

fn has_no_error(application: &Value) -> bool {
    ApplicationStatus::of(application).conditions().all(|condition| !condition.kind().ends_with("Error"))
}
