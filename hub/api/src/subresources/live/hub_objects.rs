//! What an Application has in the hub's own API, as an agent shows what is in its cluster.

use std::{sync::Arc, time::Duration};

use serde_json::Value;
use tokio::{
    sync::broadcast::error::RecvError,
    time::{Instant, timeout_at},
};
use windlass_engine::{Apply, ApplyMode, DryRun, action::Validation, sync::Managed};
use windlass_hub_core::{
    ObjectKey, State,
    access::hub_objects::check_hub_object,
    app_of_apps,
    rules::{
        self,
        access::{ProjectAccess, masked_annotations},
    },
};
use windlass_interpreter::Scripts;
use windlass_protocol::{ask::LiveObject, ids::NamespacedName, json};

use super::access::shown_object;
use crate::server::{entry::ApiServer, error::ApiError};

/// Objects whose apply is tried in one answer; the rest is shown without.
const PREDICTIONS_MAX: usize = 200;

/// Right after a commit its cluster may not have compared it yet: so long somebody who asks for the differences waits.
const COMPARED_WITHIN: Duration = Duration::from_secs(10);

impl ApiServer {
    /// Waits until the newest manifests of an Application were compared, for a moment.
    pub(super) async fn compared(&self, application: &NamespacedName) {
        let until = Instant::now() + COMPARED_WITHIN;
        let mut effects = self.context.replica.live().effects();
        while !is_compared(&self.context.replica.state(), application) {
            match timeout_at(until, effects.recv()).await {
                Ok(Ok(_) | Err(RecvError::Lagged(_))) => {}
                Ok(Err(RecvError::Closed)) | Err(_) => return,
            }
        }
    }

    /// Returns desired and live objects. A live object is withheld if the project does not permit it, or if the Application could not
    /// take it over.
    pub(super) async fn hub_resources(&self, application: &NamespacedName) -> Result<Vec<LiveObject>, ApiError> {
        let compared = self.context.backend.hub_objects(application).await?;
        let state = self.context.replica.state();
        let found = state.object(&ObjectKey::application(application)).zip(state.assignment(application));
        let Some((record, assignment)) = found.filter(|_| !compared.is_empty()) else { return Ok(Vec::new()) };
        let permitted = ProjectAccess::of(&state, &record.value(), app_of_apps::CLUSTER).permitted;
        let (tracking_name, annotations) =
            (assignment.assignment(application).tracking_name, masked_annotations(&state));
        let (mut objects, mut predictions) = (Vec::new(), 0);
        let scripts = Scripts::default();
        for (key, managed) in compared {
            let denial = permitted.check_key(&managed.key).err().map(|denied| denied.to_string());
            let denial = denial.or_else(|| Some(check_hub_object(&state, application, &key).err()?.to_string()));
            let mut predicted = None;
            if managed.modified && denial.is_none() && managed.withheld.is_empty() && predictions < PREDICTIONS_MAX {
                predictions += 1;
                predicted = self.predicted(application, &key, &managed).await;
            }
            let object = managed.shown(predicted.as_ref(), &scripts);
            objects.extend(shown_object(object, denial, &tracking_name, &annotations));
        }
        Ok(objects)
    }

    /// What would become of an object; `None` where that is refused, which the sync says.
    async fn predicted(&self, application: &NamespacedName, key: &ObjectKey, managed: &Managed) -> Option<Value> {
        let apply = Apply {
            key: managed.key.clone(),
            manifest: Arc::new(managed.target.as_ref()?.parse()),
            mode: ApplyMode::ServerSide,
            dry_run: DryRun::Server,
            validation: Validation::Ignore,
            may_merge: false,
            may_be_scaled: false,
            takes_over: false,
        };
        let tried = self.apply_for(application, key, &apply).await;
        tried.inspect_err(|error| tracing::debug!(%key, ?error, "no prediction")).ok()
    }
}

/// Whether there is nothing to wait for: the comparison is there, or will not come by itself.
fn is_compared(state: &State, application: &NamespacedName) -> bool {
    let key = ObjectKey::application(application);
    let Some(object) = state.object(&key).filter(|object| !rules::is_skipped(object)) else { return true };
    let Some(record) = state.assignment(application) else {
        // New, and not planned yet; or it cannot be, and says why.
        let conditions = json::at(&object.value(), &["status", "conditions"]).and_then(Value::as_array).cloned();
        return conditions.is_some_and(|conditions| !conditions.is_empty());
    };
    let is_away = record.cluster != app_of_apps::CLUSTER
        && state.cluster(&record.cluster).is_none_or(|cluster| cluster.session.is_none());
    let compared = record.receipt.as_ref().and_then(|receipt| receipt.target);
    is_away || compared == record.target.as_ref().map(|target| target.digest)
}
