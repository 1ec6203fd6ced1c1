//! Slack: `chat.postMessage` and `chat.update`, with threads.

use serde_json::{Map, Value};

use super::{
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport, join_url},
    fields::{Field, Fields as _, InvalidField, JSON_LIST, Shape, TEXT},
    message::{Message, truncate},
    settings::{SettingsReader, require_channel},
};

/// The longest text that Slack accepts in a new message.
const TEXT_CHARS_MAX: usize = 40_000;
/// The longest text that Slack accepts in an update.
const UPDATE_CHARS_MAX: usize = 4_000;
/// The maximum number of blocks in a message.
const BLOCKS_MAX: usize = 50;
/// The maximum number of fields in a section, and of elements in a context.
const BLOCK_ITEMS_MAX: usize = 10;
/// The longest texts of a header, of a section's field, and of other parts of a block.
const HEADER_CHARS_MAX: usize = 150;
const FIELD_CHARS_MAX: usize = 2_000;
const BLOCK_CHARS_MAX: usize = 3_000;
/// The name of the reply among the delivered parts.
const REPLY: &str = "reply";

pub(super) const SETTINGS: &[Field] = &[
    ("token", Shape::Secret),
    ("username", Shape::Literal),
    ("icon", Shape::Literal),
    ("apiURL", Shape::Literal),
    ("disableUnfurl", Shape::Flag),
    ("channels", Shape::Unused("specify the channels as recipients in each subscription")),
    ("signingSecret", Shape::Unused("Windlass receives no requests from Slack")),
];

pub(super) const PART: &[Field] = &[
    ("attachments", JSON_LIST),
    ("blocks", JSON_LIST),
    ("username", TEXT),
    ("icon", TEXT),
    ("groupingKey", TEXT),
    ("notifyBroadcast", Shape::Flag),
    ("deliveryPolicy", Shape::Literal),
];

/// The fields of an attachment that Argo CD passes on.
const ATTACHMENT_FIELDS: [&str; 29] = [
    "actions",
    "author_icon",
    "author_id",
    "author_link",
    "author_name",
    "author_subname",
    "blocks",
    "callback_id",
    "color",
    "fallback",
    "fields",
    "footer",
    "footer_icon",
    "from_url",
    "id",
    "image_bytes",
    "image_height",
    "image_url",
    "image_width",
    "mrkdwn_in",
    "original_url",
    "pretext",
    "service_icon",
    "service_name",
    "text",
    "thumb_url",
    "title",
    "title_link",
    "ts",
];

/// Slack's error codes for problems on its own side.
const TEMPORARY_ERRORS: [&str; 6] =
    ["ratelimited", "rate_limited", "internal_error", "fatal_error", "service_unavailable", "request_timeout"];
/// Slack's error codes for a message that was deleted or can no longer be edited.
const LOST_MESSAGE_ERRORS: [&str; 3] = ["message_not_found", "cant_update_message", "edit_window_closed"];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Slack {
    api_url: String,
    token: String,
    username: String,
    icon: String,
    disable_unfurl: bool,
}

/// How a message is delivered if its thread exists already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeliveryPolicy {
    Post,
    PostAndUpdate,
    Update,
}

impl DeliveryPolicy {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "Post" => Some(Self::Post),
            "PostAndUpdate" => Some(Self::PostAndUpdate),
            "Update" => Some(Self::Update),
            _ => None,
        }
    }
}

/// Returns a warning if a template's delivery policy is unknown.
pub(super) fn check_part(part: &Value) -> Option<String> {
    let is_unknown = DeliveryPolicy::parse(part.text("deliveryPolicy")).is_none();
    is_unknown.then(|| "slack.deliveryPolicy is not Post, PostAndUpdate or Update, so Post is used".to_owned())
}

type Form = Vec<(&'static str, String)>;

impl Slack {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        let icon = settings.values.text("icon").to_owned();
        if !icon.is_empty() && icon_field(&icon).is_none() {
            settings.warnings.push("icon has no effect: it is neither an emoji such as :ship: nor a URL".to_owned());
        }
        Ok(Self {
            api_url: settings.url("apiURL", Some("https://slack.com/api/"))?,
            token: settings.token("token"),
            username: settings.values.text("username").to_owned(),
            icon,
            disable_unfurl: settings.values.flag("disableUnfurl"),
        })
    }

    /// Posts or updates the message. The state of a thread is the channel's ID and the first message's timestamp.
    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let part = &delivery.message.part;
        let is_grouped = part.non_empty("groupingKey").is_some();
        let policy = DeliveryPolicy::parse(part.text("deliveryPolicy")).unwrap_or(DeliveryPolicy::Post);
        let thread = delivery.state.filter(|_| is_grouped).and_then(|state| state.split_once(' '));
        if let Some((channel, timestamp)) = thread {
            if policy != DeliveryPolicy::Update && !transport.delivered_parts().contains(REPLY) {
                self.post(delivery, Some(timestamp), transport).await?;
                transport.delivered_parts().insert(REPLY.to_owned());
            }
            if policy == DeliveryPolicy::Post || self.update(delivery.message, channel, timestamp, transport).await? {
                return Ok(StateChange::Keep);
            }
            if policy == DeliveryPolicy::PostAndUpdate {
                return Ok(StateChange::Remove);
            }
        }
        let posted = self.post(delivery, None, transport).await?;
        Ok(match posted.non_empty("ts").filter(|_| is_grouped) {
            Some(timestamp) => StateChange::set(format!("{} {timestamp}", posted.text("channel"))),
            None => StateChange::Keep,
        })
    }

    async fn post(
        &self,
        delivery: &Delivery<'_>,
        thread: Option<&str>,
        transport: &mut impl Transport,
    ) -> Result<Value, Failure> {
        let mut form = self.form(delivery.message, require_channel(delivery.recipient)?, TEXT_CHARS_MAX);
        form.extend(thread.map(|timestamp| ("thread_ts", timestamp.to_owned())));
        if delivery.message.part.flag("notifyBroadcast") {
            form.push(("reply_broadcast", "true".to_owned()));
        }
        check_result(self.call("chat.postMessage", &form, transport).await?)
    }

    /// Replaces the first message of a thread. Returns false if that message no longer exists or cannot be edited.
    async fn update(
        &self,
        message: &Message,
        channel: &str,
        timestamp: &str,
        transport: &mut impl Transport,
    ) -> Result<bool, Failure> {
        let mut form = self.form(message, channel, UPDATE_CHARS_MAX);
        form.extend([("as_user", "true"), ("thread_ts", timestamp), ("ts", timestamp)].map(|(k, v)| (k, v.to_owned())));
        let result = self.call("chat.update", &form, transport).await?;
        if LOST_MESSAGE_ERRORS.contains(&result.text("error")) { Ok(false) } else { check_result(result).map(|_| true) }
    }

    async fn call(&self, method: &str, form: &Form, transport: &mut impl Transport) -> Result<Value, Failure> {
        let request = Request::form(join_url(&self.api_url, method), form).bearer(&self.token);
        transport.request(request).await?.success("Slack")
    }

    fn form(&self, message: &Message, channel: &str, chars_max: usize) -> Form {
        let part = &message.part;
        let mut form = vec![("channel", channel.to_owned()), ("text", truncate(&message.text, chars_max))];
        let username = part.non_empty("username").unwrap_or(&self.username);
        if !username.is_empty() {
            form.push(("username", username.to_owned()));
        }
        let icon = part.non_empty("icon").unwrap_or(&self.icon);
        form.extend(icon_field(icon).map(|name| (name, icon.to_owned())));
        // An empty list removes the attachments of a message that is updated.
        if !part.is_empty() {
            let attachments = part.embedded_json("attachments").unwrap_or_default();
            let attachments = attachments.as_array().into_iter().flatten().map(known_attachment_fields);
            form.push(("attachments", attachments.collect::<Value>().to_string()));
        }
        form.extend(part.embedded_json("blocks").map(|mut blocks| {
            shorten_blocks(&mut blocks);
            ("blocks", blocks.to_string())
        }));
        if self.disable_unfurl {
            form.extend(["unfurl_links", "unfurl_media"].map(|name| (name, "false".to_owned())));
        }
        form
    }
}

fn icon_field(icon: &str) -> Option<&'static str> {
    if icon.len() > 2 && icon.starts_with(':') && icon.ends_with(':') {
        Some("icon_emoji")
    } else {
        (icon.starts_with("https://") || icon.starts_with("http://")).then_some("icon_url")
    }
}

fn known_attachment_fields(attachment: &Value) -> Value {
    let entries = attachment.as_object().into_iter().flatten();
    let mut known: Map<String, Value> = entries.map(|(key, value)| (key.to_ascii_lowercase(), value.clone())).collect();
    known.retain(|key, value| ATTACHMENT_FIELDS.contains(&key.as_str()) && value.as_str() != Some(""));
    let fields = known.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten();
    for field in fields.filter_map(Value::as_object_mut) {
        field.retain(|key, _| ["title", "value", "short"].contains(&key.as_str()));
        field.entry("short").or_insert(Value::Bool(false));
    }
    known.get_mut("blocks").into_iter().for_each(shorten_blocks);
    Value::Object(known)
}

/// Cuts a list of blocks to Slack's limits. Slack would otherwise reject the whole message.
fn shorten_blocks(blocks: &mut Value) {
    let Some(blocks) = blocks.as_array_mut() else { return };
    blocks.truncate(BLOCKS_MAX);
    for block in blocks {
        let (text_max, list, item_max) = match block.text("type") {
            "header" => (HEADER_CHARS_MAX, "fields", FIELD_CHARS_MAX),
            "section" => (BLOCK_CHARS_MAX, "fields", FIELD_CHARS_MAX),
            "context" => (BLOCK_CHARS_MAX, "elements", BLOCK_CHARS_MAX),
            _ => continue,
        };
        if let Some(text) = block.get_mut("text") {
            shorten_text(text, text_max);
        }
        if let Some(items) = block.get_mut(list).and_then(Value::as_array_mut) {
            items.truncate(BLOCK_ITEMS_MAX);
            items.iter_mut().for_each(|item| shorten_text(item, item_max));
        }
    }
}

fn shorten_text(object: &mut Value, chars_max: usize) {
    if let Some(Value::String(text)) = object.get_mut("text") {
        *text = truncate(text, chars_max);
    }
}

/// Slack reports most errors with HTTP 200 and `ok: false`.
fn check_result(result: Value) -> Result<Value, Failure> {
    let code = result.text("error");
    let advice = match code {
        // Servers that imitate Slack's API do not all send `ok`.
        "" if result.is_object() && result.get("ok") != Some(&Value::Bool(false)) => return Ok(result),
        "" => return Err(Failure::permanent("the response does not have the format of Slack's API; check apiURL")),
        "channel_not_found" | "not_in_channel" => "; check the recipient, and invite the Slack app to the channel",
        "invalid_auth" | "not_authed" | "token_revoked" | "token_expired" => "; check the token",
        "missing_scope" => "; the token needs the scope chat:write",
        _ => "",
    };
    let reason = format!("Slack rejected the message: {code}{advice}");
    Err(if TEMPORARY_ERRORS.contains(&code) { Failure::temporary(reason) } else { Failure::permanent(reason) })
}
