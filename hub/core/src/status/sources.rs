//! What a status says of `spec.sources`: Argo CD's lists `sources`, `revisions` and `sourceTypes`. `revision` stands beside them and
//! holds all revisions as one text, so that whoever compares two deployments need not know how many sources they had.

use serde_json::{Value, json};
use windlass_protocol::{application_status::ApplicationStatus, json, sources};

use crate::feature::Feature;

/// `sources` of a spec or an operation, where a state of this version shows them.
pub(super) fn listed(holder: Option<&Value>, version: u32) -> Option<&[Value]> {
    sources::listed(holder?).filter(|_| Feature::SeveralSources.is_in(version))
}

/// Puts the list in the place of `source`, and `revisions` beside `revision`.
pub(super) fn list(holder: &mut Value, listed: Option<&[Value]>) {
    if let Some(listed) = listed {
        json::remove(holder, &["source"]);
        json::set(holder, &["sources"], json!(listed));
    }
    revisions(holder, listed);
}

/// Makes `revisions` say what `revision` says, where sources are listed.
pub(super) fn revisions(holder: &mut Value, listed: Option<&[Value]>) {
    let revision = json::text(holder, &["revision"]);
    if listed.is_some() && !revision.is_empty() {
        let revisions = json!(sources::split(revision));
        json::set(holder, &["revisions"], revisions);
    } else {
        json::remove(holder, &["revisions"]);
    }
}

/// Writes the tools that the planner found; it finds several only once every hub knows of them.
pub(super) fn set_types(status: &mut Value, types: &str, version: u32) {
    let (field, other, value) = match sources::split(types).as_slice() {
        [] => return,
        [only] => ("sourceType", "sourceTypes", json!(only)),
        several => ("sourceTypes", "sourceType", json!(several)),
    };
    json::set(status, &[field], value);
    if Feature::SeveralSources.is_in(version) {
        json::remove(status, &[other]);
    }
}

/// What was written of them.
pub(crate) fn types(status: &Value) -> String {
    sources::join(ApplicationStatus::new(status).source_types())
}
