//! Author and message of a commit that an Application has deployed or is compared with.

use std::time::Duration;

use serde_json::{Value, json};
use windlass_protocol::{
    application,
    application_status::ApplicationStatus,
    json,
    resource::{ApplicationSource, parse},
    sources,
};
use windlass_source::Authorship;

use super::{
    Answered, applications,
    error::{ArgoError, Code},
    gate::{self, Gate},
};
use crate::server::response;

/// For a hub that has to fetch the commit first.
const READ_TIME_MAX: Duration = Duration::from_secs(20);

/// `GET /api/v1/applications/NAME/revisions/REVISION/metadata`. Of a chart, and with a warning of a commit that cannot be read, it
/// tells only when it was deployed.
pub(super) async fn metadata(gate: &Gate<'_>, name: &str, revision: &str) -> Answered {
    let found = applications::fetch(gate, name).await?;
    let status = ApplicationStatus::of(&found);
    let entries = status.history().iter().rev().chain(status.sync().as_json());
    let (entry, place) = entries
        .filter_map(|entry| Some((entry, place_of(revision, entry)?)))
        .next()
        .ok_or_else(|| ArgoError::new(Code::NotFound, format!("revision {revision} was never deployed by {name}")))?;
    let source = sources::of(entry.get("comparedTo").unwrap_or(entry)).get(place).unwrap_or(&Value::Null);
    let (said, warning) = match authorship(gate, application::project(&found), source, revision).await {
        Ok(said) => (said.unwrap_or_default(), None),
        Err(reason) => (Authorship::default(), Some(format!("the commit cannot be read: {reason}"))),
    };
    let date = said.at.map(|at| json!(at.rfc3339())).or_else(|| entry.get("deployedAt").cloned());
    let mut response = gate::json(&json!({"author": said.author, "date": date, "message": said.message, "tags": []}));
    response::warn(&mut response, warning.as_slice());
    Ok(response)
}

/// Which source of an entry of the history, or of a sync status, is at a revision.
fn place_of(revision: &str, entry: &Value) -> Option<usize> {
    let joined = json::text(entry, &["revision"]);
    let mut listed = entry.get("revisions").and_then(Value::as_array).into_iter().flatten();
    let among_joined = || sources::split(joined).iter().position(|one| *one == revision);
    listed.position(|one| one == revision).or_else(among_joined)
}

async fn authorship(
    gate: &Gate<'_>,
    project: &str,
    source: &Value,
    revision: &str,
) -> Result<Option<Authorship>, String> {
    let source = parse::<ApplicationSource>("source", source).map_err(|error| error.to_string())?.value;
    let read = tokio::time::timeout(READ_TIME_MAX, gate.api.context.backend.authorship(project, &source, revision));
    read.await.map_err(|_| "its repository does not answer in time".to_owned())?.map_err(|error| error.to_string())
}
