//! Tests of deliveries to a mock HTTP server, Alertmanager and Mailpit, all on loopback.

mod alertmanager;
mod http;
mod mailpit;
mod mock;
mod recorded;
#[path = "../../../tests/harness/skip.rs"]
mod skip;
mod smtp;

use std::{path::Path, process::Command};

use serde_json::{Value, json};
use windlass_notify::services::StateChange;

use self::{mailpit::Mailpit, mock::Mock};
use super::*;

const SENT: Outcome = Outcome::Sent { state: StateChange::Keep };

fn service(kind: &str, settings: &Value) -> Service {
    Service::parse(kind, "ops", settings).unwrap().value
}

fn delivery<'a>(service: &'a Service, recipient: &'a str, message: &'a Message) -> Delivery<'a> {
    Delivery { service, recipient, message, state: None }
}

/// Runs `openssl` in `directory`, and returns its output.
fn openssl(directory: &Path, arguments: &str) -> String {
    let output = Command::new("openssl").args(arguments.split(' ')).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_fails(outcome: &Outcome, expected: &str) {
    assert!(matches!(outcome, Outcome::Failed { reason } if reason.contains(expected)), "{outcome:?}");
}

#[track_caller]
fn assert_retries(outcome: &Outcome, expected: &str) {
    assert!(matches!(outcome, Outcome::Retry { reason, .. } if reason.contains(expected)), "{outcome:?}");
}
