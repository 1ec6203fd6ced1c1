//! Mattermost: creates a post.

use serde_json::json;

use super::{
    exchange::{Delivery, Request, Sent, StateChange, Transport, join_url},
    fields::{Field, Fields as _, InvalidField, JSON_LIST, Shape},
    message::truncate,
    settings::{SettingsReader, require_channel},
    shorten::shorten,
};

/// The longest message that Mattermost accepts.
const TEXT_CHARS_MAX: usize = 16_383;
/// The largest attachments of a post. Mattermost accepts several times as much for all its properties.
const ATTACHMENTS_BYTES_MAX: usize = 256 << 10;

pub(super) const SETTINGS: &[Field] = &[("apiURL", Shape::Literal), ("token", Shape::Secret)];

pub(super) const PART: &[Field] = &[("attachments", JSON_LIST)];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Mattermost {
    api_url: String,
    token: String,
}

impl Mattermost {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        Ok(Self { api_url: settings.url("apiURL", None)?, token: settings.token("token") })
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let attachments = delivery.message.part.embedded_json("attachments").unwrap_or_else(|| json!([]));
        let body = json!({
            "channel_id": require_channel(delivery.recipient)?,
            "message": truncate(&delivery.message.text, TEXT_CHARS_MAX),
            "props": {"attachments": shorten(attachments, ATTACHMENTS_BYTES_MAX)},
        });
        let request = Request::json("POST", join_url(&self.api_url, "api/v4/posts"), &body).bearer(&self.token);
        transport.request(request).await?.success("Mattermost")?;
        Ok(StateChange::Keep)
    }
}
