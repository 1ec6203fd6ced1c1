//! The agent's configurable limits, each with its default, valid range and rationale.
//!
//! This module only validates the values. The code that handles each resource enforces its limit.

use std::{collections::BTreeMap, time::Duration};

/// An error for a limit that is unknown or out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// No limit has this name.
    #[error("unknown limit {name:?}{hint}; the valid names are {valid}")]
    Unknown { name: String, hint: String, valid: String },
    /// The value is outside the supported range.
    #[error("limit {name} must be between {min} and {max}, not {value}")]
    Range {
        name: &'static str,
        /// The rejected value.
        value: u64,
        /// Smallest accepted value.
        min: u64,
        /// Largest accepted value.
        max: u64,
    },
}

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident: $default:literal, $min:literal ..= $max:literal;)+) => {
        /// The agent's configured limits. The field names are the names used in `[limits]`, `--limit` and
        /// `WINDLASS_AGENT_LIMITS`.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Limits {
            $($(#[$doc])* pub $name: u64,)+
        }

        impl Default for Limits {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        impl Limits {
            /// The names of all limits, in the order of the documentation.
            pub const NAMES: &'static [&'static str] = &[$(stringify!($name)),+];

            /// Sets one limit by name.
            ///
            /// # Errors
            /// Fails if the name is unknown or the value is out of range.
            pub fn set(&mut self, name: &str, value: u64) -> Result<(), LimitError> {
                match name {
                    $(stringify!($name) => {
                        if !($min..=$max).contains(&value) {
                            return Err(LimitError::Range { name: stringify!($name), value, min: $min, max: $max });
                        }
                        self.$name = value;
                    })+
                    other => {
                        let similar = windlass_formats::suggest::closest(other, Self::NAMES.iter().copied());
                        let hint = windlass_formats::suggest::hint(similar);
                        return Err(LimitError::Unknown { name: other.to_owned(), hint, valid: Self::NAMES.join(", ") });
                    }
                }
                Ok(())
            }
        }
    };
}

limits! {
    /// The maximum size of one manifest in bytes. The default of 3 MiB is the API server's limit for a request body.
    manifest_bytes: 3_145_728, 1024..=16_777_216;
    /// The maximum number of resources in one Application. Comparing 10,000 objects takes a few hundred milliseconds.
    bundle_resources: 10_000, 1..=100_000;
    /// The maximum total size of one Application's manifests in bytes, which bounds its memory use.
    bundle_bytes: 67_108_864, 1024..=1_073_741_824;
    /// Bytes of memory that the agent may use; an Application that would exceed them is not loaded. 0 uses the limit of the
    /// process's cgroup, and sets no limit if the cgroup has none.
    memory_bytes: 0, 0..=1_099_511_627_776;
    /// The maximum number of Applications that the agent manages.
    assignments: 1_000, 1..=10_000;
    /// The maximum number of status reports queued for the hub. When the queue is full, the oldest is dropped and that
    /// status is reported again after the next comparison.
    receipt_queue: 10_000, 16..=1_000_000;
    /// The maximum total size in bytes of the status reports and detailed statuses queued for the hub.
    receipt_queue_bytes: 16_777_216, 65_536..=1_073_741_824;
    /// The minimum number of seconds between an Application's detailed status uploads, each of which is stored on every
    /// hub. An operation's end or first failure, or a new sync or health status, is sent immediately, and a new health
    /// of a single resource after a tenth of this time.
    detail_interval_seconds: 10, 1..=3600;
    /// The idle seconds after which the agent pings its hub. After three such intervals without a response, it tries
    /// another hub. Raise it on metered links: a ping and its response take about 80 bytes.
    keep_alive_seconds: 5, 1..=15;
    /// The maximum number of concurrent requests to the API server. kube has no client-side rate limit, and 16 keeps a
    /// burst of applies from starving other clients of a small control plane.
    api_requests: 16, 1..=256;
    /// The timeout in seconds for a request to the API server. Watches use `watch_seconds` instead.
    api_request_seconds: 30, 1..=600;
    /// The number of objects per page of a list request. Smaller pages need more round trips, and larger pages more
    /// memory on both sides.
    list_page: 250, 10..=5_000;
    /// The server-side timeout of a watch in seconds. The default is below the five minutes after which many load
    /// balancers close idle connections.
    watch_seconds: 285, 10..=3_600;
    /// The maximum number of watch events queued for the executor. The watches pause while the queue is full.
    event_queue: 1_024, 16..=65_536;
    /// The interval in seconds between periodic full comparisons, which detect changes that a watch missed.
    resync_seconds: 600, 5..=86_400;
    /// The size in bytes of the checkpoint database's page cache. At peak, sled uses several times as much.
    checkpoint_cache_bytes: 8_388_608, 1_048_576..=1_073_741_824;
}

impl Limits {
    /// Applies the `[limits]` table of the configuration file.
    ///
    /// # Errors
    /// Fails if a name is unknown or a value is out of range.
    pub fn apply(&mut self, values: &BTreeMap<String, u64>) -> Result<(), LimitError> {
        values.iter().try_for_each(|(name, value)| self.set(name, *value))
    }

    /// Converts a limit to a `usize`, saturating on overflow.
    #[must_use]
    pub fn count(value: u64) -> usize {
        usize::try_from(value).unwrap_or(usize::MAX)
    }

    /// Converts a limit in seconds to a `Duration`.
    #[must_use]
    pub const fn seconds(value: u64) -> Duration {
        Duration::from_secs(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_refused_by_name() {
        let mut limits = Limits::default();
        assert_eq!(limits.set("list_page", 500), Ok(()));
        assert_eq!(limits.list_page, 500);
        let error = limits.set("list_page", 1).unwrap_err();
        assert_eq!(error.to_string(), "limit list_page must be between 10 and 5000, not 1");
        assert!(limits.set("lists", 1).unwrap_err().to_string().contains("list_page"));
    }

    #[test]
    fn defaults_are_within_their_own_ranges() {
        let mut limits = Limits::default();
        let defaults = Limits::default();
        let values = [
            ("manifest_bytes", defaults.manifest_bytes),
            ("receipt_queue", defaults.receipt_queue),
            ("checkpoint_cache_bytes", defaults.checkpoint_cache_bytes),
        ];
        for (name, value) in values {
            assert_eq!(limits.set(name, value), Ok(()));
        }
    }
}
