//! Microsoft Teams workflows: an Adaptive Card, posted to a Power Automate URL.

use serde_json::{Value, json};

use super::{
    escape::Format,
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport},
    fields::{Field, Fields as _, JSON_LIST, Shape, TEXT},
    message::Message,
    settings::{RecipientMap, SettingsReader, host_of, is_loopback},
    shorten::shorten,
};

/// The largest request. Teams accepts about 28 KB, and can count two bytes for each character.
const BODY_BYTES_MAX: usize = 13_500;

pub(super) const SETTINGS: &[Field] = &[("recipientUrls", Shape::Map(&Shape::Secret))];

pub(super) const PART: &[Field] = &[
    ("title", Shape::Template(Format::Markup)),
    ("text", Shape::Template(Format::Markup)),
    ("themeColor", TEXT),
    ("facts", JSON_LIST),
    ("sections", JSON_LIST),
    ("potentialAction", JSON_LIST),
    ("adaptiveCard", Shape::Template(Format::JsonObject)),
    ("summary", Shape::Unused("an Adaptive Card has no summary")),
    ("template", Shape::Unused("use adaptiveCard to write the whole card")),
];

/// The strings by which Argo CD recognizes a workflow's URL. A connector's URL would accept the card and drop it.
const WORKFLOW_URLS: [&str; 5] = [
    "api.powerautomate.com",
    "api.powerplatform.com",
    "flow.microsoft.com",
    "webhook.office.com/workflows",
    "/powerautomate/",
];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Teams {
    urls: RecipientMap,
}

impl Teams {
    pub(super) fn read(settings: &mut SettingsReader) -> Self {
        let service = Self { urls: settings.recipients("recipientUrls") };
        settings.check_recipients(&service.urls, |recipient| service.url(recipient));
        service
    }

    pub(super) fn url(&self, recipient: &str) -> Result<&str, Failure> {
        let url = self.urls.url(recipient)?;
        let lower = url.to_ascii_lowercase();
        if !lower.starts_with("https://") && !is_loopback(host_of(url)) {
            return Err(self.urls.invalid(recipient, "expected a URL that starts with https://"));
        }
        if !WORKFLOW_URLS.iter().any(|known| lower.contains(known)) {
            return Err(self.urls.invalid(recipient, "expected the URL of a Power Automate workflow"));
        }
        Ok(url)
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let url = self.url(delivery.recipient)?.to_owned();
        let card = delivery.message.part.embedded_json("adaptiveCard").unwrap_or_else(|| build_card(delivery.message));
        let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": card});
        let body = shorten(json!({"type": "message", "attachments": [attachment]}), BODY_BYTES_MAX);
        transport.request(Request::json("POST", url, &body)).await?.success("Teams")?;
        Ok(StateChange::Keep)
    }
}

/// Converts the fields of a connector's message card to an Adaptive Card.
fn build_card(message: &Message) -> Value {
    let part = &message.part;
    let list = |name: &str| match part.embedded_json(name) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    };
    let mut body = Vec::new();
    if let Some(title) = part.non_empty("title") {
        let mut block = json!({"type": "TextBlock", "text": title, "size": "Large", "weight": "Bolder", "wrap": true});
        if let Some(color) = part.non_empty("themeColor") {
            windlass_formats::json::set(&mut block, &["color"], color.into());
        }
        body.push(block);
    }
    let text = part.non_empty("text").unwrap_or(&message.text);
    if !text.is_empty() {
        body.push(json!({"type": "TextBlock", "text": text, "wrap": true}));
    }
    body.extend(fact_set(&list("facts")));
    body.extend(list("sections").iter().filter_map(|section| fact_set(section.list("facts"))));
    let mut card = json!({"type": "AdaptiveCard", "version": "1.4", "body": body});
    let actions: Vec<Value> = list("potentialAction").iter().filter_map(open_url_action).collect();
    if !actions.is_empty() {
        windlass_formats::json::set(&mut card, &["actions"], actions.into());
    }
    card
}

fn fact_set(facts: &[Value]) -> Option<Value> {
    let convert = |fact: &Value| {
        let value = fact.get("value").map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        Some(json!({"title": fact.get("name")?.as_str()?, "value": value.unwrap_or_default()}))
    };
    let facts: Vec<Value> = facts.iter().filter_map(convert).collect();
    (!facts.is_empty()).then(|| json!({"type": "FactSet", "facts": facts}))
}

fn open_url_action(action: &Value) -> Option<Value> {
    let url = action.list("targets").first()?.non_empty("uri").filter(|_| action.text("@type") == "OpenUri")?;
    Some(json!({"type": "Action.OpenUrl", "title": action.text("name"), "url": url}))
}
