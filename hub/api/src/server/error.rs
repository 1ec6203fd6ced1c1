//! API errors as Kubernetes `Status` objects, with Kubernetes' reasons, codes and messages.

use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use windlass_decide::status::wording;
use windlass_hub_core::{ObjectKey, Rejection};
use windlass_hub_state::{replica::CommandError, sealing::SealError};
use windlass_model::{
    repository_url::UnknownPassword,
    resource::{FieldError, KindInfo},
};
use windlass_raft::ProposeError;

use super::{backend::BackendError, response};

/// The maximum number of field errors that one response lists.
const CAUSES_MAX: usize = 50;

#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    pub(crate) code: StatusCode,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    details: Value,
    /// The continue token with which an expired list can be resumed, without a consistent snapshot. Empty for other
    /// errors.
    continued: String,
    retry_after_seconds: Option<u32>,
}

impl From<UnknownPassword> for ApiError {
    fn from(error: UnknownPassword) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        Self::of_command_about(error, None)
    }
}

impl ApiError {
    pub(crate) fn new(code: StatusCode, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            reason,
            message: message.into(),
            details: Value::Null,
            continued: String::new(),
            retry_after_seconds: None,
        }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", message)
    }

    pub(crate) fn unauthorized() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized")
    }

    pub(crate) fn unsupported_media(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType", message)
    }

    /// Returns the 404 error for a path that this server does not serve.
    pub(crate) fn no_such_path() -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", "the server could not find the requested resource")
    }

    pub(crate) fn method_not_allowed() -> Self {
        let message = "the server does not allow this method on the requested resource";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", message)
    }

    pub(crate) fn not_found(key: &ObjectKey) -> Self {
        let message = format!("{} \"{}\" not found", resource(key.kind.info()), key.name.name);
        Self::new(StatusCode::NOT_FOUND, "NotFound", message).about_resource(key)
    }

    pub(crate) fn conflict(key: &ObjectKey, message: &str) -> Self {
        let (resource, name) = (resource(key.kind.info()), &key.name.name);
        let message = format!("Operation cannot be fulfilled on {resource} \"{name}\": {message}");
        Self::new(StatusCode::CONFLICT, "Conflict", message).about_resource(key)
    }

    pub(crate) fn too_large(limit: usize) -> Self {
        let message = format!("Request entity too large: limit is {limit} bytes");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", message)
    }

    /// Appends the name of the configuration key that sets the exceeded limit to the message.
    pub(crate) fn with_limit_name(mut self, limit: &str) -> Self {
        self.message = format!("{} ({limit})", self.message);
        self
    }

    pub(crate) fn too_many_requests(message: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message).retry_after(1)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message).retry_after(1)
    }

    /// Returns a 410 error, which tells the client to list again because the requested revision is no longer available.
    pub(crate) fn expired(message: impl Into<String>) -> Self {
        Self::new(StatusCode::GONE, "Expired", message)
    }

    pub(crate) fn timeout(message: impl Into<String>) -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, "Timeout", message).retry_after(1)
    }

    /// Removes `Retry-After` from an error whose write may have been applied. Clients such as client-go would otherwise
    /// repeat the write automatically.
    pub(crate) const fn without_retry(mut self) -> Self {
        self.retry_after_seconds = None;
        self
    }

    /// Returns the 422 error for an object that fails validation.
    pub(crate) fn invalid(key: &ObjectKey, errors: &[FieldError]) -> Self {
        let texts: Vec<String> = errors.iter().take(CAUSES_MAX).map(ToString::to_string).collect();
        let all = match texts.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let info = key.kind.info();
        let kind = if info.group.is_empty() { info.name.to_owned() } else { format!("{}.{}", info.name, info.group) };
        let message = format!("{kind} \"{}\" is invalid: {all}", key.name.name);
        let cause = |error: &FieldError| json!({"reason": cause_reason(&error.message), "message": error.message, "field": error.path});
        let causes: Vec<Value> = errors.iter().take(CAUSES_MAX).map(cause).collect();
        let mut error = Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message);
        error.details = details(&key.name.name, info.group, info.name);
        response::put(&mut error.details, "causes", Value::Array(causes));
        error
    }

    /// Returns the 409 error for a server-side apply that conflicts with other field managers.
    pub(crate) fn apply_conflict(
        key: &ObjectKey,
        message: String,
        conflicts: impl Iterator<Item = FieldError>,
    ) -> Self {
        let cause = |conflict: FieldError| json!({"reason": "FieldManagerConflict", "message": conflict.message, "field": conflict.path});
        let mut error = Self::new(StatusCode::CONFLICT, "Conflict", message).about_resource(key);
        let causes: Vec<Value> = conflicts.take(CAUSES_MAX).map(cause).collect();
        response::put(&mut error.details, "causes", Value::Array(causes));
        error
    }

    /// Returns the 422 error for contradictory or unsupported request options. `kind` is `ListOptions` or
    /// `DeleteOptions`.
    pub(crate) fn invalid_options(kind: &str, errors: &[FieldError]) -> Self {
        let texts: Vec<String> = errors.iter().take(CAUSES_MAX).map(ToString::to_string).collect();
        let all = match texts.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let cause = |error: &FieldError| {
            let reason = match error.message.split_once(':').map(|(word, _)| word) {
                Some("Forbidden") => "FieldValueForbidden",
                Some("Unsupported value") => "FieldValueNotSupported",
                _ => "FieldValueInvalid",
            };
            json!({"reason": reason, "message": error.message, "field": error.path})
        };
        let causes: Vec<Value> = errors.iter().take(CAUSES_MAX).map(cause).collect();
        let message = format!("{kind}.meta.k8s.io \"\" is invalid: {all}");
        let mut error = Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message);
        error.details = details("", "meta.k8s.io", kind);
        response::put(&mut error.details, "causes", Value::Array(causes));
        error
    }

    /// Attaches the continue token with which the client can resume an expired list.
    pub(crate) fn continued(mut self, token: &str) -> Self {
        token.clone_into(&mut self.continued);
        self
    }

    pub(crate) fn forbidden(user: &str, verb: &str, info: &KindInfo, namespace: Option<&str>, name: &str) -> Self {
        let scope = match namespace {
            Some(namespace) => format!("in the namespace \"{namespace}\""),
            None => "at the cluster scope".to_owned(),
        };
        let subject = if name.is_empty() { resource(info) } else { format!("{} \"{name}\"", resource(info)) };
        let (plural, group) = (info.plural, info.group);
        let message = format!(
            "{subject} is forbidden: User \"{user}\" cannot {verb} resource \"{plural}\" in API group \"{group}\" {scope}"
        );
        let mut error = Self::new(StatusCode::FORBIDDEN, "Forbidden", message);
        error.details = details(name, info.group, info.plural);
        error
    }

    fn about_resource(mut self, key: &ObjectKey) -> Self {
        let info = key.kind.info();
        self.details = details(&key.name.name, info.group, info.plural);
        self
    }

    pub(crate) fn cause(mut self, reason: &str, message: &str) -> Self {
        if !self.details.is_object() {
            self.details = json!({});
        }
        response::put(&mut self.details, "causes", json!([{"reason": reason, "message": message}]));
        self
    }

    pub(crate) const fn retry_after(mut self, seconds: u32) -> Self {
        self.retry_after_seconds = Some(seconds);
        self
    }

    pub(crate) fn status(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "code": self.code.as_u16(),
        });
        if !self.continued.is_empty() {
            response::put(&mut status, "metadata", json!({"continue": self.continued}));
        }
        let mut details = self.details.clone();
        if let Some(seconds) = self.retry_after_seconds {
            if !details.is_object() {
                details = json!({});
            }
            response::put(&mut details, "retryAfterSeconds", json!(seconds));
        }
        if details.is_object() {
            response::put(&mut status, "details", details);
        }
        status
    }

    pub(crate) fn response(&self) -> Response<axum::body::Body> {
        let mut response = response::json(self.code, &self.status());
        if let Some(seconds) = self.retry_after_seconds {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.code == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }

    /// Converts the failure of a command that writes the object `key` into an API error.
    pub(crate) fn of_command(error: CommandError, key: &ObjectKey) -> Self {
        Self::of_command_about(error, Some(key))
    }

    fn of_command_about(error: CommandError, key: Option<&ObjectKey>) -> Self {
        match error {
            CommandError::Rejected(rejection) => Self::of_rejection(&rejection, key),
            CommandError::Unavailable(error) => Self::of_proposal(&error),
            CommandError::Encoding(_) => Self::too_large(windlass_hub_core::command::ENVELOPE_BYTES_MAX),
            CommandError::Random => Self::internal("failed to get random numbers from the operating system"),
        }
    }

    fn of_rejection(rejection: &Rejection, key: Option<&ObjectKey>) -> Self {
        let (code, reason) = match rejection {
            Rejection::AlreadyExists { .. } => (StatusCode::CONFLICT, "AlreadyExists"),
            Rejection::NotFound { .. } => (StatusCode::NOT_FOUND, "NotFound"),
            Rejection::Conflict { .. } | Rejection::Precondition(_) => (StatusCode::CONFLICT, "Conflict"),
            Rejection::Invalid(_) => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
            Rejection::Forbidden(_) | Rejection::Identity(_) => (StatusCode::FORBIDDEN, "Forbidden"),
        };
        let message = wording::translate(&rejection.to_string()).into_owned();
        let mut error = Self::new(code, reason, message.clone());
        if let Rejection::NotFound { kind, name }
        | Rejection::AlreadyExists { kind, name }
        | Rejection::Conflict { kind, name, .. } = rejection
        {
            // The rejection may be about another object than the requested one, such as its Namespace.
            let (plural, group) = kind.split_once('.').unwrap_or((kind, ""));
            error.details = details(name, group, plural);
        } else if let Some(key) = key {
            error = error.about_resource(key);
        }
        if matches!(rejection, Rejection::Invalid(_)) {
            // For an Invalid error, kubectl prints the causes instead of the message.
            let (field, why) = message.split_once(": ").unwrap_or(("", &message));
            if !error.details.is_object() {
                error.details = json!({});
            }
            let cause = json!({"reason": "FieldValueInvalid", "message": why, "field": field});
            response::put(&mut error.details, "causes", json!([cause]));
        }
        error
    }

    fn of_proposal(error: &ProposeError) -> Self {
        let message = error.to_string();
        match error {
            ProposeError::NotLeader { .. } => Self::unavailable(message),
            ProposeError::Stopped { .. } => Self::unavailable(message).without_retry(),
            ProposeError::Overloaded { .. } => Self::too_many_requests(message),
            ProposeError::TooLarge { maximum, .. } => Self::too_large(*maximum),
            ProposeError::Timeout => Self::timeout(message).without_retry(),
        }
    }
}

impl From<BackendError> for ApiError {
    fn from(error: BackendError) -> Self {
        match error {
            BackendError::NotFound(message) => Self::new(StatusCode::NOT_FOUND, "NotFound", message),
            BackendError::Invalid(message) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message),
            BackendError::Unauthorized(message) => {
                tracing::debug!(error = message, "the hub could not authenticate the request");
                Self::unauthorized()
            }
            BackendError::Unavailable(message) => Self::unavailable(message),
            BackendError::Command(CommandError::Rejected(rejection)) => Self::of_rejection(&rejection, None),
            BackendError::Command(CommandError::Unavailable(error)) => Self::of_proposal(&error),
            BackendError::Command(error) => Self::internal(error.to_string()),
            BackendError::Internal(message) => {
                tracing::error!(error = message, "an API request failed with an internal error");
                Self::internal("an internal error occurred; see the hub's log for details")
            }
        }
    }
}

impl From<SealError> for ApiError {
    fn from(error: SealError) -> Self {
        match error {
            SealError::Content(message) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message),
            // Report 503, because another hub may have the key.
            SealError::WrongKey { .. } | SealError::KeyFile(_) => Self::unavailable(error.to_string()),
            other => Self::internal(other.to_string()),
        }
    }
}

/// Returns the `reason` of a field error, derived from the standard Kubernetes prefix of its message.
fn cause_reason(message: &str) -> &'static str {
    match message.split_once(':').map_or(message, |(sentence, _)| sentence) {
        "Required value" => "FieldValueRequired",
        "Unsupported value" => "FieldValueNotSupported",
        "Duplicate value" => "FieldValueDuplicate",
        "Too long" => "FieldValueTooLong",
        "Forbidden" => "FieldValueForbidden",
        _ if message.contains(" in body must be of type ") => "FieldValueTypeInvalid",
        _ => "FieldValueInvalid",
    }
}

/// Returns the qualified resource name that Kubernetes uses in messages, such as `applications.argoproj.io`.
pub(crate) fn resource(info: &KindInfo) -> String {
    if info.group.is_empty() { info.plural.to_owned() } else { format!("{}.{}", info.plural, info.group) }
}

/// Returns the `details` of a `Status`, without empty fields.
fn details(name: &str, group: &str, kind: &str) -> Value {
    let fields = [("name", name), ("group", group), ("kind", kind)];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    Value::Object(fields.map(|(field, value)| (field.to_owned(), json!(value))).collect())
}
