//! Google Chat: text or cards, posted to a space's webhook.

use serde_json::{Map, Value, json};

use super::{
    escape::Format,
    exchange::{Delivery, Failure, Request, Response, Sent, StateChange, Transport, encode_query},
    fields::{Field, Fields as _, Shape, TEXT},
    message::{Message, hash},
    settings::{RecipientMap, SettingsReader},
    shorten::shorten,
};

/// The largest message that Google Chat accepts.
const BODY_BYTES_MAX: usize = 32_000;

pub(super) const SETTINGS: &[Field] = &[("webhooks", Shape::Map(&Shape::Secret))];

pub(super) const PART: &[Field] = &[
    ("cards", Shape::Template(Format::YamlList)),
    ("cardsV2", Shape::Template(Format::YamlList)),
    ("threadKey", TEXT),
];

/// The fields of a card that are strings, even if YAML reads their value as a number or a boolean.
const STRING_FIELDS: [&str; 7] = ["text", "title", "subtitle", "header", "content", "topLabel", "bottomLabel"];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct GoogleChat {
    webhooks: RecipientMap,
}

impl GoogleChat {
    pub(super) fn read(settings: &mut SettingsReader) -> Self {
        let service = Self { webhooks: settings.recipients("webhooks") };
        settings.check_recipients(&service.webhooks, |recipient| service.url(recipient));
        service
    }

    pub(super) fn url(&self, recipient: &str) -> Result<&str, Failure> {
        self.webhooks.url(recipient)
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let url = self.url(delivery.recipient)?;
        let url =
            delivery.message.part.non_empty("threadKey").map_or_else(|| url.to_owned(), |key| in_thread(url, key));
        let response =
            transport.request(Request::json("POST", url, &shorten(body(delivery.message), BODY_BYTES_MAX))).await?;
        if let Some(error) = response.success("Google Chat")?.get("error").filter(|error| !error.is_null()) {
            let status = error.get("code").and_then(Value::as_u64).and_then(|code| u16::try_from(code).ok());
            let response = Response { status: status.unwrap_or(response.status), ..response };
            return Err(response.failure(response.describe("Google Chat")));
        }
        Ok(StateChange::Keep)
    }
}

/// Adds the parameters of a thread to a URL. All parameters are sorted by name, as in Argo CD.
fn in_thread(url: &str, key: &str) -> String {
    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let added = encode_query(&[("messageReplyOption", "REPLY_MESSAGE_FALLBACK_TO_NEW_THREAD"), ("threadKey", key)]);
    let mut parameters: Vec<&str> = query.split('&').chain(added.split('&')).filter(|pair| !pair.is_empty()).collect();
    parameters.sort_by_key(|pair| pair.split('=').next());
    format!("{base}?{}", parameters.join("&"))
}

fn body(message: &Message) -> Value {
    let mut body = Map::new();
    body.extend(message.part.embedded_json("cards").map(|cards| ("cards".to_owned(), quote_strings(cards))));
    if let Some(Value::Array(cards)) = message.part.embedded_json("cardsV2") {
        let with_id = |(index, card): (usize, Value)| json!({"cardId": card_id(index), "card": quote_strings(card)});
        body.insert("cardsV2".to_owned(), cards.into_iter().enumerate().map(with_id).collect());
    }
    let text = if body.is_empty() { message.text.as_str() } else { "" };
    body.insert("text".to_owned(), text.into());
    body.into()
}

/// Returns an ID in the form of a UUID. It has to be unique only within its message.
fn card_id(index: usize) -> String {
    let digits = hash(&index.to_string());
    let group = |start: usize, end: usize| digits.get(start..end).unwrap_or_default();
    format!("{}-{}-4{}-8{}-{}", group(0, 8), group(8, 12), group(12, 15), group(15, 18), group(18, 30))
}

fn quote_strings(value: Value) -> Value {
    let quote = |(key, value): (String, Value)| match value {
        Value::Number(_) | Value::Bool(_) if STRING_FIELDS.contains(&key.as_str()) => (key, value.to_string().into()),
        value => (key, quote_strings(value)),
    };
    match value {
        Value::Array(items) => items.into_iter().map(quote_strings).collect(),
        Value::Object(entries) => Value::Object(entries.into_iter().map(quote).collect()),
        other => other,
    }
}
