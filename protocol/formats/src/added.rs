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

/// A type with an added field whose fact Windlass 0.4.0 stored in another field. Its hubs must compute the same bytes
/// until all are upgraded, so the two conversions must undo each other.
pub trait ReleasedForm {
    /// Returns the value as 0.4.0 stores it.
    #[must_use]
    fn to_released(&self) -> Self;

    /// Moves the facts of a value from 0.4.0 into their own fields. It changes no other value.
    #[must_use]
    fn into_current(self) -> Self;
}

/// Implements serde's traits for a [`ReleasedForm`] that derives them with `#[serde(remote = "Self")]`.
#[macro_export]
macro_rules! serde_with_released_form {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    Self::serialize(self, serializer)
                } else {
                    Self::serialize(&$crate::added::ReleasedForm::to_released(self), serializer)
                }
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::deserialize(deserializer).map($crate::added::ReleasedForm::into_current)
            }
        }
    };
}
