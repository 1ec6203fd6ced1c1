//! The `.../rollouts/NAME/explanation` endpoint. It reports, for each Application, why a Rollout is not progressing and
//! what would unblock it.

use axum::body::Body;
use http::{Method, Response, StatusCode};
use serde::Serialize;
use serde_json::json;
use windlass_hub_core::{
    ObjectKey,
    explain::{Explanation, explain},
    rollouts::{Outlook, RolloutView},
};
use windlass_hub_state::calendar;
use windlass_protocol::resource::Kind;

use crate::{
    kubernetes::read::off_thread,
    server::{
        entry::{ApiRequest, ApiServer, require_method},
        error::ApiError,
        response,
    },
};

#[derive(Serialize)]
struct ExplanationStatus {
    #[serde(flatten)]
    explanation: Explanation,
    /// Set for a gated rollout.
    #[serde(flatten)]
    outlook: Option<Outlook>,
}

impl ApiServer {
    pub(crate) async fn explanation(
        &self,
        request: &ApiRequest,
        namespace: &str,
        name: &str,
    ) -> Result<Response<Body>, ApiError> {
        require_method(request, &Method::GET)?;
        let key = ObjectKey::new(Kind::Rollout, namespace, name);
        let (state, freshness) = self.read_state(None).await?;
        let found = off_thread(move || {
            let explanation =
                explain(&state, &key.name, calendar::moment(&state)).ok_or_else(|| ApiError::not_found(&key))?;
            let outlook = RolloutView::find(&state, &key.name).map(|view| view.outlook());
            let status = ExplanationStatus { explanation: explanation.translated(), outlook };
            let metadata = json!({"namespace": key.name.namespace, "name": key.name.name});
            Ok(json!({
                "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutExplanation", "metadata": metadata,
                "status": status,
            }))
        });
        let mut response = response::json(StatusCode::OK, &found.await?);
        freshness.label(&mut response);
        Ok(response)
    }
}
