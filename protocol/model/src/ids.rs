//! Newtypes for the identifiers and counters that Windlass binaries exchange.
//!
//! A [`Generation`] orders the desired state that is delivered to one cluster. An [`Ordinal`] increases whenever the
//! bundle that an assignment may apply changes. A [`StateRevision`] is Kubernetes' `resourceVersion`. An [`Epoch`]
//! increases with each restore or forced recovery. This module uses no clock or randomness; callers supply UIDs and
//! nonces.

use std::{cmp::Ordering, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// The initial value.
            pub const ZERO: Self = Self(0);

            /// Returns the next value. It saturates, so the counter never wraps around.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

counter! {
    /// The version number of one cluster's desired state, which increases with each change within an [`Epoch`].
    Generation
}
counter! {
    /// A counter that increases with each restore or forced recovery of the hubs. Desired state is ordered by (epoch,
    /// generation).
    Epoch
}
counter! {
    /// A per-Application counter that increases whenever the bundle that the agent may apply changes.
    Ordinal
}
counter! {
    /// The `resourceVersion` of the hub API, which increases by one for each changed object.
    StateRevision
}
counter! {
    /// A counter that distinguishes successive processes of one cluster's agent. A higher value supersedes a lower one.
    Incarnation
}
counter! {
    /// The sequence number of a requested operation within its Application. It ensures that each operation runs once.
    OperationId
}
counter! {
    /// The sequence number of a status report from one agent process. The hub acknowledges it after the commit.
    ReceiptSeq
}

/// A content address: the BLAKE3 hash of the content, or a keyed hash for content that must not be guessable (Secrets).
///
/// Its string form is 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Returns the unkeyed BLAKE3 digest of `content`.
    #[must_use]
    pub fn of(content: &[u8]) -> Self {
        Self(*blake3::hash(content).as_bytes())
    }

    /// Returns the BLAKE3 digest keyed with a hub secret, so that the content cannot be guessed from its digest.
    #[must_use]
    pub fn keyed(key: &[u8; 32], content: &[u8]) -> Self {
        Self(*blake3::keyed_hash(key, content).as_bytes())
    }

    /// Returns the first 12 hexadecimal digits, for display.
    #[must_use]
    pub fn short(&self) -> String {
        let mut text = self.to_string();
        text.truncate(12);
        text
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({self})")
    }
}

/// The error for a string that is not a valid digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid digest {0:?}: expected 64 hexadecimal digits")]
pub struct DigestError(String);

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let error = || DigestError(text.chars().take(80).collect());
        if text.len() != 64 {
            return Err(error());
        }
        let mut bytes = [0; 32];
        for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            let pair = std::str::from_utf8(pair).map_err(|_| error())?;
            *byte = u8::from_str_radix(pair, 16).map_err(|_| error())?;
        }
        Ok(Self(bytes))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&blake3::Hash::from_bytes(self.0).to_hex())
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_str(HexDigest)
        } else {
            <[u8; 32]>::deserialize(deserializer).map(Self)
        }
    }
}

/// A reader of digests that allocates nothing, because every status report has several.
struct HexDigest;

impl serde::de::Visitor<'_> for HexDigest {
    type Value = Digest;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Digest, E> {
        match blake3::Hash::from_hex(text) {
            Ok(hash) => Ok(Digest(*hash.as_bytes())),
            Err(_) => Err(E::custom(DigestError(text.chars().take(80).collect()))),
        }
    }
}

/// Compares two strings like [`str::cmp`], but faster if one is empty. An empty string points to no memory, and on CPUs with
/// AVX-512 glibc's `memcmp` takes 30 times as long for such a pointer.
#[inline]
#[must_use]
pub fn compare_names(left: &str, right: &str) -> Ordering {
    if left.is_empty() || right.is_empty() { left.len().cmp(&right.len()) } else { left.cmp(right) }
}

/// Implements `Eq` and `Ord` with [`compare_names`] for a struct of strings. List all its fields, in sort order.
#[macro_export]
macro_rules! order_by_names {
    ($type:ty: $($field:ident),+) => {
        impl Ord for $type {
            #[inline]
            fn cmp(&self, other: &Self) -> ::std::cmp::Ordering {
                if ::std::ptr::eq(self, other) {
                    return ::std::cmp::Ordering::Equal;
                }
                let Self { $($field),+ } = self;
                $(
                    let order = $crate::ids::compare_names($field, &other.$field);
                    if order.is_ne() {
                        return order;
                    }
                )+
                ::std::cmp::Ordering::Equal
            }
        }

        impl PartialOrd for $type {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<::std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $type {
            #[inline]
            fn eq(&self, other: &Self) -> bool {
                $(self.$field.len() == other.$field.len())&&+ && self.cmp(other).is_eq()
            }
        }

        impl Eq for $type {}
    };
}

/// The namespace and name of an object in the hub API. Values sort by namespace, then by name.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "the comparison has the same results as a derived one")]
pub struct NamespacedName {
    /// The namespace. Empty for cluster-scoped kinds.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
}

order_by_names!(NamespacedName: namespace, name);

impl NamespacedName {
    #[must_use]
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for NamespacedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() { f.write_str(&self.name) } else { write!(f, "{}/{}", self.namespace, self.name) }
    }
}

/// The idempotency key of a command, chosen by its proposer. The state remembers it for 10 minutes and applies the
/// command only once in that time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub [u8; 16]);

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestId({:032x})", u128::from_be_bytes(self.0))
    }
}

/// Formats random bytes as a version 4 UUID (RFC 9562, section 5.4), the format of `metadata.uid`.
#[must_use]
pub fn uuid_v4(random: [u8; 16]) -> String {
    let mut value = u128::from_be_bytes(random);
    value &= !(0xf << 76);
    value |= 0x4 << 76;
    value &= !(0x3 << 62);
    value |= 0x2 << 62;
    let hex = format!("{value:032x}");
    let part = |from: usize, to: usize| hex.get(from..to).unwrap_or_default();
    format!("{}-{}-{}-{}-{}", part(0, 8), part(8, 12), part(12, 16), part(16, 20), part(20, 32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_round_trip_as_text() {
        let digest = Digest::of(b"windlass");
        assert_eq!(digest.to_string().parse::<Digest>(), Ok(digest));
        assert!("zz".parse::<Digest>().is_err());
        assert_ne!(Digest::keyed(&[1; 32], b"x"), Digest::keyed(&[2; 32], b"x"));
    }

    #[test]
    fn uuids_carry_version_and_variant() {
        assert_eq!(uuid_v4([0xff; 16]), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(uuid_v4([0; 16]), "00000000-0000-4000-8000-000000000000");
    }

    #[test]
    fn counters_never_go_back() {
        assert_eq!(Generation(u64::MAX).next(), Generation(u64::MAX));
    }
}
