//! The serialized JSON of a stored object.
//!
//! A search of the text cannot distinguish a field from a string that resembles it, so [`Body`] does not dereference to `str`.
//! Read fields through the accessors of [`ObjectRecord`](crate::state::ObjectRecord), or [`parse`](Body::parse) the body.

use serde::{Deserialize, Serialize};
use serde_json::{Deserializer, de::StrRead};

use crate::work::ObjectWork;

/// An object as compact JSON. It is stored and sent as a plain string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Body(Box<str>);

impl Body {
    /// Returns the size of the JSON in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Deserializes the JSON. Fields that `T` does not have are skipped without allocating.
    ///
    /// # Errors
    /// Fails if the JSON does not have the shape of `T`.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> serde_json::Result<T> {
        ObjectWork::Parse.count();
        serde_json::from_str(&self.0)
    }

    /// Returns a deserializer, for visitors that stop before the end of the JSON.
    #[must_use]
    pub fn deserializer(&self) -> Deserializer<StrRead<'_>> {
        ObjectWork::Parse.count();
        Deserializer::from_str(&self.0)
    }

    /// Returns the JSON for sending or storing it. A test lists the modules that may call this.
    #[must_use]
    pub fn serialized(&self) -> &str {
        &self.0
    }

    /// Returns the string of every field named `message`, at any depth, without parsing the rest.
    pub fn messages(&self) -> impl Iterator<Item = String> {
        let values = self.0.split("\"message\":").skip(1);
        values.filter_map(|rest| String::deserialize(&mut Deserializer::from_str(rest)).ok())
    }
}

impl From<String> for Body {
    fn from(json: String) -> Self {
        Self(json.into_boxed_str())
    }
}

impl PartialEq<Body> for String {
    fn eq(&self, body: &Body) -> bool {
        **self == *body.0
    }
}
