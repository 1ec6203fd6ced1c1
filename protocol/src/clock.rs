//! The difference between two clocks, and the names under which hubs and agents exchange their time.

use windlass_formats::time::Millis;

/// The key in a Cluster's `status.facts` for the seconds by which the agent's clock is ahead of the hub's (negative if
/// behind). It is present only if the skew exceeds [`SKEW_TOLERATED`].
pub const CLOCK_SKEW: &str = "clockSkewSeconds";

/// The largest clock skew between agent and hub that is ignored. Message delays alone can cause this much apparent
/// skew.
pub const SKEW_TOLERATED: Millis = Millis::from_secs(30);

/// The signed difference between two clocks, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset(i64);

impl ClockOffset {
    /// Returns the offset that converts `from` to `to`, which are readings of two clocks at the same moment.
    #[must_use]
    pub fn between(from: Millis, to: Millis) -> Self {
        let signed = |duration: Millis| i64::try_from(duration.0).unwrap_or(i64::MAX);
        Self(signed(to.since(from)) - signed(from.since(to)))
    }

    /// Converts a time of the first clock to the second; saturates.
    #[must_use]
    pub const fn apply(self, time: Millis) -> Millis {
        Millis(time.0.saturating_add_signed(self.0))
    }

    /// Converts a time of the second clock to the first; saturates.
    #[must_use]
    pub const fn revert(self, time: Millis) -> Millis {
        Millis(time.0.saturating_add_signed(self.0.saturating_neg()))
    }

    /// Returns by how much two offsets differ.
    #[must_use]
    pub const fn distance(self, other: Self) -> Millis {
        Millis(self.0.abs_diff(other.0))
    }

    /// Returns whether the clocks differ by more than [`SKEW_TOLERATED`].
    #[must_use]
    pub const fn is_large(self) -> bool {
        self.0.unsigned_abs() > SKEW_TOLERATED.0
    }

    /// Returns the offset rounded to the nearest second.
    #[must_use]
    pub const fn as_secs(self) -> i64 {
        self.0.saturating_add(500).div_euclid(1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_converts_in_both_directions() {
        let times = [0, 1, 29_999, 1_800_000_000_000, i64::MAX.unsigned_abs()].map(Millis);
        for (from, to) in times.into_iter().flat_map(|from| times.map(|to| (from, to))) {
            let offset = ClockOffset::between(from, to);
            assert_eq!((offset.apply(from), offset.revert(to)), (to, from));
        }
        assert_eq!(ClockOffset::between(Millis(3_600_400), Millis(0)).as_secs(), -3_600);
        assert_eq!(ClockOffset::between(Millis(u64::MAX), Millis(0)).apply(Millis(5)), Millis(0));
    }
}
