//! Renders a queued notification with the current settings.

use std::{rc::Rc, sync::Arc};

use serde_json::{Value, json};
use sha1::{Digest as _, Sha1};
use windlass_formats::time::Millis;
use windlass_template::{
    Limits,
    go::{self, Session, TimeAndSeed},
    notification::{bytes_map, string_map, strings_namespace, time_namespace, unstructured},
};

use crate::{
    INSTALLATION, StringMap,
    notification::{INCIDENTS_UNWATCHED, Notification},
    problem::ProblemKind,
    repository::Repository,
    services::{self, Delivery, IncidentAction, Message, Rendered, Renderer, Service, ServiceKind, Template},
    settings::{Settings, TemplateSetting},
    subscriptions::Destination,
    variables::{self, Lookups, TEMPLATE_NAME},
};

/// The limits that all fields of one message share.
const LIMITS: Limits = Limits { output_bytes: 1 << 20, depth: 64, steps: 1_000_000 };
/// The maximum length of the reason in [`PrepareError::Template`], which is stored and shown to users.
const REASON_BYTES_MAX: usize = 1024;

/// The key of `context` with the start of the built-in label of a commit status.
const STATUS_PREFIX: &str = "statusPrefix";
/// The variable that makes the built-in templates add the namespace to the label of a commit status.
pub const NAME_TAKEN: &str = "isNameTaken";

/// A rendered message and the service that sends it. It can contain secrets, so it must not be stored or logged.
#[derive(Clone)]
pub struct Prepared {
    pub service: Arc<Service>,
    pub recipient: String,
    pub message: Message,
}

impl Prepared {
    /// Returns the delivery. `state` is the value that is stored for [`Message::state_key`].
    #[must_use]
    pub fn delivery<'a>(&'a self, state: Option<&'a str>) -> Delivery<'a> {
        Delivery { service: &self.service, recipient: &self.recipient, message: &self.message, state }
    }
}

impl std::fmt::Debug for Prepared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prepared").field("service", &self.service.name()).finish_non_exhaustive()
    }
}

/// The reason why a notification cannot be rendered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrepareError {
    /// A repository lookup is in progress, so a later attempt can succeed.
    #[error("a template is waiting for data from the Application's repository")]
    Pending,
    /// The service or a template is undefined or disabled, or the recipient is invalid.
    #[error("{0}")]
    Settings(ProblemKind),
    #[error("failed to render {reason}. Correct the template in argocd-notifications-cm")]
    Template { reason: String },
}

impl Settings {
    /// Renders a notification for its service. These settings must be those of [`Notification::tenant`].
    ///
    /// # Errors
    /// The settings lack the service or a template, or a template fails.
    pub fn prepare(
        &self,
        notification: &Notification,
        now: Millis,
        repository: Arc<dyn Repository>,
    ) -> Result<Prepared, PrepareError> {
        let written = &notification.destination;
        let destination = self.resolve_type_form(written).map_or_else(|| written.clone(), |(resolved, _)| resolved);
        let service = self.find_service(&destination).map_err(PrepareError::Settings)?;
        let prepared = |message: Message| {
            let (labels, severity) = (notification.labels(self.installation()), notification.severity());
            let (incident, tenant) = (notification.incident.clone(), notification.tenant.clone());
            let message = Message { incident, tenant, labels, severity, ..message };
            Prepared { service: Arc::clone(service), recipient: destination.recipient.clone(), message }
        };
        if notification.trigger == INCIDENTS_UNWATCHED && notification.templates.is_empty() {
            return Ok(prepared(unwatched_incidents(self.installation())));
        }
        if let Some(incident) = notification.incident.as_ref().filter(|_| notification.templates.is_empty()) {
            let state = if incident.action == IncidentAction::Open { "is open" } else { "has ended" };
            return Ok(prepared(Message::plain(format!("The incident {} {state}.", incident.key))));
        }
        let found = self.find_templates(&notification.templates).map_err(PrepareError::Settings)?;
        let is_built_in = !found.is_empty() && found.iter().all(|template| template.is_built_in);
        let mut renderer = GoRenderer::new(self, notification, &destination, now, Arc::clone(&repository))?;
        let application = notification.variables.get("app").unwrap_or(&Value::Null);
        let mut message = services::compose(service, &templates(&found), application, &mut renderer)
            .map_err(|error| renderer.explain(&error))?;
        if is_built_in && service.kind() == ServiceKind::Webhook {
            // The part for a webhook is keyed by the service's name, so the catalogue cannot contain one.
            let part = json!({"webhook": {service.name(): {"method": "POST", "body": "{{toJson .payload}}"}}});
            let template = Template::parse("payload", &part).map_err(|error| renderer.explain(&error))?.value;
            renderer.set("payload", &webhook_payload(notification, &message.text, self.installation()))?;
            let mut all = templates(&found);
            all.push(&template);
            message = services::compose(service, &all, application, &mut renderer)
                .map_err(|error| renderer.explain(&error))?;
        }
        message.use_defaults = found.iter().any(|template| template.is_built_in);
        message.shares_status = service.kind() == ServiceKind::Github && !self.owns_status_label(&message);
        if service.kind() == ServiceKind::Github && message.part.contains_key("status") {
            let mut renderer = GoRenderer::new(self, notification, &destination, now, repository)?;
            renderer.hide_names(&destination)?;
            let neutral = services::compose(service, &templates(&found), application, &mut renderer);
            let uid = windlass_formats::json::text(application, &["metadata", "uid"]);
            message.set_status_series(&format!("{} {uid}", notification.subject), neutral.ok().as_ref());
        }
        Ok(prepared(message))
    }

    /// Returns whether the label of a commit status starts with a `statusPrefix` that is the name of this installation.
    fn owns_status_label(&self, message: &Message) -> bool {
        let label = message.part.get("status").and_then(|status| status.get("label")?.as_str()).unwrap_or_default();
        let prefix = self.context.get(STATUS_PREFIX).filter(|prefix| prefix.as_str() == self.installation());
        prefix.is_some_and(|prefix| label.starts_with(&format!("{prefix}/")))
    }

    /// Renders all parts of a notification's templates, as the configured services would receive them.
    ///
    /// # Errors
    /// The settings lack a template, or a template fails.
    pub fn preview(
        &self,
        notification: &Notification,
        now: Millis,
        repository: Arc<dyn Repository>,
    ) -> Result<Value, PrepareError> {
        let found = self.find_templates(&notification.templates).map_err(PrepareError::Settings)?;
        let mut renderer = GoRenderer::new(self, notification, &notification.destination, now, repository)?;
        let application = notification.variables.get("app").unwrap_or(&Value::Null);
        let configured: Vec<&Service> =
            self.service_names().filter_map(|name| self.service(name)).map(Arc::as_ref).collect();
        let is_built_in = found.iter().any(|template| template.is_built_in);
        services::preview(&configured, &templates(&found), is_built_in, application, &mut renderer)
            .map_err(|error| renderer.explain(&error))
    }
}

fn templates<'a>(found: &[&'a TemplateSetting]) -> Vec<&'a Template> {
    found.iter().map(|setting| &setting.template).collect()
}

/// Returns the alert about the incidents of a lost history.
fn unwatched_incidents(installation: &str) -> Message {
    let text = format!(
        "Windlass {installation} was restored or reverted, and cannot list its open incidents.\nIncidents that are \
         newer than the restored state can outlast their problems. Run `windlass notifications list --status failed`, \
         and correct the cause of incidents-lost. The hubs then resolve those incidents and this alert. Otherwise, close \
         them manually."
    );
    Message::plain(text)
}

/// Returns the body that a webhook receives from the built-in templates.
fn webhook_payload(notification: &Notification, text: &str, installation: &str) -> Value {
    let mut payload = json!({
        "trigger": notification.trigger,
        "subject": notification.subject,
        "time": notification.created.rfc3339(),
        "text": text,
    });
    if !installation.is_empty() {
        windlass_formats::json::set(&mut payload, &["installation"], installation.into());
    }
    if let (Some(payload), Some(event)) = (payload.as_object_mut(), notification.variables.get("event")) {
        payload.insert("event".to_owned(), event.clone());
    }
    payload
}

/// Executes Go templates with the variables of one notification.
struct GoRenderer<'a> {
    settings: &'a Settings,
    data: go::Map,
    session: Session,
    lookups: Rc<Lookups>,
}

impl<'a> GoRenderer<'a> {
    fn new(
        settings: &'a Settings,
        notification: &Notification,
        destination: &Destination,
        now: Millis,
        repository: Arc<dyn Repository>,
    ) -> Result<Self, PrepareError> {
        let lookups = Lookups::new(repository, notification.variables.get("app").cloned().unwrap_or_default());
        let secrets = settings
            .visible_secrets()
            .map(|secrets| bytes_map(secrets.iter().map(|(name, value)| (name.as_str(), value.as_slice()))));
        let variables = [
            ("context", context(settings.context.clone(), destination)),
            ("serviceType", destination.service.as_str().into()),
            ("recipient", destination.recipient.as_str().into()),
            ("time", time_namespace()),
            ("strings", strings_namespace()),
            ("repo", lookups.namespace()),
        ];
        let variables = variables.into_iter().chain(secrets.map(|secrets| ("secrets", secrets)));
        let data = go::Map::new(variables.map(|(name, value)| (name.into(), value)).collect(), go::Element::Any);
        let clock = TimeAndSeed { now_millis: i64::try_from(now.0).unwrap_or_default(), seed: seed(notification) };
        let renderer = Self { settings, data, session: Session::new(&LIMITS, Some(clock)), lookups };
        for (name, value) in notification.variables.as_object().into_iter().flatten() {
            renderer.set(name, value)?;
        }
        Ok(renderer)
    }

    /// Gives fixed values to the variables that can change the label of a commit status during a failure.
    fn hide_names(&self, destination: &Destination) -> Result<(), PrepareError> {
        let mut values = self.settings.context.clone();
        values.extend([INSTALLATION, STATUS_PREFIX].map(|name| (name.to_owned(), name.to_owned())));
        self.data.insert("context".into(), context(values, destination));
        self.set(NAME_TAKEN, &json!(true))
    }

    fn set(&self, name: &str, value: &Value) -> Result<(), PrepareError> {
        self.data.insert(name.into(), unstructured(value).map_err(|error| self.explain(&error))?);
        Ok(())
    }

    fn explain(&self, error: &impl std::fmt::Display) -> PrepareError {
        if self.lookups.take_pending() {
            return PrepareError::Pending;
        }
        let mut reason = self.settings.secrets.redact(&error.to_string());
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        PrepareError::Template { reason }
    }
}

impl Renderer for GoRenderer<'_> {
    fn render(&mut self, source: &str) -> Result<Rendered, String> {
        let data = go::Value::Map(self.data.clone());
        let templates = variables::parse_template(source).map_err(|error| error.to_string())?;
        Rendered::of(&templates, TEMPLATE_NAME, &data, &self.session)
    }
}

/// Returns the template variable `context`.
fn context(mut values: StringMap, destination: &Destination) -> go::Value {
    values.insert("notificationType".to_owned(), destination.service.clone());
    string_map(values.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

/// Returns the seed of the random functions. It depends only on the notification, so a `uuidv4` is the same in every
/// attempt, and a receiver can use it to detect duplicates.
fn seed(notification: &Notification) -> [u8; 32] {
    let digest = Sha1::digest(serde_json::to_vec(notification).unwrap_or_default());
    let mut seed = [0; 32];
    seed.iter_mut().zip(digest).for_each(|(byte, value)| *byte = value);
    seed
}
