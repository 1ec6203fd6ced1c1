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
mod mattermost;
mod message;
mod opsgenie;
mod pagerduty;
mod settings;
mod slack;
mod teams;
mod telegram;
mod template;
#[cfg(test)]
mod tests;
mod webhook;

pub use self::{
    email::{Mail, MailSecurity, MailServer},
    escape::Rendered,
    exchange::{Delivery, Failure, Outcome, Request, Response, StateChange, Transport},
    fields::{Checked, InvalidField},
    kind::{ServiceKind, UnsupportedService},
    message::{Incident, IncidentAction, Message},
    settings::{HttpOptions, RetryPolicy, Service},
    template::{ComposeError, Renderer, Template, compose, preview},
};
use self::{exchange::Sent, settings::Settings};

/// Makes one attempt to deliver a message. The reason of a failure contains no credentials or URL paths.
pub async fn deliver(delivery: &Delivery<'_>, transport: &mut impl Transport) -> Outcome {
    let sent: Sent = match &delivery.service.settings {
        Settings::Alertmanager(service) => service.send(delivery, transport).await,
        Settings::Email(service) => service.send(delivery, transport).await,
        Settings::Github(service) => service.send(delivery, transport).await,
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
    match sent {
        Ok(state) => Outcome::Sent { state },
        Err(Failure::Temporary { reason, retry_after }) => {
            Outcome::Retry { reason: delivery.service.redact(&reason), retry_after }
        }
        Err(Failure::Permanent { reason }) => Outcome::Failed { reason: delivery.service.redact(&reason) },
    }
}
