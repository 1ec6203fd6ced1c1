//! The endpoints for fleet tokens, and for the Cluster requests that await approval.

use std::sync::Arc;

use axum::body::Body;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{Method, Response, StatusCode};
use serde_json::{Value, json};
use windlass_decide::access::{Authorizer, Permission, Resource, Verb};
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{
    ObjectRecord, Rejection, State,
    fleet_tokens::{ClusterRequest, FleetCommand, FleetGrant, FleetToken},
};
use windlass_hub_state::replica::CommandError;
use windlass_model::{ids::Digest, resource::Kind};
use windlass_protocol::message::FLEET_TOKEN_PREFIX;

use crate::server::{
    body,
    entry::{ApiRequest, ApiServer, require_method},
    error::ApiError,
    response,
    route::FleetRoute,
};

const API_VERSION: &str = "windlass.io/v1alpha1";
/// The maximum lifetime of a fleet token. An image can be in stock for a long time before a site starts it.
const LIFETIME_SECONDS_MAX: u64 = 730 * 86_400;

/// Returns the permission that a request to `route` needs.
pub(crate) fn permission(route: &FleetRoute, method: &Method, objects: &Authorizer<'_>) -> Permission {
    match route {
        FleetRoute::Tokens if method == Method::GET => Permission::Everywhere(Resource::Clusters, "get"),
        // A policy cannot be evaluated for a pattern of names, so a user needs the permission for every name.
        FleetRoute::Tokens | FleetRoute::Token(_) => Permission::Everywhere(Resource::Clusters, "create"),
        FleetRoute::Requests => objects.on_some(Verb::Get, Kind::Cluster, None),
        FleetRoute::Approve(name) | FleetRoute::Reject(name) => match pending(objects.state, name) {
            Some((_, request)) => objects.on_cluster_request(Verb::Create, request),
            None => objects.on_some(Verb::Create, Kind::Cluster, None),
        },
    }
}

impl ApiServer {
    /// Handles the requests below `.../fleettokens` and `.../clusterrequests`.
    pub(crate) async fn fleet(
        &self,
        request: &ApiRequest,
        route: &FleetRoute,
        body: Body,
    ) -> Result<Response<Body>, ApiError> {
        let command = match route {
            FleetRoute::Tokens if request.method == Method::POST => {
                return self.create_fleet_token(request, body).await;
            }
            FleetRoute::Tokens => {
                let now = self.context.replica.time_of_day();
                let list = |state: &State| {
                    let items: Vec<Value> =
                        state.fleet_tokens().map(|(name, it)| token_object(name, it, now)).collect();
                    json!({"apiVersion": API_VERSION, "kind": "FleetTokenList", "metadata": {}, "items": items})
                };
                return self.read_subresource(request, |state| async move { Ok(list(&state)) }).await;
            }
            FleetRoute::Requests => {
                return self.read_subresource(request, |state| async move { Ok(request_list(&state, request)) }).await;
            }
            FleetRoute::Token(name) => {
                require_method(request, &Method::DELETE)?;
                FleetCommand::Revoke { name: name.clone() }
            }
            FleetRoute::Approve(name) => {
                FleetCommand::Approve { cluster: name.clone(), key: self.reviewed_key(request, name, body).await? }
            }
            FleetRoute::Reject(name) => {
                FleetCommand::Reject { cluster: name.clone(), key: self.reviewed_key(request, name, body).await? }
            }
        };
        let command = command.into();
        let _turn = self.check_quotas(&command).await?;
        self.context.replica.propose(&request.subject, &request.source, Vec::new(), command).await?;
        let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 200});
        Ok(response::json(StatusCode::OK, &status))
    }

    async fn create_fleet_token(&self, request: &ApiRequest, body: Body) -> Result<Response<Body>, ApiError> {
        let bytes = self.read_body(body).await?;
        let mut input = body::optional_object(&request.headers, &bytes)?;
        let seconds = json::remove(&mut input, &["spec", "expirationSeconds"]).and_then(|value| value.as_u64());
        let seconds = seconds
            .filter(|seconds| (1..=LIFETIME_SECONDS_MAX).contains(seconds))
            .ok_or_else(|| invalid(format!("spec.expirationSeconds: must be from 1 to {LIFETIME_SECONDS_MAX}")))?;
        let grant: FleetGrant = serde_json::from_value(json::remove(&mut input, &["spec"]).unwrap_or_default())
            .map_err(|error| invalid(format!("spec: {error}")))?;
        let (name, replica) = (json::text(&input, &["metadata", "name"]), &self.context.replica);
        let secret = format!("{FLEET_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(replica.random_bytes::<32>()?));
        let (hash, created_at) = (Digest::of(secret.as_bytes()), replica.time_of_day());
        let expires_at = created_at.plus(Millis::from_secs(seconds));
        let command = FleetCommand::Create { name: name.to_owned(), hash, expires_at, grant: grant.clone() };
        replica.propose(&request.subject, &request.source, Vec::new(), command.into()).await?;
        let token = FleetToken { hash, grant, created_by: request.subject.clone(), created_at, expires_at, uses: 0 };
        let mut answer = token_object(name, &token, created_at);
        json::set(&mut answer, &["status", "token"], json!(secret));
        json::set(&mut answer, &["status", "rootPin"], json!(self.context.backend.root_pin().to_string()));
        json::set(&mut answer, &["status", "hubs"], json!(replica.state().hub_addresses()));
        Ok(response::json(StatusCode::CREATED, &answer))
    }

    /// Returns the agent key in the body of a decision, if that agent's request is pending and the caller may decide it.
    async fn reviewed_key(&self, request: &ApiRequest, name: &str, body: Body) -> Result<Digest, ApiError> {
        require_method(request, &Method::POST)?;
        let bytes = self.read_body(body).await?;
        let key: Digest = json::text(&body::optional_object(&request.headers, &bytes)?, &["spec", "key"])
            .parse()
            .map_err(|error| invalid(format!("spec.key: {error}")))?;
        let (state, _) = self.read_state(None).await?;
        // The request may have been replaced since the route was authorized.
        let view = self.view_of(request, Arc::clone(&state));
        let is_permitted = |found: &ClusterRequest| {
            view.guarded(|it| {
                request.rights.authorize(&found.object().0, &it.on_cluster_request(Verb::Create, found)).is_ok()
            })
        };
        if pending(&state, name).is_some_and(|(known, found)| *known == key && is_permitted(found)) {
            return Ok(key);
        }
        let kind = "clusterrequests.windlass.io".to_owned();
        Err(CommandError::from(Rejection::NotFound { kind, name: name.to_owned() }).into())
    }
}

fn pending<'a>(state: &'a State, name: &str) -> Option<(&'a Digest, &'a ClusterRequest)> {
    state.pending_clusters().find(|(_, request)| request.cluster == name)
}

fn invalid(message: String) -> ApiError {
    CommandError::from(Rejection::Invalid(message)).into()
}

fn token_object(name: &str, token: &FleetToken, now: Millis) -> Value {
    let phase = match (token.expires_at < now, token.uses >= token.grant.max_uses) {
        (true, _) => "Expired",
        (false, true) => "UsedUp",
        (false, false) => "Active",
    };
    json!({
        "apiVersion": API_VERSION, "kind": "FleetToken",
        "metadata": {"name": name, "creationTimestamp": token.created_at.rfc3339()},
        "spec": token.grant,
        "status": {
            "phase": phase, "uses": token.uses, "expirationTimestamp": token.expires_at.rfc3339(),
            "createdBy": token.created_by.strip_prefix("user:").unwrap_or(&token.created_by),
        },
    })
}

/// Returns the pending requests for the Clusters that the caller could read, sorted by name.
fn request_list(state: &State, caller: &ApiRequest) -> Value {
    let objects = Authorizer { state, policy: caller.rights.policy(), unseal: &ObjectRecord::value };
    let is_shown = |request| caller.has_permission(&objects.on_cluster_request(Verb::Get, request));
    let mut shown: Vec<_> = state.pending_clusters().filter(|(_, request)| is_shown(*request)).collect();
    shown.sort_by_key(|(_, request)| request.cluster.clone());
    let object = |(key, request): (&Digest, &ClusterRequest)| {
        json!({
            "apiVersion": API_VERSION, "kind": "ClusterRequest",
            "metadata": {"name": request.cluster, "creationTimestamp": request.requested_at.rfc3339()},
            "spec": {
                "key": key, "fleetToken": request.token, "labels": request.labels, "project": request.project,
                "address": request.address, "reusesName": request.reuses_name,
            },
        })
    };
    let items: Vec<Value> = shown.into_iter().map(object).collect();
    json!({"apiVersion": API_VERSION, "kind": "ClusterRequestList", "metadata": {}, "items": items})
}
