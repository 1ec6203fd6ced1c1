//! Parses the webhook events of Bitbucket Cloud, Bitbucket Data Center and Azure DevOps. One push can change several
//! references there, so a push event refers to all references of its repository.

use serde_json::Value;
use windlass_formats::json;

use super::{Event, WebhookError, pull_request, push_to, read, unknown};

/// Parses an event of either Bitbucket. Their event keys are distinct.
pub(super) fn parse_bitbucket(event: &str, body: &[u8]) -> Result<Event, WebhookError> {
    let body = || read::<Value>(body);
    match event {
        "diagnostics:ping" => Ok(Event::Ping),
        "repo:push" => {
            push_to([json::text(&body()?, &["repository", "links", "html", "href"]).to_owned()], String::new())
        }
        "repo:refs_changed" | "mirror:repo_synchronized" => {
            let body = body()?;
            let links = json::at(&body, &["repository", "links", "clone"]).and_then(Value::as_array);
            push_to(links.into_iter().flatten().map(|link| json::text(link, &["href"]).to_owned()), String::new())
        }
        _ if event.starts_with("pullrequest:") => {
            pull_request(Some(json::text(&body()?, &["repository", "full_name"]).to_owned()), None)
        }
        _ if event.starts_with("pr:") => {
            let body = body()?;
            let repository = json::at(&body, &["pullRequest", "toRef", "repository"]).unwrap_or(&Value::Null);
            pull_request(full_name(repository, "key", "slug"), None)
        }
        other => Err(unknown(other)),
    }
}

pub(super) fn parse_azure(body: &[u8]) -> Result<Event, WebhookError> {
    let body: Value = read(body)?;
    let repository = json::at(&body, &["resource", "repository"]).unwrap_or(&Value::Null);
    match json::text(&body, &["eventType"]) {
        "git.push" => push_to([json::text(repository, &["remoteUrl"]).to_owned()], String::new()),
        event if event.starts_with("git.pullrequest.") => pull_request(full_name(repository, "name", "name"), None),
        other => Err(unknown(other)),
    }
}

/// Returns `project/repository` from the given fields of a repository and of its project.
fn full_name(repository: &Value, project: &str, name: &str) -> Option<String> {
    Some(format!("{}/{}", repository.get("project")?.get(project)?.as_str()?, repository.get(name)?.as_str()?))
}
