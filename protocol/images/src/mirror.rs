//! The place of each image in a site's registry, and the settings that make container runtimes look there.
//!
//! Images are stored below the name of their original registry, so images of different registries cannot collide.

use std::{collections::BTreeSet, str::FromStr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_outgoing::Url;

use crate::{
    ImageError, Pins, RegistryOptions,
    name::{ImageName, is_repository},
    registry::Registry,
};

/// The user name in the credential of a built-in registry.
const USER: &str = "node";

/// Returns the value of the `Authorization` header for a password.
pub(crate) fn authorization(password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{USER}:{password}")))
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
    prefix: String,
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
    /// Returns an agent's built-in registry, which nodes reach at `HOST:PORT`.
    #[must_use]
    pub const fn built_in(host: String, has_tls: bool) -> Self {
        Self { is_plain: !has_tls, host, prefix: String::new() }
    }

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
        format!("{}{}", self.prefix, registry.to_ascii_lowercase().replace(':', "_"))
    }

    pub(crate) fn repository(&self, name: &ImageName) -> String {
        format!("{}/{}", self.namespace(&name.registry), name.repository)
    }

    /// Returns the files that make containerd and k3s pull the images from this registry.
    #[must_use]
    pub fn mirror_settings(&self, pins: &Pins) -> String {
        self.node_settings(&origins_of(pins), None)
    }

    /// Returns the mirror settings for these original registries, with the password of a built-in registry.
    #[must_use]
    pub fn node_settings(&self, registries: &BTreeSet<String>, password: Option<&str>) -> String {
        let origin = format!("{}://{}", if self.is_plain { "http" } else { "https" }, self.host);
        let mut containerd = String::new();
        let mut k3s = "# k3s and RKE2, instead: /etc/rancher/{k3s,rke2}/registries.yaml\nmirrors:\n".to_owned();
        for registry in registries {
            let endpoint = format!("{origin}/v2/{}", self.namespace(registry));
            containerd += &format!(
                "# /etc/containerd/certs.d/{registry}/hosts.toml\n[host.\"{endpoint}\"]\n  \
                 capabilities = [\"pull\", \"resolve\"]\n  override_path = true\n"
            );
            if let Some(value) = password.map(authorization) {
                containerd += &format!("  [host.\"{endpoint}\".header]\n    authorization = \"{value}\"\n");
            }
            containerd += "\n";
            k3s += &format!("  \"{registry}\":\n    endpoint: [\"{endpoint}\"]\n");
        }
        if let Some(password) = password {
            let host = &self.host;
            k3s += &format!("configs:\n  \"{host}\":\n    auth: {{username: {USER}, password: \"{password}\"}}\n");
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
