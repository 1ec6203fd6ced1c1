//! The notification services: their settings, their parts of a template, and the requests that deliver a message.
//!
//! ```text
//! service.TYPE.NAME ── Service::parse ──┐
//! template.NAME ────── Template::parse ─┴─ compose ──> Message ── deliver ──> Transport ──> Outcome
//! ```
//!
//! [`deliver`] is `async` only because some services need several requests. All I/O, the clock and signing are behind
//! [`Transport`].

mod alertmanager;
mod email;
mod escape;
mod exchange;
mod fields;
mod github;
mod googlechat;
mod grafana;
mod kind;
mod listing;
mod markup;
mod mattermost;
mod message;
mod opsgenie;
mod pagerduty;
mod settings;
mod shorten;
mod slack;
mod teams;
mod telegram;
mod template;
#[cfg(test)]
mod tests;
mod webhook;

pub use self::{
    alertmanager::INCIDENT_LIFE,
    email::{Mail, MailSecurity, MailServer},
    escape::Rendered,
    exchange::{
        DeliveredParts, Delivery, Failure, Outcome, Request, Response, StateChange, Transport, take_extra_writes,
    },
    fields::{Checked, InvalidField},
    github::GithubApp,
    kind::{ServiceKind, UnsupportedService},
    listing::{Listing, OpenIncident, list_incidents},
    message::{Incident, IncidentAction, Message, Severity},
    settings::{HttpOptions, RetryPolicy, Service},
    template::{ComposeError, Renderer, Template, compose, preview},
};
use self::{exchange::Sent, settings::Settings};

/// Makes one attempt to deliver a message. The reason of a failure contains no credentials or URL paths.
pub async fn deliver(delivery: &Delivery<'_>, transport: &mut impl Transport) -> Outcome {
    let sent: Sent = match &delivery.service.settings {
        Settings::Alertmanager(service) => service.send(delivery, transport).await,
        Settings::Email(service) => service.send(delivery, transport).await,
        Settings::Github(service) => match service.send(delivery, transport).await {
            Ok(outcome) => return outcome,
            Err(failure) => Err(failure),
        },
        Settings::GoogleChat(service) => service.send(delivery, transport).await,
        Settings::Grafana(service) => service.send(delivery, transport).await,
        Settings::Mattermost(service) => service.send(delivery, transport).await,
        Settings::Opsgenie(service) => service.send(delivery, transport).await,
        Settings::PagerDuty(service) => service.send(delivery, transport).await,
        Settings::Slack(service) => service.send(delivery, transport).await,
        Settings::Teams(service) => service.send(delivery, transport).await,
        Settings::Telegram(service) => service.send(delivery, transport).await,
        Settings::Webhook(service) => service.send(delivery, transport).await,
    };
    outcome(delivery.service, sent)
}

/// Sends alerts to Alertmanager again, in one request. Each has the state that its first delivery has stored.
pub async fn repeat(service: &Service, alerts: &[(Message, String)], transport: &mut impl Transport) -> Outcome {
    let sent = match &service.settings {
        Settings::Alertmanager(alertmanager) => alertmanager.repeat(alerts, transport).await,
        _ => Ok(StateChange::Keep),
    };
    outcome(service, sent)
}

fn outcome(service: &Service, sent: Sent) -> Outcome {
    match sent.map_err(|failure| failure.redacted(service)) {
        Ok(state) => Outcome::Sent { state },
        Err(Failure::Temporary { reason, retry_after }) => Outcome::Retry { reason, retry_after },
        Err(Failure::Permanent { reason }) => Outcome::Failed { reason },
    }
}
