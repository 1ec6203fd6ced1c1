//! GitHub: commit statuses, deployments, pull request comments, check runs and repository dispatches, as a GitHub App.

mod api;
mod shared_status;
mod status;

use serde_json::{Map, Value, json};
use windlass_formats::{json::at, percent, time::Millis};
use windlass_model::repository_url::mask_passwords;

pub(super) use self::status::extend_names;
use self::{api::Api, status::Status};
use super::{
    escape::Format,
    exchange::{Delivery, Failure, Outcome, Transport, encode_query},
    fields::{Field, Fields as _, InvalidField, Shape, TEXT},
    message::truncate,
    settings::{SettingsReader, host_of},
};
use crate::INSTALLATION;

/// The longest description of a status that GitHub accepts.
const DESCRIPTION_CHARS_MAX: usize = 140;
/// The longest comment that GitHub accepts.
const COMMENT_CHARS_MAX: usize = 65_536;
/// The longest summary or text of a check run that GitHub accepts.
const OUTPUT_BYTES_MAX: usize = 65_535;
/// The number of items in one page of a list, unless a request specifies another.
const PAGE_ITEMS: usize = 30;
/// The maximum number of pages that are searched for a tagged comment.
const COMMENT_PAGES_MAX: usize = 20;
/// The entry among the delivered parts for a request that may have created a deployment.
const DEPLOYMENT_REQUESTED: &str = "deploymentRequested";

pub(super) const SETTINGS: &[Field] = &[
    ("appID", Shape::Literal),
    ("installationID", Shape::Literal),
    ("privateKey", Shape::Secret),
    ("enterpriseBaseURL", Shape::Literal),
    ("ignoreRateLimits", Shape::Flag),
];

const DEPLOYMENT: &[Field] = &[
    ("state", TEXT),
    ("environment", TEXT),
    ("environmentURL", TEXT),
    ("logURL", TEXT),
    ("reference", TEXT),
    ("requiredContexts", Shape::List(&Shape::Literal)),
    ("autoMerge", Shape::Flag),
    ("transientEnvironment", Shape::Flag),
];

const CHECK_RUN: &[Field] = &[
    ("name", TEXT),
    ("details_url", TEXT),
    ("status", TEXT),
    ("conclusion", TEXT),
    ("started_at", TEXT),
    ("completed_at", TEXT),
    ("output", Shape::Object(&[("title", TEXT), ("summary", TEXT), ("text", TEXT)])),
];

const DISPATCH: &[Field] = &[("event_type", TEXT), ("client_payload", Shape::Template(Format::JsonObject))];

pub(super) const PART: &[Field] = &[
    ("repoURLPath", TEXT),
    ("revisionPath", TEXT),
    ("status", Shape::Object(&[("state", TEXT), ("label", TEXT), ("targetURL", TEXT)])),
    ("deployment", Shape::Object(DEPLOYMENT)),
    ("pullRequestComment", Shape::Object(&[("content", TEXT), ("commentTag", Shape::Literal)])),
    ("checkRun", Shape::Object(CHECK_RUN)),
    ("repositoryDispatch", Shape::Object(DISPATCH)),
];

/// An installation of a GitHub App, with the app's key.
#[derive(Clone, PartialEq, Eq)]
pub struct GithubApp {
    pub api_url: String,
    pub app_id: String,
    pub installation_id: String,
    pub private_key: String,
}

impl std::fmt::Debug for GithubApp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GithubApp").field("app_id", &self.app_id).finish_non_exhaustive()
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Github {
    app: GithubApp,
    pub(super) ignores_rate_limits: bool,
}

/// Returns the repository, the commit and the label of a rendered part's status. GitHub shows the newest status of each.
pub(super) fn status_identity(part: &Map<String, Value>) -> Option<[&str; 3]> {
    Some([part.text("repoURLPath"), part.text("revisionPath"), part.get("status")?.text("label")])
}

/// Returns the URL and the synced revision of an Application's only source, or of its first Git source.
pub(super) fn git_source(app: &Value) -> (&str, &str) {
    find_source(app, |source| source.text("chart").is_empty() && !source.text("repoURL").starts_with("oci://"))
}

fn find_source(app: &Value, is_wanted: impl Fn(&Value) -> bool) -> (&str, &str) {
    let Some(spec) = app.get("spec") else { return ("", "") };
    let results = [at(app, &["status", "operationState", "syncResult"]), at(app, &["status", "sync"])];
    let mut results = results.into_iter().flatten();
    let (source, revision) = match spec.list("sources") {
        [] => (spec.get("source"), results.find_map(|result| result.non_empty("revision"))),
        sources => {
            let Some(index) = sources.iter().position(is_wanted) else { return ("", "") };
            (sources.get(index), results.find_map(|result| result.list("revisions").get(index)?.as_str()))
        }
    };
    (source.map(|source| source.text("repoURL")).unwrap_or_default(), revision.unwrap_or_default())
}

/// Sets the repository and the revision of a rendered part, unless its template specifies them.
pub(super) fn add_defaults(part: &mut Map<String, Value>, app: &Value) {
    let own_url = part.non_empty("repoURLPath");
    let named =
        own_url.map(|url| find_source(app, |source| mask_passwords(source.text("repoURL")) == mask_passwords(url)));
    let (url, revision) = named.filter(|(url, _)| !url.is_empty()).unwrap_or_else(|| git_source(app));
    for (name, default) in [("repoURLPath", url), ("revisionPath", revision)] {
        if part.non_empty(name).is_none() {
            part.insert(name.to_owned(), default.into());
        }
    }
}

impl Github {
    pub(super) fn read(settings: &SettingsReader) -> Result<Self, InvalidField> {
        let id = |name: &str| {
            settings.number::<u64>(name, "a number")?.ok_or_else(|| InvalidField::new(name, "this field is required"))
        };
        let url = settings.url("enterpriseBaseURL", Some("https://api.github.com"))?;
        let (url, host) = (url.trim_end_matches('/'), host_of(&url));
        let is_api = url.ends_with("/api/v3") || host.starts_with("api.") || host.contains(".api.");
        let app = GithubApp {
            api_url: if is_api { url.to_owned() } else { format!("{url}/api/v3") },
            app_id: id("appID")?.to_string(),
            installation_id: id("installationID")?.to_string(),
            private_key: settings.required("privateKey")?,
        };
        Ok(Self { app, ignores_rate_limits: settings.values.flag("ignoreRateLimits") })
    }

    pub(super) async fn send(
        &self,
        delivery: &Delivery<'_>,
        transport: &mut impl Transport,
    ) -> Result<Outcome, Failure> {
        let part = &delivery.message.part;
        if !part.values().any(Value::is_object) {
            return Err(Failure::permanent(
                "the template has nothing for GitHub; add github.status, github.deployment or \
                 github.pullRequestComment",
            ));
        }
        let repository = repository_path(part.text("repoURLPath"))
            .ok_or_else(|| Failure::permanent("cannot determine the GitHub repository; set github.repoURLPath"))?;
        let revision = part.text("revisionPath").trim();
        if revision.is_empty() || revision == "<no value>" || revision.split('/').any(is_dot_segment) {
            return Err(Failure::permanent("cannot determine the commit; set github.revisionPath"));
        }
        // Installations that deploy one commit can share a label.
        let installation = delivery.message.labels.get(INSTALLATION);
        let named = installation.filter(|_| delivery.message.use_defaults);
        let prefix = named.map(|name| format!("[{name}] ")).unwrap_or_default();
        let description = truncate(&format!("{prefix}{}", delivery.message.text), DESCRIPTION_CHARS_MAX);
        let check_run = part.get("checkRun").map(|check_run| check_run_body(check_run, revision)).transpose()?;
        let mut api = Api::authenticate(&self.app, repository, transport).await?;
        let status = Status { message: delivery.message, revision, description: &description };
        Box::pin(status.send(&mut api, delivery.state)).await?;
        if let Some(deployment) = part.get("deployment").filter(|_| !api.has_delivered("deployment")) {
            send_deployment(&mut api, deployment, revision, &description).await?;
        }
        if let Some(comment) = part.get("pullRequestComment") {
            send_comments(&mut api, comment, revision).await?;
        }
        if let Some(body) = check_run {
            api.deliver("checkRun", "POST", "check-runs", &body).await?;
        }
        if let Some(dispatch) = part.get("repositoryDispatch") {
            let payload = dispatch.embedded_json("client_payload").unwrap_or_else(|| json!({}));
            let body = json!({"event_type": dispatch.text("event_type"), "client_payload": payload});
            api.deliver("repositoryDispatch", "POST", "dispatches", &body).await?;
        }
        let state = status.state_change();
        Ok(match status.warning(&mut api) {
            Some(warning) => Outcome::Adjusted { warning: delivery.service.redact(&warning), state },
            None => Outcome::Sent { state },
        })
    }
}

fn is_dot_segment(segment: &str) -> bool {
    matches!(segment, "." | "..")
}

/// Returns `OWNER/NAME` of an HTTPS, SSH or scp-style repository URL.
fn repository_path(url: &str) -> Option<String> {
    let url = url.trim();
    let path = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/')?.1,
        None => url.split_once(':').map_or(url, |(_, path)| path),
    };
    let path = path.trim_end_matches('/');
    let mut segments = path.strip_suffix(".git").unwrap_or(path).split('/').filter(|segment| !segment.is_empty());
    let names = [segments.next()?, segments.next()?];
    (!names.into_iter().any(is_dot_segment)).then(|| names.map(percent::encode).join("/"))
}

/// Adds a status to the deployment of the revision, and creates that deployment if necessary.
async fn send_deployment(
    api: &mut Api<'_, impl Transport>,
    deployment: &Value,
    revision: &str,
    description: &str,
) -> Result<(), Failure> {
    let id = match api.created("deployment") {
        Some(id) => id,
        None => find_or_create_deployment(api, deployment, revision).await?,
    };
    api.note_created("deployment", id);
    let body = json!({
        "state": deployment.text("state"),
        "description": description,
        "environment": deployment.text("environment"),
        "environment_url": deployment.text("environmentURL"),
        "log_url": deployment.text("logURL"),
    });
    api.deliver("deployment", "POST", &format!("deployments/{id}/statuses"), &body).await
}

/// Returns the ID of the revision's deployment.
async fn find_or_create_deployment(
    api: &mut Api<'_, impl Transport>,
    deployment: &Value,
    revision: &str,
) -> Result<u64, Failure> {
    let environment = deployment.text("environment");
    // An earlier attempt has used the reference, which can also have deployments of other commits.
    let mut filter = match deployment.non_empty("reference").filter(|_| api.has_delivered(DEPLOYMENT_REQUESTED)) {
        Some(reference) => vec![("environment", environment), ("ref", reference), ("sha", revision)],
        None => vec![("environment", environment), ("ref", revision)],
    };
    filter.retain(|(_, value)| !value.is_empty());
    let existing = api.list(&format!("deployments?{}", encode_query(&filter))).await?;
    let found = if let Some(found) = existing.into_iter().next() {
        found
    } else {
        let mut body = json!({
            "ref": deployment.non_empty("reference").unwrap_or(revision),
            "environment": environment,
            "auto_merge": deployment.get("autoMerge").unwrap_or(&Value::Bool(true)),
            "transient_environment": deployment.flag("transientEnvironment"),
        });
        if let Some(contexts) = deployment.get("requiredContexts") {
            windlass_formats::json::set(&mut body, &["required_contexts"], contexts.clone());
        }
        api.note_attempt(DEPLOYMENT_REQUESTED);
        api.write("POST", "deployments", &body).await?
    };
    found.get("id").and_then(Value::as_u64).ok_or_else(|| {
        Failure::permanent(
            "GitHub created no deployment, probably because it auto-merged the default branch instead; \
            set autoMerge: false",
        )
    })
}

/// Comments on each pull request of the revision. A comment with a tag replaces the earlier comment with that tag.
async fn send_comments(api: &mut Api<'_, impl Transport>, comment: &Value, revision: &str) -> Result<(), Failure> {
    // Argo CD's marker, so that the comments that it wrote are still updated after a migration.
    let marker = comment.non_empty("commentTag").map(|tag| format!("<!-- argocd-notifications {tag} -->"));
    let suffix = marker.as_ref().map(|marker| format!("\n{marker}")).unwrap_or_default();
    let content = truncate(comment.text("content"), COMMENT_CHARS_MAX.saturating_sub(suffix.len()));
    let body = json!({"body": content + &suffix});
    for pull_request in api.list(&format!("commits/{}/pulls", percent::encode_path(revision))).await? {
        let Some(number) = pull_request.get("number").and_then(Value::as_u64) else { continue };
        let comments = format!("issues/{number}/comments");
        let existing = match &marker {
            Some(marker) => find_comment(api, &comments, marker).await?,
            None => None,
        };
        match existing {
            Some(id) => api.deliver(&comments, "PATCH", &format!("issues/comments/{id}"), &body).await?,
            None => api.deliver(&comments, "POST", &comments, &body).await?,
        }
    }
    Ok(())
}

async fn find_comment(api: &mut Api<'_, impl Transport>, path: &str, marker: &str) -> Result<Option<u64>, Failure> {
    for page in 1..=COMMENT_PAGES_MAX {
        let query = if page == 1 { String::new() } else { format!("?page={page}") };
        let comments = api.list(&format!("{path}{query}")).await?;
        if let Some(found) = comments.iter().find(|comment| comment.text("body").contains(marker)) {
            return Ok(found.get("id").and_then(Value::as_u64));
        }
        if comments.len() < PAGE_ITEMS {
            break;
        }
    }
    Ok(None)
}

fn check_run_body(check_run: &Value, revision: &str) -> Result<Value, Failure> {
    let mut body = check_run.as_object().cloned().unwrap_or_default();
    body.retain(|_, value| value.as_str() != Some(""));
    for name in ["started_at", "completed_at"] {
        if body.non_empty(name).is_some_and(|time| Millis::parse_rfc3339(time).is_none()) {
            return Err(Failure::permanent(format!("the template's github.checkRun.{name} is not an RFC 3339 time")));
        }
    }
    if body.contains_key("conclusion") {
        body.entry("status").or_insert_with(|| "completed".into());
    } else if body.text("status") == "completed" || body.contains_key("completed_at") {
        return Err(Failure::permanent("the template's github.checkRun is completed, so it needs a conclusion"));
    }
    for value in body.get_mut("output").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut) {
        if let Value::String(text) = value {
            text.truncate(text.floor_char_boundary(OUTPUT_BYTES_MAX));
        }
    }
    body.insert("head_sha".to_owned(), revision.into());
    body.insert("external_id".to_owned(), "argocd-notifications".into());
    Ok(body.into())
}
