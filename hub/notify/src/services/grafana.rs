//! Grafana: creates an annotation.

use serde_json::json;

use super::{
    exchange::{Delivery, Request, Sent, StateChange, Transport, join_url},
    fields::{Field, InvalidField, Shape},
    settings::SettingsReader,
};

pub(super) const SETTINGS: &[Field] = &[("apiUrl", Shape::Literal), ("apiKey", Shape::Secret)];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Grafana {
    api_url: String,
    api_key: String,
}

impl Grafana {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        Ok(Self { api_url: settings.url("apiUrl", None)?, api_key: settings.token("apiKey") })
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let tags: Vec<&str> = delivery.recipient.split('|').collect();
        let time = transport.now().as_secs().saturating_mul(1000);
        let body = json!({"time": time, "isRegion": false, "tags": tags, "text": delivery.message.text});
        let (base, query) = self.api_url.split_at(self.api_url.find('?').unwrap_or(self.api_url.len()));
        let request = Request::json("POST", join_url(base, "annotations") + query, &body).bearer(&self.api_key);
        transport.request(request).await?.success("Grafana")?;
        Ok(StateChange::Keep)
    }
}
