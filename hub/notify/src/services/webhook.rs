//! Webhooks: one HTTP request whose method, path and body come from the template.

use std::time::Duration;

use windlass_formats::{percent, time::Millis};

use super::{
    escape::Format,
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport, basic_authorization, join_url},
    fields::{Field, Fields as _, InvalidField, Shape},
    settings::{BASIC_AUTH, RetryPolicy, SettingsReader},
};

/// The highest `retryMax`. Immediate retries delay the other messages of the service.
const RETRIES_MAX: u32 = 10;

pub(super) const SETTINGS: &[Field] = &[
    ("url", Shape::Secret),
    ("headers", Shape::List(&Shape::Object(&[("name", Shape::Literal), ("value", Shape::Secret)]))),
    ("basicAuth", BASIC_AUTH),
    ("retryMax", Shape::Literal),
    ("retryWaitMin", Shape::Literal),
    ("retryWaitMax", Shape::Literal),
];

pub(super) const PART: &[Field] = &[
    ("method", Shape::Literal),
    ("path", Shape::Template(Format::UrlPath)),
    ("body", Shape::Template(Format::RequestBody)),
];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Webhook {
    url: String,
    headers: Vec<(String, String)>,
    pub(super) retry: Option<RetryPolicy>,
}

impl Webhook {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        let mut headers = Vec::new();
        for (index, header) in settings.values.list("headers").iter().enumerate() {
            let (name, value) = (header.text("name"), header.text("value").trim());
            if !is_token(name) {
                return Err(InvalidField::new(&format!("headers[{index}].name"), "expected an HTTP header name"));
            }
            if value.contains(|character: char| character.is_control() && character != '\t') {
                let problem = "a header cannot contain a line break or another control character";
                return Err(InvalidField::new(&format!("headers[{index}].value"), problem));
            }
            headers.push((name.to_owned(), value.to_owned()));
        }
        let login = settings.values.get("basicAuth").map(basic_authorization);
        headers.extend(login.map(|value| ("authorization".to_owned(), value)));
        Ok(Self { url: settings.url("url", None)?, headers, retry: read_retry_policy(settings)? })
    }

    /// Returns whether the configured `Content-Type` is that of a form.
    pub(super) fn sends_form(&self) -> bool {
        let header = self.headers.iter().rfind(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        let media_type = header.and_then(|(_, value)| value.split(';').next()).unwrap_or_default();
        media_type.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded")
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let part = &delivery.message.part;
        let method = part.non_empty("method").unwrap_or("GET");
        if !is_token(method) {
            return Err(Failure::permanent("the template's method is not an HTTP method; use a name such as POST"));
        }
        let url = match part.non_empty("path") {
            Some(path) if leaves_base(path) => {
                return Err(Failure::permanent(
                    "the template's path has a `..` segment, which could point outside the webhook's configured URL",
                ));
            }
            Some(path) => join_url(&self.url, path),
            None => self.url.clone(),
        };
        let body = if part.is_empty() { &delivery.message.text } else { part.text("body") };
        let mut request = Request::new(method, url, body.to_owned());
        // Built-in templates send JSON.
        if delivery.message.use_defaults && !part.is_empty() {
            request = request.header("content-type", "application/json");
        }
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let response = transport.request(request).await?;
        if response.is_success() {
            return Ok(StateChange::Keep);
        }
        // The body is not reported, because it can repeat secrets that the template printed. As in Argo CD, every
        // status is tried again later: an arbitrary server's statuses do not show which failures are permanent.
        let reason = format!("the webhook returned HTTP {}", response.status);
        Err(Failure::Temporary { reason, retry_after: response.retry_after() })
    }
}

fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// Returns whether a path could send the service's credentials to another endpoint of the server.
fn leaves_base(path: &str) -> bool {
    path.split('?').next().unwrap_or_default().split(['/', '\\']).any(|segment| percent::decode(segment) == "..")
}

/// As in Argo CD, zero selects the default, and a negative `retryMax` turns retries off.
fn read_retry_policy(settings: &mut SettingsReader) -> Result<Option<RetryPolicy>, InvalidField> {
    let retries = settings.number::<i64>("retryMax", "a number of retries")?.filter(|retries| *retries != 0);
    let retries = retries.map(|retries| u32::try_from(retries.max(0)).unwrap_or(u32::MAX));
    if retries.is_some_and(|retries| retries > RETRIES_MAX) {
        settings.warnings.push(format!("retryMax is above the limit, so {RETRIES_MAX} is used"));
    }
    let (wait_min, wait_max) = (read_wait(settings, "retryWaitMin")?, read_wait(settings, "retryWaitMax")?);
    let default = RetryPolicy::DEFAULT;
    Ok((retries.is_some() || wait_min.is_some() || wait_max.is_some()).then(|| RetryPolicy {
        retries: retries.unwrap_or(default.retries).min(RETRIES_MAX),
        wait_min: wait_min.unwrap_or(default.wait_min),
        wait_max: wait_max.unwrap_or(default.wait_max),
    }))
}

fn read_wait(settings: &SettingsReader, name: &str) -> Result<Option<Duration>, InvalidField> {
    let Some(text) = settings.values.non_empty(name) else { return Ok(None) };
    let nanoseconds = text.trim().parse().ok().map(Duration::from_nanos);
    let wait = nanoseconds.or_else(|| Millis::parse_duration(text).map(|wait| Duration::from_millis(wait.0)));
    let wait = wait.ok_or_else(|| InvalidField::new(name, "expected a duration such as 2s, or nanoseconds"))?;
    Ok(Some(wait).filter(|wait| !wait.is_zero()))
}
