//! The one place where permissions are checked: for a route before its handler runs, and for a write once its content is known.
//!
//! What a route needs stands in [`permission`], what objects and changes need in [`windlass_hub_core::access`]. Lists and watches are
//! narrowed by the [`View`](crate::kubernetes::object::View) of their caller.

mod lapse;
pub(super) mod permission;
mod policies;

use std::sync::Arc;

use axum::body::Body;
use http::{Method, StatusCode};
use serde_json::Value;
use windlass_hub_core::{
    ObjectKey, Precondition, Rejection,
    access::{Guarded, Identity, Permission, Verb},
    apply::MODIFIED,
    audit::{Deed, Verdict},
    command::Write,
};
use windlass_protocol::resource::Kind;

use self::permission::Question;
use crate::{
    kubernetes::query::Mode,
    server::{
        body,
        entry::{ApiServer, Asked},
        error::{self, ApiError},
        route::{AskPart, HubAction, Route, Target},
    },
    subresources::live,
};

pub(super) use self::{lapse::while_admitted, policies::Policies};

/// An extension of requests that Argo CD's paths make: there a list is empty instead of forbidden, and no Secret gets out.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForArgo;

impl ApiServer {
    /// Lets a request in, with the newest rights of its caller; gives its body back.
    pub(super) async fn admit(&self, route: &Route, asked: &mut Asked, mut body: Body) -> Result<Body, ApiError> {
        let mut content = Value::Null;
        if asked.method == Method::POST && route.is_judged_by_body() {
            let bytes = self.read_body(body).await?;
            content = body::optional_object(&asked.headers, &bytes)?;
            body = Body::from(bytes);
        }
        if !asked.rights.are_unlimited() {
            self.check(route, asked, &content).await?;
        }
        impersonate(route, asked)?;
        if is_recorded(route, asked) {
            self.recorder.record(deed(route, asked, &content, None)).await;
        }
        Ok(body)
    }

    async fn check(&self, route: &Route, asked: &mut Asked, content: &Value) -> Result<(), ApiError> {
        // What was given or taken at another hub counts at once.
        let (state, _) = self.read_state(None).await?;
        asked.rights = self.policies.rights(&state, &asked.identity);
        let question = Question { method: &asked.method, query: &asked.query, body: content, who: &asked.identity };
        let (rights, key) = (&asked.rights, route.object());
        let is_list = matches!(route, Route::Resource(Target { name: None, .. })) && asked.method == Method::GET;
        let (lack, is_seen) = self.view_of(asked, Arc::clone(&state)).guarded(|objects| {
            let lack = rights.lack(&route.permission(&question, objects));
            let is_seen =
                lack.is_none() || key.as_ref().is_none_or(|key| rights.have(&objects.on_name(Verb::Get, key)));
            (lack, is_seen)
        });
        let is_excused =
            is_list && asked.is_for_argo && !rights.are_none() || is_seen && may_only_ask(route, &asked.method);
        if let Some(lack) = lack.filter(|_| !is_excused) {
            if !is_incidental(route, asked) {
                self.recorder.note(deed(route, asked, content, Some(&lack)));
            }
            // What is lacking names the project of the object.
            return Err(refusal(route, asked, is_seen.then_some(&lack)));
        }
        // Nobody was asked about what comes into being after this look.
        let may_be_new = match route {
            Route::Resource(_) => {
                asked.method == Method::PATCH || asked.query.flag("watch") && asked.method == Method::GET
            }
            Route::Manifests { .. } => asked.method == Method::POST,
            _ => false,
        };
        key.filter(|key| !may_be_new && state.object(key).is_none())
            .map_or(Ok(()), |key| Err(ApiError::not_found(&key)))
    }

    /// For what was let in and then failed on a password or a token.
    pub(super) fn note_failure(&self, asked: &Asked, error: &ApiError) {
        if asked.method != Method::GET {
            self.recorder.note(asked.deed(
                &asked.method.as_str().to_lowercase(),
                asked.path.clone(),
                Some(&error.message),
            ));
        }
    }

    /// Lets writes be proposed, bound to the objects by which they were judged.
    pub(super) fn admit_writes(
        &self,
        asked: &Asked,
        writes: &[Write],
        mode: Mode,
        preconditions: &mut Vec<Precondition>,
    ) -> Result<(), Rejection> {
        if asked.rights.are_unlimited() {
            return Ok(());
        }
        let state = self.context.replica.state();
        let view = self.view_of(asked, Arc::clone(&state));
        for write in writes {
            let key = write.key();
            let (kind, name) = (error::resource(key.kind.info()), key.name.name.clone());
            let verb = match write {
                Write::Create { .. } => Verb::Create,
                Write::Replace { .. } => Verb::Update,
                Write::Delete { .. } => Verb::Delete,
            };
            if verb != Verb::Create {
                let Some(record) = state.object(key) else { return Err(Rejection::NotFound { kind, name }) };
                let is_outdated = |Precondition::Object { key: of, revision, .. }: &Precondition| {
                    of == key && revision.is_some_and(|revision| revision != record.revision)
                };
                if preconditions.iter().any(is_outdated) {
                    return Err(Rejection::Conflict { kind, name, message: MODIFIED.to_owned() });
                }
                let revision = (verb == Verb::Update).then_some(record.revision);
                preconditions.push(Precondition::Object { key: key.clone(), uid: record.uid.clone(), revision });
            }
            if let Some(lack) = view.guarded(|objects| asked.rights.lack(&objects.on_write(write))) {
                if mode == Mode::Commit {
                    self.recorder.note(asked.deed(verb.action(), key.to_string(), Some(&lack)));
                }
                let user = &asked.account;
                return Err(Rejection::Forbidden(format!(
                    "{kind} {name:?} is forbidden: User {user:?}: permission denied: {lack}"
                )));
            }
        }
        Ok(())
    }
}

impl Asked {
    fn deed(&self, verb: &str, object: String, lack: Option<&str>) -> Deed {
        Deed {
            subject: self.subject.clone(),
            address: self.source.clone(),
            verb: verb.to_owned(),
            object,
            verdict: if lack.is_some() { Verdict::Denied } else { Verdict::Allowed },
            detail: lack.unwrap_or_default().to_owned(),
        }
    }

    /// Whether a list of a kind has to be narrowed for the caller.
    pub(super) fn sees_part(&self, kind: Kind) -> bool {
        !self.rights.have(&Guarded::on_all(kind))
    }

    /// Whether the caller has a permission that widens an answer, where another one lets the request in.
    pub(super) fn has(&self, permission: &Permission) -> bool {
        self.rights.have(permission)
    }
}

/// Whether a write may turn out to be no update, but a refresh, a sync or a decision: [`ApiServer::admit_writes`] knows.
fn may_only_ask(route: &Route, method: &Method) -> bool {
    let Route::Resource(Target { kind, name: Some(_), .. }) = route else { return false };
    matches!(*method, Method::PUT | Method::PATCH)
        && matches!(kind, Kind::Application | Kind::ApplicationSet | Kind::Rollout)
}

/// Looks that clients and Argo CD's paths take by the way, and do without.
fn is_incidental(route: &Route, asked: &Asked) -> bool {
    let Route::Resource(Target { kind, name, .. }) = route else { return matches!(route, Route::HubStatus) };
    let is_setting = asked.is_for_argo && matches!(kind, Kind::ConfigMap | Kind::Secret);
    let is_overview =
        *kind == Kind::Cluster || asked.query.get("includeObject") == Some("Summary") && *kind != Kind::Secret;
    asked.method == Method::GET && (is_setting || is_overview && name.is_none())
}

/// `kubectl --as` asks about somebody else. Nothing is done in another name, nor in the caller's own where another was meant.
fn impersonate(route: &Route, asked: &mut Asked) -> Result<(), ApiError> {
    let named = |header| {
        asked.headers.get_all(header).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    let Some(user) = named("impersonate-user").next() else { return Ok(()) };
    match route {
        Route::CoreVersions | Route::Groups | Route::Group(_) | Route::GroupVersion { .. } => {}
        Route::Review(_) if asked.has(&Permission::administrators()) => {
            asked.identity = Identity::named(&user, named("impersonate-group").collect());
        }
        _ => {
            let message = "--as works only with `kubectl auth`, and for administrators";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "Forbidden", message));
        }
    }
    Ok(())
}

/// Whether a request is worth a record although it may change nothing in the state. A patch answers with the whole Secret.
fn is_recorded(route: &Route, asked: &Asked) -> bool {
    match route {
        Route::Resource(target) => target.kind == Kind::Secret && asked.method != Method::POST && !asked.is_for_argo,
        Route::Ask { .. } | Route::Credential(_) => asked.method != Method::GET,
        Route::HubBackup | Route::HubAction { action: HubAction::Lead, .. } => true,
        _ => false,
    }
}

fn deed(route: &Route, asked: &Asked, content: &Value, lack: Option<&str>) -> Deed {
    let object = route.object().as_ref().map_or_else(|| asked.path.clone(), ObjectKey::to_string);
    match route {
        Route::Resource(target @ Target { kind, namespace, name: None, .. }) => {
            let namespace = namespace.as_deref().or_else(|| kind.info().namespaced.then_some("*"));
            let place = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
            let selectors = ["labelSelector", "fieldSelector"]
                .into_iter()
                .filter_map(|name| Some(format!(" {}", asked.query.get(name)?)));
            asked.deed(
                verb(asked, target),
                format!("{} {place}*{}", kind.info().name, selectors.collect::<String>()),
                lack,
            )
        }
        // What a write changes has a record of its own.
        Route::Resource(_) if lack.is_none() => asked.deed("get", object, lack),
        Route::Resource(target) => asked.deed(verb(asked, target), object, lack),
        Route::Ask { part: AskPart::Actions, .. } if asked.method == Method::POST => {
            let (target, action) = live::action_of(content);
            asked.deed(&format!("action/{action}"), format!("{object}: {target}"), lack)
        }
        Route::Ask { part: AskPart::ManagedResources, .. } if asked.method != Method::GET => {
            let target = live::object_of(&asked.query, "namespace");
            asked.deed(&asked.method.as_str().to_lowercase(), format!("{object}: {target}"), lack)
        }
        Route::HubBackup => asked.deed("backup", "hubs".to_owned(), lack),
        _ => asked.deed(&asked.method.as_str().to_lowercase(), object, lack),
    }
}

fn refusal(route: &Route, asked: &Asked, lack: Option<&str>) -> ApiError {
    let user = &asked.account;
    let mut error = if let Route::Resource(target) = route {
        let name = target.name.as_deref().unwrap_or_default();
        ApiError::forbidden(user, verb(asked, target), target.kind.info(), target.namespace.as_deref(), name)
    } else {
        ApiError::new(StatusCode::FORBIDDEN, "Forbidden", format!("{} is forbidden: User {user:?}", asked.path))
    };
    error.message.push_str(": permission denied");
    let why = if asked.rights.are_none() { Some("no policy gives this user or its groups a role") } else { lack };
    error.message.extend(why.map(|why| format!(": {why}")));
    error
}

/// As Kubernetes calls it.
fn verb(asked: &Asked, target: &Target) -> &'static str {
    match (&asked.method, &target.name) {
        (&Method::GET, _) if asked.query.flag("watch") => "watch",
        (&Method::GET, Some(_)) => "get",
        (&Method::GET, None) => "list",
        (&Method::POST, _) => "create",
        (&Method::PUT, _) => "update",
        (&Method::PATCH, _) => "patch",
        (&Method::DELETE, None) => "deletecollection",
        (&Method::DELETE, Some(_)) => "delete",
        _ => "use",
    }
}
