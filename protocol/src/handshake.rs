//! Negotiation of the protocol version and capabilities. Each side announces what it supports, and both compute the
//! same result.

use windlass_model::resource::OBSERVE_CAPABILITY;

use crate::{
    ask,
    bandwidth::BANDWIDTH_CAPABILITY,
    checks::{CHECKS_CAPABILITY, COMPLETE_RESULTS_CAPABILITY},
    clock::TIME_CAPABILITY,
    message::{
        ATTACHED_CAPABILITY, COMPRESSED_MESSAGES_CAPABILITY, DISMISSAL_CAPABILITY, DOWNLOAD_CAPABILITY,
        ENDED_CAPABILITY, Hello, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, RELEASE_HEALTH_CAPABILITY,
    },
};

/// The capabilities that this build offers. Each enables messages that older peers do not support.
pub const CAPABILITIES: &[&str] = &[
    ask::CAPABILITY,
    ask::SCOPE_CAPABILITY,
    ENDED_CAPABILITY,
    CHECKS_CAPABILITY,
    RELEASE_HEALTH_CAPABILITY,
    COMPLETE_RESULTS_CAPABILITY,
    TIME_CAPABILITY,
    DISMISSAL_CAPABILITY,
    OBSERVE_CAPABILITY,
    ask::MIRROR_CAPABILITY,
    ask::NAMED_SECRETS_CAPABILITY,
    ask::SEARCH_CAPABILITY,
    ask::PREDICT_CAPABILITY,
    crate::terminal::TERMINAL_CAPABILITY,
    crate::dependencies::DEPENDENCIES_CAPABILITY,
    windlass_model::sops::CAPABILITY,
    crate::rules::USER_ROLLBACK_CAPABILITY,
    crate::message::WAVE_OPERATIONS_CAPABILITY,
    crate::rules::ARGO_CD_COMPONENTS_CAPABILITY,
    crate::message::JOB_CHECKS_CAPABILITY,
    crate::message::CLUSTER_VALUES_CAPABILITY,
    crate::message::SECRET_REFERENCES_CAPABILITY,
    crate::rules::CONFIRM_CONNECTION_CAPABILITY,
    crate::rules::SYNC_TIMEOUT_CAPABILITY,
];

/// Returns the hello message of this build, with its protocol versions and capabilities.
#[must_use]
pub fn hello(software: &str) -> Hello {
    Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION,
        capabilities: CAPABILITIES.iter().map(|name| (*name).to_owned()).collect(),
        software: software.to_owned(),
    }
}

/// Returns the hello message of a peer that also unpacks compressed messages and blobs, limits its send rate, and
/// exchanges the actions at a site and API reports. These happen outside of the session state machines.
#[must_use]
pub fn hello_for_slow_links(software: &str) -> Hello {
    let mut hello = hello(software);
    hello
        .capabilities
        .extend([COMPRESSED_MESSAGES_CAPABILITY, BANDWIDTH_CAPABILITY, DOWNLOAD_CAPABILITY].map(str::to_owned));
    hello.capabilities.extend([crate::site_status::SITE_ACTIONS_CAPABILITY, ATTACHED_CAPABILITY].map(str::to_owned));
    hello.capabilities.push(crate::message::ALL_APIS_CAPABILITY.to_owned());
    hello
}

/// The negotiated protocol version and capabilities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NegotiatedProtocol {
    /// The newest protocol version that both sides support.
    pub version: u16,
    /// The capabilities that both sides offer, sorted.
    pub capabilities: Vec<String>,
}

impl NegotiatedProtocol {
    /// Returns whether both sides offer `capability`.
    #[must_use]
    pub fn has_capability(&self, capability: &str) -> bool {
        self.capabilities.iter().any(|known| known == capability)
    }
}

/// The peers have no version in common.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "incompatible protocol versions: this process supports {ours_min} to {ours_max}, but the peer ({software}) \
     supports {theirs_min} to {theirs_max}; upgrade the older side"
)]
pub struct IncompatibleVersions {
    ours_min: u16,
    ours_max: u16,
    theirs_min: u16,
    theirs_max: u16,
    software: String,
}

/// Returns the newest common protocol version and the common capabilities.
///
/// # Errors
/// Returns [`IncompatibleVersions`] if the version ranges do not overlap.
pub fn negotiate_protocol(ours: &Hello, theirs: &Hello) -> Result<NegotiatedProtocol, IncompatibleVersions> {
    let version = ours.version_max.min(theirs.version_max);
    if version < ours.version_min.max(theirs.version_min) {
        return Err(IncompatibleVersions {
            ours_min: ours.version_min,
            ours_max: ours.version_max,
            theirs_min: theirs.version_min,
            theirs_max: theirs.version_max,
            software: theirs.software.chars().take(64).collect(),
        });
    }
    let mut capabilities: Vec<String> =
        ours.capabilities.iter().filter(|name| theirs.capabilities.contains(name)).cloned().collect();
    capabilities.sort();
    Ok(NegotiatedProtocol { version, capabilities })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(version_min: u16, version_max: u16, capabilities: &[&str]) -> Hello {
        let capabilities = capabilities.iter().map(|name| (*name).to_owned()).collect();
        Hello { version_min, version_max, capabilities, software: "test".to_owned() }
    }

    #[test]
    fn the_newest_common_version_wins() {
        let agreed = negotiate_protocol(&peer(1, 3, &["b", "a", "x"]), &peer(2, 5, &["a", "b", "y"]));
        assert_eq!(agreed, Ok(NegotiatedProtocol { version: 3, capabilities: vec!["a".to_owned(), "b".to_owned()] }));
    }

    #[test]
    fn disjoint_version_ranges_are_rejected() {
        let error = negotiate_protocol(&peer(1, 1, &[]), &peer(2, 2, &[])).unwrap_err();
        assert!(error.to_string().contains("upgrade the older side"));
    }
}
