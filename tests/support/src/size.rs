//! The size of the slow suites.

use std::env;

/// Selects the size of a slow suite: returns `long` under `.ci/test --long`, and `short` otherwise.
#[must_use]
pub fn short_or_long<T>(short: T, long: T) -> T {
    if env::var_os("WINDLASS_LONG").is_some_and(|value| value == "1") { long } else { short }
}
