//! The SPIFFE ids that identify hubs and agents. No other name in their certificates is trusted.
//!
//! Ids are never percent-decoded or normalised: a name is either accepted as written or rejected.

use std::{fmt, str::FromStr};

use super::IdentityError;

/// The maximum length of a path segment. It keeps an id far below the 2,048 bytes that SPIFFE allows.
const MAX_SEGMENT: usize = 253;

/// The name of a SPIFFE trust domain, such as `windlass.example.org`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrustDomainName(String);

impl TrustDomainName {
    /// Accepts lower-case letters, digits, `.`, `-` and `_`, 1 to 255 bytes (SPIFFE-ID section 2.1).
    pub fn new(name: &str) -> Result<Self, IdentityError> {
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-_".contains(&byte);
        if name.is_empty() || name.len() > 255 || !name.bytes().all(allowed) {
            return Err(IdentityError::Name {
                what: "trust domain",
                value: shortened(name),
                rule: "1 to 255 lower-case letters, digits, '.', '-' or '_'",
            });
        }
        Ok(Self(name.to_owned()))
    }

    /// Returns the name without the `spiffe://` prefix.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `spiffe://<name>`, the id in root and issuer certificates.
    #[must_use]
    pub fn uri(&self) -> String {
        format!("spiffe://{}", self.0)
    }
}

impl fmt::Display for TrustDomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for TrustDomainName {
    type Err = IdentityError;

    fn from_str(name: &str) -> Result<Self, IdentityError> {
        Self::new(name)
    }
}

/// The agent or hub that a certificate identifies within its trust domain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The agent of one cluster.
    Cluster {
        /// The cluster name that the administrator chose.
        name: String,
        /// The uid of the Cluster object. It changes if the cluster is removed and added again under the same name.
        uid: String,
    },
    /// One hub node.
    Hub { node: String },
}

/// A complete SPIFFE id. The fields are private because the constructors validate them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SpiffeId {
    trust_domain: TrustDomainName,
    subject: Subject,
}

impl SpiffeId {
    /// Returns the id of an agent: `spiffe://<trust-domain>/cluster/<name>/<uid>`.
    pub fn cluster(trust_domain: TrustDomainName, name: &str, uid: &str) -> Result<Self, IdentityError> {
        let subject = Subject::Cluster { name: segment("cluster name", name)?, uid: segment("cluster uid", uid)? };
        Ok(Self { trust_domain, subject })
    }

    /// Returns the id of a hub: `spiffe://<trust-domain>/hub/<node>`.
    pub fn hub(trust_domain: TrustDomainName, node: &str) -> Result<Self, IdentityError> {
        let subject = Subject::Hub { node: segment("hub node", node)? };
        Ok(Self { trust_domain, subject })
    }

    #[must_use]
    pub fn trust_domain(&self) -> &TrustDomainName {
        &self.trust_domain
    }

    /// Returns the cluster or hub that this id identifies.
    #[must_use]
    pub fn subject(&self) -> &Subject {
        &self.subject
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let domain = &self.trust_domain;
        match &self.subject {
            Subject::Cluster { name, uid } => write!(f, "spiffe://{domain}/cluster/{name}/{uid}"),
            Subject::Hub { node } => write!(f, "spiffe://{domain}/hub/{node}"),
        }
    }
}

impl FromStr for SpiffeId {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let refused = || IdentityError::Name {
            what: "SPIFFE id",
            value: shortened(text),
            rule: "spiffe://<trust-domain>/cluster/<name>/<uid> or spiffe://<trust-domain>/hub/<node>",
        };
        let rest = text.strip_prefix("spiffe://").ok_or_else(refused)?;
        let mut parts = rest.split('/');
        let domain = TrustDomainName::new(parts.next().unwrap_or_default())?;
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some("cluster"), Some(name), Some(uid), None) => Self::cluster(domain, name, uid),
            (Some("hub"), Some(node), None, None) => Self::hub(domain, node),
            _ => Err(refused()),
        }
    }
}

fn segment(what: &'static str, value: &str) -> Result<String, IdentityError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let dots = value == "." || value == "..";
    if value.is_empty() || value.len() > MAX_SEGMENT || dots || !value.bytes().all(allowed) {
        return Err(IdentityError::Name {
            what,
            value: shortened(value),
            rule: "1 to 253 letters, digits, '.', '-' or '_', other than '.' and '..'",
        });
    }
    Ok(value.to_owned())
}

/// Truncates a rejected value to 80 characters, so that untrusted input cannot make an error message large.
fn shortened(value: &str) -> String {
    value.chars().take(80).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_printed_and_parsed_back() {
        for text in ["spiffe://fleet.example/cluster/eu-1/7b1e", "spiffe://fleet.example/hub/n1"] {
            assert_eq!(text.parse::<SpiffeId>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn other_forms_are_refused() {
        for text in [
            "",
            "https://fleet.example/hub/n1",
            "spiffe:///hub/n1",
            "spiffe://Fleet/hub/n1",
            "spiffe://fleet/hub/",
            "spiffe://fleet/hub/..",
            "spiffe://fleet/hub/n1/",
            "spiffe://fleet/hub/n%31",
            "spiffe://fleet/cluster/a",
            "spiffe://fleet/cluster/a/b/c",
            "spiffe://fleet/user/a",
        ] {
            assert!(text.parse::<SpiffeId>().is_err(), "{text} was accepted");
        }
    }
}
