//! Paginated lists: the paging parameters and continue tokens.
//!
//! A token contains a revision and the last returned object. Any hub that has that revision can continue the list. Other
//! hubs respond as Kubernetes does: with HTTP 410 and a token that continues on the latest state.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_model::{
    ids::{NamespacedName, StateRevision},
    resource::{FieldError, Kind},
};

use super::{
    query::{Query, parse_revision},
    selector::Selector,
};
use crate::server::error::ApiError;

/// The maximum length of a continue token.
const TOKEN_BYTES_MAX: usize = 4 * 1024;
/// The version field of a continue token, as in Kubernetes.
const TOKEN_VERSION: &str = "meta.k8s.io/v1";
/// The revision in a continue token that resumes on the latest state instead of a snapshot.
const INCONSISTENT: &str = "-1";

/// The state revision that a list requires, derived from `resourceVersion` and `resourceVersionMatch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RevisionMatch {
    /// A state that contains every write acknowledged before the request.
    Newest,
    /// Any state at this revision or later.
    NotOlderThan(StateRevision),
    /// The state at exactly this revision.
    Exact(StateRevision),
}

/// The paging parameters of a list request.
#[derive(Clone, Debug)]
pub(crate) struct Paging {
    pub(crate) version: RevisionMatch,
    /// The maximum number of objects in the page, or `None` for no limit.
    pub(crate) limit: Option<usize>,
    pub(crate) token: Option<ContinueToken>,
}

/// A decoded continue token, which tells where the next page of a list starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContinueToken {
    /// The revision of the list's snapshot, or `None` to continue on the latest state.
    pub(crate) revision: Option<StateRevision>,
    /// The last object of the previous page.
    pub(crate) after: NamespacedName,
}

/// The `metadata` of a list response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListMeta {
    pub(crate) revision: StateRevision,
    /// The continue token. Empty on the last page.
    pub(crate) token: String,
    /// The number of objects on later pages. `None` on the last page and for filtered lists.
    pub(crate) remaining: Option<u64>,
}

impl Paging {
    /// Parses and validates the paging parameters of a list, with Kubernetes' rules and messages.
    pub(crate) fn of(query: &Query) -> Result<Self, ApiError> {
        let (revision, matching) = (query.get("resourceVersion"), query.get("resourceVersionMatch"));
        let token = query.get("continue").map(ContinueToken::parse).transpose()?;
        check(query, revision, matching)?;
        let limit = match query.get("limit").map(str::parse::<i64>) {
            None => None,
            Some(Ok(limit)) => usize::try_from(limit).ok().filter(|limit| *limit > 0),
            Some(Err(_)) => {
                let text = query.get("limit").unwrap_or_default();
                return Err(ApiError::bad_request(format!("strconv.ParseInt: parsing {text:?}: invalid syntax")));
            }
        };
        let revision = revision.map(parse_revision).transpose()?;
        if token.is_some() && revision.is_some_and(|revision| revision != StateRevision::ZERO) {
            return Err(ApiError::bad_request("specifying resource version is not allowed when using continue"));
        }
        let version = match (revision, matching) {
            (None, _) => RevisionMatch::Newest,
            (Some(StateRevision::ZERO), _) | (Some(_), Some("NotOlderThan")) => {
                RevisionMatch::NotOlderThan(revision.unwrap_or_default())
            }
            (Some(revision), Some(_)) => RevisionMatch::Exact(revision),
            // Without `resourceVersionMatch`, Kubernetes uses `Exact` for a paginated list and `NotOlderThan`
            // otherwise.
            (Some(revision), None) if limit.is_some() => RevisionMatch::Exact(revision),
            (Some(revision), None) => RevisionMatch::NotOlderThan(revision),
        };
        Ok(Self { version, limit, token })
    }
}

fn check(query: &Query, revision: Option<&str>, matching: Option<&str>) -> Result<(), ApiError> {
    let mut errors = Vec::new();
    let mut forbid = |message: &str| {
        errors.push(FieldError::new("resourceVersionMatch", format!("Forbidden: {message}")));
    };
    if let Some(matching) = matching {
        if revision.is_none() {
            forbid("resourceVersionMatch is forbidden unless resourceVersion is provided");
        }
        if query.get("continue").is_some() {
            forbid("resourceVersionMatch is forbidden when continue is provided");
        }
        if matching == "Exact" && revision == Some("0") {
            forbid("resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
        if !matches!(matching, "Exact" | "NotOlderThan") {
            let message =
                format!("Unsupported value: {matching:?}: supported values: \"Exact\", \"NotOlderThan\", \"\"");
            errors.push(FieldError::new("resourceVersionMatch", message));
        }
    }
    if query.get("sendInitialEvents").is_some() {
        errors.push(FieldError::new("sendInitialEvents", "Forbidden: sendInitialEvents is forbidden for list"));
    }
    if errors.is_empty() { Ok(()) } else { Err(ApiError::invalid_options("ListOptions", &errors)) }
}

impl ContinueToken {
    fn parse(text: &str) -> Result<Self, ApiError> {
        let bad = |why: &str| ApiError::bad_request(format!("invalid continue token: {why}"));
        if text.len() > TOKEN_BYTES_MAX {
            return Err(bad("the token is too long"));
        }
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| bad("continue key is not valid"))?;
        let value: Value = serde_json::from_slice(&bytes).map_err(|_| bad("continue key is not valid"))?;
        if json::text(&value, &["v"]) != TOKEN_VERSION {
            return Err(bad("continue key is not valid: server does not recognize this encoded version"));
        }
        let revision = match json::text(&value, &["rv"]) {
            INCONSISTENT => None,
            text => Some(
                text.parse().map(StateRevision).map_err(|_| bad("continue key is not valid: incorrect revision"))?,
            ),
        };
        let start = json::text(&value, &["start"]);
        let (namespace, name) = start.split_once('/').ok_or_else(|| bad("continue key is not valid: no start"))?;
        Ok(Self { revision, after: NamespacedName::new(namespace, name) })
    }

    pub(crate) fn text(&self) -> String {
        let revision = self.revision.map_or_else(|| INCONSISTENT.to_owned(), |revision| revision.to_string());
        let start = format!("{}/{}", self.after.namespace, self.after.name);
        URL_SAFE_NO_PAD.encode(json!({"v": TOKEN_VERSION, "rv": revision, "start": start}).to_string())
    }

    /// Returns the 410 error for a token whose snapshot is no longer available.
    pub(crate) fn expired(&self) -> ApiError {
        let message = "The provided continue parameter is too old to display a consistent list result. You can start a new \
                       list without the continue parameter, or use the continue token in this response to retrieve the \
                       remainder of the results. Continuing with the provided token results in an inconsistent list - \
                       objects that were created, modified, or deleted between the time the first chunk was returned and \
                       now may show up in the list.";
        ApiError::expired(message).continued(&Self { revision: None, after: self.after.clone() }.text())
    }
}

/// The bounds and list metadata of one page.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) after: Option<NamespacedName>,
    /// The last object of the page, or `None` if this is the last page.
    pub(crate) last: Option<NamespacedName>,
    pub(crate) meta: ListMeta,
}

/// Computes the bounds and the continue token of a page. Objects are parsed only if the selector needs their fields.
pub(crate) fn page(state: &State, kind: Kind, namespace: Option<&str>, selector: &Selector, paging: &Paging) -> Page {
    let revision = state.meta().revision;
    let after = paging.token.as_ref().map(|token| token.after.clone());
    let meta = ListMeta { revision, ..ListMeta::default() };
    let Some(limit) = paging.limit else { return Page { after, last: None, meta } };
    let objects = state.objects_after(kind, namespace, after.as_ref());
    let mut matching = objects.filter(|(key, record)| selector.matches(key, record));
    let last = matching.by_ref().take(limit).last().map(|(key, _)| key.name.clone());
    let rest = if selector.is_empty() { matching.count() } else { usize::from(matching.next().is_some()) };
    let Some(last) = last.filter(|_| rest > 0) else { return Page { after, last: None, meta } };
    // As in Kubernetes, a list that was resumed on the latest state is consistent again from this page on.
    let token = ContinueToken { revision: Some(revision), after: last.clone() }.text();
    let remaining = selector.is_empty().then(|| u64::try_from(rest).unwrap_or(u64::MAX));
    Page { after, last: Some(last), meta: ListMeta { revision, token, remaining } }
}

impl Page {
    /// Returns the objects of this page that come after `after`.
    pub(crate) fn objects<'a>(
        &'a self,
        state: &'a State,
        kind: Kind,
        namespace: Option<&'a str>,
        after: Option<&NamespacedName>,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a Arc<ObjectRecord>)> + use<'a> {
        let objects = state.objects_after(kind, namespace, after);
        objects.take_while(|(key, _)| self.last.as_ref().is_none_or(|last| key.name <= *last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continue_tokens_round_trip() {
        for revision in [None, Some(StateRevision(7))] {
            let token = ContinueToken { revision, after: NamespacedName::new("a", "b") };
            assert_eq!(ContinueToken::parse(&token.text()).unwrap(), token);
        }
        for bad in ["x", "e30", "!"] {
            assert!(ContinueToken::parse(bad).unwrap_err().message.starts_with("invalid continue token: "), "{bad}");
        }
    }
}
