//! The URL path below which the hub serves its API and web UI, in addition to the root.
//!
//! Argo CD removes `server.rootpath` from requests, and leaves `server.basehref` to a proxy. The hub removes either one
//! where a request has it, so a client can reach a hub directly whichever is set.

use serde_json::Value;
use windlass_formats::json;
use windlass_hub_core::State;
use windlass_model::resource::Kind;

use crate::settings::parameters::PARAMETERS_CONFIG_MAP;

/// The keys of `argocd-cmd-params-cm` that set the path. As in Argo CD, the first one takes precedence.
pub const KEYS: [&str; 2] = ["server.rootpath", "server.basehref"];
const BYTES_MAX: usize = 200;

/// The first path segments that the web UI routes on the client side, including those of Argo CD's links.
pub const VIEWS: [&str; 11] = [
    "applications",
    "applicationsets",
    "audit",
    "clusters",
    "hubs",
    "login",
    "notifications",
    "plan",
    "rollouts",
    "settings",
    "user-info",
];
/// The first path segments of the hub's other routes.
const ROUTES: [&str; 12] =
    ["api", "apis", "auth", "download", "healthz", "hub", "livez", "openapi", "readyz", "terminal", "ui", "version"];

/// A path such as `/argocd`, or the root, which is empty. It needs no escaping in a URL or in HTML.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubPath(String);

/// The reason why a value is not a [`SubPath`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubPathError {
    #[error(
        "the value must be a path such as /argocd, with at most {BYTES_MAX} letters, digits and characters of -._~/"
    )]
    Malformed,
    #[error("the hub has its own route /{0}, so choose another path")]
    Reserved(String),
}

impl SubPath {
    /// Returns the configured path. An invalid value is skipped, and gets a warning when it is written.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let Some(record) = state.object(&state.control_key(Kind::ConfigMap, PARAMETERS_CONFIG_MAP)) else {
            return Self::default();
        };
        // Every request needs the path, so the record caches it.
        let read = || Self::of_config_map(&record.value());
        record.derived(read).cloned().unwrap_or_else(read)
    }

    fn of_config_map(config_map: &Value) -> Self {
        let mut valid = KEYS.into_iter().filter_map(|key| Self::parse(json::text(config_map, &["data", key])).ok());
        valid.find(|path| !path.0.is_empty()).unwrap_or_default()
    }

    /// Parses the value of one of the [`KEYS`]. The outer slashes are optional.
    ///
    /// # Errors
    /// The value is no plain path, or would hide a route at the root.
    pub fn parse(text: &str) -> Result<Self, SubPathError> {
        let path = text.trim().trim_matches('/');
        if path.is_empty() {
            return Ok(Self::default());
        }
        let is_plain = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
        };
        if path.len() > BYTES_MAX || !path.split('/').all(is_plain) {
            return Err(SubPathError::Malformed);
        }
        match path.split('/').next().filter(|first| VIEWS.contains(first) || ROUTES.contains(first)) {
            Some(first) => Err(SubPathError::Reserved(first.to_owned())),
            None => Ok(Self(format!("/{path}"))),
        }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the rest of a request's path, or `None` if the request is not below this path.
    #[must_use]
    pub fn strip<'a>(&self, path: &'a str) -> Option<&'a str> {
        match path.strip_prefix(&self.0).filter(|_| !self.0.is_empty())? {
            "" => Some("/"),
            rest => rest.starts_with('/').then_some(rest),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_valid_key_sets_the_path() {
        for (root, base, expected) in [
            ("/", "/", ""),
            ("/cd/", "/other", "/cd"),
            ("/", "tools/cd", "/tools/cd"),
            ("/api", "/cd", "/cd"),
            ("/applications/cd", "", ""),
            ("/a b", "https://example.com/cd", ""),
            ("/cd/../api", "/cd//a", ""),
        ] {
            let config_map = json!({"data": {"server.rootpath": root, "server.basehref": base}});
            assert_eq!(SubPath::of_config_map(&config_map).as_str(), expected, "{root} {base}");
        }
    }

    #[test]
    fn only_whole_segments_are_stripped() {
        let path = SubPath::parse("/ap").unwrap();
        let stripped = ["/ap", "/ap/", "/ap/api/v1", "/api/v1"].map(|request| path.strip(request));
        assert_eq!(stripped, [Some("/"), Some("/"), Some("/api/v1"), None]);
    }
}
