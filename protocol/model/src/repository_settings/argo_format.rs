//! Converts between Argo CD's `Repository` and `RepoCreds` types and the Secrets that store them.

use serde_json::{Map, Value, json};
use windlass_formats::json;

use super::{
    RepositoryEntry, SecretData, SecretType,
    fields::{self, Field, ValueType},
};
use crate::{
    repository_url::{MASKED_QUERY, RepositoryUrl, has_masked_password, login_of, mask_passwords},
    secrets::MASK,
};

impl SecretType {
    /// Returns the name of the URL field in Argo CD's type.
    #[must_use]
    pub const fn argo_url_field(self) -> &'static str {
        match self {
            Self::Repository => "repo",
            Self::CredentialTemplate => "url",
        }
    }

    /// Returns the data of a new Secret for an object of Argo CD's API.
    #[must_use]
    pub fn data_from_argo(self, object: &Value) -> SecretData {
        let mut data = specified_fields(object);
        data.insert("url".to_owned(), json::text(object, &[self.argo_url_field()]).to_owned());
        data
    }
}

impl RepositoryEntry {
    /// Returns the entry as an object of Argo CD's API, without its confidential fields.
    #[must_use]
    pub fn to_argo(&self) -> Value {
        let mut object = json!({self.secret_type.argo_url_field(): self.shown_url(), "type": self.repository_type()});
        for Field { key, value_type, .. } in fields::of_argo_api() {
            let text = self.text(key);
            let value = match value_type {
                ValueType::Text => (!text.is_empty()).then(|| json!(text)),
                ValueType::Confidential => None,
                ValueType::Flag => self.flag(key).then_some(Value::Bool(true)),
                ValueType::Number => text.parse::<u64>().ok().map(Value::from),
            };
            if let Some(value) = value {
                json::set(&mut object, &[key], value);
            }
        }
        if self.secret_type == SecretType::Repository {
            // The connection state is known only after a connection test.
            let unknown = json!({"status": "Unknown", "message": "", "attemptedAt": null});
            json::set(&mut object, &["connectionState"], unknown);
        }
        object
    }

    /// Returns whether an object of Argo CD's API has the same settings as the entry. It may omit confidential fields.
    ///
    /// A masked field equals no value, so the result reveals nothing that the reader of the entry cannot see.
    #[must_use]
    pub fn equals_argo(&self, object: &Value) -> bool {
        if self.url_with_new_credentials(object).is_some() {
            return false;
        }
        let stored = self.to_argo();
        let is_default =
            |value: &Value| matches!(value, Value::Null | Value::Bool(false)) || value == "" || value == "git";
        fields::of_argo_api().all(|field| match field.value_type {
            ValueType::Text | ValueType::Flag => {
                let [own, other] = [&stored, object].map(|it| it.get(field.key).unwrap_or(&Value::Null));
                own == other || (is_default(own) && is_default(other))
            }
            ValueType::Confidential => specified_value(field, object)
                .is_none_or(|given| self.text(field.key) != MASK && self.text(field.key) == given.trim()),
            ValueType::Number => {
                // Zero means that the number is not set.
                let [own, other] = [&stored, object].map(|it| specified_value(field, it).filter(|it| it != "0"));
                own == other
            }
        })
    }

    /// Returns the URL in an object of Argo CD's API if it gives this entry other credentials, such as a renewed signature
    /// or password. A URL with a mask, or without its login, leaves the stored one unchanged.
    #[must_use]
    pub fn url_with_new_credentials<'a>(&self, object: &'a Value) -> Option<&'a str> {
        let url = object.get(self.secret_type.argo_url_field())?.as_str()?;
        let (stored, wanted) = (RepositoryUrl::new(self.url()), RepositoryUrl::new(url));
        if wanted.query() == MASKED_QUERY || has_masked_password(url) {
            return None;
        }
        let has_new_query = stored.is_same_entry(wanted) && stored.query() != wanted.query();
        let has_new_login = self.has_url(url) && ![login_of(self.url()), ""].contains(&login_of(url));
        (has_new_query || has_new_login).then_some(url)
    }

    /// Returns the stored credentials that an update from an object of Argo CD's API keeps. An empty or null field
    /// clears its credential.
    #[must_use]
    pub fn kept_by_argo(&self, object: &Value) -> SecretData {
        let named = fields::of_argo_api().filter(|field| object.get(field.key).is_some());
        let given = named.map(|field| (field.key.to_owned(), specified_value(field, object).unwrap_or_default()));
        let url = self.url_with_new_credentials(object).map(|url| ("url".to_owned(), url.to_owned()));
        self.kept_credentials(&given.chain(url).collect())
    }

    /// Returns the JSON merge patch that updates the Secret from an object of Argo CD's API. As in Argo CD, missing
    /// options are cleared. The project, the type and the [kept credentials](Self::kept_by_argo) stay.
    #[must_use]
    pub fn patch_from_argo(&self, object: &Value) -> Value {
        let (mut specified, kept) = (specified_fields(object), self.kept_by_argo(object));
        let stays =
            |key: &str| ["project", "type"].contains(&key) || specified.contains_key(key) || kept.contains_key(key);
        let missing = fields::of_argo_api().map(|field| field.key).filter(|key| !stays(key));
        let cleared: Map<String, Value> = missing.map(|key| (key.to_owned(), Value::Null)).collect();
        // Clients read the URL of a proxy with a mask for its password.
        specified
            .retain(|key, value| value.as_str() == self.text(key) || mask_passwords(self.text(key)) != value.as_str());
        specified.extend(self.url_with_new_credentials(object).map(|url| ("url".to_owned(), url.to_owned())));
        json!({"data": cleared, "stringData": specified})
    }
}

fn specified_fields(object: &Value) -> SecretData {
    fields::of_argo_api().filter_map(|field| Some((field.key.to_owned(), specified_value(field, object)?))).collect()
}

/// Returns a field of an API object as a Secret stores it, or `None` if it is missing, empty or of another type.
fn specified_value(field: Field, object: &Value) -> Option<String> {
    let value = object.get(field.key)?;
    match field.value_type {
        ValueType::Text | ValueType::Confidential => value.as_str().filter(|text| !text.is_empty()).map(str::to_owned),
        ValueType::Flag => value.as_bool().map(|flag| flag.to_string()),
        // A number may be sent as a JSON number or as a string.
        ValueType::Number if value.is_number() => Some(value.to_string()),
        ValueType::Number => value.as_str().filter(|text| text.parse::<u64>().is_ok()).map(str::to_owned),
    }
}
