//! The endpoint that reports what merging a revision would do to the fleet.

use std::sync::Arc;

use axum::body::Body;
use http::{Method, Response, StatusCode};
use serde_json::json;
use windlass_decide::{access::PlanAccess, change_plan::PlanRequest};

use crate::{
    kubernetes::read::off_thread,
    server::{
        body,
        entry::{ApiRequest, ApiServer, require_method},
        error::ApiError,
        response,
    },
};

impl ApiServer {
    /// Handles `POST /apis/windlass.io/v1alpha1/plans`.
    pub(crate) async fn plan(&self, request: &ApiRequest, body: Body) -> Result<Response<Body>, ApiError> {
        require_method(request, &Method::POST)?;
        let mut object = body::object(&request.headers, &self.read_body(body).await?)?.value;
        let spec = object.get_mut("spec").map_or_else(|| json!({}), serde_json::Value::take);
        let spec: PlanRequest =
            serde_json::from_value(spec).map_err(|error| ApiError::bad_request(format!("spec: {error}")))?;
        if spec.repo_url.trim().is_empty() {
            return Err(ApiError::bad_request("spec.repoURL: the URL of the changed repository is required"));
        }
        // An outdated state would show changes that have already been merged.
        let state = self.newest_state().await?;
        let tenant = windlass_formats::fair::tenant_of(&request.account).to_owned();
        let plan = self.context.backend.plan(state, spec, PlanAccess(Arc::clone(&request.rights)), tenant).await?;
        off_thread(move || {
            let status = serde_json::to_string(&plan).map_err(|error| ApiError::internal(error.to_string()))?;
            let text = format!(r#"{{"apiVersion":"windlass.io/v1alpha1","kind":"Plan","status":{status}}}"#);
            Ok(response::json_text(StatusCode::OK, text))
        })
        .await
    }
}
