//! The `[plugins]` section of the hub's configuration, and the plugins that it names.

use std::{collections::BTreeMap, net::SocketAddr, os::unix::fs::FileTypeExt as _, path::PathBuf};

use serde::Deserialize;
use windlass_formats::glob::{Dialect, Glob};

/// The maximum number of entries that are read from the socket directory.
const DIRECTORY_ENTRIES_MAX: usize = 256;

/// The places at which plugins listen, and the limits on calling them.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PluginSettings {
    /// The directory in which sidecars create their sockets, as `NAME.sock`.
    pub socket_directory: Option<PathBuf>,
    /// Further plugins by name, each with an absolute socket path or `HOST:PORT`.
    pub addresses: BTreeMap<String, String>,
    /// Whether an address may be on another host, although calls are neither encrypted nor authenticated.
    pub allow_plaintext: bool,
    /// The time limit of one call.
    pub timeout_seconds: u64,
    /// The maximum number of simultaneous calls to one plugin.
    pub concurrency: usize,
    /// Patterns for the paths that are not sent to plugins.
    pub exclude: Vec<String>,
}

impl Default for PluginSettings {
    fn default() -> Self {
        Self {
            socket_directory: None,
            addresses: BTreeMap::new(),
            allow_plaintext: false,
            timeout_seconds: 60,
            concurrency: 8,
            exclude: Vec::new(),
        }
    }
}

/// The place at which one plugin listens.
#[derive(Clone, Debug)]
pub(crate) enum Endpoint {
    Socket(PathBuf),
    Tcp(String),
}

impl Endpoint {
    /// Returns whether a call stays on this host.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            Self::Socket(_) => true,
            Self::Tcp(address) => {
                address.starts_with("localhost:") || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
            }
        }
    }
}

impl PluginSettings {
    /// Checks the settings.
    ///
    /// # Errors
    /// Returns the invalid key and a message.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if !(1..=3600).contains(&self.timeout_seconds) {
            return Err(("plugins.timeout_seconds", "use a value from 1 to 3600".to_owned()));
        }
        if !(1..=256).contains(&self.concurrency) {
            return Err(("plugins.concurrency", "use a value from 1 to 256".to_owned()));
        }
        for (name, address) in &self.addresses {
            let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            if !address.starts_with('/') && (!has_port || address.contains('/')) {
                let message = format!("the address of {name} is invalid: use an absolute socket path or HOST:PORT");
                return Err(("plugins.addresses", message));
            }
        }
        for pattern in &self.exclude {
            Glob::new(pattern, Dialect::GoPath).map_err(|error| ("plugins.exclude", format!("{pattern}: {error}")))?;
        }
        Ok(())
    }

    /// Returns the plugins by name. The directory is read each time, because sidecars may start after the hub.
    pub(crate) fn endpoints(&self) -> BTreeMap<String, Endpoint> {
        let entries = self.socket_directory.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let sockets = entries.take(DIRECTORY_ENTRIES_MAX).filter_map(|entry| {
            let name = entry.file_name().to_str()?.strip_suffix(".sock")?.to_owned();
            entry.file_type().ok()?.is_socket().then(|| (name, Endpoint::Socket(entry.path())))
        });
        let named = self.addresses.iter().map(|(name, address)| {
            let is_socket = address.starts_with('/');
            (name.clone(), if is_socket { Endpoint::Socket(address.into()) } else { Endpoint::Tcp(address.clone()) })
        });
        sockets.chain(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_socket_path_or_a_host_and_port() {
        let check = |address: &str| {
            let addresses = [("cue".to_owned(), address.to_owned())].into();
            PluginSettings { addresses, ..PluginSettings::default() }.check().map_err(|(key, _)| key)
        };
        assert_eq!((check("/run/cue.sock"), check("cue.example:9000")), (Ok(()), Ok(())));
        for address in ["cue.sock", "cue.example", "http://cue.example:9000"] {
            assert_eq!(check(address), Err("plugins.addresses"), "{address}");
        }
    }
}
