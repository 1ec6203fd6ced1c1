//! Server-side apply, and the tracking of field managers for other writes. [`windlass_fields`] implements the rules of
//! field ownership.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode, header};
use serde_json::Value;
use windlass_fields::{Author, Conflict, Half};
use windlass_hub_core::{ObjectKey, Rejection, State, apply::MODIFIED};
use windlass_hub_state::replica::{CommandError, wall_clock};
use windlass_protocol::{
    json,
    resource::{FieldError, Kind},
    schema,
};

use super::{
    admission::{check, complete, given_revision, place, unchanged_identity},
    query::Query,
    write::Attempt,
};
use crate::server::{
    body,
    entry::{ApiServer, Asked},
    error::ApiError,
    route::TargetPart,
};

/// The maximum length of a field manager's name, as in Kubernetes.
const MANAGER_MAX: usize = 128;

/// A parsed server-side apply request.
struct Configuration {
    value: Value,
    duplicates: Vec<String>,
    manager: String,
    force: bool,
}

impl ApiServer {
    /// Handles a server-side apply (`PATCH` with `application/apply-patch+yaml`). Creates the object if it does not
    /// exist.
    pub(crate) async fn server_side_apply(
        &self,
        request: &Asked,
        key: &ObjectKey,
        part: TargetPart,
        bytes: &Bytes,
    ) -> Result<Response<Body>, ApiError> {
        let configuration = read(request, key, bytes)?;
        self.retry(key, |state| self.try_apply(request, key, part, &configuration, state)).await
    }

    async fn try_apply(
        &self,
        request: &Asked,
        key: &ObjectKey,
        part: TargetPart,
        configuration: &Configuration,
        state: Arc<State>,
    ) -> Result<Response<Body>, Attempt> {
        let record = state.object(key);
        let old = record.map(|record| self.view_of(request, Arc::clone(&state)).stored(key, record)).transpose()?;
        let config = &configuration.value;
        let named = given_revision(config)?;
        match record {
            None if part == TargetPart::Status => return Err(ApiError::not_found(key).into()),
            None if named.is_some() => return Err(ApiError::not_found(key).into()),
            Some(record) if named.is_some_and(|revision| revision != record.revision) => {
                return Err(ApiError::conflict(key, MODIFIED).into());
            }
            _ => {}
        }
        let (api_version, time) = (key.kind.info().api_version(), wall_clock().rfc3339());
        let half = half(key.kind, part);
        let author = Author { manager: &configuration.manager, api_version: &api_version, half, time: &time };
        let applied =
            windlass_fields::applied(schema::of(key.kind), old.as_ref(), config, &author, configuration.force);
        let mut new = applied.map_err(|conflicts| contested(key, &conflicts))?;
        complete(request, key, &mut new);
        let warnings = check((request, &state), key, part, &mut new, old.as_ref(), &configuration.duplicates)?;
        let (Some(record), Some(old)) = (record, old) else {
            return match self.create_at(request, key, new, &warnings).await? {
                Err(error @ CommandError::Rejected(Rejection::AlreadyExists { .. })) => {
                    Err(Attempt::Lost(ApiError::of_command(error, key)))
                }
                done => done.map_err(|error| ApiError::of_command(error, key).into()),
            };
        };
        unchanged_identity(key, &old, &new)?;
        if windlass_fields::equal_but_times(&old, &new) {
            return Ok(self.shown(request, StatusCode::OK, key, record, &warnings).await?);
        }
        self.replace_at(request, key, part, record, (&old, new), &warnings).await
    }
}

fn read(request: &Asked, key: &ObjectKey, bytes: &Bytes) -> Result<Configuration, ApiError> {
    let document = body::object(&request.headers, bytes)?;
    let mut value = document.value;
    place(key.kind, &key.name.namespace, &mut value)?;
    let Some(manager) = request.query.get("fieldManager") else {
        return Err(ApiError::invalid(
            key,
            &[FieldError::new("fieldManager", "Required value: is required for apply patch")],
        ));
    };
    let manager = checked(key, manager)?;
    match json::text(&value, &["metadata", "name"]) {
        "" => json::set(&mut value, &["metadata", "name"], Value::String(key.name.name.clone())),
        name if name == key.name.name => {}
        name => {
            let ours = &key.name.name;
            let message = format!("the name of the object ({name}) does not match the name on the URL ({ours})");
            return Err(ApiError::bad_request(message));
        }
    }
    if json::at(&value, &["metadata", "managedFields"]).is_some_and(|fields| !fields.is_null()) {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    if key.kind == Kind::Secret {
        // Kubernetes stores `stringData` as `data`, so field ownership is tracked on `data`.
        merge_clear(&mut value);
    }
    Ok(Configuration { value, duplicates: document.duplicates, manager, force: request.query.flag("force") })
}

/// Moves a Secret's `stringData` into `data`, encoded as base64.
fn merge_clear(secret: &mut Value) {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    let Some(Value::Object(clear)) = json::remove(secret, &["stringData"]) else { return };
    for (name, text) in clear {
        if let Value::String(text) = text {
            json::set(secret, &["data", &name], Value::String(STANDARD.encode(text)));
        }
    }
}

/// Records the request's field manager as the owner of the changed fields, in `metadata.managedFields` of the new
/// object.
pub(crate) fn manage(
    request: &Asked,
    key: &ObjectKey,
    part: TargetPart,
    old: Option<&Value>,
    new: &mut Value,
) -> Result<(), ApiError> {
    if key.kind == Kind::Event {
        // Events are numerous and are not written with server-side apply, so skip the tracking.
        json::remove(new, &["metadata", "managedFields"]);
        return Ok(());
    }
    if key.kind == Kind::Secret {
        merge_clear(new);
    }
    let manager = checked(key, &manager(&request.query, &request.headers))?;
    let (api_version, time) = (key.kind.info().api_version(), wall_clock().rfc3339());
    let author = Author { manager: &manager, api_version: &api_version, half: half(key.kind, part), time: &time };
    windlass_fields::updated(schema::of(key.kind), old, new, &author);
    Ok(())
}

fn half(kind: Kind, part: TargetPart) -> Half {
    match part {
        TargetPart::Status => Half::Status,
        TargetPart::Whole if kind.info().status => Half::Main,
        TargetPart::Whole => Half::Whole,
    }
}

/// Returns the field manager of a request: the `fieldManager` parameter, or else the `User-Agent` up to its first
/// slash.
fn manager(query: &Query, headers: &HeaderMap) -> String {
    let agent = || {
        let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let name: String = agent.split('/').next().unwrap_or_default().chars().take(MANAGER_MAX).collect();
        if name.is_empty() { "unknown".to_owned() } else { name }
    };
    query.get("fieldManager").map_or_else(agent, str::to_owned)
}

fn checked(key: &ObjectKey, manager: &str) -> Result<String, ApiError> {
    let problem = if manager.chars().count() > MANAGER_MAX {
        format!("Too long: may not be more than {MANAGER_MAX} bytes")
    } else if manager.chars().any(char::is_control) {
        format!("Invalid value: {manager:?}: should only contain printable characters")
    } else {
        return Ok(manager.to_owned());
    };
    Err(ApiError::invalid(key, &[FieldError::new("fieldManager", problem)]))
}

/// Returns the 409 error for server-side apply conflicts, with one cause per field.
fn contested(key: &ObjectKey, conflicts: &[Conflict]) -> ApiError {
    let causes =
        conflicts.iter().map(|conflict| FieldError::new(&conflict.path, format!("conflict with {}", conflict.manager)));
    ApiError::contested(key, windlass_fields::conflict_message(conflicts), causes)
}
