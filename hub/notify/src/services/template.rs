//! Notification templates, and Argo CD's rules for merging several of them into one message.

use serde_json::{Map, Value};

use super::{
    alertmanager, email,
    escape::{Format, Rendered},
    fields::{self, Checked, Field, Fields as _, InvalidField, Shape, TEXT, join_path},
    github, googlechat,
    kind::ServiceKind,
    markup::Markup,
    mattermost,
    message::Message,
    opsgenie, pagerduty,
    settings::Service,
    slack, teams, telegram, webhook,
};

const REFUSED_PART: Shape = Shape::Unused("Windlass does not support this type of service");

const TEMPLATE: &[Field] = &[
    ("message", TEXT),
    ("alertmanager", Shape::Object(alertmanager::PART)),
    ("email", Shape::Object(email::PART)),
    ("github", Shape::Object(github::PART)),
    ("googlechat", Shape::Object(googlechat::PART)),
    ("mattermost", Shape::Object(mattermost::PART)),
    ("opsgenie", Shape::Object(opsgenie::PART)),
    ("pagerdutyv2", Shape::Object(pagerduty::PART)),
    ("slack", Shape::Object(slack::PART)),
    ("teams-workflows", Shape::Object(teams::PART)),
    ("webhook", Shape::Map(&Shape::Object(webhook::PART))),
    ("teams", Shape::Unused("Windlass supports only teams-workflows; use the template's teams-workflows section")),
    ("pagerduty", Shape::Unused("Windlass supports only pagerdutyv2; use the template's pagerdutyv2 section")),
    ("awssqs", REFUSED_PART),
    ("gcppubsub", REFUSED_PART),
    ("newrelic", REFUSED_PART),
    ("rocketchat", REFUSED_PART),
];

/// The value of a key `template.NAME`: a message, and a part for each type of service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    name: String,
    fields: Map<String, Value>,
}

/// Executes Go templates with the variables of one notification.
pub trait Renderer {
    /// Executes the template `source`, without escaping anything.
    ///
    /// # Errors
    /// Returns the template engine's message.
    fn render(&mut self, source: &str) -> Result<Rendered, String>;
}

/// The error for a template that cannot be rendered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template.{template}: {path}: {reason}")]
pub struct ComposeError {
    pub template: String,
    /// The path of the field in the template.
    pub path: String,
    pub reason: String,
}

impl Template {
    /// Parses the structure of the template `name`. The Go templates in it are not parsed; see [`Self::sources`].
    ///
    /// # Errors
    /// Fails if a field has the wrong type or an invalid value.
    pub fn parse(name: &str, value: &Value) -> Result<Checked<Self>, InvalidField> {
        let mut warnings = Vec::new();
        let fields = fields::normalize_object(value, TEMPLATE, "", &mut warnings)?;
        warnings.extend(fields.get("slack").and_then(slack::check_part));
        Ok(Checked { value: Self { name: name.to_owned(), fields }, warnings })
    }

    /// Returns the path and the text of each Go template.
    #[must_use]
    pub fn sources(&self) -> Vec<(String, &str)> {
        let strings = fields::strings(&self.fields, TEMPLATE, "").into_iter();
        strings.filter_map(|(path, shape, text)| matches!(shape, Shape::Template(_)).then_some((path, text))).collect()
    }

    /// Returns the part for a service, with its path and its table of fields.
    fn part(&self, kind: ServiceKind, service: &str) -> Option<(&Map<String, Value>, String, &'static [Field])> {
        let part = self.fields.get(kind.as_str())?;
        match TEMPLATE.iter().find(|(name, _)| *name == kind.as_str())?.1 {
            Shape::Object(table) => Some((part.as_object()?, kind.as_str().to_owned(), table)),
            _ => Some((part.get(service)?.as_object()?, join_path(kind.as_str(), service), webhook::PART)),
        }
    }
}

/// Renders `templates` in order, and merges them into one message for `service`. `app` is the Application, or null if
/// the notification is not about one.
///
/// A field that is not valid JSON or YAML even after escaping is left out, so that the plain message is still sent.
///
/// # Errors
/// Fails if a Go template fails, or if a field is invalid and no plain message can replace it.
pub fn compose(
    service: &Service,
    templates: &[&Template],
    app: &Value,
    renderer: &mut dyn Renderer,
) -> Result<Message, ComposeError> {
    let kind = service.kind();
    let mut composer = Composer { renderer, markup: service.markup(), invalid: Vec::new() };
    let mut part = composer.merge_parts(templates, kind, service.name(), app)?;
    let (text, marked_up) = escape_message(composer.last_message(templates)?, service);
    part.extend(marked_up.map(|(key, text)| (key.to_owned(), Value::from(text))));
    let mut message = Message { text, part, ..Message::default() };
    if let Some(error) = composer.invalid.first()
        && (message.text.is_empty() || !kind.accepts_digest())
    {
        return Err(error.clone());
    }
    message.warnings = composer.invalid.iter().map(|error| format!("{error}; the field was left out")).collect();
    Ok(message)
}

/// Returns the `message` for `service`. HTML mail and Telegram send built-in messages as plain text, so they also get
/// the form with markup, and its key in the message's part.
fn escape_message(rendered: Rendered, service: &Service) -> (String, Option<(&'static str, String)>) {
    match service.markup() {
        markup @ Markup::Html => (rendered.text.clone(), Some((email::HTML_MESSAGE, rendered.to_markup(markup)))),
        markup @ Markup::Telegram => {
            (rendered.to_markup(Markup::TelegramPlain), Some((telegram::MARKDOWN_MESSAGE, rendered.to_markup(markup))))
        }
        // A webhook without a part sends the message as its body.
        markup if service.kind() == ServiceKind::Webhook => {
            (rendered.escape(Format::RequestBody, markup, "message").unwrap_or_default(), None)
        }
        markup => (rendered.to_markup(markup), None),
    }
}

/// Renders and merges the message and the parts for all types of service, in the structure of a template. Values are
/// escaped as they are for the configured `services`.
///
/// If those services get different messages, `messages` lists them by name in place of `message`. A service whose part
/// differs from that of the first service of its type has the key `TYPE.NAME`.
///
/// # Errors
/// Fails if a Go template fails, or if a field is not valid JSON or YAML.
pub fn preview(
    services: &[&Service],
    templates: &[&Template],
    is_built_in: bool,
    app: &Value,
    renderer: &mut dyn Renderer,
) -> Result<Value, ComposeError> {
    let mut composer = Composer { renderer, markup: Markup::Plain, invalid: Vec::new() };
    let rendered = composer.last_message(templates)?;
    let mut merged = Map::from_iter([preview_message(services, rendered, is_built_in)]);
    for kind in ServiceKind::ALL {
        let configured = || services.iter().filter(|service| service.kind() == kind);
        let mut merge = |service: Option<&&Service>, name: &str| {
            composer.markup = service.map_or_else(|| Markup::of_kind(kind), |service| service.markup());
            composer.merge_parts(templates, kind, name, app).map(Value::Object)
        };
        if kind == ServiceKind::Webhook {
            let parts = templates.iter().filter_map(|template| template.fields.get(kind.as_str())?.as_object());
            let mut by_name = Map::new();
            for name in parts.flat_map(Map::keys) {
                by_name.insert(name.clone(), merge(configured().find(|service| service.name() == name), name)?);
            }
            merged.insert(kind.as_str().to_owned(), by_name.into());
            continue;
        }
        let first = configured().next();
        merged.insert(kind.as_str().to_owned(), merge(first, "")?);
        for service in configured().filter(|service| first.is_some_and(|first| first.markup() != service.markup())) {
            merged.insert(join_path(kind.as_str(), service.name()), merge(Some(service), "")?);
        }
    }
    merged.retain(|_, value| !is_empty(value));
    composer.invalid.into_iter().next().map_or(Ok(Value::Object(merged)), Err)
}

/// Returns the key and the value of the message in a preview.
fn preview_message(services: &[&Service], rendered: Rendered, is_built_in: bool) -> (String, Value) {
    let mut by_name = Map::new();
    for service in services {
        let (plain, marked_up) = escape_message(rendered.clone(), service);
        let text = marked_up.filter(|_| !is_built_in).map_or(plain, |(_, text)| text);
        by_name.insert(service.name().to_owned(), text.into());
    }
    let first = by_name.values().next().cloned().unwrap_or_else(|| rendered.text.into());
    if by_name.values().all(|text| *text == first) {
        ("message".to_owned(), first)
    } else {
        ("messages".to_owned(), by_name.into())
    }
}

fn is_empty(value: &Value) -> bool {
    value.as_str().is_some_and(str::is_empty) || value.as_object().is_some_and(Map::is_empty)
}

struct Composer<'a> {
    renderer: &'a mut dyn Renderer,
    /// The markup of the service whose parts are being merged.
    markup: Markup,
    /// The fields that did not render to valid JSON or YAML.
    invalid: Vec<ComposeError>,
}

impl Composer<'_> {
    /// Returns the output of the last `message` whose output is not empty.
    fn last_message(&mut self, templates: &[&Template]) -> Result<Rendered, ComposeError> {
        let mut last = Rendered::default();
        for template in templates {
            let rendered = self.execute(template, "message", template.fields.text("message"))?;
            if !rendered.text.is_empty() {
                last = rendered;
            }
        }
        Ok(last)
    }

    fn merge_parts(
        &mut self,
        templates: &[&Template],
        kind: ServiceKind,
        service: &str,
        app: &Value,
    ) -> Result<Map<String, Value>, ComposeError> {
        let mut merged = Map::new();
        for template in templates {
            let Some((part, path, table)) = template.part(kind, service) else { continue };
            let mut part = self.render_object(template, part, table, &path)?;
            match kind {
                ServiceKind::Alertmanager => alertmanager::add_defaults(&mut part, &template.name, app),
                ServiceKind::Github => github::add_defaults(&mut part, app),
                _ => {}
            }
            if matches!(kind, ServiceKind::Email | ServiceKind::Teams | ServiceKind::GoogleChat) {
                part.retain(|_, value| !is_empty(value));
            } else {
                // A later part replaces all strings and flags, but only the lists and maps that it has itself. Its
                // missing strings are stored as empty, which distinguishes an empty part from no part.
                merged.retain(|_, value: &mut Value| value.is_array() || value.is_object());
                let strings = table.iter().filter(|(_, shape)| matches!(shape, Shape::Template(_)));
                merged.extend(strings.map(|(name, _)| ((*name).to_owned(), Value::from(""))));
            }
            merged.extend(part);
        }
        Ok(merged)
    }

    fn render_object(
        &mut self,
        template: &Template,
        object: &Map<String, Value>,
        table: &[Field],
        path: &str,
    ) -> Result<Map<String, Value>, ComposeError> {
        let mut rendered = Map::new();
        for (name, shape) in table {
            if let Some(value) = object.get(*name) {
                rendered.insert((*name).to_owned(), self.render(template, value, *shape, &join_path(path, name))?);
            }
        }
        Ok(rendered)
    }

    fn render(&mut self, template: &Template, value: &Value, shape: Shape, path: &str) -> Result<Value, ComposeError> {
        match (value, shape) {
            (Value::String(source), Shape::Template(format)) => {
                let field = path.rsplit('.').next().unwrap_or_default();
                let text = self.execute(template, path, source)?.escape(format, self.markup, field);
                if text.is_none() {
                    self.invalid.push(error(template, path, format!("the output is not {}", describe(format))));
                }
                Ok(text.unwrap_or_default().into())
            }
            (Value::Array(items), Shape::List(item)) => {
                let items = items.iter().enumerate();
                items.map(|(index, value)| self.render(template, value, *item, &format!("{path}[{index}]"))).collect()
            }
            (Value::Object(entries), Shape::Map(item)) => {
                let mut rendered = Map::new();
                for (key, value) in entries {
                    rendered.insert(key.clone(), self.render(template, value, *item, &join_path(path, key))?);
                }
                Ok(rendered.into())
            }
            (Value::Object(object), Shape::Object(table)) => {
                Ok(self.render_object(template, object, table, path)?.into())
            }
            _ => Ok(value.clone()),
        }
    }

    fn execute(&mut self, template: &Template, path: &str, source: &str) -> Result<Rendered, ComposeError> {
        if source.is_empty() {
            return Ok(Rendered::default());
        }
        let rendered = self.renderer.render(source).map_err(|reason| error(template, path, reason))?;
        Ok(rendered.without_passwords())
    }
}

fn error(template: &Template, path: &str, reason: String) -> ComposeError {
    ComposeError { template: template.name.clone(), path: path.to_owned(), reason }
}

fn describe(format: Format) -> &'static str {
    match format {
        Format::JsonList => "a JSON list of objects",
        Format::JsonObject => "a JSON object",
        Format::YamlList => "a YAML list of objects",
        Format::Text | Format::Markup | Format::RequestBody | Format::UrlPath => "text",
    }
}
