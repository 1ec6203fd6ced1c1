//! What is asked of an Application's cluster when somebody wants to know: logs, Events, live objects, actions, the resource tree.
//!
//! Answers come from the agent, through whichever hub holds its session ([`crate::Backend::ask_agent`]); the tree and the Events of
//! the Application itself come from the state. Nothing here is stored. The gateway with Argo CD's paths uses the same functions.

mod access;
mod hub_objects;
mod records;

use axum::body::Body;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt as _};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use serde_json::{Value, json};
use windlass_hub_core::ObjectKey;
use windlass_protocol::{
    ask::{ActionOffer, AskError, AskFailure, AskRequest, LiveObject, LogLine, LogQuery, ObjectChange},
    ids::NamespacedName,
    json,
    manifest::ResourceKey,
    resource::Kind,
    secrets,
};

use self::records::LINES_MAX;
use super::tree::tree;
use crate::{
    kubernetes::{query::Query, read::blocking},
    server::{
        body,
        entry::{ApiServer, Asked, require_method},
        error::ApiError,
        response,
        route::AskPart,
    },
};

/// Entries of a log as Argo CD's `LogEntry`, the last one marked; an error is the last.
pub(crate) type LogEntries = BoxStream<'static, Result<Value, AskError>>;

/// Patches of single objects.
const PATCHES: &str =
    "application/merge-patch+json, application/strategic-merge-patch+json or application/json-patch+json";
/// Parameters of one action.
const PARAMETERS_MAX: usize = 32;

impl ApiServer {
    /// `.../applications/NAME/{logs,events,managedresources,actions,resourcetree}`
    pub(crate) async fn ask(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        part: AskPart,
        body: Body,
    ) -> Result<Response<Body>, ApiError> {
        let changes = match part {
            AskPart::Actions => asked.method == Method::POST,
            AskPart::ManagedResources => matches!(asked.method, Method::DELETE | Method::PATCH),
            AskPart::Logs | AskPart::Events | AskPart::ResourceTree => false,
        };
        if !changes {
            require_method(asked, &Method::GET)?;
        }
        let query = &asked.query;
        match part {
            AskPart::Logs => self.logs(asked, namespace, name).await,
            AskPart::Events => {
                let (object, uid) = (object_of(query, "resourceNamespace"), query.get("resourceUID"));
                let object = (!object.name.is_empty() || uid.is_some()).then_some(object);
                let items = self.events(asked, namespace, name, object, uid.unwrap_or_default()).await?;
                let list = json!({"apiVersion": "v1", "kind": "EventList", "metadata": {"resourceVersion": ""}, "items": items});
                Ok(response::json(StatusCode::OK, &list))
            }
            AskPart::ManagedResources if changes => {
                let object = object_of(query, "namespace");
                let change = match asked.method {
                    Method::DELETE => ObjectChange::Delete { orphan: query.flag("orphan"), force: query.flag("force") },
                    _ => patch(&asked.headers, &self.read_body(body).await?)?,
                };
                refuse_secret_reads(&object, &change)?;
                self.change_object(asked, namespace, name, object, change).await?;
                Ok(response::json(StatusCode::OK, &json!({})))
            }
            AskPart::ManagedResources => {
                let only = ResourceKey {
                    name: query.get("name").unwrap_or_default().to_owned(),
                    ..object_of(query, "namespace")
                };
                let items = self.managed_resources(asked, namespace, name, &only).await?;
                Ok(response::json(StatusCode::OK, &json!({"items": items})))
            }
            AskPart::Actions if asked.method == Method::POST => {
                let bytes = self.read_body(body).await?;
                let question = body::optional_object(&asked.headers, &bytes)?;
                let (object, action) = action_of(&question);
                self.run_action(asked, namespace, name, object, &action, parameters(&question)?).await?;
                Ok(response::json(StatusCode::OK, &json!({})))
            }
            AskPart::Actions => {
                let actions = self.actions(asked, namespace, name, object_of(query, "namespace")).await?;
                Ok(response::json(StatusCode::OK, &json!({"actions": actions})))
            }
            AskPart::ResourceTree => {
                let tree = self.resource_tree(asked, namespace, name).await?;
                Ok(response::json(StatusCode::OK, &tree))
            }
        }
    }

    /// `GET .../logs`: one `LogEntry` a line; after an error a line with `error`.
    async fn logs(&self, asked: &Asked, namespace: &str, name: &str) -> Result<Response<Body>, ApiError> {
        let entries = self.log_entries(asked, namespace, name, log_query(&asked.query)?).await?;
        let lines = entries.map(|entry| {
            let value = entry.unwrap_or_else(|error| json!({"error": failure(error).status()}));
            Ok::<_, std::io::Error>(Bytes::from(format!("{value}\n")))
        });
        let mut response = Response::new(Body::from_stream(lines));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        Ok(response)
    }

    /// The log of pods of an Application. A followed one takes the place of a watch.
    pub(crate) async fn log_entries(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        query: LogQuery,
    ) -> Result<LogEntries, ApiError> {
        let place = if query.follow {
            let place = self.watches.take(&asked.account);
            let full = || ApiError::too_many_requests("too many watches and followed logs at a time");
            Some(place.ok_or_else(full)?)
        } else {
            None
        };
        let object = query.object.clone();
        let response =
            self.request_from_agent(asked, namespace, name, &object, |of| AskRequest::Logs { of, query }).await?;
        let entries = response.log_lines().map(|line| line.map(|line| log_entry(&line)));
        let last = json!({"content": "", "timeStamp": null, "timeStampStr": "", "last": true, "podName": ""});
        let ended = entries.chain(futures::stream::iter([Ok(last)]));
        // Whoever got an error gets no end.
        let until_error = ended.scan((false, place), |(failed, _place), entry| {
            let now = (!*failed).then_some(entry);
            *failed |= now.as_ref().is_some_and(Result::is_err);
            std::future::ready(now)
        });
        Ok(until_error.take_until(asked.stopping.clone().cancelled_owned()).boxed())
    }

    /// Events about an object of the cluster, or about the Application itself.
    pub(crate) async fn events(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        object: Option<ResourceKey>,
        uid: &str,
    ) -> Result<Vec<Value>, ApiError> {
        let Some(object) = object else { return self.own_events(namespace, name).await };
        let (key, uid) = (object.clone(), uid.to_owned());
        let asking =
            self.request_from_agent(asked, namespace, name, &object, |of| AskRequest::Events { of, object: key, uid });
        asking.await?.events().await
    }

    async fn own_events(&self, namespace: &str, name: &str) -> Result<Vec<Value>, ApiError> {
        let (state, _) = self.read_state(None).await?;
        let key = ObjectKey::new(Kind::Application, namespace, name);
        let application = state.object(&key).ok_or_else(|| ApiError::not_found(&key))?.uid.clone();
        let namespace = namespace.to_owned();
        let name = name.to_owned();
        blocking(Kind::Application, move || {
            let events = state.objects(Kind::Event, Some(&namespace)).map(|(_, record)| record.value());
            let about = |event: &Value| {
                let text = |field: &str| json::text(event, &["involvedObject", field]);
                let uid = text("uid");
                text("kind") == "Application" && text("name") == name && (uid.is_empty() || uid == application)
            };
            Ok(events.filter(about).take(LINES_MAX).collect())
        })
        .await
    }

    /// Desired beside live objects, as Argo CD's `ResourceDiff`. Empty fields of `only` take everything.
    pub(crate) async fn managed_resources(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        only: &ResourceKey,
    ) -> Result<Vec<Value>, ApiError> {
        self.compared(&NamespacedName::new(namespace, name)).await;
        let exact = [&only.kind, &only.namespace, &only.name].iter().all(|field| !field.is_empty());
        let mut objects = self.hub_resources(&NamespacedName::new(namespace, name)).await?;
        let (state, _) = self.read_state(None).await?;
        let has_all = if exact {
            objects.iter().any(|object| object.key == *only)
        } else {
            !objects.is_empty() && state.on_agent(&NamespacedName::new(namespace, name)).is_none()
        };
        if !has_all {
            let keys = if exact { vec![only.clone()] } else { Vec::new() };
            let response =
                self.request_from_agent(asked, namespace, name, only, |of| AskRequest::Live { of, keys }).await?;
            objects.extend(response.live_objects().await?);
            objects.sort_by(|a, b| a.key.cmp(&b.key));
        }
        let fits = |pattern: &str, field: &str| pattern.is_empty() || pattern == field;
        let chosen = objects.into_iter().filter(|object| {
            let key = &object.key;
            fits(&only.group, &key.group)
                && fits(&only.kind, &key.kind)
                && fits(&only.namespace, &key.namespace)
                && fits(&only.name, &key.name)
        });
        Ok(chosen.map(resource_diff).collect())
    }

    /// What can be done with an object: `{name, disabled, params}`.
    pub(crate) async fn actions(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        object: ResourceKey,
    ) -> Result<Vec<Value>, ApiError> {
        named(&object)?;
        let key = object.clone();
        let asking =
            self.request_from_agent(asked, namespace, name, &object, |of| AskRequest::Actions { of, object: key });
        let offers = asking.await?.actions().await?;
        let offer = |offer: ActionOffer| {
            let mut value = json!({"name": offer.name, "disabled": offer.disabled});
            if !offer.params.is_empty() {
                let params: Vec<Value> = offer.params.iter().map(|name| json!({"name": name})).collect();
                response::put(&mut value, "params", Value::Array(params));
            }
            value
        };
        Ok(offers.into_iter().map(offer).collect())
    }

    /// Does something with an object.
    pub(crate) async fn run_action(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        object: ResourceKey,
        action: &str,
        parameters: Vec<(String, String)>,
    ) -> Result<(), ApiError> {
        named(&object)?;
        if action.is_empty() {
            return Err(ApiError::bad_request("action: which one? GET the same path lists them"));
        }
        tracing::info!(subject = asked.subject, application = %NamespacedName::new(namespace, name), %object, action, "action asked for");
        let (key, action, subject) = (object.clone(), action.to_owned(), asked.subject.clone());
        let request = |of| AskRequest::Act { of, object: key, action, parameters, subject };
        self.request_from_agent(asked, namespace, name, &object, request).await?.done().await
    }

    /// Deletes or patches an object by hand.
    async fn change_object(
        &self,
        asked: &Asked,
        namespace: &str,
        name: &str,
        object: ResourceKey,
        change: ObjectChange,
    ) -> Result<(), ApiError> {
        named(&object)?;
        tracing::info!(subject = asked.subject, application = %NamespacedName::new(namespace, name), %object, "change asked for");
        let (key, subject) = (object.clone(), asked.subject.clone());
        let request = |of| AskRequest::Change { of, object: key, change, subject };
        self.request_from_agent(asked, namespace, name, &object, request).await?.done().await
    }

    /// The objects of an Application as Argo CD's `ApplicationTree`, with what they own where the agent answers.
    pub(crate) async fn resource_tree(&self, asked: &Asked, namespace: &str, name: &str) -> Result<Value, ApiError> {
        let any = ResourceKey::default();
        let owned = match self.request_from_agent(asked, namespace, name, &any, |of| AskRequest::Tree { of }).await {
            Ok(response) => response.tree().await.unwrap_or_default(),
            // What was reported is there without the agent.
            Err(_) => Vec::new(),
        };
        let (state, _) = self.read_state(None).await?;
        let view = self.view_of(asked, state);
        let key = ObjectKey::new(Kind::Application, namespace, name);
        blocking(Kind::Application, move || {
            let record = view.state.object(&key).ok_or_else(|| ApiError::not_found(&key))?;
            Ok(tree(&view, &view.value(&key, record)?, owned))
        })
        .await
    }
}

/// Refuses a JSON patch that reads from a Secret. It could copy a value to a field that is not masked, or test guesses of it.
fn refuse_secret_reads(object: &ResourceKey, change: &ObjectChange) -> Result<(), ApiError> {
    let ObjectChange::Operations { patch } = change else { return Ok(()) };
    let only_writes = |operation: &Value| {
        let is_guard = || matches!(json::text(operation, &["path"]), "/metadata/resourceVersion" | "/metadata/uid");
        match json::text(operation, &["op"]) {
            "add" | "replace" | "remove" => true,
            "test" => is_guard(),
            _ => false,
        }
    };
    let is_harmless = || serde_json::from_str::<Vec<Value>>(patch).is_ok_and(|list| list.iter().all(only_writes));
    if !secrets::is_secret_key(object) || is_harmless() {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "cannot patch {object}: copy, move and test could reveal the values of a Secret. Use add, replace or remove"
    )))
}

/// The patch in a request's body, by its content type.
fn patch(headers: &HeaderMap, body: &[u8]) -> Result<ObjectChange, ApiError> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let is_list = kind == "application/json-patch+json";
    let fits = |text: &&str| {
        serde_json::from_str::<Value>(text).is_ok_and(|it| if is_list { it.is_array() } else { it.is_object() })
    };
    let Some(text) = std::str::from_utf8(body).ok().filter(fits) else {
        let wanted = if is_list { "a JSON list of operations" } else { "a JSON object" };
        return Err(ApiError::bad_request(format!("the body of the request is no patch: {wanted} is expected")));
    };
    let patch = text.to_owned();
    match kind {
        "" | "application/json" | "application/merge-patch+json" => Ok(ObjectChange::Merge { patch }),
        "application/strategic-merge-patch+json" => Ok(ObjectChange::Strategic { patch }),
        "application/json-patch+json" => Ok(ObjectChange::Operations { patch }),
        other => Err(ApiError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            format!("patches of type {other:?} are not taken: {PATCHES}"),
        )),
    }
}

/// The failure of a question as an answer of the API.
pub(crate) fn failure(error: AskError) -> ApiError {
    let (code, reason) = match error.reason {
        AskFailure::NotFound => (StatusCode::NOT_FOUND, "NotFound"),
        AskFailure::Invalid => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
        AskFailure::Limit => (StatusCode::TOO_MANY_REQUESTS, "TooManyRequests"),
        AskFailure::Forbidden => (StatusCode::FORBIDDEN, "Forbidden"),
        AskFailure::Conflict => (StatusCode::CONFLICT, "Conflict"),
        AskFailure::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        AskFailure::Timeout => (StatusCode::GATEWAY_TIMEOUT, "Timeout"),
        AskFailure::Unreachable => (StatusCode::SERVICE_UNAVAILABLE, "AgentUnreachable"),
        AskFailure::TooOld => (StatusCode::NOT_IMPLEMENTED, "AgentTooOld"),
    };
    ApiError::new(code, reason, error.message)
}

/// The object that a query names.
pub(crate) fn object_of(query: &Query, namespace: &str) -> ResourceKey {
    let text = |field: &str| query.get(field).unwrap_or_default().to_owned();
    ResourceKey { group: text("group"), kind: text("kind"), namespace: text(namespace), name: text("resourceName") }
}

/// The object that the body of a request names, and what is to be done with it.
pub(crate) fn action_of(question: &Value) -> (ResourceKey, String) {
    let text = |field: &str| json::text(question, &[field]).to_owned();
    (
        ResourceKey {
            group: text("group"),
            kind: text("kind"),
            namespace: text("namespace"),
            name: text("resourceName"),
        },
        text("action"),
    )
}

fn named(object: &ResourceKey) -> Result<(), ApiError> {
    if object.kind.is_empty() || object.name.is_empty() {
        return Err(ApiError::bad_request("kind and resourceName must name an object"));
    }
    Ok(())
}

/// Which logs a query asks for.
pub(crate) fn log_query(query: &Query) -> Result<LogQuery, ApiError> {
    let text = |field: &str| query.get(field).unwrap_or_default().to_owned();
    // Argo CD's clients send zero for "all".
    let number = |field: &str| match query.get(field).map(str::parse::<u64>) {
        None | Some(Ok(0)) => Ok(None),
        Some(Ok(number)) => Ok(Some(number)),
        Some(Err(_)) => Err(ApiError::bad_request(format!("{field}: not a whole number"))),
    };
    Ok(LogQuery {
        object: object_of(query, "namespace"),
        pod: text("podName"),
        container: text("container"),
        follow: query.flag("follow"),
        tail_lines: number("tailLines")?,
        since_seconds: number("sinceSeconds")?,
        since_time: query.get("sinceTime").map(str::to_owned),
        previous: query.flag("previous"),
        filter: text("filter"),
    })
}

/// `parameters` of an action: a list of names and values, or a map. Argo CD calls it `resourceActionParameters`.
fn parameters(question: &Value) -> Result<Vec<(String, String)>, ApiError> {
    let given = ["parameters", "resourceActionParameters"].iter().find_map(|field| question.get(*field));
    let value = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let all: Vec<(String, String)> = match given {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Object(map)) => map.iter().map(|(name, it)| (name.clone(), value(it))).collect(),
        Some(Value::Array(list)) => list
            .iter()
            .map(|one| (json::text(one, &["name"]).to_owned(), value(one.get("value").unwrap_or(&Value::Null))))
            .collect(),
        Some(_) => return Err(ApiError::bad_request("parameters: must be a list of names and values")),
    };
    if all.len() > PARAMETERS_MAX {
        return Err(ApiError::bad_request(format!("parameters: at most {PARAMETERS_MAX}")));
    }
    Ok(all)
}

/// Argo CD's `LogEntry`.
fn log_entry(line: &LogLine) -> Value {
    // `timeStamp` knows whole seconds only, as all times of Kubernetes' objects.
    let seconds = line.time.split_once('.').map_or(line.time.as_str(), |(seconds, _)| seconds);
    let seconds = seconds.trim_end_matches('Z');
    let stamp = if seconds.is_empty() { Value::Null } else { json!(format!("{seconds}Z")) };
    json!({
        "content": line.content, "timeStamp": stamp, "timeStampStr": line.time, "last": false, "podName": line.pod,
    })
}

/// Argo CD's `ResourceDiff`; states are texts of JSON.
fn resource_diff(object: LiveObject) -> Value {
    let text = |state: &Option<Value>| state.as_ref().map_or_else(|| "null".to_owned(), Value::to_string);
    let version = object.live.as_ref().map(|live| json::text(live, &["metadata", "resourceVersion"]));
    let mut diff = json!({
        "group": object.key.group, "kind": object.key.kind, "namespace": object.key.namespace, "name": object.key.name,
        "targetState": text(&object.target), "liveState": text(&object.live),
        "normalizedLiveState": text(&object.normalized), "predictedLiveState": text(&object.predicted),
        "resourceVersion": version.unwrap_or_default(), "hook": object.hook, "modified": object.modified,
    });
    if !object.withheld.is_empty() {
        response::put(&mut diff, "withheld", json!(object.withheld));
    }
    diff
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_come_in_two_shapes() {
        let expected = Ok(vec![("replicas".to_owned(), "3".to_owned())]);
        let read = |question: &Value| parameters(question).map_err(|error| error.message);
        assert_eq!(read(&json!({"parameters": {"replicas": 3}})), expected);
        assert_eq!(read(&json!({"resourceActionParameters": [{"name": "replicas", "value": "3"}]})), expected);
        assert!(read(&json!({"parameters": "x"})).is_err());
    }

    #[test]
    fn states_are_texts() {
        let key = ResourceKey { kind: "ConfigMap".to_owned(), name: "a".to_owned(), ..ResourceKey::default() };
        let live = Some(json!({"metadata": {"resourceVersion": "7"}}));
        let diff = resource_diff(LiveObject { key, live, modified: true, ..LiveObject::default() });
        assert_eq!(diff["targetState"], "null");
        assert_eq!(diff["liveState"], r#"{"metadata":{"resourceVersion":"7"}}"#);
        assert_eq!((&diff["resourceVersion"], &diff["modified"]), (&json!("7"), &json!(true)));
    }

    #[test]
    fn a_patch_may_write_a_secret_but_not_read_it() {
        let is_allowed = |kind: &str, operation: Value| {
            let object = ResourceKey { kind: kind.to_owned(), ..ResourceKey::default() };
            refuse_secret_reads(&object, &ObjectChange::Operations { patch: json!([operation]).to_string() }).is_ok()
        };
        for op in ["copy", "move", "test"] {
            let operation = json!({"op": op, "from": "/data/a", "path": "/data/b", "value": "guess"});
            assert!(!is_allowed("Secret", operation.clone()) && is_allowed("ConfigMap", operation), "{op}");
        }
        assert!(is_allowed("Secret", json!({"op": "replace", "path": "/data/a", "value": "bmV3"})));
        assert!(is_allowed("Secret", json!({"op": "test", "path": "/metadata/resourceVersion", "value": "7"})));
    }
}
