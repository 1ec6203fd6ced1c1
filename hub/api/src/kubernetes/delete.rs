//! `delete` and `deletecollection`, with preconditions and what becomes of what an object owns.
//!
//! This only marks an object: with a deletion timestamp and, as `propagationPolicy` says, with the finalizer `orphan` or
//! `foregroundDeletion`. The leader carries the rest out from the state alone (`windlass_hub_core::planner::owners`), so that a
//! deletion that a crash interrupted goes on. Orphaning an Application takes its resources finalizer away in the same command.

use std::{sync::Arc, time::Duration};

use axum::body::Body;
use bytes::Bytes;
use http::{Response, StatusCode};
use serde_json::{Value, json};
use windlass_hub_core::{
    ObjectKey, ObjectRecord, Precondition, Rejection,
    command::{Part, Write},
    planner::owners::{FOREGROUND_FINALIZER, ORPHAN_FINALIZER},
};
use windlass_hub_state::replica::CommandError;
use windlass_protocol::{
    json,
    resource::{FieldError, Kind, RESOURCES_FINALIZER},
};

use super::{
    commit::deleted,
    paging::{self, Page, Paging},
    query::{Mode, parse_revision},
    read::off_thread,
};
use crate::server::{
    body,
    entry::{ApiServer, Asked},
    error::ApiError,
    response,
    route::Target,
};

/// Objects changed by one command.
const BATCH_OBJECTS: usize = 100;
/// Attempts of a deletion whose object others change meanwhile.
const ATTEMPTS_MAX: usize = 5;
/// How long the answer waits for the end of an object whose dependents are let go.
const ORPHANED_TIME_MAX: Duration = Duration::from_secs(5);

/// What becomes of the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Propagation {
    /// Nothing was said: as finalizers on the object say, else in the background.
    Default,
    /// They are deleted after it.
    Background,
    /// They are deleted before it.
    Foreground,
    /// They live on without it.
    Orphan,
}

/// `DeleteOptions`, from the body or the query. `gracePeriodSeconds` is accepted: nothing here takes time to end.
#[derive(Debug)]
struct Options {
    propagation: Propagation,
    uid: String,
    revision: Option<windlass_protocol::ids::StateRevision>,
    mode: Mode,
}

impl Options {
    fn read(asked: &Asked, bytes: &Bytes) -> Result<Self, ApiError> {
        let options = body::optional_object(&asked.headers, bytes)?;
        let text = |path: &[&str]| json::text(&options, path).to_owned();
        let policy = match text(&["propagationPolicy"]) {
            policy if policy.is_empty() => asked.query.get("propagationPolicy").unwrap_or_default().to_owned(),
            policy => policy,
        };
        let deprecated = match options.get("orphanDependents").and_then(Value::as_bool) {
            None => asked.query.get("orphanDependents").map(|_| asked.query.flag("orphanDependents")),
            given => given,
        };
        let invalid = |field: &str, message: String| {
            Err(ApiError::invalid_options("DeleteOptions", &[FieldError::new(field, message)]))
        };
        let propagation = match (policy.as_str(), deprecated) {
            ("Foreground" | "Background" | "Orphan", Some(_)) => {
                let message =
                    format!("Invalid value: {policy:?}: orphanDependents and deletionPropagation cannot be both set");
                return invalid("propagationPolicy", message);
            }
            ("Foreground", None) => Propagation::Foreground,
            ("Background", None) | ("", Some(false)) => Propagation::Background,
            ("Orphan", None) | ("", Some(true)) => Propagation::Orphan,
            ("", None) => Propagation::Default,
            (other, _) => {
                let message = format!(
                    "Unsupported value: {other:?}: supported values: \"Background\", \"Foreground\", \"Orphan\", \"nil\""
                );
                return invalid("propagationPolicy", message);
            }
        };
        let revision = match text(&["preconditions", "resourceVersion"]) {
            revision if revision.is_empty() => None,
            revision => Some(parse_revision(&revision)?),
        };
        let mode = match options.get("dryRun").and_then(Value::as_array).map(Vec::as_slice) {
            None | Some([]) => asked.query.mode()?,
            Some(list) if list.iter().all(|one| *one == "All") => Mode::DryRun,
            Some(list) => {
                let list = Value::Array(list.to_vec());
                return invalid("dryRun", format!("Unsupported value: {list}: supported values: \"All\""));
            }
        };
        Ok(Self { propagation, uid: text(&["preconditions", "uid"]), revision, mode })
    }

    /// The finalizers of an object once it is deleted so; `None` where they stay as they are.
    fn finalizers(&self, key: &ObjectKey, value: &Value) -> Option<Vec<String>> {
        // A Namespace takes along what is in it, whatever was said; it owns nothing else.
        if key.kind == Kind::Namespace || self.propagation == Propagation::Default {
            return None;
        }
        let old = json::at(value, &["metadata", "finalizers"]).and_then(Value::as_array);
        let old: Vec<&str> = old.into_iter().flatten().filter_map(Value::as_str).collect();
        let added = match self.propagation {
            Propagation::Orphan => Some(ORPHAN_FINALIZER),
            Propagation::Foreground => Some(FOREGROUND_FINALIZER),
            Propagation::Background | Propagation::Default => None,
        };
        // What an orphaned Application has deployed is let go, too.
        let lets_go = self.propagation == Propagation::Orphan && key.kind == Kind::Application;
        let kept = |name: &&&str| {
            let ours = matches!(**name, ORPHAN_FINALIZER | FOREGROUND_FINALIZER);
            !ours && (!lets_go || !name.starts_with(RESOURCES_FINALIZER))
        };
        let new: Vec<String> = old.iter().filter(kept).copied().chain(added).map(str::to_owned).collect();
        (new != old).then_some(new)
    }
}

impl ApiServer {
    pub(crate) async fn delete(
        &self,
        asked: &Asked,
        key: &ObjectKey,
        bytes: &Bytes,
    ) -> Result<Response<Body>, ApiError> {
        let options = Options::read(asked, bytes)?;
        let fits = |record: &ObjectRecord| precondition(key, record, &options);
        let mut state = self.context.replica.state();
        if state.object(key).is_none_or(|record| fits(record).is_err()) {
            state = self.newest_state().await?;
        }
        let record = state.object(key).cloned().ok_or_else(|| ApiError::not_found(key))?;
        fits(&record)?;
        self.delete_one(asked, key, &options).await?;
        if options.mode == Mode::DryRun {
            return Ok(response::json(StatusCode::OK, &deleted(key, &record.uid)));
        }
        if options.propagation == Propagation::Orphan {
            self.wait_for_end(key, &record.uid).await;
        }
        let left = self.context.replica.state().object(key).filter(|left| left.uid == record.uid).cloned();
        match left {
            Some(left) if left.deleting => self.shown(asked, StatusCode::OK, key, &left, &[]).await,
            _ => Ok(response::json(StatusCode::OK, &deleted(key, &record.uid))),
        }
    }

    async fn delete_one(&self, asked: &Asked, key: &ObjectKey, options: &Options) -> Result<(), ApiError> {
        let mut attempt = 1;
        loop {
            let known = self.context.replica.state().object(key).cloned().filter(|_| attempt == 1);
            let record = match known {
                Some(record) => record,
                None => self.newest_state().await?.object(key).cloned().ok_or_else(|| ApiError::not_found(key))?,
            };
            let mut writes = Vec::new();
            let mut revision = options.revision;
            let value = record.value();
            let finalizers = options.finalizers(key, &value);
            if let Some(finalizers) = &finalizers {
                // The finalizers must be right when the deletion begins: one command, on exactly this object.
                revision = Some(record.revision);
                writes.push(with_finalizers(key, value, finalizers));
            }
            // One that is being deleted is gone with its last finalizer.
            if !record.deleting || finalizers.is_none() {
                writes.push(Write::Delete { key: key.clone() });
            }
            let precondition = Precondition::Object { key: key.clone(), uid: options.uid.clone(), revision };
            match self.commit(asked, vec![precondition], writes, options.mode).await {
                Ok(_) => return Ok(()),
                Err(CommandError::Rejected(Rejection::Conflict { .. }))
                    if options.revision.is_none() && attempt < ATTEMPTS_MAX =>
                {
                    attempt += 1;
                }
                Err(error) => return Err(ApiError::of_command(error, key)),
            }
        }
    }

    /// Waits a while until an object is gone; what takes longer goes on without anybody waiting.
    async fn wait_for_end(&self, key: &ObjectKey, uid: &str) {
        let replica = &self.context.replica;
        let mut revisions = replica.live().revision();
        let gone = revisions.wait_for(|_| replica.state().object(key).is_none_or(|record| record.uid != uid));
        let _ = tokio::time::timeout(ORPHANED_TIME_MAX, gone).await;
    }

    pub(crate) async fn delete_collection(
        &self,
        asked: &Asked,
        target: &Target,
        bytes: &Bytes,
    ) -> Result<Response<Body>, ApiError> {
        let options = Options::read(asked, bytes)?;
        let (keys, page) = self.collection(asked, target).await?;
        for batch in keys.chunks(BATCH_OBJECTS) {
            let plain = matches!(options.propagation, Propagation::Default | Propagation::Background);
            let writes: Vec<Write> = batch.iter().map(|key| Write::Delete { key: key.clone() }).collect();
            let together = plain && options.uid.is_empty() && options.revision.is_none();
            if together && self.commit(asked, Vec::new(), writes, options.mode).await.is_ok() {
                continue;
            }
            // One of them stands in the way of all: each for itself then, and the first error counts.
            for key in batch {
                match self.delete_one(asked, key, &options).await {
                    Err(error) if error.code != StatusCode::NOT_FOUND => return Err(error),
                    _ => {}
                }
            }
        }
        let mut metadata = json!({});
        if !page.meta.token.is_empty() {
            response::put(&mut metadata, "continue", json!(page.meta.token));
        }
        if let Some(remaining) = page.meta.remaining {
            response::put(&mut metadata, "remainingItemCount", json!(remaining));
        }
        let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": metadata, "status": "Success",
            "details": {"group": target.kind.info().group, "kind": target.kind.info().plural}});
        tracing::debug!(kind = target.kind.info().plural, count = keys.len(), "collection deleted");
        Ok(response::json(StatusCode::OK, &status))
    }

    /// What a `deletecollection` is about: all that the selector takes, or a page of it.
    async fn collection(&self, asked: &Asked, target: &Target) -> Result<(Vec<ObjectKey>, Page), ApiError> {
        let paging = Paging::of(&asked.query)?;
        let (state, _) = self.listed_state(&paging).await?;
        let selector = self.selector(asked, target.kind, &state)?;
        let (kind, namespace, pinned) = (target.kind, target.namespace.clone(), Arc::clone(&state));
        let found = off_thread(move || {
            let page = paging::page(&state, kind, namespace.as_deref(), &selector, &paging);
            let objects = page.objects(&state, kind, namespace.as_deref(), page.after.as_ref());
            let keys = objects.filter(|(key, record)| selector.matches(key, record)).map(|(key, _)| key.clone());
            Ok((keys.collect::<Vec<_>>(), page.clone()))
        })
        .await?;
        self.pin(&found.1, &pinned);
        Ok(found)
    }
}

fn precondition(key: &ObjectKey, record: &ObjectRecord, options: &Options) -> Result<(), ApiError> {
    if !options.uid.is_empty() && options.uid != record.uid {
        let (asked, found) = (&options.uid, &record.uid);
        return Err(ApiError::conflict(
            key,
            &format!("Precondition failed: UID in precondition: {asked}, UID in object meta: {found}"),
        ));
    }
    if let Some(asked) = options.revision.filter(|asked| *asked != record.revision) {
        let found = record.revision;
        return Err(ApiError::conflict(
            key,
            &format!(
                "Precondition failed: ResourceVersion in precondition: {asked}, ResourceVersion in object meta: {found}"
            ),
        ));
    }
    Ok(())
}

/// The object with other finalizers.
fn with_finalizers(key: &ObjectKey, mut value: Value, finalizers: &[String]) -> Write {
    if finalizers.is_empty() {
        json::remove(&mut value, &["metadata", "finalizers"]);
    } else {
        json::set(&mut value, &["metadata", "finalizers"], json!(finalizers));
    }
    Write::Replace { key: key.clone(), part: Part::Main, body: value.to_string(), sealed: None }
}
