//! The Cluster annotation that limits the rate of traffic between the hubs and the cluster's agent.

use std::{str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_model::manifest;

/// The Cluster annotation with the maximum rate in each direction, in bits per second.
pub const BANDWIDTH_ANNOTATION: &str = "windlass.io/bandwidth";

/// The lowest rate in bits per second. At this rate, one packet takes more than a second.
const BITS_MIN: u64 = 8_000;
/// The suffixes of a rate, as in Kubernetes quantities.
const SUFFIXES: [(&str, u64); 7] =
    [("", 1), ("k", 1_000), ("M", 1_000_000), ("G", 1_000_000_000), ("Ki", 1 << 10), ("Mi", 1 << 20), ("Gi", 1 << 30)];

/// A rate in bits per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bandwidth(pub u64);

/// The error for a string that is not a valid rate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid rate {0:?}: specify at least 8k bits per second as a whole number, such as 64k or 2M")]
pub struct BandwidthError(String);

impl Bandwidth {
    /// Returns the rate in a Cluster's annotation, or `None` if the Cluster has no limit.
    pub fn of_cluster(cluster: &Value) -> Result<Option<Self>, BandwidthError> {
        manifest::annotation(cluster, BANDWIDTH_ANNOTATION).map(str::parse).transpose()
    }

    /// Returns the time that `bytes` take at this rate.
    #[must_use]
    pub fn duration_of(self, bytes: usize) -> Duration {
        let bit_nanoseconds = u64::try_from(bytes).unwrap_or(u64::MAX).saturating_mul(8_000_000_000);
        // The rate may come from a peer, and so may not have been parsed.
        Duration::from_nanos(bit_nanoseconds.div_ceil(self.0.max(BITS_MIN)))
    }
}

impl FromStr for Bandwidth {
    type Err = BandwidthError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let suffix = text.trim_start_matches(|character: char| character.is_ascii_digit());
        let number = text.strip_suffix(suffix).and_then(|digits| digits.parse::<u64>().ok());
        let factor = SUFFIXES.iter().find(|(name, _)| *name == suffix).map(|(_, factor)| *factor);
        let bits = number.zip(factor).and_then(|(number, factor)| number.checked_mul(factor));
        bits.filter(|bits| *bits >= BITS_MIN).map(Self).ok_or_else(|| BandwidthError(text.chars().take(40).collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_rates_and_refuses_other_units() {
        for (text, bits) in [("8000", 8_000), ("64k", 64_000), ("2M", 2_000_000), ("1Mi", 1_048_576)] {
            assert_eq!(text.parse::<Bandwidth>(), Ok(Bandwidth(bits)));
        }
        for text in ["", "k", "0", "64", "7k", "-64k", "1.5M", "64kB", "2m", "99999999999999G"] {
            assert!(text.parse::<Bandwidth>().is_err(), "{text}");
        }
        assert_eq!(Bandwidth(64_000).duration_of(4_000), Duration::from_millis(500));
        assert_eq!(Bandwidth(0).duration_of(1_000), Duration::from_secs(1));
    }

    proptest! {
        #[test]
        fn a_parsed_rate_is_never_below_the_minimum(text in "[0-9]{0,21}[kMGié. ]{0,2}") {
            if let Ok(rate) = text.parse::<Bandwidth>() {
                prop_assert!(rate.0 >= BITS_MIN);
            }
        }
    }
}
