//! Telegram: the Bot API's `sendMessage`.

use serde_json::Value;

use super::{
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport, join_url, limit_wait},
    fields::{Field, Fields as _, InvalidField, Shape},
    message::truncate,
    settings::SettingsReader,
};

/// The longest message that Telegram accepts.
const TEXT_CHARS_MAX: usize = 4096;

/// The field of a message's part that contains the `message` of the templates, escaped as Markdown.
pub(super) const MARKDOWN_MESSAGE: &str = "markdownMessage";

pub(super) const SETTINGS: &[Field] = &[("apiURL", Shape::Literal), ("token", Shape::Secret)];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Telegram {
    api_url: String,
    token: String,
}

impl Telegram {
    pub(super) fn read(settings: &SettingsReader) -> Result<Self, InvalidField> {
        let token = settings.required("token")?;
        if token.contains(['/', '\\', '?', '#', ' ']) {
            return Err(InvalidField::new("token", "expected a bot token of the form ID:KEY"));
        }
        Ok(Self { api_url: settings.url("apiURL", Some("https://api.telegram.org"))?, token })
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let url = join_url(&self.api_url, &format!("bot{}/sendMessage", self.token));
        let (message, chat) = (delivery.message, parse_chat(delivery.recipient)?);
        let with_text = |text: &str| [chat.clone(), vec![("text", truncate(text, TEXT_CHARS_MAX))]].concat();
        let plain = with_text(&message.text);
        // Built-in messages are not Markdown.
        let form = match message.part.non_empty(MARKDOWN_MESSAGE).filter(|_| !message.use_defaults) {
            Some(markdown) => [with_text(markdown), vec![("parse_mode", "Markdown".to_owned())]].concat(),
            None => plain.clone(),
        };
        let mut response = transport.request(Request::form(url.clone(), &form)).await?;
        // A single underscore or asterisk in the template is invalid Markdown.
        if response.status == 400 && response.json().text("description").contains("parse entities") {
            response = transport.request(Request::form(url, &plain)).await?;
        }
        if let Some(seconds) = response.json().pointer("/parameters/retry_after").and_then(Value::as_u64) {
            return Err(Failure::Temporary {
                reason: response.describe("Telegram"),
                retry_after: Some(limit_wait(seconds)),
            });
        }
        if response.success("Telegram")?.get("ok") == Some(&Value::Bool(false)) {
            return Err(Failure::permanent(response.describe("Telegram")));
        }
        Ok(StateChange::Keep)
    }
}

/// Returns the form fields that select the chat of a recipient: `-ID`, `-ID|THREAD`, a user's ID or a channel's name.
pub(super) fn parse_chat(recipient: &str) -> Result<Vec<(&'static str, String)>, Failure> {
    let is_number = |text: &str| text.parse::<i64>().is_ok();
    match recipient.split_once('|') {
        Some((chat, thread)) if is_number(chat) && is_number(thread) => {
            Ok(vec![("chat_id", chat.to_owned()), ("message_thread_id", thread.to_owned())])
        }
        None if is_number(recipient) => Ok(vec![("chat_id", recipient.to_owned())]),
        None if !recipient.is_empty() && !recipient.starts_with('-') => {
            Ok(vec![("chat_id", format!("@{}", recipient.trim_start_matches('@')))])
        }
        _ => Err(Failure::permanent(format!(
            "the recipient {recipient:?} is not a Telegram chat; use -ID, -ID|THREAD or the name of a channel"
        ))),
    }
}
