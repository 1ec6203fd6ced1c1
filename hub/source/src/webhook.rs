//! Authenticates and parses webhooks from GitHub, GitLab, Gitea, Gogs, Bitbucket, Azure DevOps and Harbor. These are
//! pure functions; the HTTP route is in the API.
//!
//! A webhook only triggers an immediate poll. Its content is not trusted for anything else.

mod hosted;
mod registries;
mod senders;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::HeaderMap;
use ring::hmac;
use serde::{Deserialize, Serialize};
use windlass_formats::percent;

pub use self::senders::{SECRET_KEYS, receive_any};

/// The maximum size of a webhook body. GitHub sends at most 25 MiB.
pub const MAX_BODY_BYTES: usize = 25 << 20;

/// The reason why a webhook is rejected or ignored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WebhookError {
    /// No secret is configured. Accepting the webhook would let anyone trigger polls.
    #[error("no webhook secret is configured for this provider")]
    NoSecret,
    #[error("the {0} header is missing or malformed")]
    MalformedSignature(&'static str),
    #[error("the webhook's signature or token is invalid; check that the sender uses the configured webhook secret")]
    WrongSignature,
    #[error("the webhook body is larger than {limit} bytes")]
    TooLarge { limit: usize },
    /// The webhook is authentic, but its event type is not used. Respond with 200, because GitLab disables a hook that
    /// gets 4xx responses.
    #[error("event {0:?} is ignored; only push, pull request and package events are handled")]
    Event(String),
    #[error("the webhook body is invalid: {0}")]
    Body(String),
}

/// A parsed webhook event. Hubs forward it to their leader in bincode, so add new variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A test event that is sent when the webhook is created. Respond with 200.
    Ping,
    /// A branch, a tag or an artifact was pushed.
    Push(PushHint),
    /// A pull request was opened, changed or closed.
    PullRequest(PullRequestHint),
}

/// The repository and reference of a push event. Pass each URL with the reference to
/// [`Sources::refresh`](super::Sources::refresh).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushHint {
    /// The forms of the repository's URL that the event contains, at most four.
    pub urls: Vec<String>,
    /// The full name of the pushed reference, such as `refs/heads/main`. It is empty if any reference may have changed.
    pub reference: String,
}

/// The repository in which a pull request was opened, changed or closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullRequestHint {
    /// The repository's full name, in the form `owner/name`.
    pub repository: String,
    /// The project ID, for GitLab only.
    pub project: Option<u64>,
}

/// Authenticates a webhook of GitHub, GitLab, Gitea or Gogs with one secret, and parses its event. GitHub is checked
/// last, because Gitea and Gogs also send GitHub's headers.
pub fn receive(secret: &[u8], headers: &HeaderMap, body: &[u8]) -> Result<Event, WebhookError> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    if secret.is_empty() {
        return Err(WebhookError::NoSecret);
    }
    if body.len() > MAX_BODY_BYTES {
        return Err(WebhookError::TooLarge { limit: MAX_BODY_BYTES });
    }
    if let Some(event) = header("X-Gitlab-Event") {
        // While a webhook has both a signing token and a secret token, the hub may know either.
        match header("X-Gitlab-Token") {
            _ if has_standard_signature(secret, headers, body) => {}
            None if headers.contains_key("webhook-signature") => return Err(WebhookError::WrongSignature),
            token => verify_token(secret, token)?,
        }
        return match event {
            "Push Hook" | "Tag Push Hook" => parse_push(body),
            "Merge Request Hook" => parse_merge_request(body),
            "System Hook" => parse_system_hook(body),
            other => Err(unknown(other)),
        };
    }
    let event = if let Some(event) = header("X-Gitea-Event") {
        verify_signature(secret, "X-Gitea-Signature", header("X-Gitea-Signature"), body)?;
        event
    } else if let Some(event) = header("X-Gogs-Event") {
        verify_signature(secret, "X-Gogs-Signature", header("X-Gogs-Signature"), body)?;
        event
    } else {
        let signature =
            header("X-Hub-Signature-256").map(|value| value.trim().strip_prefix("sha256=").unwrap_or_default());
        verify_signature(secret, "X-Hub-Signature-256", signature, body)?;
        header("X-GitHub-Event").unwrap_or_default()
    };
    // The signature covers the form-encoded body, so decode it only after verification.
    let payload =
        body.strip_prefix(b"payload=").map(|form| percent::decode(&String::from_utf8_lossy(form).replace('+', " ")));
    let body = payload.as_ref().map_or(body, String::as_bytes);
    match event {
        "ping" => Ok(Event::Ping),
        "push" => parse_push(body),
        "package" | "registry_package" => registries::parse_package(event, body),
        // Gitea has separate event names for labels, reviews and pushes, such as `pull_request_sync`.
        event if event.starts_with("pull_request") => parse_pull_request(body),
        other => Err(unknown(other)),
    }
}

fn unknown(event: &str) -> WebhookError {
    WebhookError::Event(event.chars().take(64).collect())
}

/// Verifies the HMAC-SHA-256 signature of the whole body, in constant time.
fn verify_signature(secret: &[u8], name: &'static str, digits: Option<&str>, body: &[u8]) -> Result<(), WebhookError> {
    let tag = digits.and_then(decode_hex).ok_or(WebhookError::MalformedSignature(name))?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hmac::verify(&key, body, &tag).map_err(|_| WebhookError::WrongSignature)
}

/// Returns whether a request is signed with GitLab's signing token, which follows the Standard Webhooks specification.
/// The age of the signature is not checked, because a repeated webhook only causes a poll.
fn has_standard_signature(secret: &[u8], headers: &HeaderMap, body: &[u8]) -> bool {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let key = secret.strip_prefix(b"whsec_").and_then(|key| STANDARD.decode(key).ok());
    let Some(key) = key.filter(|key| !key.is_empty()) else { return false };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let mut signer = hmac::Context::with_key(&key);
    signer.update(format!("{}.{}.", header("webhook-id"), header("webhook-timestamp")).as_bytes());
    signer.update(body);
    // The body is hashed only once, however many signatures the header lists.
    let expected = format!("v1,{}", STANDARD.encode(signer.sign()));
    header("webhook-signature").split(' ').any(|given| verify_token(expected.as_bytes(), Some(given)).is_ok())
}

/// Verifies GitLab's token, which is the secret itself. It compares HMACs of the two values, so the comparison takes
/// constant time.
fn verify_token(secret: &[u8], token: Option<&str>) -> Result<(), WebhookError> {
    let token = token.ok_or(WebhookError::MalformedSignature("X-Gitlab-Token"))?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hmac::verify(&key, token.as_bytes(), hmac::sign(&key, secret).as_ref()).map_err(|_| WebhookError::WrongSignature)
}

#[derive(Deserialize)]
struct PushBody {
    #[serde(rename = "ref")]
    reference: String,
    /// The repository, in events from GitHub and Gitea.
    #[serde(default)]
    repository: RepositoryBody,
    #[serde(default)]
    project: ProjectBody,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RepositoryBody {
    full_name: Option<String>,
    clone_url: Option<String>,
    html_url: Option<String>,
    ssh_url: Option<String>,
    git_url: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ProjectBody {
    id: Option<u64>,
    path_with_namespace: Option<String>,
    git_http_url: Option<String>,
    git_ssh_url: Option<String>,
    web_url: Option<String>,
}

fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, WebhookError> {
    serde_json::from_slice(body).map_err(|error| WebhookError::Body(error.to_string()))
}

fn parse_push(body: &[u8]) -> Result<Event, WebhookError> {
    let PushBody { reference, repository, project } = read(body)?;
    if reference.is_empty() || reference.len() > 1024 {
        return Err(WebhookError::Body("the field ref is empty or longer than 1024 bytes".to_owned()));
    }
    push(repository, project, reference)
}

fn push(repository: RepositoryBody, project: ProjectBody, reference: String) -> Result<Event, WebhookError> {
    let github = [repository.clone_url, repository.html_url, repository.ssh_url, repository.git_url];
    let gitlab = [project.git_http_url, project.git_ssh_url, project.web_url];
    push_to(github.into_iter().chain(gitlab).flatten(), reference)
}

fn push_to(urls: impl IntoIterator<Item = String>, reference: String) -> Result<Event, WebhookError> {
    let urls: Vec<String> = urls.into_iter().filter(|url| !url.is_empty() && url.len() <= 4096).take(4).collect();
    if urls.is_empty() {
        return Err(WebhookError::Body("the repository has no URL".to_owned()));
    }
    Ok(Event::Push(PushHint { urls, reference }))
}

#[derive(Deserialize)]
struct PullRequestBody {
    repository: RepositoryBody,
}

fn parse_pull_request(body: &[u8]) -> Result<Event, WebhookError> {
    pull_request(read::<PullRequestBody>(body)?.repository.full_name, None)
}

#[derive(Deserialize)]
struct MergeRequestBody {
    project: ProjectBody,
}

fn parse_merge_request(body: &[u8]) -> Result<Event, WebhookError> {
    let project = read::<MergeRequestBody>(body)?.project;
    pull_request(project.path_with_namespace, project.id)
}

#[derive(Deserialize)]
struct SystemHookBody {
    object_kind: Option<String>,
    event_name: Option<String>,
    project: Option<ProjectBody>,
}

/// Parses a GitLab system hook. All system hooks have the same event header, and name the event type in the body.
fn parse_system_hook(body: &[u8]) -> Result<Event, WebhookError> {
    let SystemHookBody { object_kind, event_name, project } = read(body)?;
    match object_kind.or(event_name).unwrap_or_default().as_str() {
        "push" | "tag_push" => parse_push(body),
        "repository_update" => push(RepositoryBody::default(), project.unwrap_or_default(), String::new()),
        "merge_request" => parse_merge_request(body),
        other => Err(unknown(other)),
    }
}

fn pull_request(repository: Option<String>, project: Option<u64>) -> Result<Event, WebhookError> {
    let repository = repository.filter(|name| !name.is_empty() && name.len() <= 1024);
    let repository = repository.ok_or_else(|| WebhookError::Body("the repository has no name".to_owned()))?;
    Ok(Event::PullRequest(PullRequestHint { repository, project }))
}

fn decode_hex(text: &str) -> Option<[u8; 32]> {
    let digits = text.trim().as_bytes();
    if digits.len() != 64 {
        return None;
    }
    let value = |digit: u8| char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok());
    let mut out = [0; 32];
    for (byte, pair) in out.iter_mut().zip(digits.as_chunks::<2>().0) {
        let [high, low] = pair;
        *byte = value(*high)? * 16 + value(*low)?;
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use windlass_model::repository_url::RepositoryUrl;

    use super::*;

    const SECRET: &[u8] = b"It's a Secret to Everybody";

    fn deliver(headers: &[(&'static str, &str)], body: &[u8]) -> Result<Event, WebhookError> {
        let entry = |(name, value): &(&'static str, &str)| {
            (http::HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap())
        };
        receive(SECRET, &headers.iter().map(entry).collect(), body)
    }

    fn signature(body: &[u8]) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), body);
        windlass_formats::hex::encode(tag.as_ref())
    }

    fn github(event: &str, body: &[u8]) -> Result<Event, WebhookError> {
        let signature = format!("sha256={}", signature(body));
        deliver(&[("X-Hub-Signature-256", &signature), ("X-GitHub-Event", event)], body)
    }

    /// Uses the example from GitHub's documentation ("Validating webhook deliveries").
    #[test]
    fn the_signature_of_the_documentation_verifies() {
        let body = b"Hello, World!";
        let good = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let check = |signature: &str, body: &[u8]| {
            deliver(&[("X-Hub-Signature-256", signature), ("X-GitHub-Event", "ping")], body)
        };
        assert_eq!(check(good, body), Ok(Event::Ping));
        assert_eq!(check(good, b"Hello, World?"), Err(WebhookError::WrongSignature));
        for malformed in ["", "sha1=75", "sha256=75", &good[7..]] {
            assert_eq!(check(malformed, body), Err(WebhookError::MalformedSignature("X-Hub-Signature-256")));
        }
        assert_eq!(deliver(&[], body), Err(WebhookError::MalformedSignature("X-Hub-Signature-256")));
        assert_eq!(receive(b"", &HeaderMap::new(), body), Err(WebhookError::NoSecret));
    }

    #[test]
    fn a_push_names_repository_and_reference() {
        let body = br#"{"ref":"refs/heads/main","after":"6113728f27ae82c7b1a177c8d03f9e96e0adf246","extra":[1],
            "repository":{"id":1,"clone_url":"https://github.com/Codertocat/Hello-World.git",
            "html_url":"https://github.com/Codertocat/Hello-World","ssh_url":"git@github.com:Codertocat/Hello-World.git"}}"#;
        let of_gitlab =
            br#"{"object_kind":"push","ref":"refs/heads/main","after":"6113728f27ae82c7b1a177c8d03f9e96e0adf246",
            "project":{"id":1,"web_url":"https://github.com/Codertocat/Hello-World",
            "git_ssh_url":"git@github.com:Codertocat/Hello-World.git",
            "git_http_url":"https://github.com/Codertocat/Hello-World.git"},"repository":{"name":"Hello-World"}}"#;
        let gitlab = [("X-Gitlab-Event", "Push Hook"), ("X-Gitlab-Token", "It's a Secret to Everybody")];
        for event in [github("push", body), deliver(&gitlab, of_gitlab)] {
            let Ok(Event::Push(hint)) = event else { panic!("a push, not {event:?}") };
            assert_eq!(hint.reference, "refs/heads/main");
            let names: Vec<String> = hint.urls.iter().map(|url| RepositoryUrl::new(url).identity()).collect();
            assert_eq!(names, vec!["github.com/codertocat/hello-world"; 3]);
        }
    }

    /// Uses the example of the Standard Webhooks libraries. Its event is authentic, but not one that the hub handles.
    #[test]
    fn gitlab_can_sign_with_a_signing_token() {
        let (token, body) = (b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", br#"{"test": 2432232314}"#);
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-gitlab-event", "Note Hook"),
            ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"),
            ("webhook-timestamp", "1614265330"),
            ("webhook-signature", "v1,b2xk v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="),
        ] {
            headers.insert(name, value.parse().unwrap());
        }
        assert_eq!(receive(token, &headers, body), Err(unknown("Note Hook")));
        assert_eq!(receive(token, &headers, b"{}"), Err(WebhookError::WrongSignature));
        assert_eq!(receive(b"older", &headers, body), Err(WebhookError::WrongSignature));
        headers.insert("x-gitlab-token", "older".parse().unwrap());
        assert_eq!(receive(b"older", &headers, body), Err(unknown("Note Hook")));
    }

    #[test]
    fn gogs_has_its_own_signature() {
        let (body, event) =
            (br#"{"ref": "main", "repository": {"clone_url": "https://git/a"}}"#, ("X-Gogs-Event", "push"));
        assert!(matches!(deliver(&[event, ("X-Gogs-Signature", &signature(body))], body), Ok(Event::Push(_))));
        assert_eq!(
            deliver(&[event, ("X-Gogs-Signature", &signature(b"other"))], body),
            Err(WebhookError::WrongSignature)
        );
    }

    #[test]
    fn forms_and_system_hooks_are_read() {
        let pushed = |reference: &str| {
            Ok(Event::Push(PushHint { urls: vec!["https://git/a".to_owned()], reference: reference.to_owned() }))
        };
        let json = r#"{"ref": "refs/tags/1+2", "repository": {"clone_url": "https://git/a"}}"#;
        let form = format!("payload={}", percent::encode(json).replace("%20", "+"));
        assert_eq!(github("push", form.as_bytes()), pushed("refs/tags/1+2"));
        let system = |fields: &str| {
            let body =
                format!(r#"{{{fields}, "project": {{"web_url": "https://git/a", "path_with_namespace": "a"}}}}"#);
            deliver(
                &[("X-Gitlab-Event", "System Hook"), ("X-Gitlab-Token", "It's a Secret to Everybody")],
                body.as_bytes(),
            )
        };
        assert_eq!(system(r#""event_name": "tag_push", "ref": "refs/tags/1""#), pushed("refs/tags/1"));
        assert_eq!(system(r#""event_name": "repository_update""#), pushed(""));
        assert!(matches!(system(r#""object_kind": "merge_request""#), Ok(Event::PullRequest(_))));
        assert_eq!(system(r#""event_name": "user_create""#), Err(unknown("user_create")));
    }

    #[test]
    fn unhandled_and_malformed_events_are_rejected() {
        assert_eq!(github("issues", b"{}"), Err(WebhookError::Event("issues".to_owned())));
        for broken in [&b"{"[..], b"[]", br#"{"ref":"x","repository":{}}"#, br#"{"ref":1,"repository":{}}"#] {
            assert!(matches!(github("push", broken), Err(WebhookError::Body(_))));
            assert!(matches!(github("pull_request", broken), Err(WebhookError::Body(_))));
        }
    }

    #[test]
    fn pull_request_events_of_all_providers_name_their_repository() {
        let hint = |project| Ok(Event::PullRequest(PullRequestHint { repository: "acme/shop".to_owned(), project }));
        let body = br#"{"action":"opened","number":2,"pull_request":{},"repository":{"full_name":"acme/shop","id":1}}"#;
        assert_eq!(github("pull_request", body), hint(None));
        let gitea = [("X-Gitea-Event", "pull_request_label"), ("X-GitHub-Event", "pull_request")];
        let signed = signature(body);
        assert_eq!(deliver(&[gitea[0], gitea[1], ("X-Gitea-Signature", &signed)], body), hint(None));
        assert_eq!(deliver(&gitea, body), Err(WebhookError::MalformedSignature("X-Gitea-Signature")));
        let body = br#"{"object_kind":"merge_request","project":{"id":7,"path_with_namespace":"acme/shop"}}"#;
        let event = ("X-Gitlab-Event", "Merge Request Hook");
        assert_eq!(deliver(&[event, ("X-Gitlab-Token", "It's a Secret to Everybody")], body), hint(Some(7)));
        assert_eq!(deliver(&[event, ("X-Gitlab-Token", "a guess")], body), Err(WebhookError::WrongSignature));
        assert_eq!(deliver(&[event], body), Err(WebhookError::MalformedSignature("X-Gitlab-Token")));
    }
}
