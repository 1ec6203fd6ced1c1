//! Reads this machine's clock, by which TLS verifies certificates.

use std::time::{SystemTime, UNIX_EPOCH};

use windlass_formats::time::Millis;

/// Returns the time on this machine's clock, which may be wrong.
///
/// Hub code uses `windlass_hub_state::clock` instead, where the other hubs can outvote this clock.
/// `tests/it/tidy/clocks.rs` lists the exceptions.
#[must_use]
pub fn system_time() -> Millis {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}
