//! `admin notifications template notify` and `get`.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::{Context as _, Result, bail};
use serde_json::{Map, Value};
use windlass_delivery::{Addresses, Sender};
use windlass_formats::json;
use windlass_model::repository_settings::certificates::TLS_CERTS_CONFIG_MAP;
use windlass_notify::{
    Destination, NoRepository, Notification, Prepared, ProblemKind, Settings, StringMap, Trigger,
    services::{Outcome, StateChange},
};

use super::{EVENT_ADVICE, Inputs, Listing, Trial, inputs::SECRET_ADVICE, report_problems};
use crate::{
    command::now,
    failure::Failure,
    output::{Document, Output, Table, clean},
};

/// The service that prints a message instead of sending it.
const CONSOLE: &str = "console";

/// The maximum length of a template's preview in the table, in characters.
const PREVIEW_CHARS_MAX: usize = 100;

pub(super) async fn notify(
    inputs: &mut Inputs<'_>,
    settings: &Settings,
    trial: &Trial,
    recipients: &[String],
    output: &mut Output,
) -> Result<()> {
    if report_problems(settings, "template", |name| name == trial.name, output) {
        return Err(Failure::quiet(1).into());
    }
    let template = settings.templates().find(|(name, _)| *name == trial.name);
    let source = template.map(|(_, template)| template.to_string()).unwrap_or_default();
    let is_sent_by = |trigger: &Trigger| trigger.conditions().iter().any(|it| it.send.contains(&trial.name));
    let mut triggers = settings.triggers().filter(|(_, trigger)| is_sent_by(trigger)).peekable();
    if triggers.peek().is_some() && triggers.all(|(_, trigger)| trigger.is_for_events()) {
        bail!("{} describes a fleet event, so it cannot be rendered for an Application. {EVENT_ADVICE}", trial.name);
    }
    let application = inputs.application(&trial.application, output).await?;
    let project = inputs.project(&application, &source, output).await;
    let mut sending = None;
    for recipient in recipients {
        let failed = || format!("failed to notify {recipient}");
        let templates = vec![trial.name.clone()];
        let notification =
            Notification::manual(Destination::parse(recipient), templates, &application, project.as_ref(), now());
        let service = &notification.destination.service;
        if !inputs.has_secret() && source.contains(".secrets") {
            let message = format!("template.{} reads .secrets, but {SECRET_ADVICE}", trial.name);
            if service != CONSOLE {
                bail!("{message}");
            }
            output.print_message(format!("warning: {message}"));
        }
        if service == CONSOLE {
            let preview = settings.preview(&notification, now(), Arc::new(NoRepository)).with_context(failed)?;
            output.document(Document::Yaml, &preview)?;
            continue;
        }
        check_service(settings, &notification.destination, inputs.has_secret(), output).with_context(failed)?;
        let prepared = settings.prepare(&notification, now(), Arc::new(NoRepository)).with_context(failed)?;
        for warning in &prepared.message.warnings {
            output.print_message(format!("warning: {}", clean(warning)));
        }
        let sending = match &mut sending {
            Some(sending) => sending,
            None => sending.insert(Sending::new(inputs.config_map(TLS_CERTS_CONFIG_MAP).await?)),
        };
        if let Some(warning) = sending.send(&prepared).await.with_context(failed)? {
            output.print_message(format!("warning: {}", clean(&warning)));
        }
        output.print_message(format!("Sent {} to {recipient}", trial.name));
    }
    Ok(())
}

/// Prints the problems of the destination's service. Fails if the service needs a Secret that is not known, because it
/// would send the reference in place of the value.
fn check_service(settings: &Settings, destination: &Destination, has_secret: bool, output: &mut Output) -> Result<()> {
    // A destination can also be written as `TYPE:NAME`.
    let typed = format!("service.{}.{}", destination.service, destination.recipient);
    for problem in settings.problems().iter().filter(|problem| problem.key.starts_with("service.")) {
        if problem.key.rsplit('.').next() != Some(&destination.service) && problem.key != typed {
            continue;
        }
        if let ProblemKind::MissingSecret { name } = &problem.kind
            && !has_secret
        {
            bail!("{} refers to ${name}, but {SECRET_ADVICE}", problem.key);
        }
        output.print_message(format!("warning: {}", clean(&problem.to_string())));
    }
    Ok(())
}

/// The connections and the state, such as Slack threads, that the recipients of one command share.
struct Sending {
    sender: Sender,
    certificates: StringMap,
    /// The state by service and key.
    states: BTreeMap<(String, String), String>,
}

impl Sending {
    fn new(certificates: StringMap) -> Self {
        Self { sender: Sender::new(Addresses::default()), certificates, states: BTreeMap::new() }
    }

    /// Returns the warning about the delivery, if there is one.
    async fn send(&mut self, prepared: &Prepared) -> Result<Option<String>> {
        let key = prepared.message.state_key(prepared.service.kind(), &prepared.recipient);
        let key = key.map(|key| (prepared.service.name().to_owned(), key));
        let delivery = prepared.delivery(key.as_ref().and_then(|key| self.states.get(key)).map(String::as_str));
        let outcome = Box::pin(self.sender.send_with_retries(&delivery, &self.certificates)).await;
        match (outcome, key) {
            (Outcome::Retry { reason, .. } | Outcome::Failed { reason }, _) => bail!("{}", clean(&reason)),
            (Outcome::Sent { state: StateChange::Set(state) }, Some(key)) => _ = self.states.insert(key, state),
            (Outcome::Sent { state: StateChange::Remove }, Some(key)) => _ = self.states.remove(&key),
            (Outcome::Sent { .. }, _) => {}
            (Outcome::Adjusted { warning, .. }, _) => return Ok(Some(warning)),
        }
        Ok(None)
    }
}

pub(super) fn get(settings: &Settings, listing: &Listing, output: &mut Output) -> Result<()> {
    let mut table = Table::new(&["NAME", "PREVIEW"]);
    let mut items = Map::new();
    for (name, template) in settings.templates().filter(|(name, _)| listing.selects(name)) {
        table.row([name, &preview(template)]);
        items.insert(name.to_owned(), template.clone());
    }
    listing.print(settings, "template", items, &table, output)
}

/// Returns the start of the template's message, or of its JSON if it has no message.
fn preview(template: &Value) -> String {
    let message = json::text(template, &["message"]);
    let text = if message.is_empty() { template.to_string() } else { message.to_owned() };
    let line = text.lines().next().unwrap_or_default();
    let start: String = line.chars().take(PREVIEW_CHARS_MAX).collect();
    if start.len() < line.len() { format!("{start}...") } else { start }
}
