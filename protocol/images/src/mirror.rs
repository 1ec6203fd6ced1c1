//! The place of each image in a site's registry, and the settings that make container runtimes look there.
//!
//! Images are stored below the name of their original registry, so images of different registries cannot collide.

use std::{collections::BTreeSet, net::SocketAddr, str::FromStr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_outgoing::Url;

use crate::{
    ImageError, Pins, RegistryOptions,
    name::{ImageName, is_repository},
    registry::Registry,
};

/// The user name in the credential of a built-in registry.
const USER: &str = "node";
/// The directories with the registry settings of containerd, and of the containerd in k3s and RKE2.
const SETTINGS_DIRECTORIES: [&str; 2] =
    ["/etc/containerd/certs.d", "k3s and RKE2, instead: /var/lib/rancher/{k3s,rke2}/agent/etc/containerd/certs.d"];
/// The file that containerd uses for every registry without a file of its own.
const DEFAULT_MIRROR_FILE: &str = "_default/hosts.toml";

/// Returns the value of the `Authorization` header for a password.
pub(crate) fn authorization(password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{USER}:{password}")))
}

/// Returns the instructions that make nodes pull the images of every origin from a built-in registry.
///
/// The password is in a header, because containerd replaces any other credential with a Pod's pull secret.
#[must_use]
pub fn built_in_settings(address: SocketAddr, has_tls: bool, password: &str) -> String {
    let (host, note) = if address.ip().is_unspecified() {
        (format!("AGENT-HOST:{}", address.port()), "Replace AGENT-HOST with the address of the agent's host. ")
    } else if address.ip().is_loopback() {
        (address.to_string(), "Only a node on the agent's host can reach this address. ")
    } else {
        (address.to_string(), "")
    };
    let (scheme, trust) =
        if has_tls { ("https", "Each node must trust the CA of the registry's certificate. ") } else { ("http", "") };
    let (table, header) = (format!("host.\"{scheme}://{host}\""), authorization(password));
    let files = SETTINGS_DIRECTORIES.map(|directory| {
        format!(
            "# {directory}/{DEFAULT_MIRROR_FILE}\n[{table}]\n  capabilities = [\"pull\", \"resolve\"]\n  \
             [{table}.header]\n    authorization = \"{header}\"\n"
        )
    });
    format!(
        "{note}{trust}Each node needs one of these files, readable only by root. Remove the node's mirror settings for \
         single registries, because they take precedence.\n\n{}",
        files.join("\n")
    )
}

/// Returns whether an agent's binary supports [`built_in_settings`]. It may be for another architecture, so it cannot be run.
#[must_use]
pub fn serves_default_mirror(binary: &[u8]) -> bool {
    let name = DEFAULT_MIRROR_FILE.trim_start_matches('_').as_bytes();
    binary.split(|byte| *byte == b'_').any(|rest| rest.starts_with(name))
}

/// Returns the path below which a site stores the images of an original registry.
pub(crate) fn origin_path(registry: &str) -> String {
    registry.to_ascii_lowercase().replace(':', "_")
}

/// Returns the original registries of these images.
#[must_use]
pub fn origins_of(pins: &Pins) -> BTreeSet<String> {
    pins.keys().filter_map(|name| name.parse::<ImageName>().ok()).map(|name| name.registry).collect()
}

/// The registry of a site, such as `https://registry.plant:5000/mirror`.
#[derive(Clone, Debug)]
pub struct SiteRegistry {
    pub(crate) is_plain: bool,
    pub(crate) host: String,
    /// The path below which all images are stored. It is empty or ends with a slash.
    pub(crate) prefix: String,
}

impl FromStr for SiteRegistry {
    type Err = ImageError;

    fn from_str(text: &str) -> Result<Self, ImageError> {
        let invalid = || ImageError::Invalid {
            subject: "registry",
            // The part before an at sign is a password.
            value: text.rsplit('@').next().unwrap_or_default().to_owned(),
            expected: "[http://]HOST[:PORT][/PATH], without credentials",
        };
        let scheme = if text.contains("://") { "" } else { "https://" };
        let url = Url::parse(&format!("{scheme}{text}")).map_err(|_| invalid())?;
        let path = url.path().trim_matches('/');
        let is_valid = matches!(url.scheme(), "http" | "https")
            && !text.contains(['@', '?', '#'])
            && (path.is_empty() || is_repository(path));
        if !is_valid {
            return Err(invalid());
        }
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        Ok(Self { is_plain: url.scheme() == "http", host: url.authority().to_owned(), prefix })
    }
}

impl SiteRegistry {
    /// Returns a client for the registry.
    pub(crate) fn connect(&self, mut options: RegistryOptions) -> Result<Registry, ImageError> {
        options.plain_http.extend(self.is_plain.then(|| self.host.clone()));
        Registry::new(options.client()?, &self.host, &options)
    }

    /// Returns those of the images with these names that are neither in `pins` nor in the registry.
    ///
    /// # Errors
    /// Fails if the registry cannot be read.
    pub async fn missing_images(
        &self,
        names: BTreeSet<String>,
        pins: &Pins,
        options: RegistryOptions,
    ) -> Result<BTreeSet<String>, ImageError> {
        let (mut registry, mut missing) = (self.connect(options)?, BTreeSet::new());
        for name in names {
            // No runtime can pull an invalid name. It is a placeholder that an operator or a webhook replaces.
            let Some(image) = name.parse::<ImageName>().ok().filter(|it| !pins.contains_key(&it.to_string())) else {
                continue;
            };
            if Box::pin(registry.find_manifest(&self.repository(&image), &image.reference())).await?.is_none() {
                missing.insert(name);
            }
        }
        Ok(missing)
    }

    /// Returns the address in the form in which it is parsed.
    pub(crate) fn address(&self) -> String {
        format!("{}://{}/{}", if self.is_plain { "http" } else { "https" }, self.host, self.prefix)
    }

    fn namespace(&self, registry: &str) -> String {
        format!("{}{}", self.prefix, origin_path(registry))
    }

    pub(crate) fn repository(&self, name: &ImageName) -> String {
        format!("{}/{}", self.namespace(&name.registry), name.repository)
    }

    /// Returns the files that make containerd and k3s pull the images from this registry.
    #[must_use]
    pub fn mirror_settings(&self, pins: &Pins) -> String {
        let origin = format!("{}://{}", if self.is_plain { "http" } else { "https" }, self.host);
        let mut containerd = String::new();
        let mut k3s = "# k3s and RKE2, instead: /etc/rancher/{k3s,rke2}/registries.yaml\nmirrors:\n".to_owned();
        for registry in &origins_of(pins) {
            let endpoint = format!("{origin}/v2/{}", self.namespace(registry));
            containerd += &format!(
                "# /etc/containerd/certs.d/{registry}/hosts.toml\n[host.\"{endpoint}\"]\n  \
                 capabilities = [\"pull\", \"resolve\"]\n  override_path = true\n\n"
            );
            k3s += &format!("  \"{registry}\":\n    endpoint: [\"{endpoint}\"]\n");
        }
        containerd + &k3s
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mirror_settings_point_at_the_pushed_repositories() {
        let site: SiteRegistry = "http://plant:5000/mirror/".parse().unwrap();
        let name = "Quay.io:8443/team/web:1";
        assert_eq!(site.repository(&name.parse().unwrap()), "mirror/quay.io_8443/team/web");
        let settings = site.mirror_settings(&Pins::from([(name.to_owned(), String::new())]));
        let expected = "certs.d/Quay.io:8443/hosts.toml\n[host.\"http://plant:5000/v2/mirror/quay.io_8443\"]\n";
        assert!(settings.contains(expected), "{settings}");
    }

    #[test]
    fn invalid_registries_are_refused_without_their_password() {
        assert!(!"plant:5000".parse::<SiteRegistry>().unwrap().is_plain);
        for text in ["", "ftp://plant", "plant/Upper", "plant?a", "https://user:secret@plant"] {
            assert!(!text.parse::<SiteRegistry>().unwrap_err().to_string().contains("secret"), "{text}");
        }
    }
}
