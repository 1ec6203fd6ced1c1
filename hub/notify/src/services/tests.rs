//! Tests of the services, with a transport that records requests instead of sending them.

mod acknowledgement;
mod chat;
mod escaping;
mod github;
mod incidents;
mod listing;
mod markup;
mod settings;

use std::{
    collections::VecDeque,
    pin::pin,
    task::{Context, Poll, Waker},
};

use serde_json::{Value, json};
use windlass_formats::{percent, time::Millis, yaml};
use windlass_template::{
    Limits,
    go::{self, Session, Templates},
    notification,
};

use super::*;

/// The current time in all tests: 2026-01-01T00:00:00Z.
const NOW: Millis = Millis::from_secs(1_767_225_600);

/// A transport that returns prepared responses, and then 200 with a body that every service accepts.
#[derive(Default)]
struct Recorder {
    responses: VecDeque<Response>,
    requests: Vec<Request>,
    mails: Vec<(MailServer, Mail)>,
    /// The addresses that the mail server refuses.
    unknown_addresses: Vec<String>,
    /// The URL that never responds.
    silent_url: String,
    unreachable: Vec<String>,
    forgotten_tokens: usize,
    parts: DeliveredParts,
}

impl Transport for Recorder {
    async fn request(&mut self, request: Request) -> Result<Response, Failure> {
        let is_silent = request.url == self.silent_url;
        self.requests.push(request);
        if is_silent {
            return Err(Failure::temporary("no response"));
        }
        let accepted = json!({"ok": true, "channel": "C7", "ts": format!("1.{}", self.requests.len())});
        Ok(self.responses.pop_front().unwrap_or_else(|| response(200, &accepted)))
    }

    async fn send_mail(&mut self, server: &MailServer, mail: &Mail) -> Result<Vec<(String, Failure)>, Failure> {
        self.mails.push((server.clone(), mail.clone()));
        Ok(self.unknown_addresses.iter().map(|address| (address.clone(), Failure::permanent("550"))).collect())
    }

    fn now(&self) -> Millis {
        NOW
    }

    async fn github_token(&mut self, _: &GithubApp) -> Result<String, Failure> {
        Ok("t-1".to_owned())
    }

    fn forget_github_token(&mut self, _: &GithubApp) {
        self.forgotten_tokens += 1;
    }

    fn delivered_parts(&mut self) -> &mut DeliveredParts {
        &mut self.parts
    }

    fn note_unreachable(&mut self, replica: String) {
        self.unreachable.push(replica);
    }

    fn is_unreachable(&self, replica: &str) -> bool {
        self.unreachable.iter().any(|known| known == replica)
    }
}

impl Recorder {
    fn replying(responses: &[(u16, Value)]) -> Self {
        Self { responses: responses.iter().map(|(status, body)| response(*status, body)).collect(), ..Self::default() }
    }

    fn send(&mut self, service: &Service, recipient: &str, message: &Message, state: Option<&str>) -> Outcome {
        let delivery = Delivery { service, recipient, message, state };
        let Poll::Ready(outcome) = pin!(deliver(&delivery, self)).poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("the recorder never waits");
        };
        if matches!(outcome, Outcome::Sent { .. }) {
            self.parts.clear();
        }
        outcome
    }

    /// Returns the method and the URL of each request.
    fn calls(&self) -> Vec<String> {
        self.requests.iter().map(|request| format!("{} {}", request.method, request.url)).collect()
    }

    fn json(&self, index: usize) -> Value {
        serde_json::from_str(&self.requests[index].body).unwrap()
    }

    fn form(&self, index: usize) -> Value {
        let pairs = self.requests[index].body.split('&').map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name, percent::decode(&value.replace('+', " ")))).collect()
    }

    fn header(&self, index: usize, name: &str) -> Option<&str> {
        self.requests[index].headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

fn response(status: u16, body: &Value) -> Response {
    Response { status, body: body.to_string().into_bytes(), ..Response::default() }
}

/// Renders templates with the Application as their data.
struct Variables<'a>(&'a Value);

impl Renderer for Variables<'_> {
    fn render(&mut self, source: &str) -> Result<Rendered, String> {
        let mut templates = Templates::new(notification::functions());
        templates.parse("t", source).map_err(|error| error.to_string())?;
        let (data, session) = (go::Value::from_json(self.0).unwrap(), Session::new(&Limits::default(), None));
        Rendered::of(&templates, "t", &data, &session)
    }
}

fn service(kind: &str, settings: &str) -> Service {
    Service::parse(kind, "ops", &yaml::value(settings).unwrap()).unwrap().value
}

fn try_message(service: &Service, templates: &[Value], app: &Value) -> Result<Message, ComposeError> {
    let templates: Vec<Template> =
        templates.iter().map(|value| Template::parse("down", value).unwrap().value).collect();
    compose(service, &templates.iter().collect::<Vec<_>>(), app, &mut Variables(app))
}

fn message(service: &Service, template: Value, app: &Value) -> Message {
    try_message(service, &[template], app).unwrap()
}

const SENT: Outcome = Outcome::Sent { state: StateChange::Keep };

#[track_caller]
fn stored_state(outcome: Outcome) -> String {
    let Outcome::Sent { state: StateChange::Set(state) } = outcome else { panic!("no state in {outcome:?}") };
    state
}

#[track_caller]
fn assert_fails(outcome: &Outcome, expected: &str) {
    assert!(matches!(outcome, Outcome::Failed { reason } if reason.contains(expected)), "{outcome:?}");
}
