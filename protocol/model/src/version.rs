//! The version of a Windlass binary. It is the only fact by which peers judge what the other side can do.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use windlass_formats::semver::Version;

/// The major, minor and patch number of a Windlass version. A pre-release or a custom build counts as its release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProductVersion([u16; 3]);

/// The error for text that does not end with a version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a Windlass version such as 0.4.0")]
pub struct InvalidVersion(String);

impl ProductVersion {
    /// The version of this build.
    pub const CURRENT: Self = Self::new(0, 5, 0);
    /// The oldest hub or agent that this build communicates with.
    pub const OLDEST_PEER: Self = Self::new(0, 4, 0);

    /// The stand-in for a reported version that cannot be read. It is older than every release.
    pub const UNKNOWN: Self = Self::new(0, 0, 0);

    #[must_use]
    pub const fn new(major: u16, minor: u16, patch: u16) -> Self {
        Self([major, minor, patch])
    }
}

impl FromStr for ProductVersion {
    type Err = InvalidVersion;

    /// Reads a version such as `0.4.0`, or the name of a binary with its version, such as `windlass-hub/0.4.0`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let version = text.rsplit_once('/').map_or(text, |(_, version)| version);
        match Version::parse(version).map(|version| version.numbers.map(u16::try_from)) {
            Ok([Ok(major), Ok(minor), Ok(patch)]) => Ok(Self::new(major, minor, patch)),
            _ => Err(InvalidVersion(text.chars().take(64).collect())),
        }
    }
}

impl fmt::Display for ProductVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl Serialize for ProductVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ProductVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_version_is_that_of_the_package() {
        assert_eq!(env!("CARGO_PKG_VERSION").parse(), Ok(ProductVersion::CURRENT));
    }

    #[test]
    fn versions_are_read_from_the_names_of_binaries_and_compared_as_numbers() {
        for text in ["0.4.0", "windlass-agent/0.4.0", "windlass-hub/0.4.0+c4a3540ea0", "0.4.0-rc.1"] {
            assert_eq!(text.parse(), Ok(ProductVersion::OLDEST_PEER), "{text}");
        }
        assert!("0.10.0".parse::<ProductVersion>().unwrap() > ProductVersion::new(0, 9, 9));
        for text in ["", "windlass-agent", "windlass-agent/", "0.65536.0"] {
            assert!(text.parse::<ProductVersion>().is_err(), "{text}");
        }
    }
}
