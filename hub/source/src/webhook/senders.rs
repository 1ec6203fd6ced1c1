//! Recognizes the provider that sent a webhook, and selects the secrets that may authenticate it: the hub's shared
//! secret, or that provider's key in `argocd-secret`. One provider's key never authenticates another provider.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::HeaderMap;

use super::{Event, MAX_BODY_BYTES, WebhookError, hosted, receive, registries, verify_signature, verify_token};

const GITHUB: &str = "webhook.github.secret";
const GITLAB: &str = "webhook.gitlab.secret";
const GOGS: &str = "webhook.gogs.secret";
const BITBUCKET: &str = "webhook.bitbucket.uuid";
const BITBUCKET_SERVER: &str = "webhook.bitbucketserver.secret";
const AZURE_USERNAME: &str = "webhook.azuredevops.username";
const AZURE_PASSWORD: &str = "webhook.azuredevops.password";
const HARBOR: &str = "webhook.harbor.secret";

/// The headers in which providers name an event. Azure DevOps and Harbor send none of them.
const EVENT_HEADERS: [&str; 5] = ["X-GitHub-Event", "X-Gitlab-Event", "X-Gitea-Event", "X-Gogs-Event", "X-Event-Key"];

/// The keys of `argocd-secret` that authenticate webhooks, as in Argo CD.
pub const SECRET_KEYS: [&str; 8] =
    [GITHUB, GITLAB, GOGS, BITBUCKET, BITBUCKET_SERVER, AZURE_USERNAME, AZURE_PASSWORD, HARBOR];

/// Authenticates a webhook of any supported provider and parses its event. `shared` is the hub's secret for all
/// providers, or empty. `stored` returns the value of one of [`SECRET_KEYS`].
pub fn receive_any(
    shared: &[u8],
    stored: &dyn Fn(&str) -> Option<String>,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Event, WebhookError> {
    if body.len() > MAX_BODY_BYTES {
        return Err(WebhookError::TooLarge { limit: MAX_BODY_BYTES });
    }
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let own = |key: &str| stored(key).unwrap_or_default();
    let signed = |secret: &[u8]| {
        let signature = header("X-Hub-Signature").and_then(|value| value.trim().strip_prefix("sha256="));
        verify_signature(secret, "X-Hub-Signature", signature, body)
    };
    let authorization =
        header("Authorization").filter(|_| !EVENT_HEADERS.iter().any(|name| headers.contains_key(*name)));
    let by_header = |secret: &[u8]| verify_token(secret, authorization);
    let as_harbor = || either(attempt(own(HARBOR).as_bytes(), by_header), attempt(shared, by_header));
    // Some installations of Azure DevOps send no header of their own, and Harbor's secret can look like a login.
    if headers.contains_key("X-Vss-ActivityId") || (basic_login(authorization).is_some() && as_harbor().is_err()) {
        let (username, password) = basic_login(header("Authorization")).unwrap_or_default();
        let by_password = |secret: &[u8]| verify_token(secret, Some(&password));
        let by_login = |secret: &[u8]| {
            verify_token(own(AZURE_USERNAME).as_bytes(), Some(&username)).and_then(|()| by_password(secret))
        };
        either(attempt(own(AZURE_PASSWORD).as_bytes(), by_login), attempt(shared, by_password))?;
        return hosted::parse_azure(body);
    }
    if authorization.is_some() {
        as_harbor()?;
        return registries::parse_harbor(body);
    }
    if let Some(event) = header("X-Event-Key") {
        // Bitbucket Data Center does not sign its connection test, which has no effect.
        if event == "diagnostics:ping" && header("X-Hub-Signature").is_none() {
            return Ok(Event::Ping);
        }
        let by_own = match header("X-Hook-UUID") {
            Some(uuid) => attempt(own(BITBUCKET).as_bytes(), |secret| verify_token(secret, Some(uuid))),
            None => attempt(own(BITBUCKET_SERVER).as_bytes(), signed),
        };
        either(by_own, attempt(shared, signed))?;
        return hosted::parse_bitbucket(event, body);
    }
    let key = match (header("X-Gitlab-Event"), header("X-Gitea-Event").or_else(|| header("X-Gogs-Event"))) {
        (Some(_), _) => GITLAB,
        // Argo CD treats Gitea as Gogs, whose headers it also sends.
        (None, Some(_)) => GOGS,
        (None, None) => GITHUB,
    };
    match receive(own(key).as_bytes(), headers, body) {
        Err(WebhookError::NoSecret | WebhookError::WrongSignature) if !shared.is_empty() => {
            receive(shared, headers, body)
        }
        outcome => outcome,
    }
}

/// Runs a check unless its secret is empty, which would let any request pass.
fn attempt(secret: &[u8], check: impl FnOnce(&[u8]) -> Result<(), WebhookError>) -> Result<(), WebhookError> {
    if secret.is_empty() { Err(WebhookError::NoSecret) } else { check(secret) }
}

/// Succeeds if one of two checks did. Otherwise returns the error of a check that had a secret.
fn either(first: Result<(), WebhookError>, second: Result<(), WebhookError>) -> Result<(), WebhookError> {
    if second.is_ok() || first == Err(WebhookError::NoSecret) { second } else { first }
}

/// Returns the user name and password in an `Authorization` header.
fn basic_login(value: Option<&str>) -> Option<(String, String)> {
    let login = String::from_utf8(STANDARD.decode(value?.strip_prefix("Basic ")?.trim()).ok()?).ok()?;
    login.split_once(':').map(|(username, password)| (username.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use ring::hmac;
    use serde_json::{Value, json};

    use super::*;
    use crate::webhook::{PullRequestHint, PushHint};

    /// Delivers `body` with the headers of `sender`, which knows `secret`. Each stored key has its own name as its value.
    fn deliver(sender: &str, secret: &str, event: &str, body: &Value) -> Result<Event, WebhookError> {
        let body = body.to_string();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body.as_bytes());
        let tag = windlass_formats::hex::encode(tag.as_ref());
        let (signature, login) =
            (format!("sha256={tag}"), format!("Basic {}", STANDARD.encode(format!("{AZURE_USERNAME}:{secret}"))));
        let (tag, signature, login) = (tag.as_str(), signature.as_str(), login.as_str());
        let headers: Vec<(&str, &str)> = match sender {
            GITHUB => vec![("x-github-event", event), ("x-hub-signature-256", signature)],
            GITLAB => vec![("x-gitlab-event", event), ("x-gitlab-token", secret)],
            GOGS => vec![("x-gitea-event", event), ("x-gitea-signature", tag)],
            BITBUCKET if secret == "shared" => {
                vec![("x-event-key", event), ("x-hook-uuid", "1"), ("x-hub-signature", signature)]
            }
            BITBUCKET => vec![("x-event-key", event), ("x-hook-uuid", secret)],
            BITBUCKET_SERVER => vec![("x-event-key", event), ("x-hub-signature", signature)],
            HARBOR => vec![("authorization", secret)],
            _ => vec![("authorization", login)],
        };
        let entry = |(name, value): (&str, &str)| {
            (name.parse::<http::HeaderName>().unwrap(), value.parse::<http::HeaderValue>().unwrap())
        };
        let headers: HeaderMap = headers.into_iter().map(entry).collect();
        assert_eq!(receive_any(b"", &|_| None, &headers, body.as_bytes()), Err(WebhookError::NoSecret));
        receive_any(b"shared", &|key| Some(key.to_owned()), &headers, body.as_bytes())
    }

    #[test]
    fn only_the_shared_secret_and_the_senders_own_key_authenticate() {
        for sender in SECRET_KEYS.into_iter().filter(|key| *key != AZURE_USERNAME) {
            for secret in SECRET_KEYS.into_iter().chain(["shared", ""]) {
                let outcome = deliver(sender, secret, "other", &json!({"eventType": "other", "type": "other"}));
                let is_known = secret == sender || secret == "shared";
                let expect =
                    if is_known { WebhookError::Event("other".to_owned()) } else { WebhookError::WrongSignature };
                assert_eq!(outcome, Err(expect), "{sender} with {secret}");
            }
        }
    }

    #[test]
    fn events_of_bitbucket_and_azure_devops_name_their_repository() {
        let push = |urls: &[&str]| {
            Ok(Event::Push(PushHint {
                urls: urls.iter().map(|url| (*url).to_owned()).collect(),
                reference: String::new(),
            }))
        };
        let pull = |name: &str| Ok(Event::PullRequest(PullRequestHint { repository: name.to_owned(), project: None }));
        let cloud =
            json!({"repository": {"full_name": "acme/shop", "links": {"html": {"href": "https://b.test/acme/shop"}}}});
        assert_eq!(deliver(BITBUCKET, BITBUCKET, "repo:push", &cloud), push(&["https://b.test/acme/shop"]));
        assert_eq!(deliver(BITBUCKET, BITBUCKET, "pullrequest:fulfilled", &cloud), pull("acme/shop"));
        let server = |event: &str, body: Value| deliver(BITBUCKET_SERVER, "shared", event, &body);
        let repository =
            json!({"slug": "shop", "project": {"key": "OPS"}, "links": {"clone": [{"href": "one"}, {"href": "two"}]}});
        assert_eq!(server("repo:refs_changed", json!({"repository": repository})), push(&["one", "two"]));
        assert_eq!(
            server("pr:opened", json!({"pullRequest": {"toRef": {"repository": repository}}})),
            pull("OPS/shop")
        );
        assert_eq!(server("diagnostics:ping", json!({"test": true})), Ok(Event::Ping));
        for event in ["repo:refs_changed", "repo:push", "pr:merged", "pullrequest:created"] {
            assert!(matches!(server(event, json!([])), Err(WebhookError::Body(_))), "{event}");
        }
        let url = "https://acme@dev.azure.com/acme/ops/_git/shop";
        let resource = json!({"repository": {"name": "shop", "project": {"name": "ops"}, "remoteUrl": url}});
        let azure =
            |event: &str| deliver(AZURE_PASSWORD, "shared", "", &json!({"eventType": event, "resource": resource}));
        assert_eq!(azure("git.push"), push(&[url]));
        assert_eq!(azure("git.pullrequest.updated"), pull("ops/shop"));
    }

    #[test]
    fn the_secret_of_harbor_can_be_a_login() {
        // `u:p` and `u:q`
        let (right, wrong) = ("Basic dTpw", "Basic dTpx");
        let send = |value: &'static str| {
            let header = (http::header::AUTHORIZATION, http::HeaderValue::from_static(value));
            let stored = |key: &str| (key == HARBOR).then(|| right.to_owned());
            receive_any(b"shared", &stored, &[header].into_iter().collect(), br#"{"type": "other"}"#)
        };
        assert_eq!(send(right), Err(WebhookError::Event("other".to_owned())));
        assert_eq!(send(wrong), Err(WebhookError::WrongSignature));
    }

    #[test]
    fn only_the_ping_of_bitbucket_needs_no_signature() {
        let unsigned = |event: &'static str| {
            let header = (http::HeaderName::from_static("x-event-key"), http::HeaderValue::from_static(event));
            receive_any(b"shared", &|_| None, &[header].into_iter().collect(), b"{}")
        };
        assert_eq!(unsigned("diagnostics:ping"), Ok(Event::Ping));
        assert_eq!(unsigned("repo:refs_changed"), Err(WebhookError::MalformedSignature("X-Hub-Signature")));
    }
}
