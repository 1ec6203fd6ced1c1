//! Serde helpers for a field that a stored or sent type has gained since Windlass 0.4.0:
//!
//! ```
//! use windlass_formats::added;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Record {
//!     name: String,
//!     #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
//!     is_private: bool,
//! }
//! ```
//!
//! Formats with named fields contain such a field unless it has its default, so the default must describe older records.
//! The positional layout of 0.4.0 has no room for it: the field is left out there, and is read as its default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Returns whether a field can be left out.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes the field if the format has named fields.
pub fn serialize<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    // A unit takes no bytes in the positional layout.
    if serializer.is_human_readable() { value.serialize(serializer) } else { serializer.serialize_unit() }
}

/// Reads the field if the format has named fields.
pub fn deserialize<'de, T: Default + Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    if deserializer.is_human_readable() { T::deserialize(deserializer) } else { Ok(T::default()) }
}
